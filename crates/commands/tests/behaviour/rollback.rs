//! A script that Quorate aborts has no effect, and one that fails by itself keeps its writes.
//!
//! `QUORATE_SEED` repeats one random history, `QUORATE_LONG=1` runs more of them.

#![expect(clippy::disallowed_methods, reason = "environment variables configure these tests")]

use quorate_commands::{
    Args, BlockContext, EventClasses, Events, Flag, Group, MemoryCeiling, PendingDelivery, PubsubEvent,
    State, Ticket, WriteContext, all_commands, resolve, write_or_block,
};
use quorate_conformance::random::{Draw, Generator, Known, Request, seeded, values};
use quorate_keyspace::{Changes, DATABASES, DbIndex, Millis, Rng, Seed, Version};
use quorate_resp::{Protocol, Reply, Value};

use crate::node::Node;

/// Calls the commands in `ARGV`, each preceded by its number of arguments.
const CALL_ALL: &str = "local i = 1 while i <= #ARGV do
    local count = tonumber(ARGV[i]) redis.pcall(unpack(ARGV, i + 1, i + count)) i = i + count + 1 end";
const ABORTING_ENDS: [&str; 3] =
    ["while true do end", "pcall(function() while true do end end)", "return #string.rep('x', 2^29)"];
const OTHER_ENDS: [&str; 3] = ["return 1", "error('own')", "redis.call('NOSUCH')"];

/// Commands that the generator draws seldom or never, and sequences that change how a key is saved.
const EXTRA: &[&str] = &[
    "FLUSHALL",
    "FLUSHDB",
    "SWAPDB 0 1",
    "SELECT 1",
    "PUBLISH channel message",
    "RPUSH awaited job",
    "PEXPIRE t1 20;PEXPIRE l1 40;PEXPIRE z1 60",
    "HPEXPIRE h1 30 FIELDS 1 f1",
    "HSET h1 new 1;HINCRBY h1 new 2;HDEL h1 f1 f2 a new;HSET h1 f1 again",
    "EXPIRE b2 100;SETBIT b2 3 1;APPEND b2 tail;SETRANGE b2 5 overlapping;BITFIELD b2 SET u16 199 7;RENAME b2 b1",
    "ZADD z3 -0 zero",
    "ZADD z3 5 zero;ZADD z3 0 zero;ZPOPMIN z3 2;ZREMRANGEBYRANK z3 0 -1",
    "SADD s1 x y;SPOP s1;SMOVE s1 s3 x;SPOP s1 2;TOUCH s3",
];

/// A state with everything that applying an entry collects.
struct Machine {
    state: State,
    version: Version,
    rng: Rng,
    events: Events,
}

/// The effects that a node acts on after a request, and the state derived from the data.
#[derive(Debug, PartialEq)]
struct Observed {
    digest: u64,
    used_bytes: usize,
    next_expiry: Option<Millis>,
    expiring: Vec<(usize, usize)>,
    notifications: Vec<PubsubEvent>,
    tracked: Changes,
    followed: Vec<(DbIndex, Changes)>,
    woken: Vec<Vec<std::sync::Arc<[u8]>>>,
    waiters: Vec<Ticket>,
    deliveries: Vec<Option<PendingDelivery>>,
    random: u64,
}

impl Machine {
    fn new(feature_level: u32) -> Machine {
        let mut state = State::new(Seed([9; 16]));
        state.begin(Millis(1_700_000_000_000), feature_level);
        state.keyspace.track_changes(true);
        state.keyspace.feed_changes(true);
        let mut events = Events::new(EventClasses::parse(b"KEAn").expect("known letters"));
        events.set_wants_messages(true);
        Machine { state, version: Version(1), rng: Rng::from_u64(1), events }
    }

    /// Runs a request at the current version, as all requests of a transaction are.
    fn run(&mut self, request: &[Vec<u8>], may_wait: bool) -> Vec<u8> {
        let words: Vec<&[u8]> = request.iter().map(Vec::as_slice).collect();
        let Ok(command) = resolve(Args::new(&words)) else { return Vec::new() };
        let Machine { state, version, rng, events } = self;
        let context = WriteContext::new(state.clock, *version, rng, events);
        let wait = may_wait.then_some(BlockContext { node: 1, incarnation: 1, deadline: None });
        let mut reply = Reply::new(Protocol::Resp2);
        write_or_block(state, context, wait, command, Args::new(&words), &mut reply);
        reply.as_bytes().to_vec()
    }

