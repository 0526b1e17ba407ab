//! Garbage collection in runtime V2: it frees memory, and what it shows does not depend on earlier runs.

use std::thread;

use quorate_script::{Abort, Limits, check_script, load_library, sha1_hex};

use super::{Echo, V2, V4, abort_of, check_v2, run_v2, run_within};

const SMALL_HEAP: Limits = Limits { runtime: V2, memory_bytes_max: 1 << 20, ..Limits::RUN };

/// Each allocates many times the limit, and keeps little of it.
const WASTEFUL: &[&str] = &[
    "local s = '' for i = 1, 800 do s = s .. ('x'):rep(40) .. ',' end",
    "for i = 1, 5e4 do local t = {i, x = i} end",
    "for i = 1, 5e4 do local f = function() return i end end",
    "for i = 1, 5e3 do coroutine.wrap(function() coroutine.yield() end)() end",
    "for i = 1, 5e3 do cjson.decode('{\"a\":[1,2,3],\"b\":{\"c\":\"d\"}}') end",
    "local s = ('x'):rep(1e4) for i = 1, 500 do redis.call('ECHO', s .. i) end",
    "local s = ('x'):rep(1e4) for i = 1, 500 do pcall(error, s .. i) end",
    "for i = 1, 5e3 do loadstring('return ' .. i)() end",
    "local t = {} for i = 1, 2e4 do t[('k'):rep(100) .. i] = 1 t[('k'):rep(100) .. i - 10] = nil end",
    "local t = setmetatable({}, {__mode = 'k'}) for i = 1, 5e4 do t[{1, 2, 3, 4, 5, 6, 7, 8}] = i end",
];

#[test]
fn garbage_does_not_count_against_the_memory_limit() {
    for code in WASTEFUL {
        assert_eq!(abort_of(SMALL_HEAP, &mut Echo::default(), code), None, "{code}");
    }
}

#[test]
fn v1_still_frees_nothing_during_a_run() {
    let limits = Limits { memory_bytes_max: 1 << 20, ..Limits::RUN };
    for code in &WASTEFUL[..3] {
        let reply = run_within(limits, &mut Echo::default(), code, &[], &[]);
        assert_eq!(reply, Abort::Memory.legacy_text().replace("ERR", "-ERR"), "{code}");
    }
}

#[test]
fn live_data_counts_wherever_it_is_held() {
    for hold in [
        "t[i] = s",
        "t[s] = true",
        "weak[i] = s",
        "weak[s] = true",
        "local outer = t t = function() return outer, s end",
        "t[i] = coroutine.wrap(function(x) coroutine.yield() end) t[i](s)",
        "t[i] = loadstring('return \"' .. s .. '\"')",
    ] {
        let code = format!(
            "local t, weak = {{}}, setmetatable({{}}, {{__mode = 'kv'}})
             for i = 1, 3000 do local s = ('x'):rep(1000) .. i {hold} end"
        );
        assert_eq!(abort_of(SMALL_HEAP, &mut Echo::default(), &code), Some(Abort::Memory), "{hold}");
    }
}

#[test]
fn a_script_can_request_a_collection() {
    check_v2(&[
        (
            "local s = ('x'):rep(1e6) local full = collectgarbage('count') s = nil collectgarbage()
             return full - collectgarbage('count') > 900",
            ":1",
        ),
        (
            "local kept, t = {}, setmetatable({}, {__mode = 'v'}) t.kept, t.lost, t.text = kept, {}, 'a' .. 1
             collectgarbage() return {t.kept == kept, t.lost == nil, t.text}",
            "*3 :1 :1 $2 a1",
        ),
        (
            "local t, n = {}, 0 for i = 1, 50 do t['k' .. i], t[{}] = i, i end
             for k in pairs(t) do t[k] = nil n = n + 1 collectgarbage() end return n",
            ":100",
        ),
        (
            "local ran = false getmetatable(newproxy(true)).__gc = function() ran = true end collectgarbage() return ran",
            "_",
        ),
        (
            "collectgarbage('stop') return {collectgarbage('step'), collectgarbage('setpause', 1)}",
            "*2 :1 :200",
        ),
    ]);
}

/// CVE-2025-49844: a collection in the reader freed the chunk's name, and another string took its place.
#[test]
fn a_collection_in_the_reader_of_load_frees_nothing_of_the_compiler() {
    let reader = "local n, keep = 0, {}
        local function reader(pieces) return function()
          collectgarbage() for i = 1, 2000 do keep[i] = '=k' .. 10000 + i end
          n = n + 1 return pieces[n]
        end end";
    for (code, expected) in [
        ("return load(reader({'', 'x x'}))()", "_"),
        ("return select(2, load(reader({'x', ' x'})))", "$31 (load):1: '=' expected near 'x'"),
        ("return load(reader({'return ', 1, 2, ' +', ' 30', '', 'x'}))()", ":42"),
        ("return select(2, load(reader({'x', {}})))", "$36 reader function must return a string"),
    ] {
        assert_eq!(run_v2(&format!("{reader} {code}")), expected, "{code}");
    }
}

