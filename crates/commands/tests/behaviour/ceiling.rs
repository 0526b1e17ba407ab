//! Commands that build a value from others are checked against the memory ceiling, in the same way on every node.

use quorate_commands::{MemoryCeiling, State};
use quorate_resp::Value;

use crate::node::Node;

const MIB: u64 = 1 << 20;

fn eval(node: &mut Node, script: &str) -> Vec<u8> {
    node.apply(&[b"EVAL", script.as_bytes(), b"0"]).0.to_vec()
}

fn is_oom(reply: &Value) -> bool {
    reply.as_error().is_some_and(|text| text.starts_with(b"OOM "))
}

#[test]
fn a_result_that_does_not_fit_is_rejected_and_changes_nothing() {
    let mut node = Node::new();
    let fill = "for i = 1, 3000 do local member = string.rep('x', 2000) .. i
        redis.call('SADD', 'set', member) redis.call('GEOADD', 'zset', 0, 0, member)
        redis.call('RPUSH', 'list', member) redis.call('XADD', 'stream', '*', 'f', member) end
        redis.call('SADD', 'other', 'a') return redis.call('XGROUP', 'CREATE', 'stream', 'group', 0)";
    assert_eq!(eval(&mut node, fill), b"+OK\r\n");
    let lines = [
        "SUNIONSTORE result set other",
        "SINTERSTORE result set set",
        "SDIFFSTORE result set other",
        "ZUNIONSTORE result 2 zset set",
        "ZINTERSTORE result 2 zset set",
        "ZDIFFSTORE result 2 zset other",
        "ZRANGESTORE result zset 0 -1",
        "GEOSEARCHSTORE result zset FROMLONLAT 0 0 BYRADIUS 1 km",
        "SORT list ALPHA STORE result",
        "COPY list result REPLACE",
        "SUNION set other",
        "SSCAN set 0 COUNT 10000",
        "XREADGROUP GROUP group consumer STREAMS stream >",
        "LPOP list 3000",
        "SPOP set 3000",
        "ZPOPMIN zset 3000",
    ];
    // The data is at the ceiling for large allocations.
    let used = node.state.used_bytes();
    node.state.memory = MemoryCeiling::new(&[(used as u64 + 72 * MIB) / 7 * 8], used);
    let digest = node.state.keyspace.digest();
    for line in lines {
        assert!(is_oom(&node.run(line)), "{line}");
        assert_eq!(node.state.keyspace.digest(), digest, "{line}");
    }
    for line in [
        "XREADGROUP GROUP group consumer COUNT 10 STREAMS stream >",
        "LPOP list 10",
        "ZRANGESTORE few zset 0 9",
    ] {
        assert!(node.run(line).as_error().is_none(), "{line}");
    }
    node.state.memory = MemoryCeiling::new(&[400 * MIB], used);
    for line in lines {
        assert!(node.run(line).as_error().is_none(), "{line}");
    }
}

/// A thread's Lua state holds strings of earlier scripts, which then take no new memory.
#[test]
fn a_script_near_the_ceiling_ends_in_the_same_place_whatever_ran_before() {
    const GROW: &str = "local t = {} for i = 1, 1e6 do
        t[i] = string.rep('x', 1000) .. i
        if i % 100 == 0 then redis.pcall('SETRANGE', 'k' .. i, 1100000, 'x') redis.call('INCR', 'rounds') end end";
    let run = |before: &'static str| {
        let on_own_thread = move || {
            // From this level on the script is rolled back, which hides where it has ended.
            let mut node = Node::at_level(State::SCRIPT_ROLLBACK - 1);
            eval(&mut node, before);
            node.run("SCRIPT FLUSH");
            node.state.memory = MemoryCeiling::new(&[128 * MIB], 0);
            let reply = eval(&mut node, GROW);
            assert!(reply.starts_with(b"-OOM Script ended"), "{}", reply.escape_ascii());
            (node.run("GET rounds"), node.run("DBSIZE"), node.state.used_bytes())
        };
        std::thread::spawn(on_own_thread).join().expect("the script has run")
    };
    let fresh = run("return 1");
    assert!(fresh.1.as_integer() > Some(10), "{fresh:?}");
    assert_eq!(run("for i = 1, 1500 do local s = string.rep('x', 1000) .. i end"), fresh);
}

#[test]
fn a_script_takes_jobs_from_a_backlog_near_the_ceiling() {
    for (fill, take) in [
        ("RPUSH', 'jobs'", "LPOP', 'jobs'"),
        ("XADD', 'jobs', '*', 'job'", "XTRIM', 'jobs', 'MAXLEN', 9999"),
        ("RPUSH', 'jobs'", "RENAME', 'jobs', 'taken'"),
    ] {
        for level in [State::JOURNAL_BY_PART - 1, State::JOURNAL_BY_PART] {
            let mut node = Node::new();
            eval(
                &mut node,
                &format!(
                    "local job = string.rep('j', 2000) for i = 1, 10000 do redis.call('{fill}, job) end"
                ),
            );
            let used = node.state.used_bytes();
            node.state.memory = MemoryCeiling::new(&[(used as u64 + 58 * MIB) / 7 * 8], used);
            node.state.feature_level = level;
            let reply = eval(
                &mut node,
                &format!("redis.call('{take}) return redis.call('ZADD', 'reserved', 1, 'job')"),
            );
            assert_eq!(
                reply == b":1\r\n",
                level == State::JOURNAL_BY_PART,
                "{take}: {}",
                reply.escape_ascii()
            );
        }
    }
}