    fn observe(&mut self) -> Observed {
        let used_bytes = self.state.used_bytes();
        let State { keyspace, waiters, deliveries, .. } = &mut self.state;
        let lens = |db| (keyspace.db(db).expiring_len(), keyspace.db(db).expiring_fields_len());
        Observed {
            digest: keyspace.digest(),
            used_bytes,
            next_expiry: keyspace.next_expiry(),
            expiring: DbIndex::all().take(DATABASES).map(lens).collect(),
            notifications: self.events.take(),
            tracked: keyspace.take_changes(),
            followed: keyspace.take_feed_changes(),
            woken: DbIndex::all().take(DATABASES).map(|db| keyspace.db_mut(db).take_ready_keys()).collect(),
            waiters: waiters.iter().map(|(ticket, _)| ticket).collect(),
            deliveries: deliveries.iter().map(|one| deliveries.get(one.ticket).cloned()).collect(),
            random: self.rng.next_u64(),
        }
    }
}

fn words(line: &str) -> Request {
    line.split(' ').map(|word| word.as_bytes().to_vec()).collect()
}

fn script(end: &str, requests: &[Request]) -> Request {
    let mut script = vec![b"EVAL".to_vec(), format!("{CALL_ALL} {end}").into_bytes(), b"0".to_vec()];
    for request in requests {
        script.push(request.len().to_string().into_bytes());
        script.extend(request.iter().cloned());
    }
    script
}

fn draw(rng: &mut Rng, generator: &mut Generator<'_>, count_max: usize) -> Vec<Request> {
    let mut requests = Vec::new();
    for _ in 0..rng.index(count_max + 1) {
        if rng.percent(12) {
            requests.extend(rng.pick(EXTRA).split(';').map(words));
        } else {
            requests.extend(generator.step());
        }
    }
    // These commit a script's writes.
    let is_stateless = |request: &Request| {
        let words: Vec<&[u8]> = request.iter().map(Vec::as_slice).collect();
        resolve(Args::new(&words)).is_ok_and(|command| command.stateless)
    };
    requests.retain(|request| !is_stateless(request));
    requests
}

/// One machine runs scripts that are aborted at a random step. The other never sees them, and is at a feature level without
/// a journal. Both run everything else, other scripts included, and must stay equal.
fn check_history(seed: u64) {
    let (mut rng, known) = (seeded(seed, 0), Known::default());
    let mut generator = Generator::new(seeded(seed, 1), &known, "");
    let mut both = [State::SCRIPT_ROLLBACK, State::SCRIPT_ROLLBACK - 1].map(Machine::new);
    let mut setup =
        vec![words(&format!("CONFIG SET maxmemory-policy {}", rng.pick(&["noeviction", "allkeys-lfu"])))];
    if rng.percent(65) {
        let limits = "hash-max-listpack-entries 0 set-max-listpack-entries 0 set-max-intset-entries 0 \
                      zset-max-listpack-entries 0 list-max-listpack-size 2 stream-node-max-entries 2";
        setup.push(words(&format!("CONFIG SET {limits}")));
    }
    setup.push(words("BLPOP awaited 0"));
    setup.push(words("BZPOPMIN z1 z2 0"));
    for round in 0..12 {
        if round % 4 == 0 {
            setup.extend(values(None));
            setup.push(words("BLPOP l2 0"));
        }
        let later = [0, 15, 1500][rng.index(3)];
        let (before, inside) = (draw(&mut rng, &mut generator, 4), draw(&mut rng, &mut generator, 30));
        let completed = script(OTHER_ENDS[rng.index(3)], &draw(&mut rng, &mut generator, 8));
        for machine in &mut both {
            for request in &setup {
                machine.version.0 += 1;
                machine.run(request, true);
            }
            machine.observe();
            machine.state.begin(Millis(machine.state.clock.0 + later), machine.state.feature_level);
            machine.version.0 += 1;
            before.iter().for_each(|request| drop(machine.run(request, false)));
        }
        setup.clear();

        let context = format!("QUORATE_SEED={seed}, round {round}");
        let budget = 1000 + rng.index(inside.len() * 250 + 1);
        both[0].run(&words(&format!("CONFIG SET script-max-steps {budget}")), false);
        let reply = both[0].run(&script(ABORTING_ENDS[rng.index(3)], &inside), false);
        assert!(reply.starts_with(b"-ERR Script aborted"), "{context}: {}", reply.escape_ascii());
        both[0].run(&words("CONFIG SET script-max-steps 100000000"), false);
        if rng.percent(50) {
            assert_eq!(both[0].observe(), both[1].observe(), "{context}: after the abort");
        }
        both.iter_mut().for_each(|machine| drop(machine.run(&completed, false)));
        assert_eq!(both[0].observe(), both[1].observe(), "{context}: after the next script");
    }
}

