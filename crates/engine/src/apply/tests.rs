//! Applies the same batches on their origin and on another node. The states must be equal, and so must the replies.

use std::pin::pin;
use std::sync::{Arc, mpsc};
use std::task::{Context, Poll, Wake, Waker};

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use proptest::prelude::*;
use quorate_commands::{Args, Flag, Route, Settings, State, Ticket, Unblock, resolve};
use quorate_keyspace::{DbIndex, Millis, Seed, Version};
use quorate_raft::{Committed, LogId, NodeId, Payload, StateMachine};
use quorate_resp::{Protocol, Request};
use tokio::sync::oneshot;

use super::applier::Applier;
use super::shared::SharedState;
use crate::clients::context::ServerContext;
use crate::clients::notifications::Tracker;
use crate::clients::registry::{ClientOrigin, ClientRegistry};
use crate::requests::batcher::Batcher;
use crate::requests::group::{BlockedClientHandle, Queued, Slot, Style, Transaction, Watched};
use quorate_machine::level::LEVEL;
use quorate_machine::log::batch::{self, Origin, POSITION_BITS, RequestArgs, Timestamp};
use quorate_machine::state::internal::ack_deliveries;

/// One request or transaction of a client.
#[derive(Debug, Clone)]
enum Part {
    Request(&'static str),
    Transaction { commands: Vec<&'static str>, watches: Watches },
}

#[derive(Debug, Clone, Copy)]
enum Watches {
    Nothing,
    Right,
    Wrong,
}

/// Reads and writes that depend on randomness, time, versions or earlier commands.
const COMMANDS: &[&str] = &[
    "SET n 1",
    "INCR n",
    "SET n x",
    "GET n",
    "APPEND s x",
    "EXPIRE n 1",
    "PEXPIRE s 30",
    "DEL n s",
    "RENAME n k",
    "RANDOMKEY",
    "SADD k a b c d e f g",
    "SADD k 1 2 3",
    "SPOP k 2",
    "SPOP k",
    "SRANDMEMBER k -3",
    "HSET h a 1 b 2 c 3",
    "HRANDFIELD h 2",
    "HDEL h a b",
    "ZADD z 1 a 2 b 3 c",
    "ZPOPMIN z",
    "ZRANDMEMBER z",
    "RPUSH l a b c",
    "LPOP l 2",
    "LRANGE l 0 -1",
    "XADD q * f v",
    "XLEN q",
    "XGROUP CREATE q g $ MKSTREAM",
    "XGROUP DESTROY q g",
    "BLPOP l z 0",
    "BLMOVE l k LEFT RIGHT 0.03",
    "BZPOPMAX z w 0.05",
    "BZMPOP 0 1 z MIN COUNT 2",
    "XREADGROUP GROUP g me BLOCK 0 STREAMS q >",
    "CLIENT UNBLOCK 1",
    "FLUSHALL",
    "EVAL redis.call('INCR','n');return{redis.pcall('LPUSH','k','x'),redis.log(2,'line')} 0",
    "CONFIG SET script-max-steps 1000",
    "EVAL for\ti=1,40\tdo\tredis.pcall('LPUSH','l',redis.pcall('SPOP','k')or(i))end 0",
    "SWAPDB 0 1",
    "CONFIG SET set-max-listpack-entries 3",
    "CONFIG SET set-max-listpack-entries 128",
    "CONFIG SET maxmemory 1049000",
    "CONFIG SET maxmemory 0",
    "CONFIG SET maxmemory-policy allkeys-random",
    "CONFIG SET maxmemory-policy noeviction",
];

fn parts() -> impl Strategy<Value = Vec<Part>> {
    let command = || prop::sample::select(COMMANDS);
    let watches = prop::sample::select(vec![Watches::Nothing, Watches::Right, Watches::Wrong]);
    let part = prop_oneof![
        3 => command().prop_map(Part::Request),
        1 => (prop::collection::vec(command(), 1..5), watches)
            .prop_map(|(commands, watches)| Part::Transaction { commands, watches }),
    ];
    prop::collection::vec(part, 1..12)
}

fn queued(line: &str) -> Queued {
    let request = Request::from_args(line.split(' '));
    let args: RequestArgs<'_> = request.args().collect();
    let command = resolve(Args::new(&args)).expect("a command that there is");
    drop(args);
    Queued { db: DbIndex::ZERO, command, request, protocol: Protocol::Resp3 }
}

fn slot(part: &Part, state: &State) -> Slot {
    let style = Style { protocol: Protocol::Resp3, silent: false };
    match part {
        Part::Request(line) => {
            let Queued { db, command, request, .. } = queued(line);
            match command.route {
                Route::Session(_) => {
                    let ticket = state.waiters.iter().next().map_or(Ticket(0), |(ticket, _)| ticket);
                    Slot::Unblock { ticket, how: Unblock::Error, style }
                }
                Route::Write(_) if command.flags.has(Flag::Blocking) => {
                    let client = Arc::<ClientRegistry>::default().register(ClientOrigin::default()).handle();
                    let handle = BlockedClientHandle { deadline: None, client, wake: oneshot::channel().0 };
                    Slot::Wait { db, command, request, style, handle }
                }
                Route::Write(_) => Slot::Write { db, command, request, style },
                _ => Slot::Read { db, command, request, style },
            }
        }
        Part::Transaction { commands, watches } => {
            let commands: Vec<Queued> = commands.iter().map(|line| queued(line)).collect();
            let current = state.keyspace.db(DbIndex::ZERO).key_version(b"n", state.clock);
            let watched =
                |version| vec![Watched { db: DbIndex::ZERO, key: Bytes::from_static(b"n"), version }];
            let watched = match watches {
                Watches::Nothing => Vec::new(),
                Watches::Right => watched(current),
                Watches::Wrong => watched(Version(current.0 + 1)),
            };
            let (elements, command) = (commands.len(), queued("EXEC").command);
            Slot::Transaction(Box::new(Transaction { command, watched, commands, elements, style }))
        }
    }
}

/// A node whose log the test writes.
struct TestNode {
    applier: Applier,
    sent: mpsc::Receiver<BytesMut>,
}

impl TestNode {
    fn new(id: u64, node_settings: Settings, settings: &[(&[u8], &[u8])]) -> TestNode {
        let batcher = Batcher::standalone(Origin { node: NodeId(id), incarnation: 1 }, Arc::default());
        let (link, sent) = mpsc::channel();
        batcher.connect(Some(Box::new(link)));
        let applier =
            Applier::standalone(SharedState::new(), batcher, Arc::new(ServerContext::new(node_settings)));
        let mut replicated = applier.shared.write();
        (replicated.state, replicated.seeded) = (State::new(Seed([3; 16])), true);
        replicated.state.configure(settings).expect("valid settings");
        drop(replicated);
        TestNode { applier, sent }
    }

    fn state<R>(&self, read: impl FnOnce(&State) -> R) -> R {
        self.applier.shared.read(|replicated| read(&replicated.state))
    }

    fn slots(&self, parts: &[Part]) -> Vec<Slot> {
        self.state(|state| parts.iter().map(|part| slot(part, state)).collect())
    }

    fn apply(&mut self, data: Bytes) {
        let id = LogId::new(1, 1, self.applier.shared.applied() + 1);
        self.applier.apply(vec![Committed { id, payload: Payload::Data(data) }]).expect("a whole batch");
    }

    /// Submits a group and applies its batch. Returns the entry and the replies.
    fn write(&mut self, slots: Vec<Slot>, time: i64, waker: &Waker) -> (Bytes, Bytes) {
        let batcher = Arc::clone(&self.applier.batcher);
        let mut write = pin!(batcher.write(slots.into()));
        let mut poll = || write.as_mut().poll(&mut Context::from_waker(waker));
        // It waits first for other connections that are ready, then for the replies.
        assert!(poll().is_pending() && poll().is_pending());
        let mut data = self.sent.try_recv().expect("a batch");
        let seed = (self.applier.shared.applied() + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        batch::set_timestamp(&mut data, Timestamp { time: Millis(time), seed }).expect("a batch");
        let data = data.freeze();
        self.apply(data.clone());
        let Poll::Ready(Ok(replies)) = poll() else { panic!("the group has its replies") };
        (data, replies)
    }
}

/// Builds delivery acks: some deliveries are received, some lost.
fn acks(state: &State, number: usize) -> Slot {
    let open = state.deliveries.iter().enumerate().filter(|(i, _)| !(i + number).is_multiple_of(3));
    let acks: Vec<_> = open.map(|(i, one)| (one.ticket, (i + number) % 3 == 1)).collect();
    Slot::Internal(ack_deliveries(&acks))
}

/// Whether one of the parts may wait, and be served by another.
fn may_wait(parts: &[Part]) -> bool {
    parts
        .iter()
        .any(|part| matches!(part, Part::Request(line) if line.starts_with('B') || line.contains("BLOCK ")))
}

/// The number of replies in a buffer.
fn replies(bytes: &Bytes) -> usize {
    let mut bytes = BytesMut::from(&bytes[..]);
    std::iter::from_fn(|| quorate_resp::Value::decode(&mut bytes).expect("well-formed replies")).count()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 96, ..ProptestConfig::default() })]

