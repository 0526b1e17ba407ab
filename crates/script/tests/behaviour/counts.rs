//! The exact step counts and object sizes of runtime V1. Both decide where a script is aborted, and `os.clock` shows
//! the steps, so nodes of different versions must agree on them. Changing one needs a feature level.

use quorate_script::Limits;

use super::{Echo, run_within};

/// Reads the clock, and counts the reads until it advances, because it moves in steps of 1000 instructions.
const MEASURE: &str = "local clock, reads = os.clock(), 0 while os.clock() == clock do reads = reads + 1 end
 return string.format('%.0f + %d', clock * 1e8, reads)";

#[test]
fn step_counts_are_frozen() {
    let chosen = colliding_objects();
    for (steps, code) in STEPS {
        let reply = run_within(
            Limits::RUN,
            &mut Echo::default(),
            &format!("{code}\n{MEASURE}"),
            &[],
            &[chosen.as_bytes()],
        );
        assert_eq!(reply.split_once(' ').map(|(_, text)| text), Some(*steps), "{code}");
    }
}

#[test]
fn object_sizes_are_frozen() {
    for (count, object) in OBJECTS {
        let mut host = Echo::default();
        let limits = Limits { memory_bytes_max: 1024 * 1024, ..Limits::RUN };
        let code = format!("for i = 1, 1e9 do redis.call('OK') local object = {object} end");
        let reply = run_within(limits, &mut host, &code, &[], &[]);
        assert_eq!(reply, "-ERR Script ended: it has used up its memory", "{object}");
        assert_eq!(host.commands.len(), *count, "{object}");
    }
}

/// Returns the allocation numbers of objects that collide in a small table.
fn colliding_objects() -> String {
    let is_one = |n: &u64| n.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32 & 127 == 0;
    (0..10_000).filter(is_one).map(|n| n.to_string()).collect::<Vec<_>>().join(" ")
}

const OBJECTS: &[(usize, &str)] = &[
    (2142, "{}"),
    (2074, "{i}"),
    (1980, "{x = i}"),
    (2042, "function() return i end"),
    (2253, "function() end"),
    (635, "coroutine.create(next)"),
    (620, "coroutine.create(function() end)"),
    (1956, "'string' .. i"),
    (2208, "tostring(i)"),
    (1307, "{[i] = true, x = function() return i end, y = {}}"),
];

