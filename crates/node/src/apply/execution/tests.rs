//! Applies the same batches on their origin and on another node. The states must be equal, and so must the replies.

use std::sync::Arc;

use bytes::Bytes;
use proptest::prelude::*;
use quorate_commands::{Flag, Route, Settings, Unblock, resolve};
use quorate_keyspace::{DbIndex, Seed};
use quorate_raft::NodeId;
use quorate_resp::Request;
use tokio::sync::oneshot;

use super::*;
use crate::clients::blocked::BlockedClients;
use crate::clients::blocked::delivery_acks::DeliveryAcks;
use crate::clients::context::ServerContext;
use crate::clients::registry::{ClientOrigin, ClientRegistry};
use crate::log::batch::{BatchBuilder, EntryData, RequestArgs};
use crate::membership::level::LEVEL;
use crate::requests::group::{Queued, Slot, Watched};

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
                    let seat = BlockedClientHandle { deadline: None, client, wake: oneshot::channel().0 };
                    Slot::Wait { db, command, request, style, seat }
                }
                Route::Write(_) => Slot::Write { db, command, request, style, caller: None },
                _ => Slot::Read { db, command, request, style, caller: None },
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
            Slot::Transaction(Box::new(Transaction {
                command,
                watched,
                commands,
                elements,
                style,
                caller: None,
            }))
        }
    }
}

/// A group as its origin has it, and the entry's bytes.
fn seal(group: Vec<Slot>, sequence: u64) -> (Bytes, PendingGroup, oneshot::Receiver<Result<Bytes, Failure>>) {
    let mut builder = BatchBuilder::with_capacity(0);
    group.iter().for_each(|slot| slot.encode(&mut builder));
    let (handed, replies) = PendingGroup::new(group.into(), 0);
    let data = builder.seal(Origin { node: NodeId(1), incarnation: 1 }, sequence);
    (data.freeze(), handed, replies)
}

fn apply(
    state: &mut State,
    index: u64,
    data: &[u8],
    groups: Vec<PendingGroup>,
    front: &ServerContext,
) -> Bytes {
    effects(state, index, data, groups, front).0
}

/// As [`apply`], with what is left to be done on the node.
fn effects(
    state: &mut State,
    index: u64,
    data: &[u8],
    groups: Vec<PendingGroup>,
    front: &ServerContext,
) -> (Bytes, Vec<Notification>) {
    let Ok(EntryData::Batch { origin, requests, .. }) = EntryData::decode(data) else {
        panic!("a batch was sealed")
    };
    let stamp = Timestamp { time: state.clock, seed: index.wrapping_mul(0x9e37_79b9_7f4a_7c15) };
    let is_own = !groups.is_empty();
    let entry = BatchEntry { index, stamp, origin, is_own, requests, groups };
    let (waits, mut outbox) = (BlockedClients::default(), Vec::new());
    let receipts = DeliveryAcks::new(origin);
    let serving = &mut UnblockContext::new(&waits, &receipts, true);
    // Whether a node has listeners must not affect the state either.
    state.keyspace.track_changes(is_own);
    let here = LocalContext { node: NodeId(1), front, has_listeners: is_own, has_trackers: is_own };
    run_batch(state, entry, &here, serving, &mut outbox, &mut Reply::discarding()).expect("a whole batch");
    state.keyspace.remove_expired_keys(state.clock, 2);
    let replies = outbox.pop().map(|(_, replies)| replies).unwrap_or_default();
    (replies, std::mem::take(&mut serving.effects))
}

/// Builds delivery acks: some deliveries are received, some lost.
fn acks(state: &State, number: usize) -> Slot {
    let open = state.hand_overs.iter().enumerate().filter(|(i, _)| !(i + number).is_multiple_of(3));
    let told: Vec<_> = open.map(|(i, one)| (one.ticket, (i + number) % 3 == 1)).collect();
    Slot::Internal(delivery_acks::request(&told))
}

/// Whether one of the parts may wait, and be served by another.
fn may_wait(parts: &[Part]) -> bool {
    parts
        .iter()
        .any(|part| matches!(part, Part::Request(line) if line.starts_with('B') || line.contains("BLOCK ")))
}

