//! Writes that are answered without the log: their replies are those of the real write, which changes nothing.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_commands::{Args, Read, ReplyTime, State, all_commands, resolve, try_no_op};
use quorate_keyspace::DbIndex;
use quorate_resp::{Protocol, Reply};

use crate::node::Node;

const SETUP: &[&str] =
    &["SET string v", "SET expired v PX 1", "RPUSH list v", "SADD set v", "ZADD zset 1 v", "HSET hash v v"];
const KEYS: &[&str] = &["missing", "string", "expired", "list", "set", "zset", "hash"];
/// `$1` and `$2` stand for each of the keys.
const REQUESTS: &str = "LPOP $1; LPOP $1 0; RPOP $1 2; RPOP $1 -1; RPOPLPUSH $1 $2; LMOVE $1 $2 LEFT RIGHT; \
    LMOVE $1 $2 UP DOWN; LMPOP 2 $1 $2 LEFT; LMPOP 3 $1 LEFT; LREM $1 0 v; SPOP $1; SPOP $1 2; SREM $1 v; ZPOPMIN $1; \
    ZPOPMAX $1 2; ZMPOP 2 $1 $2 MIN; ZREM $1 v; ZREMRANGEBYSCORE $1 0 9; ZREMRANGEBYSCORE $1 a b; HDEL $1 v; \
    EXPIRE $1 9; PEXPIRE $1 -1; EXPIRE $1 9 NX XX; SET $1 w; SET $1 w NX; SET $1 w XX; SET $1 w NX PX 9; \
    SET $1 w NX PX 0; SET $1 w NX GET; SET $1 w NX XX; SETNX $1 w; FCALL pop 1 $1";
const SCRIPTS: &[&str] = &[
    "return redis.call('TYPE', KEYS[1])",
    "return {redis.call('RPOP', KEYS[1]), 1.5, true}",
    "return redis.pcall('RPOP', KEYS[1]) and 1 or 0",
    "pcall(redis.call, 'SET', KEYS[1], 'w') return 1",
    "redis.setresp(3) return redis.call('ZPOPMIN', KEYS[1], 1)",
    "if redis.call('SET', KEYS[1], 'w', 'NX') then return 0 end return redis.call('PTTL', KEYS[1])",
    "#!lua flags=no-writes\nreturn redis.call('RPOP', KEYS[1])",
    "return redis.call('PUBLISH', KEYS[1], 'w')",
];
const LIBRARY: &str = "#!lua name=library\nredis.register_function('pop', function(keys) return redis.call('LPOP', keys[1]) end)";

fn prepared(protocol: Protocol) -> Node {
    let mut node = Node { protocol, ..Node::new() };
    for line in SETUP {
        node.run(line);
    }
    for script in SCRIPTS {
        node.apply(&[b"SCRIPT", b"LOAD", script.as_bytes()]);
    }
    node.apply(&[b"FUNCTION", b"LOAD", LIBRARY.as_bytes()]);
    node.wait(2);
    node
}

fn no_op(node: &Node, request: &[&str]) -> Option<Bytes> {
    let request: Vec<&[u8]> = request.iter().map(|word| word.as_bytes()).collect();
    let (args, now, mut reply) = (Args::new(&request), node.clock, Reply::new(node.protocol));
    let read = Read {
        state: &node.state,
        db: DbIndex::ZERO,
        now,
        reply_time: ReplyTime::new(now, now),
        seed: 0,
        node: None,
        lookups: None,
        user: None,
        memory_limit: None,
    };
    let is_no_op = try_no_op(&read, resolve(args).expect("a command"), args, &mut reply);
    assert_eq!(reply.as_bytes().is_empty(), !is_no_op);
    is_no_op.then(|| reply.take())
}

#[test]
fn a_no_op_replies_like_the_write_which_changes_nothing() {
    let shas: Vec<String> =
        SCRIPTS.iter().map(|script| quorate_script::sha1_hex(script.as_bytes())).collect();
    let mut templates: Vec<Vec<&str>> = REQUESTS.split("; ").map(|line| line.split(' ').collect()).collect();
    templates.extend(SCRIPTS.iter().map(|script| vec!["EVAL", script, "1", "$1"]));
    templates.extend(shas.iter().map(|sha| vec!["EVALSHA", sha, "1", "$1"]));
    let mut answered = BTreeSet::new();
    for protocol in [Protocol::Resp2, Protocol::Resp3] {
        let mut node = prepared(protocol);
        for (template, first, second) in templates.iter().flat_map(|template| {
            KEYS.iter().flat_map(move |first| KEYS.iter().map(move |second| (template, *first, *second)))
        }) {
            let fill = |word: &&str| word.replace("$1", first).replace("$2", second);
            let request: Vec<String> = template.iter().map(fill).collect();
            let request: Vec<&str> = request.iter().map(String::as_str).collect();
            let Some(predicted) = no_op(&node, &request) else { continue };
            let observe = |node: &Node| {
                (node.state.digest(), KEYS.iter().map(|key| node.version(key)).collect::<Vec<_>>())
            };
            let before = observe(&node);
            let (reply, events) = node.apply(&request.iter().map(|word| word.as_bytes()).collect::<Vec<_>>());
            assert_eq!((predicted, events.len(), before), (reply.freeze(), 0, observe(&node)), "{request:?}");
            answered.insert(request[0].to_lowercase());
        }
    }
    let candidates =
        all_commands().filter(|command| command.no_op.is_some()).map(|command| command.name.to_owned());
    assert_eq!(answered, candidates.collect::<BTreeSet<_>>());
}

#[test]
fn a_script_may_read_small_values_and_call_writes_that_change_nothing() {
    let mut node = prepared(Protocol::Resp2);
    let script = "return {redis.call('RPOP', 'missing'), redis.call('LRANGE', 'list', 0, 0)}";
    node.apply(&[b"SCRIPT", b"LOAD", script.as_bytes()]);
    assert_eq!(no_op(&node, &["EVAL", script, "0"]).as_deref(), Some(&b"*2\r\n$-1\r\n*1\r\n$1\r\nv\r\n"[..]));
    node.apply(&[b"RPUSH", b"list", &vec![b'v'; 16 << 20]]);
    assert_eq!(no_op(&node, &["EVAL", script, "0"]), None);
}

#[test]
fn what_the_log_must_see_or_may_reject_is_no_no_op() {
    let mut node = prepared(Protocol::Resp2);
    let long = "for i = 1, 100000 do end return 1";
    let others = ["return redis.call('TIME')", "redis.log(redis.LOG_WARNING, 'line') return 1", long];
    for script in others {
        node.apply(&[b"SCRIPT", b"LOAD", script.as_bytes()]);
        assert_eq!(no_op(&node, &["EVAL", script, "0"]), None, "{script}");
    }
    assert_eq!(no_op(&node, &["EVAL", "return 'not cached'", "0"]), None);
    assert_eq!(no_op(&node, &["DEL", "missing"]), None, "an undo needs it");

    let held = ["SET", "string", "w", "NX"];
    assert!(no_op(&node, &held).is_some());
    node.run(&format!("CONFIG SET maxmemory {}", State::BASE_BYTES));
    assert_eq!(no_op(&node, &held), None, "it gets -OOM");
}
