//! Blocked clients on a bare state: the order in which they are served, and their replies and effects.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::BytesMut;
use quorate_commands::{
    Args, BlockContext, EventClasses, Events, PubsubEvent, State, Ticket, Unblock, UnblockOutcome,
    UnblockSink, Unblocker, Waiter, WriteContext, resolve, write_or_block,
};
use quorate_conformance::golden::{quote, render};
use quorate_keyspace::{DbIndex, Millis, Rng, Seed, Version};
use quorate_resp::{Protocol, Reply, Value};

/// A state with named blocked clients.
pub(crate) struct Harness {
    pub(crate) state: State,
    pub(crate) version: u64,
    clients: Clients,
    events: Vec<String>,
}

#[derive(Default)]
pub(crate) struct Clients {
    protocol: Option<Protocol>,
    blocked: BTreeMap<Ticket, String>,
    replies: Vec<String>,
}

impl UnblockSink for Clients {
    fn protocol(&self, ticket: Ticket) -> Option<Protocol> {
        self.protocol.filter(|_| self.blocked.contains_key(&ticket))
    }

    fn key_ready(&mut self, _: DbIndex, _: &Arc<[u8]>) {}

    fn unblocked(&mut self, ticket: Ticket, _: &Waiter, ending: UnblockOutcome) {
        let name = self.blocked.remove(&ticket).unwrap_or_else(|| "nobody".to_owned());
        self.replies.push(match ending {
            UnblockOutcome::Reply(bytes) => format!("{name} {}", text(&bytes)),
            UnblockOutcome::Lost => format!("{name} lost"),
        });
    }
}

fn text(bytes: &[u8]) -> String {
    let value = Value::decode(&mut BytesMut::from(bytes)).expect("a well-formed reply");
    value.map_or_else(String::new, |value| render(&value, false))
}

impl Harness {
    pub(crate) fn new() -> Harness {
        let clients = Clients { protocol: Some(Protocol::Resp2), ..Clients::default() };
        Harness { state: State::new(Seed([7; 16])), version: 1 << 20, clients, events: Vec::new() }
    }

    /// A harness in which `client` has run these requests.
    pub(crate) fn with(client: &str, lines: &[&str]) -> Harness {
        let mut harness = Harness::new();
        lines.iter().for_each(|line| drop(harness.run(client, line)));
        harness
    }

    /// Runs a client's request and serves the ready keys. Returns the reply, which is empty if the client blocked.
    pub(crate) fn run(&mut self, client: &str, line: &str) -> String {
        let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        let args = Args::new(&args);
        let command = resolve(args).expect("a command that there is");
        self.version += 1;
        let (rng, version, now) = (&mut Rng::from_u64(1), Version(self.version), self.state.clock);
        let events = &mut Events::new(EventClasses::parse(b"KEA").expect("letters"));
        let mut reply = Reply::new(Protocol::Resp2);
        let context = WriteContext::new(now, version, rng, events);
        let wait = BlockContext { node: 1, incarnation: 1, deadline: None };
        let ticket = write_or_block(&mut self.state, context, Some(wait), command, args, &mut reply);
        if let Some(ticket) = ticket {
            assert!(reply.is_empty(), "{line}: a blocked client gets no reply");
            self.clients.blocked.insert(ticket, client.to_owned());
        }
        let Harness { state, clients, .. } = self;
        Unblocker { state, version, rng, events, sink: clients }.serve_ready_keys();
        self.events.extend(events.take().iter().filter_map(|notice| match notice {
            PubsubEvent::Event(event) => Some(format!("{} {}", event.name, quote(&event.key))),
            PubsubEvent::Message(_) => None,
        }));
        text(reply.as_bytes())
    }

    /// Returns the replies to blocked clients since the last call.
    pub(crate) fn take_replies(&mut self) -> String {
        std::mem::take(&mut self.clients.replies).join("; ")
    }