#[test]
fn random_scripts_that_are_aborted_at_random_steps_have_no_effect() {
    let count = if std::env::var_os("QUORATE_LONG").is_some() { 1500 } else { 30 };
    match std::env::var("QUORATE_SEED") {
        Ok(seed) => check_history(seed.parse().expect("QUORATE_SEED is a number")),
        Err(_) => (0..count).for_each(check_history),
    }
}

/// A checkpoint covers the keyspace, pending deliveries and notifications. It does not cover settings, users or scripts.
#[test]
fn scripts_can_only_call_writes_of_data_and_messages() {
    for command in all_commands() {
        let has = |flag| command.flags.has(flag);
        let is_on_data = !matches!(command.group, Group::Server | Group::Scripting | Group::Connection);
        let is_covered = is_on_data || has(Flag::Write) && !has(Flag::Admin);
        assert!(!command.is_write() || has(Flag::NoScript) || is_covered, "{}", command.full_name());
    }
}

fn eval(node: &mut Node, script: &str) -> String {
    String::from_utf8_lossy(&node.apply(&[b"EVAL", script.as_bytes(), b"0"]).0).trim_end().to_owned()
}

fn with_small_budget() -> Node {
    Node::with(&["CONFIG SET script-max-steps 50000"])
}

#[test]
fn the_error_names_the_setting_and_says_that_nothing_was_changed() {
    let expected = "ERR Script aborted: it exceeded its budget of 50000 steps; nothing was changed. Split the work into \
                    several calls, or raise 'script-max-steps'";
    let mut node = with_small_budget();
    let library = "#!lua name=l\nredis.register_function('f', function() redis.call('SET', 'a', 1) while true do end end)";
    node.apply(&[b"FUNCTION", b"LOAD", library.as_bytes()]);
    for line in
        ["FCALL f 0", "EVAL_RO repeat\tuntil(false) 0", "EVAL repeat\tredis.call('INCR','a')until(false) 0"]
    {
        assert_eq!(node.run(line).as_error(), Some(expected.as_bytes()), "{line}");
        assert_eq!(node.run("DBSIZE"), Value::Integer(0), "{line}");
    }
    node.run("CONFIG SET script-max-steps 5000000");
    assert_eq!(eval(&mut node, "for i = 1, 2000 do redis.call('INCR', 'a') end return 1"), ":1");
}

/// A sparse HyperLogLog gets shorter when two of its runs merge.
#[test]
fn a_string_that_has_shrunk_is_restored() {
    let (mut ahead, mut node) = (Node::new(), with_small_budget());
    let mut shrinks = 0;
    for element in 1..=1500 {
        let add = format!("PFADD h {element}");
        ahead.run(&add);
        let len = |node: &mut Node| node.run("STRLEN h").as_integer().expect("a length");
        if len(&mut ahead) < len(&mut node) {
            shrinks += 1;
            let before = node.run("GET h");
            let reply = eval(&mut node, &format!("redis.call('PFADD', 'h', {element}) while true do end"));
            assert!(reply.contains("nothing was changed"), "{reply}");
            assert_eq!(node.run("GET h"), before);
        }
        node.run(&add);
    }
    assert!(shrinks > 0, "no element made the sketch shorter");
}

#[test]
fn a_scripts_own_error_keeps_its_writes() {
    for end in [
        "error('own')",
        "redis.call('LPUSH', 'a', 1)",
        "return redis.error_reply('ERR own')",
        "local x = nil + 1",
    ] {
        let mut node = with_small_budget();
        assert!(eval(&mut node, &format!("redis.call('SET', 'a', 1) {end}")).starts_with('-'), "{end}");
        assert_eq!(node.run("GET a").as_str(), Some("1"), "{end}");
    }
}

