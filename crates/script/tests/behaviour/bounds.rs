//! The limits of runtime V1: endless and memory-hungry scripts.

use quorate_script::Limits;

use super::{Echo, LIMITS, check_v1 as check, run_large, run_v1 as run, run_within};

const STEPS: &str = "-ERR Script ended: it has used up its budget of instructions";
const MEMORY: &str = "-ERR Script ended: it has used up its memory";

#[test]
fn endless_scripts_end() {
    for code in [
        "while true do end",
        "while true do pcall(function() while true do end end) end",
        "while true do xpcall(function() while true do end end, function() return 1 end) end",
        "local co = coroutine.wrap(function() while true do end end) while true do pcall(co) end",
        "return ('a'):rep(60):find(('a-'):rep(28) .. 'b')",
        "local t = {} for i = 1, 10000 do t[i] = i end while true do table.concat(t) end",
        "local a = {} for i = 1, 60 do a = {a, a} end return a",
    ] {
        assert_eq!(run(code), STEPS, "{code}");
    }
    check(&[("return 1", ":1")]);
}

/// Each would end with a reply, some after minutes, if an instruction counted as one however much it has to do.
#[test]
fn long_work_in_few_instructions_is_charged() {
    let begin = "local s = ('x'):rep(4e6) local long = s .. 'y' ";
    for code in [
        "for i = 1, 100 do local t = s:sub(2) end",
        "for i = 1, 100 do local t = s .. 'y' end",
        "for i = 1, 100 do local t = s < long end",
        "for i = 1, 100 do local t = s >= long end",
        "for i = 1, 100 do local t = s:upper() end",
        "for i = 1, 100 do local t = s:reverse() end",
        "for i = 1, 100 do local t = ('%s%s'):format(s, 'y') end",
        "for i = 1, 100 do local t = table.concat({s, 'y'}) end",
        "for i = 1, 100 do local t = ('y'):find(s) end",
        "for i = 1, 100 do local t = redis.acl_check_cmd('ECHO', s) end",
        "for i = 1, 100 do redis.pcall('LONG') end",
        "local digits = ('0'):rep(4e6) for i = 1, 100 do local t = digits + 1 end",
        "local spaces = (' '):rep(4e6) for i = 1, 100 do local t = tonumber(spaces) end",
        "local spaces = (' '):rep(1e5) for i = 1, 100 do loadstring(spaces) end",
        "local function f(...) return ... end local t = {} for i = 1, 7000 do t[i] = i end
         local function g(...) for i = 1, 5000 do f(...) end end g(unpack(t))",
    ] {
        assert_eq!(run(&format!("{begin} {code} return 1")), STEPS, "{code}");
    }
}

/// Reading it is not counted.
#[test]
fn tonumber_with_a_base_reads_at_most_1024_digits() {
    check(&[
        ("return tonumber(('0'):rep(1023) .. '1', 2)", ":1"),
        ("return tonumber(('0'):rep(1024) .. '1', 2)", "_"),
    ]);
}

/// The time depends neither on the keys' hash distribution nor on how often the table fills up.
#[test]
fn adversarial_keys_do_not_slow_tables_down() {
    for code in [
        // The halves of these numbers have the same sum.
        "local t = {} for i = 1, 50000 do t[2^52 + i * (2^32 - 1)] = i end return 1",
        // These strings differ where a sample of their bytes does not look.
        "local t, a, z = {}, ('a'):rep(61), ('z'):rep(61) for i = 1, 20000 do t[a .. i .. z] = i end return 1",
        // Lua as released looks at none of the digits.
        "local t, z = {}, ('z'):rep(117) for i = 1e5, 1.5e5 do
           local n = i .. '' t['abc' .. n:sub(1, 3) .. 'x' .. n:sub(4) .. z] = i end return 1",
        // Alternating removals and insertions in a full table.
        "local t = {} for i = 1, 65535 do t[i + 0.5] = 1 end
         for i = 1, 20000 do t[i + 0.5] = nil t[i - 0.5 + 1e6] = 1 end return 1",
        // A worst case for quicksort.
        "local t, n = {}, 20000 for i = 1, n do t[i] = i * 2 <= n and i or n - i end table.sort(t)
         for i = 2, n do assert(t[i - 1] <= t[i]) end return 1",
    ] {
        assert_eq!(run_large(code), ":1", "{code}");
    }
    // Jumps to the same place, of which the compiler keeps a list.
    let function = format!("local function f() return {} 1 end ", "a or ".repeat(40_000));
    assert_eq!(run_large(&format!("local a {} return f()", function.repeat(10))), ":1");
}

