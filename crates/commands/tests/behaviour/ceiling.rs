//! Commands that build a value from others are checked against the memory ceiling, in the same way on every node.

use quorate_commands::{Args, MemoryCeiling, SHORT_WORK_BYTES_MAX, State, resolve, work_bytes};
use quorate_keyspace::DbIndex;
use quorate_resp::Value;

use crate::node::{Node, texts};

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

/// Requests that store a value under `KEY`, and how many such values make about 32 MiB. None counts as a large command.
const REFILLS: [(&[&str], usize); 3] = [
    (&["BITOP NOT KEY string"], 16),
    (&["COPY string KEY", "SETBIT KEY 0 1"], 16),
    (&["SUNIONSTORE KEY set"], 128),
];

fn refill(node: &mut Node, requests: &[&str], keys: usize, mut after_each: impl FnMut(&State)) {
    for key in 0..keys {
        for request in requests {
            let line = request.replace("KEY", &format!("key:{key}"));
            assert_eq!(node.run(&line).as_error(), None, "{line}");
            after_each(&node.state);
        }
    }
}

/// Returns a node in the middle of a log entry that has deleted most of its data, and the size of the data before that.
/// The ceiling for large allocations is `spare_bytes` above that size.
fn emptied(requests: &[&str], keys: usize, spare_bytes: u64) -> (Node, usize) {
    let mut node = Node::with(&["SETRANGE string 2000000 x"]);
    eval(&mut node, "for i = 1, 250 do redis.call('SADD', 'set', string.rep('x', 900) .. i) end");
    refill(&mut node, requests, keys, |_| ());
    let used = node.state.used_bytes();
    node.state.memory = MemoryCeiling::new(&[(used as u64 + spare_bytes + 72 * MIB) / 7 * 8], used);
    drop(node.state.keyspace.take_garbage());
    let names = texts(&node.run("KEYS key:*"));
    node.run(&format!("UNLINK {}", names.join(" ")));
    assert!(node.state.keyspace.garbage_bytes() > 24 << 20, "{requests:?}");
    (node, used)
}

/// The ceiling counts deleted values as free, but the background thread gets them only after the entry.
#[test]
fn an_entry_that_deletes_and_refills_does_not_hold_the_data_twice() {
    for (requests, keys) in REFILLS {
        let (mut node, before) = emptied(requests, keys, MIB);
        refill(&mut node, requests, keys, |state| {
            let held = state.used_bytes() + state.keyspace.garbage_bytes();
            assert!(held <= before + state.memory.reserve(), "{requests:?}: {held} B, after {before} B");
        });
    }
}

#[test]
fn deleted_values_are_left_to_the_background_while_the_new_ones_fit() {
    for (requests, keys) in REFILLS {
        for (spare_bytes, new_keys) in [(MIB, 1), (64 * MIB, keys)] {
            let (mut node, _) = emptied(requests, keys, spare_bytes);
            let garbage = node.state.keyspace.garbage_bytes();
            refill(&mut node, requests, new_keys, |state| {
                assert_eq!(state.keyspace.garbage_bytes(), garbage, "{requests:?}, {new_keys} keys");
            });
        }
    }
}

/// The node measures its memory before an entry, and within it only around large commands. The pages of deleted data may
/// still be resident, so what the ceiling allows does not have to fit.
#[test]
fn an_entry_stores_little_between_commands_that_count_as_large() {
    let gaps: (&[&str], usize) = (&["SETRANGE KEY 500000 x", "SETRANGE KEY 1000000 x"], 32);
    for (requests, keys) in [REFILLS[0], REFILLS[2], gaps] {
        for is_deleted_earlier in [false, true] {
            let (mut node, before) = emptied(requests, keys, MIB);
            if is_deleted_earlier {
                let limit = (before as u64 + 73 * MIB) / 7 * 8;
                node.state.memory = MemoryCeiling::new(&[limit], node.state.used_bytes());
            }
            let next = requests[0].replace("KEY", "next");
            let mut measured = node.state.used_bytes();
            refill(&mut node, requests, keys, |state| {
                if is_large(state, &next) {
                    measured = state.used_bytes();
                }
                let grown = state.used_bytes() - measured;
                assert!(grown <= state.memory.reserve(), "{requests:?}: {grown} B without a measurement");
            });
        }
    }
}

#[test]
fn a_command_is_not_large_after_a_small_change_or_if_its_request_bounds_what_it_stores() {
    let mut node = Node::with(&["SETRANGE string 1000000 x"]);
    node.state.memory = MemoryCeiling::new(&[1024 * MIB], node.state.used_bytes());
    refill(&mut node, &["BITOP NOT KEY string"], 8, |state| {
        assert!(!is_large(state, "BITOP NOT other string"))
    });
    refill(&mut node, &["BITOP NOT KEY string"], 32, |_| ());
    assert!(is_large(&node.state, "BITOP NOT other string"));
    for line in ["SET other value", "HSET hash field value", "BITCOUNT string", "LTRIM list 0 1"] {
        assert!(!is_large(&node.state, line), "{line}");
    }
}

/// A transaction's thread is chosen at its start, and these commands leave it on the consensus thread.
#[test]
fn an_append_does_not_wait_for_memory_after_a_large_deletion() {
    let (mut node, _) = emptied(REFILLS[0].0, REFILLS[0].1, MIB);
    node.run("SETBIT bitmap 4000000 1");
    for line in
        ["APPEND log x", "XADD stream MAXLEN 10 * f v", "SETBIT bitmap 4000100 1", "SETRANGE new 1000 x"]
    {
        assert!(!is_large(&node.state, line), "{line}");
    }
    assert!(is_large(&node.state, "SETBIT new 4000000 1"));
}

/// Whether apply treats this request as a large command.
fn is_large(state: &State, line: &str) -> bool {
    let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
    let args = Args::new(&args);
    let command = resolve(args).unwrap();
    !command.is_bounded() && work_bytes(state, DbIndex::default(), command, args) > SHORT_WORK_BYTES_MAX
}
