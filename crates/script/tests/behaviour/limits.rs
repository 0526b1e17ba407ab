//! The limits of runtime V2: every endless or greedy script is aborted, and nothing catches an abort.

use quorate_script::{Abort, Limits};

use super::{Echo, LIMITS, abort_of, check_v2, run_v2};

fn abort(code: &str) -> Option<Abort> {
    abort_of(LIMITS, &mut Echo::default(), code)
}

#[test]
fn nothing_catches_an_abort() {
    for (work, expected) in [
        ("while true do end", Abort::Steps),
        ("local s = ('x'):rep(1e9)", Abort::Memory),
        ("local found = ('a'):rep(5000):find(('a?'):rep(5000))", Abort::Depth),
        ("redis.pcall('ABORT')", Abort::Host),
    ] {
        for catch in [
            "f()",
            "pcall(f)",
            "return pcall(f)",
            "xpcall(f, function() redis.call('OK') end)",
            "xpcall(error, f)",
            "coroutine.resume(coroutine.create(f))",
            "pcall(coroutine.wrap(function() pcall(f) redis.call('OK') end))",
            "load(f)",
            "pcall(table.sort, {1, 2}, f)",
            "pcall(string.gsub, 'a', '.', f)",
            "table.sort({f, redis.call, f}, pcall)",
        ] {
            let host = &mut Echo::default();
            let code = format!("local function f() {work} end do {catch} end redis.call('OK')");
            assert_eq!(abort_of(LIMITS, host, &code), Some(expected), "{code}");
            assert!(host.commands.iter().all(|args| args[0] == b"ABORT"), "{code}");
        }
    }
    assert_eq!(abort("error('not enough memory')"), None);
}

/// Each would end with a reply, some after minutes, if an instruction counted as one step whatever it does.
#[test]
fn long_work_in_few_instructions_is_charged() {
    let setup = "local s = ('x'):rep(1e5) local long, t = s .. 'y', {} for i = 1, 7000 do t[i] = i end";
    for work in [
        "s:sub(2)",
        "s .. 'y'",
        "s < long",
        "s:upper()",
        "s:rep(2)",
        "('%s%s'):format(s, 'y')",
        "s:find('y', 1, true)",
        "s:find('xy', 1, true)",
        "s:find('x*')",
        "s:find('%bxy')",
        "s:gsub('x', '')",
        "s:byte(1, 7000)",
        "('y'):find(s)",
        "('y'):gsub('y', s)",
        "('a'):rep(60):find(('a-'):rep(28) .. 'b')",
        "tonumber(s)",
        "loadstring(s)",
        "table.concat(t)",
        "table.sort(t)",
        "table.sort(t, rawequal)",
        "table.maxn(t)",
        "table.foreachi(t, math.randomseed)",
        "table.insert(t, 1, table.remove(t, 1))",
        "table.insert({}, -2^31, 1)",
        "unpack(t)",
        "cjson.encode(t)",
        "cjson.encode(s)",
        "pcall(cjson.decode, s)",
        "cmsgpack.pack(t)",
        "pcall(struct.unpack, 's', s)",
        "struct.size(s)",
        "redis.sha1hex(s)",
        "redis.error_reply(s)",
        "redis.acl_check_cmd('ECHO', s)",
        "redis.pcall('LONG')",
        "redis.call('FILL')",
    ] {
        let code = format!("{setup} for i = 1, 5000 do local result = {work} end");
        let limits = Limits { steps_max: 200_000, ..LIMITS };
        assert_eq!(abort_of(limits, &mut Echo::default(), &code), Some(Abort::Steps), "{work}");
    }
    // These visit each item of a large table or list once. The calls alone would fit the budget.
    let captures = format!("local {} = 1", (0..150).map(|i| format!("a{i}")).collect::<Vec<_>>().join(", "));
    let opened =
        (1..150).map(|i| format!("do local f = function() return a{i} end end ")).collect::<String>();
    for code in [
        "local t = {} for i = 1, 7000 do t[i] = i end for i = 1, 200 do table.maxn(t) end".to_owned(),
        "for i = 1, 1e4 do math.fmod(1e308, 3e-308) end".to_owned(),
        "local digits = ('1'):rep(1000) for i = 1, 5e4 do tonumber(digits, 2) end".to_owned(),
        format!("{captures} {opened} for i = 1, 3e4 do local f = function() return a0 end end"),
    ] {
        assert_eq!(abort(&code), Some(Abort::Steps), "{code}");
    }
    let emptied = "local t = {} for i = 1, 3e4 do t[i + 0.5] = 1 end for i = 1, 3e4 do t[i + 0.5] = nil end";
    for work in ["next(t)", "cjson.encode(t)"] {
        assert_eq!(abort(&format!("{emptied} for i = 1, 1e4 do {work} end")), Some(Abort::Steps), "{work}");
    }
    assert_eq!(abort("local a = {} for i = 1, 60 do a = {a, a} end return a"), Some(Abort::Steps));
}