    pub(crate) fn with_unblocker<R>(&mut self, act: impl FnOnce(&mut Unblocker<'_, Clients>) -> R) -> R {
        let (rng, events, version) = (&mut Rng::from_u64(1), &mut Events::default(), Version(self.version));
        act(&mut Unblocker { state: &mut self.state, version, rng, events, sink: &mut self.clients })
    }

    /// Runs each `client: request` or `request`, and checks the replies to blocked clients.
    pub(crate) fn check(&mut self, lines: &[(&str, &str)]) {
        for (line, expected) in lines {
            let (client, request) = line.split_once(": ").unwrap_or(("", line));
            self.run(client, request);
            assert_eq!(self.take_replies(), *expected, "{line}");
        }
    }
}

#[test]
fn blocked_clients_are_served_in_arrival_order() {
    Harness::new().check(&[
        ("a: BLPOP k 0", ""),
        ("b: BRPOP other k 0", ""),
        ("c: BLPOP k k 0", ""),
        ("RPUSH k 1", r#"a ["k", "1"]"#),
        ("RPUSH k 1 2 3 4", r#"b ["k", "4"]; c ["k", "1"]"#),
        ("a: BLPOP k 0", ""),
        ("DEL k", ""),
        ("a: BLMPOP 0 2 x y RIGHT COUNT 2", ""),
        ("b: BLPOP y 0", ""),
        ("RPUSH y 1 2 3", r#"a ["y", ["3", "2"]]; b ["y", "1"]"#),
        ("a: BZPOPMIN z 0", ""),
        ("b: BZMPOP 0 1 z MAX COUNT 9", ""),
        ("c: BZPOPMAX z 0", ""),
        ("ZADD z 1 one 2 two 3 three", r#"a ["z", "one", "1"]; b ["z", [["three", "3"], ["two", "2"]]]"#),
        ("ZADD z 5 five", r#"c ["z", "five", "5"]"#),
    ]);
}

#[test]
fn any_command_that_creates_a_key_serves_its_blocked_clients() {
    for maker in [
        "RPUSH k 1",
        "LINSERT src BEFORE 1 0",
        "RENAME src k",
        "COPY src k",
        "SORT src STORE k",
        "RPOPLPUSH src k",
        "LMOVE src k LEFT LEFT",
        "SWAPDB 0 1",
        "EVAL return(redis.call('rpush','k','1')) 0",
    ] {
        let mut bench = Harness::new();
        bench.run("", "RPUSH src 1");
        if maker == "SWAPDB 0 1" {
            bench.check(&[("COPY src k DB 1", "")]);
        }
        bench.check(&[("a: BLPOP k 0", "")]);
        bench.run("", maker);
        let expected = if maker.starts_with("LINSERT") { "" } else { r#"a ["k", "1"]"# };
        assert_eq!(bench.take_replies(), expected, "{maker}");
    }
}

#[test]
fn serving_one_client_can_unblock_another() {
    let mut bench = Harness::new();
    bench.check(&[
        ("c: BLPOP three 0", ""),
        ("b: BLMOVE two three LEFT RIGHT 0", ""),
        ("a: BRPOPLPUSH one two 0", ""),
        ("RPUSH one x", r#"a "x"; b "x"; c ["three", "x"]"#),
        ("a: BLMOVE k k LEFT RIGHT 0", ""),
        ("RPUSH k 1 2", r#"a "1""#),
    ]);
    assert_eq!(bench.run("", "LRANGE k 0 -1"), r#"["2", "1"]"#);
    let events = bench.events.join(" ");
    assert!(
        events.starts_with(
            r#"rpush "one" lpush "two" rpop "one" del "one" rpush "three" lpop "two" del "two""#
        ),
        "{events}"
    );
}

#[test]
fn a_retry_can_end_with_an_error() {
    let wrong = "(error) WRONGTYPE Operation against a key holding the wrong kind of value";
    Harness::new().check(&[
        ("a: BLMOVE k text LEFT LEFT 0", ""),
        ("SET text x", ""),
        ("RPUSH k 1", &format!("a {wrong}")),
        ("b: BLPOP k 0", ""),
        ("b: BLPOP x y 0", ""),
        ("SET x text", ""),
        ("RPUSH y 1", &format!("b {wrong}")),
        ("DEL x y k", ""),
        ("a: BLPOP x 0", ""),
        // A key of another type neither serves nor unblocks the client.
        ("SADD x 1", ""),
        ("DEL x", ""),
        ("LPUSH x 1", r#"a ["x", "1"]"#),
    ]);
}

#[test]
fn group_consumers_unblock_on_entries_and_on_deletion() {
    let gone = |after: &str| format!("(error) NOGROUP No such key 's' or consumer group 'g'{after}");
    let gone = gone(" in XREADGROUP with GROUP option");
    let read = "XREADGROUP GROUP g me BLOCK 0 STREAMS s >";
    let waits = |name: &str| format!("{name}: {read}");
    let (a, b) = (waits("a"), waits("b"));
    let mut bench = Harness::new();
    bench.check(&[
        ("XGROUP CREATE s g $ MKSTREAM", ""),
        (&a, ""),
        (&b, ""),
        ("XADD s 1-1 f v", r#"a [["s", [["1-1", ["f", "v"]]]]]"#),
        ("XADD s 2-1 f v", r#"b [["s", [["2-1", ["f", "v"]]]]]"#),
        // Reading pending entries never blocks.
        ("a: XREADGROUP GROUP g me BLOCK 0 STREAMS s 0", ""),
        (&a, ""),
        ("XGROUP DESTROY s g", &format!("a {gone}")),
        ("XGROUP CREATE s g $", ""),
        (&a, ""),
        ("DEL s", &format!("a {gone}")),
        ("XGROUP CREATE s g $ MKSTREAM", ""),
        (&a, ""),
        ("SET s text", "a (error) WRONGTYPE Operation against a key holding the wrong kind of value"),
        ("DEL s", ""),
        ("XGROUP CREATE s g $ MKSTREAM", ""),
        (&a, ""),
        ("FLUSHALL", &format!("a {gone}")),
    ]);
    assert!(bench.state.waiters.is_empty());
}

#[test]
fn an_entry_for_one_consumer_resets_the_idle_time_of_all_blocked_ones() {
    for level in [State::READY_GROUPS - 1, State::READY_GROUPS] {
        let mut bench = Harness::new();
        (bench.state.feature_level, bench.state.clock) = (level, Millis(1_000));
        bench.check(&[
            ("XGROUP CREATE s g $ MKSTREAM", ""),
            ("a: XREADGROUP GROUP g a BLOCK 0 STREAMS s >", ""),
            ("b: XREADGROUP GROUP g b BLOCK 0 STREAMS s >", ""),
            ("c: XREADGROUP GROUP g c BLOCK 0 STREAMS s >", ""),
        ]);
        bench.state.clock = Millis(1_500);
        bench.check(&[("XADD s 1-1 f v", r#"a [["s", [["1-1", ["f", "v"]]]]]"#)]);
        let consumers = bench.run("", "XINFO CONSUMERS s g");
        assert_eq!(consumers.matches(r#""idle", (integer) 0,"#).count(), 3, "level {level}: {consumers}");
    }
}

/// The older level runs every blocked request at every change, so it is the model.
#[test]
fn skipping_idle_consumer_groups_changes_no_reply() {
    let mut served = 0;
    for seed in 0..20 {
        let mut rng = Rng::from_u64(seed);
        let (mut model, mut bench) = (Harness::new(), Harness::new());
        for step in 1..360_usize {
            let [key, other] = [(); 2].map(|()| ["s", "t", "u"][rng.index(3)]);
            let (group, count) = (["g", "gg", "h"][rng.index(3)], 1 + rng.index(2));
            let read = format!("XREADGROUP GROUP {group} c{step} COUNT {count} BLOCK 0 STREAMS");
            let line = match rng.index(48) {
                0..10 => format!("{read} {key} >"),
                10..18 => format!("{read} {key} {other} > >"),
                18..24 => format!("XADD {key} {step}-1 f v"),
                24..28 => {
                    let add = |seq| format!("redis.call('xadd','{key}','{step}-{seq}','f','v');");
                    format!("EVAL {} 0", [1, 2, 3].map(add).concat())
                }
                28..36 => format!("XGROUP CREATE {key} {group} $ MKSTREAM"),
                36 => format!("XTRIM {key} MAXLEN 1"),
                37 => format!("XGROUP DESTROY {key} {group}"),
                38 => format!("RENAME {key} {other}"),
                39..45 => format!("XINFO CONSUMERS {key} {group}"),
                45..47 => format!("XGROUP DELCONSUMER {key} {group} c{}", step - rng.index(step.min(20))),
                _ => {
                    bench.state = State::decode(bench.state.capture().encode()).expect("a whole snapshot");
                    continue;
                }
            };
            model.state.feature_level = State::READY_GROUPS - 1;
            bench.state.feature_level = State::READY_GROUPS;
            [model.state.clock, bench.state.clock] = [Millis(step as i64); 2];
            let client = format!("c{step}");
            let [expected, found] =
                [&mut model, &mut bench].map(|harness| (harness.run(&client, &line), harness.take_replies()));
            assert_eq!(found, expected, "seed {seed}: {line}");
            served += usize::from(!found.1.is_empty());
        }
    }
    assert!(served > 200, "only {served} changes served a client");
}

#[test]
fn a_blocked_consumer_claims_idle_entries() {
    let mut bench = Harness::new();
    bench.state.clock = Millis(10_000);
    for line in ["XADD x 1-0 f v", "XGROUP CREATE x g 0", "XREADGROUP GROUP g a STREAMS x >"] {
        bench.run("", line);
    }
    bench.check(&[
        ("b: XREADGROUP GROUP g b BLOCK 0 CLAIM 700 STREAMS x >", ""),
        ("c: XREADGROUP GROUP g c BLOCK 500 CLAIM 700 STREAMS x >", ""),
    ]);
    let claimed = "b [[\"x\", [[\"1-0\", [\"f\", \"v\"], (integer) 1200, (integer) 1]]]]";
    // Retries happen at multiples of 700 ms, regardless of when the client blocked.
    for (now, expected, next) in [
        (10_499, "", Some(10_500)),
        (10_500, "c (null)", Some(11_200)),
        (11_199, "", Some(11_200)),
        (11_200, claimed, None),
    ] {
        bench.state.clock = Millis(now);
        bench.with_unblocker(|service| service.handle_timeouts(Millis(now)));
        assert_eq!(bench.take_replies(), expected, "{now}");
        assert_eq!(bench.state.waiters.next_deadline(), next.map(Millis), "{now}");
    }
}

#[test]
fn timeouts_and_unblock_end_a_blocked_request() {
    let mut bench = Harness::new();
    bench.state.clock = Millis(1_000);
    bench.check(&[
        ("a: BLPOP k 0.0301", ""),
        ("b: BLPOP k 0.05", ""),
        ("c: BLPOP k 0", ""),
        ("d: BLPOP k 0", ""),
    ]);
    let tickets: Vec<Ticket> = bench.state.waiters.iter().map(|(ticket, _)| ticket).collect();
    assert_eq!(bench.state.waiters.next_deadline(), Some(Millis(1_031)));
    for (now, expected) in [(1_030, ""), (1_031, "a (null)"), (1_049, ""), (2_000, "b (null)")] {
        bench.with_unblocker(|service| service.handle_timeouts(Millis(now)));
        assert_eq!(bench.take_replies(), expected, "{now}");
    }
    assert!(!bench.with_unblocker(|service| service.unblock(tickets[0], Unblock::Error)));
    assert!(bench.with_unblocker(|service| service.unblock(tickets[2], Unblock::Error)));
    assert_eq!(bench.take_replies(), "c (error) UNBLOCKED client unblocked via CLIENT UNBLOCK");
    bench.with_unblocker(|service| service.remove_clients(|waiter| waiter.node == 2));
    assert_eq!(bench.take_replies(), "");
    bench.with_unblocker(|service| service.remove_clients(|waiter| waiter.node == 1));
    assert_eq!(bench.take_replies(), "d lost");
    assert_eq!(bench.state.waiters.next_deadline(), None);
    bench.check(&[("RPUSH k 1", "")]);
    assert_eq!(bench.run("", "LLEN k"), "(integer) 1");
}

#[test]
fn scripts_never_block() {
    let mut bench = Harness::new();
    bench.run("", "XGROUP CREATE s g $ MKSTREAM");
    let refused =
        |name: &str| format!("(error) ERR {name} command is not allowed with BLOCK option from scripts");
    for (request, expected) in [
        ("EVAL return(redis.call('blmpop','0','1','k','LEFT')) 0", "(null)"),
        ("EVAL return(redis.call('xread','block','0','streams','s','$')) 0", &refused("xread")),
        (
            "EVAL return(redis.call('xreadgroup','group','g','c','block','0','streams','s','>')) 0",
            &refused("xreadgroup"),
        ),
        ("EVAL return(redis.call('xreadgroup','group','g','c','streams','s','>')) 0", "(null)"),
        ("EVAL return(redis.call('wait',1,0)) 0", "(error) ERR This Redis command is not allowed"),
    ] {
        bench.state.feature_level = State::REDIS_7_4 - 1;
        let reply = bench.run("a", request);
        assert!(reply.starts_with(expected), "{request}: {reply}");
    }
    bench.state.feature_level = State::REDIS_7_4;
    for (call, expected) in [
        ("'xread','block','0','streams','s','$'", "(null)"),
        ("'xreadgroup','group','g','c','block','0','streams','s','>'", "(null)"),
        ("'wait',1,0", "(integer) 0"),
        ("'waitaof',0,1,0", "[(integer) 0, (integer) 0]"),
    ] {
        assert_eq!(bench.run("a", &format!("EVAL return(redis.call({call})) 0")), expected, "{call}");
    }
    assert!(bench.state.waiters.is_empty());
}

#[test]
fn timeouts_are_read_as_redis_reads_them() {
    let mut bench = Harness::new();
    for (timeout, error) in [
        ("-1", "ERR timeout is negative"),
        ("x", "ERR timeout is not a float or out of range"),
        ("inf", "ERR timeout is not a float or out of range"),
        ("1e300", "ERR timeout is not a float or out of range"),
    ] {
        for request in
            ["BLPOP k T", "BZPOPMIN k T", "BLMOVE k k LEFT LEFT T", "BLMPOP T 1 k LEFT", "BZMPOP T 1 k MIN"]
        {
            let reply =
                bench.run("a", &request.replace('T', timeout).replace(&format!("LEF{timeout}"), "LEFT"));
            assert_eq!(reply, format!("(error) {error}"), "{request} {timeout}");
        }
    }
    for (timeout, deadline) in [("1e3", 1_000_000), ("0.5", 500), ("1.0005", 1_001), ("0.0001", 1)] {
        bench.run("a", &format!("BLPOP k {timeout}"));
        assert_eq!(bench.state.waiters.next_deadline(), Some(Millis(deadline)), "{timeout}");
        let (ticket, _) = bench.state.waiters.iter().next().expect("somebody waits");
        bench.with_unblocker(|service| service.unblock(ticket, Unblock::Gone));
    }
}

#[test]
fn blocked_clients_survive_a_snapshot() {
    let mut bench = Harness::new();
    bench.check(&[("a: BLPOP k j 0", ""), ("b: BLPOP j 9", ""), ("c: BZPOPMIN z 0", "")]);
    bench.state = State::decode(bench.state.capture().encode()).expect("a whole snapshot");
    bench.check(&[
        ("RPUSH j 1", r#"a ["j", "1"]"#),
        ("RPUSH k 1", ""),
        ("RPUSH j 2", r#"b ["j", "2"]"#),
        ("ZADD z 1 m", r#"c ["z", "m", "1"]"#),
    ]);
    assert_eq!(bench.state.waiters.next_deadline(), None);
}

/// The client's node uses this check and the other nodes the command's own parser, so the two must agree.
#[test]
fn blocking_requests_are_recognised_before_they_run() {
    for (line, expected) in [
        ("XREADGROUP GROUP streams c BLOCK 0 STREAMS s >", true),
        ("XREADGROUP GROUP g streams COUNT 2 BLOCK 0 STREAMS s >", true),
        ("XREADGROUP GROUP block block STREAMS s >", false),
        ("XREADGROUP GROUP g c NOACK STREAMS block >", false),
        ("XREAD COUNT 1 BLOCK 5 STREAMS s $", true),
        ("XREAD STREAMS block 0", false),
        ("BLPOP k 0", true),
    ] {
        let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        let args = Args::new(&args);
        assert_eq!(resolve(args).expect("a command").waits.applies_to(args), expected, "{line}");
    }
}
