//! Writes that skip the log: their replies are those of the real write, which changes nothing.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_commands::{Args, Read, ReplyTime, State, all_commands, resolve, try_no_op};
use quorate_conformance::random::{Generator, Known, seeded};
use quorate_keyspace::{DbIndex, Millis};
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
    node.run_all(SETUP);
    for script in SCRIPTS {
        node.apply(&[b"SCRIPT", b"LOAD", script.as_bytes()]);
    }
    node.apply(&[b"FUNCTION", b"LOAD", LIBRARY.as_bytes()]);
    node.wait(2);
    node
}

fn no_op(node: &Node, request: &[&str]) -> Option<Bytes> {
    let request: Vec<&[u8]> = request.iter().map(|word| word.as_bytes()).collect();
    no_op_with(node, &request, 0, 0)
}

/// Tries a request with this seed, on a node whose estimate of the time is `ahead` milliseconds after the state's.
fn no_op_with(node: &Node, request: &[&[u8]], seed: u64, ahead: i64) -> Option<Bytes> {
    let (args, now, mut reply) = (Args::new(request), node.clock, Reply::new(node.protocol));
    let read = Read {
        reply_time: ReplyTime::new(Millis(now.0 + ahead), now),
        seed,
        ..Read::new(&node.state, DbIndex::ZERO, now)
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
    let mut skipped = BTreeSet::new();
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
            skipped.insert(request[0].to_lowercase());
        }
    }
    let candidates = all_commands()
        .filter(|command| command.no_op.is_some() && command.is_write())
        .map(|command| command.name.to_owned());
    assert_eq!(skipped, candidates.collect::<BTreeSet<_>>());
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
fn writes_with_side_effects_or_a_possible_oom_error_go_through_the_log() {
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

fn try_script(node: &mut Node, script: &str) -> Option<Bytes> {
    node.apply(&[b"SCRIPT", b"LOAD", script.as_bytes()]);
    no_op(node, &["EVAL", script, "0"])
}

/// None of them writes here. But they could for another value, and the log would then draw a new one.
#[test]
fn a_trial_that_could_act_on_a_random_value_or_the_time_is_abandoned() {
    let mut node = prepared(Protocol::Resp2);
    node.run("SET lock v PX 1000");
    for script in [
        "if math.random() < 0 then redis.call('INCR', 'sampled') end",
        "pcall(math.random) return 1",
        "#!lua flags=no-writes\nassert(math.random() >= 0)",
        "return redis.call('SRANDMEMBER', 'set')",
        "return redis.call('HRANDFIELD', 'hash', -2)",
        "return redis.call('ZRANDMEMBER', 'zset', 1)",
        "return redis.call('RANDOMKEY')",
        "return os.clock()",
        "if redis.call('PTTL', 'lock') % 50 == 1 then redis.call('INCR', 'sampled') end",
        "local ttl = redis.call('PTTL', 'lock') redis.call('LREM', 'missing', 0, ttl) return ttl",
        "local function ttl() return redis.call('PTTL', 'lock') end return ttl() == 1 or 0",
        "return pcall(redis.call, 'PTTL', 'lock')",
        "return coroutine.wrap(function() return redis.call('PTTL', 'lock') end)() == 1 or 0",
        "return redis.call('OBJECT', 'IDLETIME', 'lock') == 1 or 0",
    ] {
        assert_eq!(try_script(&mut node, script), None, "{script}");
        let (reply, _) = node.apply(&[b"EVAL", script.as_bytes(), b"0"]);
        assert!(!reply.starts_with(b"-"), "{script}: {reply:?}");
    }
}

#[test]
fn a_trial_may_return_a_ttl_and_sample_a_missing_key() {
    let mut node = prepared(Protocol::Resp2);
    node.run("SET lock v PX 1000");
    for script in [
        "if redis.call('SET', 'lock', 'w', 'NX') then return nil end return redis.call('PTTL', 'lock')",
        "local ttl = redis.call('PTTL', 'lock') return {0, false, ttl}",
        "local function ttl() return redis.call('TTL', 'lock') end return {ttl()}",
        "if redis.call('PTTL', 'missing') > 0 or redis.call('PTTL', 'string') > 0 then return 1 end return 0",
        "return redis.call('SRANDMEMBER', 'missing') or redis.call('HRANDFIELD', 'missing') or 0",
        "if redis.call('EXISTS', 'missing') == 1 then return math.random(9) end return 0",
    ] {
        let predicted = try_script(&mut node, script);
        assert_eq!(predicted, Some(node.apply(&[b"EVAL", script.as_bytes(), b"0"]).0.freeze()), "{script}");
    }
}

/// Finds a command that uses the seed or the time without [`Read::rng`] or [`Read::clock`].
#[test]
fn no_command_lets_the_seed_or_the_time_decide_a_trial() {
    let script: &[u8] = b"local reply = redis.call(unpack(ARGV)) if reply then return reply end";
    let (known, mut skipped) = (Known::default(), 0);
    for seed in 0..40 {
        let (mut node, mut generator) = (Node::new(), Generator::new(seeded(seed, 0), &known, ""));
        for request in (0..300).flat_map(|_| generator.step()) {
            let request: Vec<&[u8]> = request.iter().map(Vec::as_slice).collect();
            if resolve(Args::new(&request)).is_err() {
                continue;
            }
            node.apply(&[b"SCRIPT", b"LOAD", script]);
            let call = [&[&b"EVAL"[..], script, b"0"][..], &request].concat();
            let first = no_op_with(&node, &call, 1, 0);
            assert_eq!(first, no_op_with(&node, &call, 2, 100_000), "seed {seed}: {:?}", Args::new(&request));
            skipped += usize::from(first.is_some());
            node.apply(&request);
        }
    }
    assert!(skipped > 1000, "{skipped}");
}
