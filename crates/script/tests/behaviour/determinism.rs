//! A used machine gives the results of a fresh one.

use std::cell::RefCell;
use std::thread;

use proptest::prelude::*;

use quorate_script::{Interpreter, Limits};

use super::{Echo, LIMITS, RUNTIMES, run_within};

/// The replies of all runtimes.
fn run(code: &str) -> [String; 4] {
    // A thread replaces its machine when the runtime changes among V2 to V4, so each needs its own.
    thread_local!(static INTERPRETERS: RefCell<[Interpreter; 4]> = RefCell::default());
    INTERPRETERS.with_borrow_mut(|interpreters| {
        std::array::from_fn(|i| {
            let limits = Limits { runtime: RUNTIMES[i], ..LIMITS };
            interpreters[i].lend(|| run_within(limits, &mut Echo::default(), code, &[], &[]))
        })
    })
}

/// Scripts that would reveal state left by earlier runs, or memory addresses.
const SCRIPTS: [&str; 15] = [
    "for k in pairs(string) do end next(math) return {tostring({}), tostring(collectgarbage('count'))}",
    "return tostring({}) .. tostring(function() end)",
    "local t = {} for i = 1, 50 do t['k' .. i * 7 % 50] = i end local o = {} for k in pairs(t) do o[#o+1] = k end return table.concat(o, ',')",
    "return {math.random(1000), math.random(1000), math.random(1000)}",
    "cjson.encode_sparse_array(true) return cjson.encode({[1]=1,[1000]=2})",
    "return pcall(cjson.encode, {[1]=1,[1000]=2})",
    "redis.setresp(3) return redis.call('MAP')",
    "return redis.call('MAP')",
    "local s = 0 for i = 1, 20000 do s = s + i % 7 end return {s, tostring(os.clock())}",
    "local t = {} for i = 1, 300 do local key = {} for _ = 1, 255 do key.x = {} end t[key] = i end return tostring(os.clock())",
    "local t = {} for i = 1, 2000 do t[i] = ('x'):rep(i % 50) .. i end return #table.concat(t)",
    "local s = 'x' while true do s = s .. s end",
    "return {rawget(_G, 'KEYS') ~= nil, #KEYS, next(redis) ~= nil}",
    "math.randomseed(5) return math.random(1, 1000000)",
    "local co = coroutine.create(function() coroutine.yield(tostring({})) end) return {coroutine.resume(co)}",
];

/// Runs a script on a fresh machine.
fn fresh(code: &'static str) -> [String; 4] {
    thread::spawn(move || run(code)).join().expect("scripts do not panic")
}

#[test]
fn each_script_is_the_same_on_every_fresh_machine() {
    for code in SCRIPTS {
        assert_eq!(fresh(code), fresh(code), "{code}");
    }
}

/// Instructions are counted in thousands, and the remainder must not carry over to the next script.
#[test]
fn os_clock_does_not_depend_on_earlier_scripts() {
    let clock = "for i = 1, 700 do end return tostring(os.clock())";
    let alone = fresh(clock);
    for before in ["return 1", "for i = 1, 400 do end", "for i = 1, 777 do end", "while true do end"] {
        run(before);
        assert_eq!(run(clock), alone, "after {before}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 2, ..ProptestConfig::default() })]

    #[test]
    fn results_do_not_depend_on_earlier_scripts(order in prop::collection::vec(0_usize..SCRIPTS.len(), 2..10)) {
        for index in order {
            prop_assert_eq!(run(SCRIPTS[index]), fresh(SCRIPTS[index]), "{}", SCRIPTS[index]);
        }
    }
}