    #[test]
    fn the_state_follows_from_the_batch_and_not_from_who_sent_it(
        batches in prop::collection::vec((parts(), 0..60_i64), 1..12),
        restored_at in 0..12_usize,
    ) {
        let mut other_settings = Settings::default();
        other_settings.set_node(&[(b"port", b"7")]).expect("a setting of a node");
        let mut origin = TestNode::new(1, Settings::default(), &[]);
        let [mut twin, mut other] = [1, 2].map(|id| TestNode::new(id, other_settings.clone(), &[]));
        // Whether a node has subscribers and tracking clients must not affect the state either.
        let context = &origin.applier.context;
        let client = context.clients.register(ClientOrigin::default()).handle();
        context.notifications.add_listener();
        context.notifications.tracking.enable(Tracker { client, redirect: 0, bcast: false, noloop: false }, []);
        let mut time = 1_000;
        for (number, (parts, later)) in batches.iter().enumerate() {
            time += later;
            for node in [&origin, &twin, &other] {
                node.applier.shared.write().level = if number > 1 { LEVEL } else { 1 };
            }
            let [(data, output), by_twin] = [&mut origin, &mut twin].map(|node| {
                let mut slots = node.slots(parts);
                slots.push(node.state(|state| acks(state, number)));
                node.write(slots, time, Waker::noop())
            });
            prop_assert_eq!(&by_twin, &(data.clone(), output.clone()), "{:?}", parts);
            let is_new = |ticket: Ticket| ticket.0 >> POSITION_BITS == number as u64 + 1;
            let waiting = origin.state(|state| state.waiters.iter().filter(|(ticket, _)| is_new(*ticket)).count());
            // A client served within its own batch gets its reply through its handle.
            prop_assert!(replies(&output) + waiting == parts.len() || may_wait(parts), "{:?}", parts);
            other.apply(data);
            prop_assert_eq!(origin.state(State::digest), other.state(State::digest), "batch {}: {:?}", number, parts);
            if number == restored_at {
                let state = &mut other.applier.shared.write().state;
                *state = State::decode(state.capture().encode()).expect("a whole snapshot");
            }
        }
    }
}

