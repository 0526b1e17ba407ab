//! Entries and their effects, with no client, lock or runtime.

use bytes::BytesMut;
use quorate_commands::{PubsubEvent, Ticket, UnblockOutcome};
use quorate_keyspace::{Changes, DbIndex, Millis};
use quorate_raft_types::NodeId;
use quorate_resp::Protocol;

use super::effects::{Audience, Effect, Frontend};
use super::machine::{HeadError, Replicated, decode_head, encode_head};
use crate::level::LEVEL;
use crate::log::batch::{self, BatchBuilder, EntryData, Origin, Timestamp};

mod dry_run;
mod footprint;
mod locks;
mod memory;

const ORIGIN: Origin = Origin { node: NodeId(1), incarnation: 1 };

/// Describes the effects that concern clients.
struct Recorder(Audience, Vec<String>);

impl Frontend for Recorder {
    fn emit(&mut self, effect: Effect<'_>) {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).replace("\r\n", " ").trim_end().to_owned();
        let keys = |changes: &Changes| changes.keys.iter().map(|key| text(key)).collect::<Vec<_>>().join(" ");
        let event = |event: &PubsubEvent| match event {
            PubsubEvent::Message(message) => format!("message {}", text(&message.payload)),
            PubsubEvent::Event(event) => format!("event {}", event.name),
        };
        self.1.push(match effect {
            Effect::Executed { args, .. } => format!("executed {}", text(args[0])),
            Effect::Blocked(_) => "blocked".into(),
            Effect::PoppedForWaiter(_) => "popped for waiter".into(),
            Effect::Unblocked { outcome: UnblockOutcome::Reply(reply), .. } => {
                format!("reply {}", text(&reply))
            }
            Effect::Unblocked { .. } => "lost".into(),
            Effect::Published(events, _) => return self.1.extend(events.iter().map(event)),
            Effect::Invalidated(changes) => format!("invalidated {}", keys(&changes)),
            Effect::Evicted(changes) => format!("evicted {}", keys(&changes)),
            Effect::ReplicaFeed(dbs) => {
                format!("feed {}", dbs.iter().map(|db| keys(&db.1)).collect::<String>())
            }
            Effect::BatchSkipped(_) => "skipped".into(),
            Effect::Stats(stats) if stats.expired_keys > 0 => format!("expired {}", stats.expired_keys),
            _ => return,
        });
    }

    fn audience(&self) -> Audience {
        self.0
    }

    fn waiter_protocol(&self, _: Ticket) -> Option<Protocol> {
        Some(Protocol::Resp2)
    }
}

struct Machine {
    replicated: Replicated,
    audience: Audience,
    index: u64,
}

impl Machine {
    fn new(audience: Audience) -> Machine {
        Machine { replicated: Replicated { level: LEVEL, ..Replicated::new() }, audience, index: 0 }
    }

    fn apply(&mut self, time: i64, mut data: BytesMut) -> Vec<String> {
        batch::set_timestamp(&mut data, Timestamp { time: Millis(time), seed: self.index + 1 }).unwrap();
        self.apply_timestamped(&data)
    }

    fn apply_timestamped(&mut self, data: &[u8]) -> Vec<String> {
        self.index += 1;
        let mut recorder = Recorder(self.audience, Vec::new());
        self.replicated.apply(self.index, EntryData::decode(data).unwrap(), &mut recorder).unwrap();
        recorder.1
    }
}

fn batch(origin: Origin, sequence: u64, requests: &[&str]) -> BytesMut {
    let mut batch = BatchBuilder::with_capacity(0);
    for request in requests {
        batch.push(
            DbIndex::ZERO,
            None,
            request.split(' ').map(str::as_bytes).collect::<Vec<_>>().into_iter(),
        );
    }
    batch.seal(origin, sequence)
}

#[test]
fn a_batch_runs_once_and_only_after_its_predecessor() {
    let mut machine = Machine::new(Audience::default());
    let effects =
        [2, 1, 1, 2].map(|sequence| machine.apply(1, batch(ORIGIN, sequence, &["INCR n"])).concat());
    assert_eq!(effects, ["skipped", "executed INCR", "", "executed INCR"]);
}

#[test]
fn a_copy_that_misses_its_deadline_is_skipped_and_can_be_replaced() {
    let mut machine = Machine::new(Audience::default());
    let effects =
        [(11, 10, "INCR n"), (20, 20, "DECR n"), (30, 20, "DECR n")].map(|(time, deadline, request)| {
            let mut copy = batch(ORIGIN, 1, &[request]);
            batch::set_deadline(&mut copy, Millis(deadline));
            machine.apply(time, copy).concat()
        });
    assert_eq!(effects, ["skipped", "executed DECR", ""]);
}

