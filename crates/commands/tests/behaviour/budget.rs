//! The script budget: common bulk scripts fit, and older feature levels keep their step counts.

use quorate_commands::State;
use quorate_resp::Value;

use crate::node::Node;

fn eval(node: &mut Node, script: &str) -> Value {
    let (mut reply, _) = node.apply(&[b"EVAL", script.as_bytes(), b"0"]);
    Value::decode(&mut reply).expect("a well-formed reply").expect("a whole reply")
}

/// 3000 keys must take less than 1 % of the 100 million steps. `os.clock` counts 10 ns per step.
#[test]
fn three_hundred_thousand_keys_fit_into_a_script() {
    for script in [
        "for _, name in ipairs(redis.call('KEYS', '*')) do redis.call('DEL', name) end",
        "for _, name in ipairs(redis.call('KEYS', '*')) do
            if redis.call('TTL', name) == -1 then redis.call('DEL', name) end
        end",
        "local found = redis.call('KEYS', '*')
        for i = 1, #found, 500 do redis.call('DEL', unpack(found, i, math.min(i + 499, #found))) end",
        "local at = '0'
        repeat
            local page = redis.call('SCAN', at, 'MATCH', 'views/*', 'COUNT', 100)
            at = page[1]
            for _, name in ipairs(page[2]) do redis.call('UNLINK', name) end
        until at == '0'",
    ] {
        let mut node = Node::new();
        node.run_all((0..3000).map(|i| format!("SET views/products/{i}-20240101120000/0123456789abcdef x")));
        let took = eval(&mut node, &format!("{script} return tostring(os.clock())"));
        let seconds: f64 = took.as_str().expect("a text").parse().expect("a number");
        assert!(seconds < 0.01, "{script}: {seconds}");
        assert_eq!(node.run("DBSIZE"), Value::Integer(0), "{script}");
    }
}

/// Step counts are part of a log entry's meaning, and `os.clock` exposes them.
#[test]
fn step_counts_follow_the_feature_level() {
    let mut node = Node::new();
    let script = "for i = 1, 1000 do redis.call('PING') end return tostring(os.clock())";
    for (level, seconds) in [(State::LONGER_SCRIPTS - 1, "0.00227"), (State::LONGER_SCRIPTS, "0.00077")] {
        node.state.feature_level = level;
        assert_eq!(eval(&mut node, script).as_str(), Some(seconds), "level {level}");
    }
}