/// A request of a few bytes may add half a gigabyte, and the whole batch was admitted while memory was free.
#[test]
fn the_memory_limit_holds_between_the_requests_of_a_batch() {
    const ADDED_BYTES: usize = 1 << 20;
    let limit = State::BASE_BYTES + 2 * ADDED_BYTES;
    let add = |key: usize| -> &'static str { format!("SETBIT k{key} {} 1", 8 * ADDED_BYTES - 1).leak() };
    let run = |policy: &str, parts: &[Part]| {
        let maxmemory = limit.to_string();
        let settings = [(&b"maxmemory"[..], maxmemory.as_bytes()), (b"maxmemory-policy", policy.as_bytes())];
        let [mut origin, mut other] = [1, 2].map(|id| TestNode::new(id, Settings::default(), &settings));
        let (data, output) = origin.write(origin.slots(parts), 0, Waker::noop());
        other.apply(data);
        assert_eq!(origin.state(State::digest), other.state(State::digest), "{policy}");
        let used = origin.state(State::used_bytes);
        assert!(used < limit + 2 * ADDED_BYTES, "{policy}: {used}");
        String::from_utf8(output.to_vec()).expect("text")
    };
    let oom = "-OOM command not allowed when used memory > 'maxmemory'.\r\n";
    let adding: Vec<Part> = (0..30).map(|key| Part::Request(add(key))).collect();
    // The first write that exceeds the limit is still accepted, as in Redis.
    assert_eq!(run("noeviction", &adding), [&":0\r\n".repeat(2), &*oom.repeat(28)].concat());
    assert_eq!(run("volatile-lru", &adding), [&":0\r\n".repeat(2), &*oom.repeat(28)].concat());
    assert_eq!(run("allkeys-lru", &adding), ":0\r\n".repeat(30));
    // A transaction runs as a whole or not at all; commands that add no data still run.
    let transaction = |line| Part::Transaction { commands: vec!["GET k0", line], watches: Watches::Nothing };
    let parts = [&adding[..2], &[transaction(add(2)), transaction("DEL k0"), adding[2].clone()]].concat();
    let aborted = format!("-EXECABORT Transaction discarded because of: {}", &oom[1..]);
    let output = run("noeviction", &parts);
    assert!(output.starts_with(&format!(":0\r\n:0\r\n{aborted}*2\r\n$")), "{}", output.len());
    assert!(output.ends_with("\r\n:1\r\n:0\r\n"), "{}", output.len());
}