/// Shows the exact steps, the heap size, the moments of collection, object identities and the order of `pairs`.
const OBSERVER: &str = "
    local seen, weak, t = {}, setmetatable({}, {__mode = 'v'}), {}
    local function deep(n) return n > 0 and deep(n - 1) + 1 or 0 end
    for i = 1, 6000 do
      weak[i], t['name' .. i % 97], t[{}] = {}, ('y'):rep(i % 500) .. i, i % 50 == 0 or nil
      t['name' .. i * 7 % 97] = nil
      if i % 500 == 0 then
        local cleared = 0 for j = 1, i do if not weak[j] then cleared = cleared + 1 end end
        seen[#seen + 1] = table.concat({cleared, deep(i), collectgarbage('count'), os.clock()}, ' ')
        redis.call('ECHO', seen[#seen])
      end
    end
    for key in pairs(t) do seen[#seen + 1] = tostring(key) end
    return table.concat(seen, ' ')";

/// Leaves interned strings, cached chunks, garbage, a large stack and large buffers in this thread's Lua state.
fn use_the_machine() {
    for i in 0..100 {
        let code = format!("return 'name{i}', '{}{i}'", "y".repeat(i));
        check_script(V2, &sha1_hex(code.as_bytes()), code.as_bytes()).expect("it compiles");
    }
    load_library(V2, b"#!lua name=a\nredis.register_function('f', function() end)").expect("it loads");
    run_v2("local s = ('x'):rep(3e5) .. 'y' setfenv(0, {s}) setfenv(1, {s})");
    run_v2("local function f() return 1 + f() end return f()");
    run_v2("local t = {} for i = 1, 3000 do t[i] = 'name' .. i end return #t");
}

#[test]
fn collections_do_not_depend_on_earlier_runs() {
    let observe = |limits| {
        let mut host = Echo::default();
        (run_within(limits, &mut host, OBSERVER, &[b"key"], &[b"name5"]), host.commands)
    };
    let mut aborts = Vec::new();
    for memory_bytes_max in [256 << 20, 1 << 20, 400 << 10] {
        let limits = Limits { memory_bytes_max, ..SMALL_HEAP };
        let fresh = thread::spawn(move || observe(limits)).join().expect("scripts do not panic");
        use_the_machine();
        assert_eq!(observe(limits), fresh, "{memory_bytes_max}");
        assert_eq!(observe(limits), fresh, "{memory_bytes_max}, cached");
        aborts.push(fresh.0.starts_with('-'));
    }
    assert_eq!(
        (aborts[0], aborts[2]),
        (false, true),
        "the limits cover a run that ends and one that is aborted"
    );
}

/// A thread reuses its Lua state after such an abort, wherever it has happened.
#[test]
fn a_script_that_ran_out_of_steps_leaves_no_trace() {
    const ENDLESS: &str = "
        setfenv(0, {}) next(math) next(redis, next(redis))
        local function work()
          local t = {} for name in pairs(bit) do t[#t + 1] = name end
          table.sort(t, function(a, b) return a > b end) table.sort(t) table.insert(t, 1, 'x')
          string.gsub('ab', '%a', function(c) return cjson.encode(cjson.decode('{\"a\":[1]}')) end)
          xpcall(function() error(loadstring('return 1')()) end, function() return redis.call('LIST', 'a') end)
          coroutine.yield(function() return t end)
        end
        while true do pcall(coroutine.wrap(work)) pcall(work) end";
    const AFTER: &str = "
        local seen = {tostring({}), collectgarbage('count'), next(math), (next(redis))}
        for name in pairs(bit) do seen[#seen + 1] = name end
        local function deep(n) return select(2, pcall(deep, n + 1)) end
        seen[#seen + 1] = deep(0)
        collectgarbage()
        return table.concat(seen, ' ') .. collectgarbage('count') .. ' ' .. os.clock()";
    for runtime in [V2, V4] {
        let limits = Limits { runtime, ..Limits::RUN };
        let observe = move || run_within(limits, &mut Echo::default(), AFTER, &[], &[]);
        let fresh = thread::spawn(observe).join().expect("scripts do not panic");
        assert!(fresh.starts_with('$'), "{fresh}");
        for steps_max in 1..2000 {
            let reply = run_within(Limits { steps_max, ..limits }, &mut Echo::default(), ENDLESS, &[], &[]);
            assert_eq!(reply[1..], *Abort::Steps.legacy_text());
            assert_eq!(observe(), fresh, "{runtime:?}, {steps_max} steps");
        }
    }
}