#[test]
fn the_memory_limits_abort_a_script_that_has_written_even_if_it_catches_errors() {
    for (end, cause) in [
        ("redis.call('SETRANGE', 'large', 4e8, 'x')", "memory ceiling"),
        ("redis.pcall('SETRANGE', 'large', 4e8, 'x') return 1", "memory ceiling"),
        ("for i = 1, 1000 do redis.pcall('SETRANGE', 'k' .. i, 1e6, 'x') end", "memory ceiling"),
        ("pcall(string.rep, 'x', 1e8)", "memory ceiling"),
    ] {
        let mut node = Node::new();
        node.state.memory = MemoryCeiling::new(&[128 << 20], 0);
        let reply = eval(&mut node, &format!("redis.call('SET', 'a', 1) {end}"));
        assert!(reply.starts_with("-OOM Script aborted") && reply.contains(cause), "{end}: {reply}");
        assert_eq!(node.run("DBSIZE"), Value::Integer(0), "{end}");
        let before_writing =
            "return redis.pcall('SETRANGE', 'large', 4e8, 'x').err and redis.call('INCR', 'a')";
        assert_eq!(eval(&mut node, before_writing), ":1");
    }
}

/// A script can store the text of an error, so older logs must replay with the older one.
#[test]
fn the_advice_to_back_up_waits_for_its_feature_level() {
    for level in [State::BACKUP_ADVICE - 1, State::BACKUP_ADVICE] {
        let mut node = Node::new();
        (node.state.feature_level, node.state.memory) = (level, MemoryCeiling::new(&[128 << 20], 0));
        let seen = eval(&mut node, "return redis.pcall('SETRANGE', 'large', 4e8, 'x').err");
        assert!(seen.contains("delete data"), "{seen}");
        assert_eq!(seen.contains("quorate backup"), level == State::BACKUP_ADVICE, "{seen}");
    }
}

/// Removed values stay allocated for a rollback, so their memory is not free yet.
#[test]
fn a_script_cannot_reuse_the_memory_of_what_it_removes() {
    let mut node = Node::new();
    node.state.memory = MemoryCeiling::new(&[128 << 20], 0);
    assert_eq!(node.run("SETRANGE old 29999999 x"), Value::Integer(30_000_000));
    let reply = eval(&mut node, "redis.call('DEL', 'old') redis.call('SETRANGE', 'new', 29999999, 'x')");
    assert!(reply.starts_with("-OOM Script aborted"), "{reply}");
    assert_eq!(eval(&mut node, "return redis.call('DEL', 'old')"), ":1");
    assert_eq!(eval(&mut node, "return redis.call('SETRANGE', 'new', 29999999, 'x')"), ":30000000");
}

/// After such a command, whether the script is aborted may depend on the node's version. The state must not.
#[test]
fn a_reply_that_depends_on_the_version_commits_earlier_writes() {
    let mut node = with_small_budget();
    let reply = eval(&mut node, "redis.call('SET', 'a', 1) redis.call('COMMAND', 'COUNT') while true do end");
    assert!(reply.contains("have taken effect") && !reply.contains("nothing was changed"), "{reply}");
    assert_eq!(node.run("GET a").as_str(), Some("1"));
}

/// The expected values are those of version 0.2.0.
#[test]
fn entries_of_earlier_levels_replay_as_they_did() {
    let mut node = Node::with(&["CONFIG SET script-max-steps 1000"]);
    node.state.feature_level = State::SCRIPT_ROLLBACK - 1;
    node.run("SETBIT large 100000000 1");
    let script =
        "for i = 1, 3000 do redis.call('INCR', 'rounds') redis.call('BITCOUNT', 'large', 0, 0) end return 1";
    assert_eq!(eval(&mut node, script), "-ERR Script ended: it has used up its budget of instructions");
    assert_eq!(node.run("GET rounds").as_str(), Some("2042"));
    let removal = "for i = 1, 500 do redis.call('ZADD', 'z', i, i) redis.call('RPUSH', 'l', i) end
        redis.call('ZREMRANGEBYRANK', 'z', 1, -1) redis.call('LTRIM', 'l', 0, 0) return tostring(os.clock())";
    assert_eq!(eval(&mut node, removal), "$9\r\n0.0007918");

    node.state.feature_level = State::SCRIPT_ROLLBACK;
    node.run("CONFIG SET script-max-steps 100000000");
    assert_eq!(eval(&mut node, script), ":1");
}