/// The number of replies in a buffer.
fn replies(bytes: &Bytes) -> usize {
    let mut bytes = bytes::BytesMut::from(&bytes[..]);
    std::iter::from_fn(|| quorate_resp::Value::decode(&mut bytes).expect("well-formed replies")).count()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 96, ..ProptestConfig::default() })]

    #[test]
    fn the_state_follows_from_the_batch_and_not_from_who_sent_it(
        batches in prop::collection::vec((parts(), 0..60_i64), 1..12),
        restored_at in 0..12_usize,
    ) {
        let mut origin = State::new(Seed([3; 16]));
        let mut other = State::new(Seed([3; 16]));
        let mut twin = State::new(Seed([3; 16]));
        let mut other_settings = Settings::default();
        other_settings.set_node(&[(b"port", b"7")]).expect("a setting of a node");
        let (front, other_front) = (ServerContext::new(Settings::default()), ServerContext::new(other_settings));
        for (number, (parts, later)) in batches.iter().enumerate() {
            for state in [&mut origin, &mut other, &mut twin] {
                state.clock = Millis(state.clock.0.max(1_000) + later);
                state.feature_level = if number > 1 { LEVEL } else { 1 };
            }
            let group = parts.iter().map(|part| slot(part, &origin)).chain([acks(&origin, number)]).collect();
            let index = number as u64 + 1;
            let (data, sealed, _kept) = seal(group, index);
            let (same, twin_sealed, _twin_kept) =
                seal(parts.iter().map(|part| slot(part, &twin)).chain([acks(&twin, number)]).collect(), index);
            prop_assert_eq!(&same, &data);
            let answered = apply(&mut origin, index, &data, vec![sealed], &front);
            let waiting = origin.waiters.iter().filter(|(ticket, _)| ticket.0 >> POSITION_BITS == index).count();
            // A client served within its own batch gets its reply through its handle.
            prop_assert!(replies(&answered) + waiting == parts.len() || may_wait(parts), "{:?}", parts);
            let answered_by_twin = apply(&mut twin, index, &data, vec![twin_sealed], &other_front);
            prop_assert_eq!(answered, answered_by_twin, "{:?}", parts);
            apply(&mut other, index, &data, Vec::new(), &other_front);
            prop_assert_eq!(origin.digest(), other.digest(), "after batch {}: {:?}", index, parts);
            if number == restored_at {
                other = State::decode(other.capture().encode()).expect("a whole snapshot");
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
        let (front, limit) = (ServerContext::new(Settings::default()), limit.to_string());
        let [mut origin, mut other] = [(); 2].map(|()| {
            let mut state = State::new(Seed([3; 16]));
            let pairs = [(&b"maxmemory"[..], limit.as_bytes()), (b"maxmemory-policy", policy.as_bytes())];
            state.configure(&pairs).expect("good settings");
            state
        });
        let (data, sealed, _kept) = seal(parts.iter().map(|part| slot(part, &origin)).collect(), 1);
        let answered = apply(&mut origin, 1, &data, vec![sealed], &front);
        apply(&mut other, 1, &data, Vec::new(), &front);
        assert_eq!(origin.digest(), other.digest(), "{policy}");
        assert!(
            origin.used_bytes() < limit.parse::<usize>().expect("a number") + 2 * ADDED_BYTES,
            "{policy}: {}",
            origin.used_bytes()
        );
        String::from_utf8(answered.to_vec()).expect("text")
    };
    let oom = "-OOM command not allowed when used memory > 'maxmemory'.\r\n";
    let adding: Vec<Part> = (0..30).map(|key| Part::Request(add(key))).collect();
    // The first that is beyond the limit is still taken, as in Redis.
    assert_eq!(run("noeviction", &adding), [&":0\r\n".repeat(2), &*oom.repeat(28)].concat());
    assert_eq!(run("volatile-lru", &adding), [&":0\r\n".repeat(2), &*oom.repeat(28)].concat());
    assert_eq!(run("allkeys-lru", &adding), ":0\r\n".repeat(30));
    // A transaction runs as a whole or not at all; what adds nothing runs.
    let transaction = |line| Part::Transaction { commands: vec!["GET k0", line], watches: Watches::Nothing };
    let parts = [&adding[..2], &[transaction(add(2)), transaction("DEL k0"), adding[2].clone()]].concat();
    let aborted = format!("-EXECABORT Transaction discarded because of: {}", &oom[1..]);
    let answered = run("noeviction", &parts);
    assert!(answered.starts_with(&format!(":0\r\n:0\r\n{aborted}*2\r\n$")), "{}", answered.len());
    assert!(answered.ends_with("\r\n:1\r\n:0\r\n"), "{}", answered.len());
}

/// It runs as a whole, but it must not add any multiple of the limit.
#[test]
fn a_transaction_has_a_bound_to_what_it_adds() {
    let mut state = State::new(Seed([3; 16]));
    let pairs = [(&b"maxmemory"[..], &b"2000000"[..]), (b"maxmemory-policy", b"allkeys-lru")];
    state.configure(&pairs).expect("good settings");
    let commands = vec!["SETBIT a 1200000000 1", "SETBIT b 1200000000 1", "SETBIT c 1200000000 1", "GET c"];
    let parts = [Part::Transaction { commands, watches: Watches::Nothing }];
    let (data, sealed, _kept) = seal(parts.iter().map(|part| slot(part, &state)).collect(), 1);
    let answered = apply(&mut state, 1, &data, vec![sealed], &ServerContext::new(Settings::default()));
    let oom = "-OOM command not allowed when used memory > 'maxmemory'.";
    assert_eq!(answered, format!("*4\r\n:0\r\n:0\r\n{oom}\r\n_\r\n"));
}

/// A `NOLOOP` client must still be notified of keys that were evicted for its writes.
#[test]
fn what_is_evicted_for_a_client_is_not_its_own_change() {
    let mut state = State::new(Seed([3; 16]));
    let pairs = [(&b"maxmemory"[..], &b"3000000"[..]), (b"maxmemory-policy", b"allkeys-lru")];
    state.configure(&pairs).expect("good settings");
    let parts = ["a", "b", "c", "d"].map(|key| Part::Request(format!("SETBIT {key} 8000000 1").leak()));
    let (data, sealed, _kept) = seal(parts.iter().map(|part| slot(part, &state)).collect(), 1);
    let (_, effects) = effects(&mut state, 1, &data, vec![sealed], &ServerContext::new(Settings::default()));
    let (mut changed, mut evicted) = (0, 0);
    for effect in effects {
        match effect {
            Notification::Changed(changes) => changed += changes.keys.len(),
            Notification::Evicted(changes) => evicted += changes.keys.len(),
            _ => {}
        }
    }
    assert_eq!((changed, evicted), (4, 4 - state.keyspace.db(DbIndex::ZERO).len()));
    assert!(evicted > 0);
}
