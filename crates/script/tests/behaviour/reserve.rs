//! The reserve of runtime V3: a script that fits a budget on V1 or V2 fits it on V3, and endless scripts still end.

use quorate_script::{Abort, Limits, Runtime};

use super::{Echo, V2, V3, run_within};

fn run(runtime: Runtime, steps_max: u64, code: &str) -> String {
    run_within(Limits { runtime, steps_max, ..Limits::RUN }, &mut Echo::default(), code, &[], &[])
}

/// The bodies of loops, with the work that V1 charges less for than V2, or V2 less than V1.
const WORK: &[&str] = &[
    "for _, v in ipairs(list) do end",
    "for k, v in pairs(map) do end",
    "for k, v in pairs({a = 1, b = 2, c = 3}) do end",
    "for k, v in next, list do end",
    "local is_empty = next(map) == nil",
    "string.format('%d', i)",
    "string.format('%s%s%s%s%s%s%s%s%s%s%s%s', s, s, s, s, s, s, s, s, s, s, s, s)",
    "local t = {i, i, x = i}",
    "local f = function() return i end",
    "local c = s:sub(1, 1) .. text:sub(1, 30)",
    "local a = unpack(list)",
    "local a = text:byte(1, -1)",
    "tonumber('ffffffffffff', 16)",
    "bit.band(bit.bxor(i, 1, 2, 3), 255)",
    "math.exp(math.log(i))",
    "local a = proxy.x",
    "pcall(type, i)",
    "table.sort({unpack(list)})",
    "table.sort({unpack(list)}, function(a, b) return a < b end)",
    "table.maxn(list)",
    "text:find('xy', 1, true)",
    "text:gsub('x', 'abcdefgh')",
    "for word in text:gmatch('%a') do end",
    "redis.sha1hex('')",
    "redis.call('OK', unpack(list))",
    "cjson.decode(cjson.encode(map))",
    "cmsgpack.unpack(cmsgpack.pack(list))",
];

#[test]
fn scripts_that_fit_a_budget_on_an_older_runtime_still_fit() {
    for work in WORK {
        let code = format!(
            "local list, map, s, text = {{}}, {{}}, 'a', ('x'):rep(50)
             local proxy = setmetatable({{}}, {{__index = function() return 1 end}})
             for i = 1, 50 do list[i] = i * 37 % 50 map['key' .. i] = i end
             for i = 1, 500 do {work} end return os.clock() * 1e8"
        );
        let steps = |runtime| run(runtime, Limits::RUN.steps_max, &code)[1..].parse::<u64>().expect(work);
        // V1 counts instructions in thousands.
        let steps_max = (steps(Runtime::V1) + 1000).min(steps(V2) + 20);
        let reply = run(V3, steps_max, &code);
        assert!(reply.starts_with(':'), "{work} with {steps_max} steps: {reply}");
    }
}

#[test]
fn endless_scripts_end_after_the_reserve() {
    let aborted = format!("-{}", Abort::Steps.legacy_text());
    for code in [
        "while true do end",
        "local s = ('x'):rep(7000) while true do s:byte(1, -1) end",
        "local t = {} for i = 1, 1e4 do t[-i] = i end while true do pcall(table.foreach, t, math.randomseed) end",
        "local t = {('x'):rep(7000):byte(1, -1)} while true do redis.call('LIST', unpack(t)) end",
    ] {
        assert_eq!(run(V3, 200_000, code), aborted, "{code}");
    }
}

#[test]
fn only_the_longest_reply_extends_the_budget() {
    // 5,000 elements add a twentieth of the budget.
    let last_steps = |fetches: u32| {
        let mut host = Echo::default();
        let code = format!(
            "local t = {{('x'):rep(5000):byte(1, -1)}} for i = 1, {fetches} do redis.call('LIST', unpack(t)) end
             while true do for i = 1, 1000 do end redis.call('OK', math.floor(os.clock() * 1e4)) end"
        );
        run_within(Limits { runtime: V3, steps_max: 1_000_000, ..Limits::RUN }, &mut host, &code, &[], &[]);
        String::from_utf8_lossy(&host.commands.last().expect("a command")[1]).into_owned()
    };
    assert_eq!([0, 1, 3].map(last_steps), ["99", "104", "104"]);
}

/// These decide results, so changing one needs a feature level.
#[test]
fn counts_are_fixed() {
    let mut host = Echo::default();
    let code = "local t = {} for i = 1, 1e9 do
                  t['key' .. i % 300], t[i % 70], t['key' .. i * 7 % 300] = ('%d%d%d'):format(i, i, i), {}, nil
                  for round = 1, 3 do for k in pairs(t) do end end
                  redis.call('OK', i, os.clock() * 1e8, collectgarbage('count') * 1024)
                  for round = 1, 5 do string.byte(('x'):rep(7000), 1, -1) end
                end";
    run_within(Limits { runtime: V3, steps_max: 1_000_000, ..Limits::RUN }, &mut host, code, &[], &[]);
    let last = host.commands.last().expect("a command").join(&b' ');
    assert_eq!(String::from_utf8_lossy(&last), "OK 694 998990 1764561");
}