/// The hash functions are public, so thousands of colliding keys can be computed. Each lookup traverses them all.
#[test]
fn colliding_keys_are_charged() {
    const FACTOR: u64 = 0x9e37_79b9_7f4a_7c15;
    let invert = |x: u64, _| x.wrapping_mul(2_u64.wrapping_sub(FACTOR.wrapping_mul(x)));
    let inverse = (0..6).fold(FACTOR, invert);
    assert_eq!(FACTOR.wrapping_mul(inverse), 1);
    let number = |i: u64| {
        let sum = (7 << 32 | i).wrapping_mul(inverse);
        sum ^ sum >> 32
    };
    let string = |i: u64| (i << 32 | (i ^ 7)).wrapping_mul(inverse) ^ 8;
    let is_finite = |bits: &u64| f64::from_bits(*bits).is_finite();
    let numbers: Vec<u8> = (0..20_000).map(number).filter(is_finite).flat_map(u64::to_le_bytes).collect();
    let strings: Vec<u8> = (0..20_000).map(string).flat_map(u64::to_le_bytes).collect();
    for (key, keys) in [("struct.unpack('<d', s, i)", numbers), ("s:sub(i, i + 7)", strings)] {
        let code = format!("local t, s = {{}}, ARGV[1] for i = 1, #s, 8 do t[{key}] = 1 end return 1");
        assert_eq!(run_within(Limits::RUN, &mut Echo::default(), &code, &[], &[&keys]), STEPS, "{key}");
    }
}

#[test]
fn traversing_an_emptied_table_is_charged() {
    let fill = "local t = {} for i = 1, 3e4 do t[i + 0.5] = 1 end for i = 1, 3e4 do t[i + 0.5] = nil end";
    for code in ["next(t)", "table.maxn(t)", "for _ in pairs(t) do end"] {
        assert_eq!(run(&format!("{fill} for i = 1, 1e5 do {code} end return 1")), STEPS, "{code}");
    }
}

#[test]
fn scripts_that_exceed_the_memory_limit_end() {
    for code in [
        "local s = 'x' while true do s = s .. s end",
        "local s = ('x'):rep(1000) while true do local ok = pcall(function() s = s .. s end) end",
        "return ('x'):rep(1e9)",
    ] {
        assert_eq!(run_large(code), MEMORY, "{code}");
    }
    check(&[("return #('x'):rep(1000000)", ":1000000")]);
}

/// Lua's memory limit does not cover copies of a string. These scripts would allocate 420 GB.
#[test]
fn each_copy_of_a_string_is_charged_before_it_is_made() {
    let fill = "local s, t = ('x'):rep(6e7), {} for i = 1, 7000 do t[i] = s end";
    for code in [
        "table.sort(t)",
        "redis.call('ECHO', unpack(t))",
        "redis.pcall('ECHO', unpack(t))",
        "redis.acl_check_cmd('ECHO', unpack(t))",
        "redis.log(2, unpack(t))",
    ] {
        assert_eq!(run_large(&format!("{fill} {code} return 1")), STEPS, "{code}");
    }
}

