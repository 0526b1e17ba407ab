//! Sorted traversal in runtimes V3 and V4: it visits what V1 visits, at a cost that V2's scripts can afford. V4 also
//! visits appended items, as V2 does.

use quorate_script::{Limits, Runtime};

use super::{Echo, V2, V3, V4, abort_of, run_within};

fn run(runtime: Runtime, code: &str) -> String {
    run_within(Limits { runtime, ..Limits::RUN }, &mut Echo::default(), code, &[], &[])
}

#[test]
fn traversals_match_v1() {
    const TABLES: [&str; 4] = [
        "t = {10, 20, nil, 40, b = 1, a = 1, [''] = 1, ['a\\0'] = 1, ['\\255'] = 1, [-1] = 1, [2.5] = 1, [1 / 0] = 1}",
        "t = {[true] = 1, [false] = 1, [cjson.null] = 1, [type] = 1, x = 1, [0] = 1}",
        "t = {} for i = 1, 100 do t[i] = i end",
        "t = {} for i = 1, 100 do t[i], t[('k'):rep(i * 7) .. i], t[i * 37 % 101 + 0.5] = i, i, i end",
    ];
    const TRAVERSALS: [&str; 10] = [
        "for k in pairs(t) do see(k) end",
        "for k in next, t do see(k) end",
        "table.foreach(t, see)",
        "local iterator = pairs(t) for k in function() return iterator() end do see(k) end",
        "while next(t) ~= nil do see(next(t)) t[next(t)] = nil end",
        "for k in pairs(t) do see(k) t[k] = nil t[2] = nil end see(next(t))",
        "for k in pairs(t) do see(k) t['new' .. #seen] = 1 t[1000 + #seen] = 1 end for k in pairs(t) do see(k) end",
        "for k in next, t do see(k) t['new' .. #seen] = 1 collectgarbage() end",
        "for a in pairs(t) do for b in pairs(t) do if b == a then see(b) break end end end",
        "for a in next, t do for b in next, {1, 2} do see(a) end end",
    ];
    for (table, traversal) in TABLES.into_iter().flat_map(|table| TRAVERSALS.map(|each| (table, each))) {
        let code = format!(
            "local seen, t = {{}}
             local function see(k) seen[#seen + 1] = type(k) == 'function' and 'f' or tostring(k) end
             {table} {traversal} return redis.sha1hex(table.concat(seen, ' ')) .. #seen"
        );
        let expected = run(Runtime::V1, &code);
        assert!(expected.starts_with('$'), "{code}: {expected}");
        assert_eq!(run(V3, &code), expected, "{code}");
        assert_eq!(run(V4, &code), expected, "{code}");
    }
}

/// Each is a loop over `t` whose body is `step(k, v)`.
const LOOPS: [&str; 6] = [
    "for k, v in pairs(t) do step(k, v) end",
    "for k, v in next, t do step(k, v) end",
    "table.foreach(t, step)",
    "local k, v = next(t) while k do step(k, v) k, v = next(t, k) end",
    "for k, v in pairs(t) do for _ in pairs(t) do end step(k, v) end",
    "for k, v in pairs(t) do step(k, v) collectgarbage() end",
];

/// Returns the numeric keys that a loop visits. Its body runs for them only.
fn visited(runtime: Runtime, table: &str, traversal: &str, body: &str) -> String {
    let code = format!(
        "local seen, t = {{}} {table}
         local function step(k, v) if type(k) == 'number' then seen[#seen + 1] = k {body} end end
         {traversal} return table.concat(seen, ' ')"
    );
    let reply = run(runtime, &code);
    assert!(reply.starts_with('$'), "{code}: {reply}");
    reply.split_once(' ').expect("a bulk string").1.to_owned()
}

#[test]
fn a_loop_visits_the_items_that_it_appends_to_a_list() {
    const LISTS: [&str; 4] = [
        "t = {1}",
        "t = {1, 2, 3}",
        "t = {} for i = 1, 33 do t[i] = i end",
        "t = {1, 2, 3, 4, 5, 6, 7, 8} for i = 1, 6 do table.remove(t) end",
    ];
    const BODIES: [&str; 6] = [
        "if #t < 70 then table.insert(t, 0) end",
        "if k < 40 then t[#t + 1] = 0 t[#t + 1] = 0 end",
        "if k == #t and k < 70 then rawset(t, k + 1, false) end",
        "if #t < 70 then table.insert(t, k + 1, 0) end",
        "if #t < 70 then table.insert(t, 0) table.insert(t, 0) table.remove(t, k) end",
        // An appended item is removed again, and leaves a hole.
        "if k == 1 then for i = 1, 5 do table.insert(t, 0) end t[#t - 1] = nil end",
    ];
    for (list, traversal) in LISTS.into_iter().flat_map(|list| LOOPS.map(|each| (list, each))) {
        for body in BODIES {
            let [hashed, sorted] = [V2, V4].map(|runtime| visited(runtime, list, traversal, body));
            assert_eq!(sorted, hashed, "{list} {traversal} {body}");
        }
    }
}

#[test]
fn a_list_may_share_its_table_with_other_keys() {
    for (table, expected) in [
        ("t = {1, a = 1, b = 1, c = 1, d = 1, e = 1}", "1 2 3 4 5 6"),
        ("t = {[1] = 1, [2] = 1, [3] = 1}", "1 2 3 4 5 6"),
        ("t = {1, [0] = 1, [1.5] = 1, [100] = 1, [1 / 0] = 1}", "0 1 1.5 2 3 4 5 6 100 inf"),
    ] {
        for traversal in LOOPS {
            let body = "if #t < 6 then table.insert(t, 0) end";
            assert_eq!(visited(V4, table, traversal, body), expected, "{table} {traversal}");
        }
    }
}

/// Lua moves such a queue into the hash part, where its own `next` finds some of the items.
#[test]
fn a_queue_may_clear_the_items_that_it_has_visited() {
    let body = "if tail < 9 then tail = tail + 1 t[tail] = 0 end t[k] = nil";
    for table in ["t = {1} local tail = 1", "t = {1, 2, 3, a = 1} local tail = 3"] {
        for traversal in LOOPS {
            assert_eq!(visited(V4, table, traversal, body), "1 2 3 4 5 6 7 8 9", "{table} {traversal}");
        }
    }
}

/// A loop that followed these keys would never end.
#[test]
fn other_added_keys_are_skipped() {
    for (table, body, expected) in [
        ("t = {[1000] = 1, [2000] = 1}", "t[k + 1] = 1", "1000 2000"),
        ("t = {1, 2, [1000] = 1}", "if k > 2 then t[k + 1] = 1 end", "1 2 1000"),
        ("t = {1, 2}", "t[k + 100] = 1 t[k + 0.25] = 1 t[-k] = 1", "1 2"),
        ("t = {[-1] = 1, [2 ^ 31 - 1] = 1}", "t[k + 1] = 1", "-1 2147483647"),
    ] {
        for runtime in [V3, V4] {
            assert_eq!(visited(runtime, table, LOOPS[0], body), expected, "{table} {body}");
        }
    }
}

/// The cached keys must follow every way of changing a table. `table.sort` provides the expected order.
#[test]
fn the_order_follows_random_changes() {
    let code = "
        local function random_key(size) return math.random(2) == 1 and math.random(size) or 'k' .. math.random(size) end
        local function before(a, b) if type(a) ~= type(b) then return type(a) == 'number' end return a < b end
        for _, size in ipairs({5, 40, 300}) do
          local t = {}
          for round = 1, 600 do
            for change = 1, math.random(4) do
              local kind, value = math.random(7), (math.random(4) > 1 or nil)
              if kind <= 3 then t[random_key(size)] = value
              elseif kind == 4 then rawset(t, random_key(size), value)
              elseif kind == 5 and #t < size then table.insert(t, math.random(#t + 1), true)
              elseif kind == 6 and #t > 0 then table.remove(t, math.random(#t))
              elseif next(t) then t[next(t)] = nil end
            end
            if round % 100 == 0 then collectgarbage() end
            if round % 5 == 0 then
              local keys, i = {}, 0
              for n = 1, 2 * size do
                if t[n] then keys[#keys + 1] = n end
                if t['k' .. n] then keys[#keys + 1] = 'k' .. n end
              end
              table.sort(keys, before)
              for key in pairs(t) do i = i + 1 assert(key == keys[i]) end
              assert(i == #keys)
              next({}) -- ends the traversal that `next(t)` has started
              if i > 0 then i = math.random(i) assert(next(t, keys[i]) == keys[i + 1]) end
            end
          end
        end
        return 1";
    assert_eq!([V3, V4].map(|runtime| run(runtime, code)), [":1"; 2]);
}

#[test]
fn objects_can_be_keys_and_weak_tables_lose_them() {
    for (code, expected) in [
        (
            "local t, n = {}, 0 for i = 1, 5000 do t[{}] = i end for _, i in pairs(t) do n = n + i end return n",
            ":12502500",
        ),
        (
            "local t = setmetatable({[{}] = 1}, {__mode = 'k'}) local _ = next(t) == nil _ = {1, 2, 3} collectgarbage() return next(t) == nil and 1",
            ":1",
        ),
        ("return select(2, pcall(next, {a = 1}, 'b'))", "$21 invalid key to 'next'"),
        (
            "local t = {a = 1} next(t) pcall(rawset, t, 0 / 0, 1) pcall(rawset, t, nil, 1) return next(t)",
            "$1 a",
        ),
    ] {
        assert_eq!(run(V3, code), expected, "{code}");
    }
}

/// With 50 steps for each item, and as many times 8 in the reserve, no idiom can be quadratic.
#[test]
fn large_and_changing_tables_take_almost_linear_steps() {
    const ITEMS: u64 = 20_000;
    for work in [
        "for k, v in pairs(map) do end",
        "for i = 1, n do local is_empty = next(map) == nil end",
        "for i = 1, n do map[-i] = i local is_empty = next(map) == nil end",
        "for i = 1, n do map['new' .. i % 9] = nil map[i] = i for k in pairs(map) do break end end",
        "while next(map) do map[next(map)] = nil end",
        "for i = 1, n do map[next(map)] = nil map[i * 7919 % n + 0.5] = i end",
        "local sets = {} for i = 1, 100 do sets[i] = {} end for i = 1, n do local t = sets[i % 100 + 1] t[-i] = next(t) or 1 end",
        "local t = {1} for k in pairs(t) do if k < n then t[k + 1] = k end end",
        "local t = {1} for k in next, t do next({1}) if k < n / 4 then t[k + 1] = k end end",
        "local t = {} for i = 1, n do t[i] = i end for i = 2, n do t[i] = nil end for i = 1, n do for _ in pairs(t) do end end",
    ] {
        let code =
            format!("local n, map = {ITEMS}, {{}} for i = 1, n do map[i + 0.25] = i end {work} return 1");
        for runtime in [V3, V4] {
            let limits = Limits { runtime, steps_max: 50 * ITEMS, ..Limits::RUN };
            assert_eq!(
                run_within(limits, &mut Echo::default(), &code, &[], &[]),
                ":1",
                "{runtime:?}: {work}"
            );
        }
    }
}

#[test]
fn a_table_that_fits_the_memory_limit_can_be_traversed() {
    let code = "local t, n = {}, 0 for i = 1, 14000 do t[i + 0.5] = 1 end local filler = ('x'):rep(1e5)
                for k in pairs(t) do n = n + 1 if n == 2 then collectgarbage() end end return n";
    let limits = Limits { memory_bytes_max: 1_000_000, ..Limits::RUN };
    assert_eq!(abort_of(limits, &mut Echo::default(), code), None);
    assert_eq!(run_within(Limits { runtime: V3, ..limits }, &mut Echo::default(), code, &[], &[]), ":14000");
}