#[test]
fn scripts_that_exceed_the_memory_limit_are_aborted() {
    let limits = Limits { memory_bytes_max: 2 << 20, ..Limits::RUN };
    let setup = "local s, t = ('x'):rep(1e5), {} for i = 1, 100 do t[i] = s end";
    for work in [
        "while true do s = s .. s end",
        "for i = 1, 1e9 do t[i] = i end",
        "while true do t = {t} end",
        "local function f(...) return 1 + f(1, ...) end f()",
        "table.concat(t)",
        "s:gsub('x', s)",
        "cjson.encode(t)",
        "cjson.decode('[' .. ('[],'):rep(1e5) .. '1]')",
        "cmsgpack.pack(t)",
        "struct.pack(('s'):rep(100), unpack(t))",
        "redis.call('ECHO', unpack(t))",
        "redis.call('BIG')",
        "redis.log(2, unpack(t))",
    ] {
        let code = format!("{setup} {work}");
        assert_eq!(abort_of(limits, &mut Echo::default(), &code), Some(Abort::Memory), "{work}");
        let near_ceiling = Limits { free_bytes: 4 << 20, ..Limits::RUN };
        assert_eq!(abort_of(near_ceiling, &mut Echo::default(), &code), Some(Abort::Ceiling), "{work}");
    }
    let near_ceiling = Limits { free_bytes: 4 << 20, ..Limits::RUN };
    assert_eq!(
        abort_of(near_ceiling, &mut Echo::default(), &format!("{setup} return t")),
        Some(Abort::ResultSize)
    );
}

#[test]
fn deep_recursion_is_an_error_of_the_script() {
    for (code, error) in [
        ("local function f() return 1 + f() end return f()", "stack overflow"),
        ("local function f() return (('a'):gsub('.', f)) end return f()", "C stack overflow"),
        ("local function f() return coroutine.wrap(f)() end return f()", "C stack overflow"),
        ("return cmsgpack.unpack(('\\145'):rep(1e5))", "stack overflow"),
        ("return cjson.decode(('['):rep(1e5))", "too many nested data structures (1001)"),
        ("return unpack({}, -2, 2147483647)", "too many results to unpack"),
    ] {
        let reply = run_v2(code);
        assert!(reply.starts_with("-ERR") && reply.contains(error), "{code}: {reply}");
    }
    check_v2(&[
        (
            "return select(2, xpcall(error, function() return string.format() end))",
            "$23 error in error handling",
        ),
        ("local function h() return (xpcall(string.format, h)) end return xpcall(string.format, h)", "_"),
        ("return #('a'):rep(1500):match(('a?'):rep(1500))", ":1500"),
    ]);
}

/// The run's error handler copies the message, so it must not run for errors that `load` catches.
#[test]
fn the_errors_of_a_reader_stay_inside_load() {
    check_v2(&[(
        "local calls = 0
         local _, _, why = xpcall(function() return load(function() error('x', 0) end) end, function() calls = calls + 1 end)
         return {calls, why}",
        "*2 :0 $1 x",
    )]);
}