/// One short command can fill 512 MB. A loop that fills and removes it would run for hours.
#[test]
fn data_growth_counts_as_steps() {
    let host = &mut Echo::default();
    assert_eq!(run_within(LIMITS, host, "for i = 1, 100 do redis.call('FILL') end", &[], &[]), STEPS);
    assert_eq!(host.commands.len(), 2, "each once, though the script was tried twice");
}

#[test]
fn commands_and_log_lines_of_an_aborted_script_run_once() {
    let host = &mut Echo::default();
    let code = "for i = 1, 3 do redis.call('OK') redis.log(2, 'line ' .. i) end while true do end";
    assert_eq!(run_within(LIMITS, host, code, &[], &[]), STEPS);
    assert_eq!(host.commands.len(), 3);
    assert_eq!(host.lines, ["line 1", "line 2", "line 3"]);
}

#[test]
fn deep_recursion_is_an_error_of_the_script() {
    let text = run("local function f() return 1 + f() end return f()");
    assert!(text.contains("stack overflow"), "{text}");
    check(&[
        ("local ok = pcall(function() return unpack({}, 1, 1e7) end) return ok", "_"),
        ("local function f() return 1 + f() end return pcall(f)", "_"),
    ]);
}

/// Without overflow checks, the loop index would wrap around.
#[test]
fn table_insert_handles_extreme_positions() {
    check(&[
        ("local t = {1, 2} table.insert(t, 9.3e18, 5) return t", "*2 :1 :2"),
        ("local t = {1, 2} table.insert(t, 5, 5) return t[5]", ":5"),
        ("local t = {1, 2} table.insert(t, 1, 0) return t", "*3 :0 :1 :2"),
    ]);
    assert_eq!(run("table.insert({1, 2}, -9.3e18, 5)"), STEPS);
}

/// Lua's own `unpack` overflows an int here, which corrupts the process's stack in an optimised build.
#[test]
fn unpack_of_a_huge_range_is_a_script_error() {
    for borders in
        ["-2, 2147483647", "0, 2147483647", "-2147483648, -2", "'0', '2147483647'", "1, 8001", "1, 1/0"]
    {
        let text = run(&format!("return {{unpack({{1,2,3}}, {borders})}}"));
        assert!(text.contains("too many results to unpack"), "{borders}: {text}");
    }
    check(&[
        ("return {unpack({1,2,3}, -1, -2)}", "*0"),
        ("return {unpack({1,2,3}, 1, -1)}", "*0"),
        ("return select('#', unpack({1,2,3}, -1, 5))", ":7"),
        ("return select('#', unpack({}, 1, 5000))", ":5000"),
        ("return {unpack({1,2,3}, '2')}", "*2 :2 :3"),
        ("return unpack({1,2,3}, 1/0, -1/0)", "_"),
        ("local a = {} for i = 1, 7999 do a[i] = 1 end return select('#', unpack(a))", ":7999"),
    ]);
}

/// A failing handler is called again on top of the failed frames. 200 calls with 8 KiB buffers would overflow the
/// stack.
#[test]
fn a_handler_that_fails_does_not_fill_the_stack() {
    check(&[
        (
            "return select(2, xpcall(string.format, function() return string.format() end))",
            "$23 error in error handling",
        ),
        ("return select(2, xpcall(string.format, 7))", "$23 error in error handling"),
        (
            "return select(2, xpcall(error, function(e) return e .. '!' end))",
            "$62 user_script:1: attempt to concatenate local 'e' (a nil value)!",
        ),
        (
            "return select(2, xpcall(function() error({}) end, function(e) return e.x.y end))",
            "$23 error in error handling",
        ),
        // A handler may succeed when it is called for its own error.
        (
            "local n = 0 return select(2, xpcall(error, function(e) n = n + 1 if n == 1 then error({5}) end return e[1] end))",
            ":5",
        ),
        ("local function h() return (xpcall(string.format, h)) end return xpcall(string.format, h)", "_"),
        ("local function f() return pcall(pcall, pcall, xpcall, f, f) and 1 end return f()", ":1"),
    ]);
}