const STEPS: &[(&str, &str)] = &[
    ("0 + 121", ""),
    ("100000 + 121", "for i = 1, 100000 do end"),
    ("30000 + 120", "local s = 0 for i = 1, 5000 do s = s + i % 7 * 2 ^ 2 / 3 - 1 end"),
    ("10000 + 121", "local i = 0 repeat i = i + 1 until i > 5000"),
    ("50000 + 100", "local function f(n) return n < 2 and n or f(n - 1) + f(n - 2) end f(18)"),
    // Strings that are made count by their size,
    ("33250 + 118", "local s = ('x'):rep(10000) for i = 1, 100 do local t = s:sub(2) end"),
    ("34250 + 6", "local s = ('x'):rep(10000) for i = 1, 100 do local t = s .. i end"),
    ("34000 + 19", "local s = '' for i = 1, 1000 do s = s .. 'ab' end"),
    // as do those that are compared,
    ("348000 + 100", "local a, b = ('x'):rep(1e5) .. 'a', ('x'):rep(1e5) .. 'b' for i = 1, 50 do local t = a < b, a >= b end"),
    ("2312 + 37", "local a, b = ('x'):rep(2000) .. 'a', ('x'):rep(500) .. 'b' for i = 1, 500 do local t = a < b, a >= b end"),
    // and those that are read as numbers or written from them.
    ("376125 + 49", "local s = ('0'):rep(1000) .. '1' for i = 1, 500 do local t = s + 1, -s end"),
    ("48000 + 121", "for i = 1, 2000 do local t = i .. '' end"),
    ("108000 + 121", "for i = 1, 1000 do local t = ('%g %5.2f %d'):format(i / 3, i, i) end"),
    // Lists of arguments and results,
    ("83000 + 70", "local t = {} for i = 1, 2000 do t[i] = i end local function f(...) return ... end for i = 1, 100 do f(unpack(t)) end"),
    ("108000 + 32", "local t = {} for i = 1, 2000 do t[i] = i end local function f(...) return 1, ... end for i = 1, 100 do local u = {f(unpack(t))} end"),
    // chains of metatables,
    ("52000 + 20", "local t = {x = 1} for i = 1, 50 do t = setmetatable({}, {__index = t}) end for i = 1, 1000 do local a = t.x end"),
    ("2000 + 20", "local t = {} for i = 1, 50 do t = setmetatable({}, {__newindex = t}) end for i = 1, 1000 do t.x = i end"),
    // tables without a first key,
    ("83000 + 119", "local t = {} for i = 1, 1000 do t[i + 0.5] = i end for i = 1, 1000 do t[i + 0.5] = nil end for i = 1, 500 do next(t) end"),
    ("81000 + 119", "local t = {} for i = 1, 1000 do t[i] = i end for i = 1, 1000 do t[i] = nil end for i = 1, 500 do next(t) end"),
    // tables that had little room when they were rebuilt,
    ("210000 + 70", "local t = {} for i = 1, 64 do t[i + 0.5] = i end for i = 1, 4 do t[i + 0.5] = nil end t.x = 1 t.x = nil
     for i = 5, 64 do t[i + 0.5] = nil end for i = 1, 5000 do next(t) end"),
    ("293000 + 62", "local t = {} for i = 1, 4096 do t[i] = i end for i = 1, 10 do t[i + 0.5] = i end
     for i = 1, 4096 do t[i] = nil end for i = 1, 10 do t[i + 0.5] = nil end for i = 1, 500 do next(t) end"),
    // the length of a table of which only some places are taken,
    ("199400 + 113", "local code = 'return {' for i = 1, 100 do code = code .. '[' .. i .. ']=1,' end
     for i = 7, 30 do code = code .. '[2^' .. i .. ']=1,' end local t = loadstring(code .. '}')()
     for i = 1, 1000 do local n = #t end"),
    // and keys that share a chain, however they came there.
    ("104640 + 21", "local t, keys, objects = {}, {}, {} for n in ARGV[1]:gmatch('%d+') do keys[#keys + 1] = n + 1 end
     for i = 1, 10001 do objects[i] = {} end
     for i = 1, #keys do t[objects[keys[i]]] = i end
     for _ = 1, 100 do for i = 1, #keys do local n = t[objects[keys[i]]] end end"),
    ("114640 + 21", "local t, keys, objects = {}, {}, {} for n in ARGV[1]:gmatch('%d+') do keys[#keys + 1] = n + 1 end
     for i = 1, 10001 do objects[i] = function() return i end end
     for i = 1, #keys do t[objects[keys[i]]] = i end
     for _ = 1, 100 do for i = 1, #keys do local n = t[objects[keys[i]]] end end"),
    ("1101840 + 42", "local t, keys, objects = {}, {}, {} for n in ARGV[1]:gmatch('%d+') do keys[#keys + 1] = n + 1 end
     for i = 1, 5001 do objects[i] = coroutine.create(next) end
     for i = 1, #keys do if objects[keys[i]] then t[objects[keys[i]]] = i end end
     for _ = 1, 100 do for i = 1, #keys / 2 - 5 do local n = t[objects[keys[i]]] end end"),
    ("24000 + 120", "local t = {} for i = 1, 4000 do t[i * 2 ^ 20] = i end for i = 1, 4000 do local n = t[i * 2 ^ 20] end"),
    ("477000 + 90", "local t = {} for i = 1, 4000 do t['key:' .. i] = i end for i = 1, 4000 do local n = t['key:' .. i] end"),
    ("73640 + 27", "local t, keys, objects = {}, {}, {} for n in ARGV[1]:gmatch('%d+') do keys[#keys + 1] = n + 1 end
     for i = 1, 10001 do objects[i] = {} if i == 5000 then loadstring('') end end
     for i = 1, #keys do t[objects[keys[i]]] = i end
     for _ = 1, 100 do for i = 1, #keys do local n = t[objects[keys[i]]] end end"),
    // Threads count together.
    ("57200 + 119", "local f = coroutine.wrap(function() while true do for i = 1, 100 do end coroutine.yield() end end) for i = 1, 500 do f() end"),
    ("96000 + 46", "for i = 1, 300 do coroutine.wrap(function() for i = 1, 100 do end end)() end"),
    // Functions of the libraries.
    ("11000 + 58", "for i = 1, 500 do pcall(error, 'x') end"),
    ("7400 + 8", "for i = 1, 100 do ('key:123:field'):gsub('%d+', '<%0>'):find(':f', 1, true) end"),
    ("74000 + 63", "local t = {} for i = 1, 1000 do t[i] = i * 7919 % 1000 end table.sort(t) table.sort(t, function(a, b) return a > b end)"),
    ("500870 + 37", "local t = {} for i = 1, 1000 do t['k' .. i] = i end for _ = 1, 10 do for k, v in pairs(t) do end end"),
    ("60500 + 83", "for i = 1, 100 do cjson.decode(cjson.encode({a = i, b = {1, 2, 3}})) cmsgpack.unpack(cmsgpack.pack({i, 'x'})) end"),
    ("42000 + 121", "for i = 1, 300 do redis.call('LIST', i, 'two', i + 2) end"),
    ("362000 + 121", "for i = 1, 100 do loadstring('local a, b = ... return a and b or a')(i, nil) end"),
    ("286000 + 71", "for i = 1, 200 do tonumber('zz', 36) tonumber((' '):rep(2000) .. '1', 10) tostring(i) end"),
];
