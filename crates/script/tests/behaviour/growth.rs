//! The cost of common idioms in runtime V2, in steps. `benches/scripts/idioms.py` measures their CPU time.

use super::{run_v1, run_v2};

const SETUP: &str = "
    local list, map, words = {}, {}, {}
    for i = 1, n do list[i] = i * 7919 % n; map['key:' .. i] = i; words[i] = 'word' .. i * 7919 % n end
    local text = table.concat(words, ' ')";

/// Work on `n` items, and the most steps that an item may take.
const LINEAR: &[(&str, u64)] = &[
    ("for k, v in pairs(map) do end", 8),
    ("for i, v in ipairs(list) do end", 8),
    ("local k = next(map) while k do k = next(map, k) end", 15),
    ("for i = 1, n do local is_empty = next(map) == nil end", 15),
    ("for i = 1, n do for k in pairs(map) do break end end", 20),
    ("local t = {} for i = 1, n do table.insert(t, i) end", 15),
    ("for i = 1, n do table.remove(list) end", 15),
    ("table.concat(words, ',')", 5),
    ("table.sort(list)", 20),
    ("table.sort(words)", 20),
    ("for i = 1, n do list[i] = math.min(i, n - i) end table.sort(list)", 40),
    ("table.sort(list, function(a, b) return a > b end)", 150),
    ("local copy = {unpack(list)}", 2),
    ("for word in text:gmatch('%S+') do end", 30),
    ("text:gsub('%d+', '<%0>')", 30),
    ("text:gsub('%w+', function(word) return word end)", 30),
    ("local at = 0 while at do at = text:find(' ', at + 1, true) end", 15),
    ("for i = 1, n do text:sub(i, i + 5) end", 15),
    ("for i = 1, n do tonumber(tostring(i)) end", 40),
    ("for i = 1, n do bit.band(i, 255) end", 15),
    ("for i = 1, n do struct.unpack('>I4', struct.pack('>I4', i)) end", 40),
    ("cjson.decode(cjson.encode(map))", 40),
    ("cmsgpack.unpack(cmsgpack.pack(map))", 30),
    ("for i = 1, n do redis.call('ECHO', words[i]) end", 80),
    ("redis.call('LIST', unpack(words))", 15),
];

fn steps_with(run: fn(&str) -> String, n: u64, work: &str) -> u64 {
    let reply = run(&format!(
        "local n = {n} {SETUP} local start = os.clock() {work} return (os.clock() - start) * 1e8 + 0.5"
    ));
    reply.strip_prefix(':').and_then(|steps| steps.parse().ok()).unwrap_or_else(|| panic!("{work}: {reply}"))
}

fn steps(n: u64, work: &str) -> u64 {
    steps_with(run_v2, n, work)
}

#[test]
fn linear_idioms_take_linear_steps() {
    let too_costly = LINEAR.iter().filter_map(|(work, per_item)| {
        let (small, large) = (steps(500, work), steps(5000, work));
        // Sorting grows by log 5000 / log 500 more than tenfold.
        (large > 5000 * per_item || large > small * 15).then_some((work, small, large))
    });
    assert_eq!(too_costly.collect::<Vec<_>>(), []);
}

/// These are quadratic in Redis too. At these sizes Redis needs about 0.1 s, so they must stay far below the budget.
#[test]
fn quadratic_idioms_fit_the_budget() {
    for work in [
        "while #list > 0 do table.remove(list, 1) end",
        "local t = {} for i = 1, n do table.insert(t, 1, i) end",
        "local k = next(map) while k do map[k] = nil k = next(map) end",
        "local s = '' for i = 1, n do s = s .. words[i] end",
    ] {
        let steps = steps(4000, work);
        assert!(steps < 2_000_000, "{work}: {steps}");
    }
}

#[test]
fn v1_keeps_its_costs() {
    assert!(
        steps_with(run_v1, 100, "for i = 1, n do local is_empty = next(map) == nil end") > 100 * 100 * 30
    );
}

/// Steps, heap sizes and the order of `pairs` decide results, so changing one of these needs a feature level.
#[test]
fn counts_and_order_are_fixed() {
    let all: Vec<u64> = LINEAR.iter().map(|(work, _)| steps(300, work)).collect();
    assert_eq!(
        all,
        [
            944, 912, 2141, 1810, 2710, 2067, 1510, 646, 2578, 2570, 4703, 14806, 340, 2704, 2745, 2736,
            3006, 1810, 7810, 2710, 6610, 6560, 5655, 20710, 3315
        ]
    );
    let code = "local keys = {} for k in pairs({a = 1, b = 1, name = 1, id = 1, [2.5] = 1, [true] = 1, [{}] = 1}) do
                  keys[#keys + 1] = tostring(k) end
                for i = 1, 3e4 do local garbage = {i, 'x' .. i} end
                return table.concat(keys, ' ') .. ' ' .. collectgarbage('count') * 1024 .. ' ' .. os.clock() * 1e8";
    assert_eq!(run_v2(code), "$57 b name table: 0x0000b2ad5547 a true 2.5 id 1983290 851350");
}