/// It runs as a whole, but it must not add any multiple of the limit.
#[test]
fn the_data_that_a_transaction_adds_is_bounded() {
    let settings = [(&b"maxmemory"[..], &b"2000000"[..]), (b"maxmemory-policy", b"allkeys-lru")];
    let mut node = TestNode::new(1, Settings::default(), &settings);
    let commands = vec!["SETBIT a 1200000000 1", "SETBIT b 1200000000 1", "SETBIT c 1200000000 1", "GET c"];
    let slots = node.slots(&[Part::Transaction { commands, watches: Watches::Nothing }]);
    let oom = "-OOM command not allowed when used memory > 'maxmemory'.";
    assert_eq!(node.write(slots, 0, Waker::noop()).1, format!("*4\r\n:0\r\n:0\r\n{oom}\r\n_\r\n"));
}

/// A waker that records the applied index at the moment that its reply arrives.
struct Connection(Arc<SharedState>, Mutex<u64>);

impl Wake for Connection {
    fn wake(self: Arc<Self>) {
        *self.1.lock() = self.0.applied();
    }
}

/// `WAIT` right after a write counts the replicas of the entries applied by then.
#[test]
fn a_client_that_has_its_reply_finds_its_write_applied() {
    let mut node = TestNode::new(1, Settings::default(), &[]);
    let connection = Arc::new(Connection(node.applier.shared.clone(), Mutex::new(0)));
    node.write(node.slots(&[Part::Request("SET k v")]), 1, &Waker::from(connection.clone()));
    assert_eq!(*connection.1.lock(), 1);
}