#[test]
fn a_loss_report_keeps_the_earliest_time_until_it_is_cleared() {
    let mut machine = Machine::new(Audience::default());
    let crash_after = |machine: &mut Machine, time: i64| {
        machine.apply_timestamped(&batch::tick(Timestamp { time: Millis(time), seed: 1 }));
        machine.apply_timestamped(&batch::loss_report(Timestamp { time: Millis(time + 1), seed: 1 }));
        machine.replicated.state.settings.loss_report().map(|(after, reported)| (after.0, reported.0))
    };
    assert_eq!(crash_after(&mut machine, 10_000), Some((10_000, 10_001)));
    assert_eq!(crash_after(&mut machine, 50_000), Some((10_000, 50_001)));
    machine.apply(60_000, batch(ORIGIN, 1, &["CONFIG SET loss-reported-ms 0"]));
    assert_eq!(crash_after(&mut machine, 90_000), Some((90_000, 90_001)));
}

#[test]
fn the_notifications_of_a_push_precede_the_reply_of_its_waiter() {
    let mut machine = Machine::new(Audience { subscribers: true, trackers: true, replicas: false });
    let first = batch(ORIGIN, 1, &["CONFIG SET notify-keyspace-events KEA"]);
    assert_eq!(machine.apply(1, first), ["executed CONFIG"]);
    assert_eq!(machine.apply(1, batch(ORIGIN, 2, &["BLPOP k 0"])), ["blocked"]);
    let effects = machine.apply(2, batch(ORIGIN, 3, &["RPUSH k x"]));
    assert_eq!(effects[..4], ["invalidated k", "event rpush", "popped for waiter", "reply *2 $1 k $1 x"]);
    // The pop and the deletion of the empty list each record the key.
    assert_eq!(effects[4..], ["executed RPUSH", "invalidated k k", "event lpop", "event del"]);
}

#[test]
fn a_waiter_ends_with_its_deadline_a_node_timeout_or_a_restart() {
    let restart = batch(Origin { incarnation: 2, ..ORIGIN }, 1, &[]);
    let cases = [
        (1001, batch::level(0), "reply *-1"),
        (2, batch::node_timeout(ORIGIN), "lost"),
        (2, restart, "lost"),
    ];
    for (time, entry, effect) in cases {
        let mut machine = Machine::new(Audience::default());
        machine.apply(1, batch(ORIGIN, 1, &["BLPOP k 1"]));
        assert_eq!(machine.apply(time, entry), [effect]);
    }
}

#[test]
fn redis_replicas_get_changes_messages_and_expiry() {
    let mut machine = Machine::new(Audience { replicas: true, ..Audience::default() });
    let effects = machine.apply(1, batch(ORIGIN, 1, &["SET k v PX 5", "PUBLISH c hello"]));
    assert_eq!(effects, ["executed SET", "executed PUBLISH", "message hello", "feed k"]);
    assert_eq!(machine.apply(9, batch(ORIGIN, 2, &[])), ["expired 1", "feed k"]);
}

/// A `NOLOOP` client must still be notified of keys that were evicted for its writes.
#[test]
fn an_eviction_is_not_a_change_by_the_client_that_caused_it() {
    let mut machine = Machine::new(Audience { trackers: true, ..Audience::default() });
    machine.apply(1, batch(ORIGIN, 1, &["CONFIG SET maxmemory 3000000 maxmemory-policy allkeys-lru"]));
    let writes = ["SETBIT a 8000000 1", "SETBIT b 8000000 1", "SETBIT c 8000000 1", "SETBIT d 8000000 1"];
    let effects = machine.apply(1, batch(ORIGIN, 2, &writes));
    let keys = |kind, effects: &[String]| -> usize {
        effects
            .iter()
            .filter_map(|effect| effect.strip_prefix(kind))
            .map(|keys: &str| keys.split_whitespace().count())
            .sum()
    };
    // The eviction at the end of the entry follows the invalidation of the last write.
    let end = effects.iter().position(|effect| effect == "invalidated d").expect("the last write") + 1;
    let (evicted, left) =
        (keys("evicted", &effects), machine.replicated.state.keyspace.db(DbIndex::ZERO).len());
    assert_eq!(keys("invalidated", &effects[..end]), 4, "{effects:?}");
    assert_eq!(evicted + keys("invalidated", &effects[end..]), 4 - left, "{effects:?}");
    assert!(evicted > 0);
}

#[test]
fn the_head_of_a_newer_version_is_not_called_corrupt() {
    let head = |level| encode_head(&Replicated { level, ..Replicated::new() });
    let (own, newer) = (head(LEVEL), head(LEVEL + 1));
    for (head, expected) in [
        ([&newer[..4], b"another layout"].concat(), HeadError::FeatureLevel(LEVEL + 1)),
        ([&[2], &newer[1..]].concat(), HeadError::FeatureLevel(LEVEL + 1)),
        ([&[2], &own[1..]].concat(), HeadError::Format(2)),
        (own[..own.len() - 1].to_vec(), HeadError::Corrupt),
    ] {
        assert_eq!(decode_head(&head).err(), Some(expected));
    }
}
