//! Format tests: log entries, snapshots and peer messages must match the fixtures of the released version.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use quorate_commands::{MemoryReport, StateDecoder, Ticket, Unblock};
use quorate_keyspace::{DbIndex, Millis, Version};
use quorate_raft::NodeId;
use quorate_settings::ClusterId;
use quorate_storage::disk::sim::SimDisk;
use quorate_storage::{SnapshotReader, SnapshotStore};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::membership::admin::{Addresses, Call, Done, NodeReport, Refusal, RefusalKind};
use crate::replication::peers::{self, Discover, Discovered, Form, Join, Joined, Pong};
use crate::replication::read_index::ReadIndex;
use crate::requests::transaction::Watched;
use quorate_machine::log::batch::{self, BatchBuilder, EntryData, Origin, Timestamp};
use quorate_machine::log::origins::Origins;
use quorate_machine::state::machine::{self, Replicated};
use quorate_machine::state::voter_memory::Report;

#[path = "../../../../tests/released/kept.rs"]
pub(crate) mod kept;

const ORIGIN: Origin = Origin { node: NodeId(1002), incarnation: 7 };
const TIMESTAMP: Timestamp = Timestamp { time: Millis(1_700_000_000_123), seed: 0xfeed };

#[test]
fn entries_of_the_log_are_those_of_the_released_version() {
    let db = |index| DbIndex::new(index).expect("a database");
    let args = |args: &'static [&'static str]| args.iter().map(|arg| arg.as_bytes());
    let timestamped = |mut data: BytesMut| {
        batch::set_timestamp(&mut data, TIMESTAMP).expect("it is one");
        data.to_vec()
    };
    let of = |fill: &dyn Fn(&mut BatchBuilder)| {
        let mut builder = BatchBuilder::with_capacity(64);
        fill(&mut builder);
        timestamped(BytesMut::from(&builder.seal(ORIGIN, 42)[..]))
    };
    let watched = [Watched { db: db(2), key: Bytes::from_static(b"w"), version: Version(9) }];
    let written = [
        ("request", of(&|batch| batch.push(db(15), None, args(&["SET", "key", ""])))),
        ("user", of(&|batch| batch.push(db(1), Some(b"ann"), args(&["EVAL", "return 1", "0"])))),
        ("node", of(&|batch| batch.push_internal(args(&["forget", "3"])))),
        ("waited", of(&|batch| batch.push_reblock(db(0), Some(Millis(5)), args(&["BLPOP", "k", "0"])))),
        ("waited-for-ever", of(&|batch| batch.push_reblock(db(0), None, args(&["BLPOP", "k", "0"])))),
        ("end-of-wait", of(&|batch| batch.push_unblock(Ticket(8), Unblock::Gone))),
        ("transaction", {
            of(&|batch| {
                let incr = (db(1), None, args(&["INCR", "n"]));
                let call = (db(0), Some(&b"ann"[..]), args(&["FCALL", "f", "0"]));
                batch.push_transaction(&watched, [incr, call].into_iter());
            })
        }),
        ("tick", batch::tick(TIMESTAMP).to_vec()),
        ("check", batch::check(TIMESTAMP).to_vec()),
        ("silence", timestamped(batch::node_timeout(ORIGIN))),
        ("level", timestamped(batch::level(7))),
    ];
    // The tests of `batch` check the decoded contents.
    for (entry, (name, _)) in kept::check("fixtures/v1/entries.txt", &written).iter().zip(written) {
        if let EntryData::Batch { requests, .. } = EntryData::decode(entry).expect(name) {
            assert!(requests.into_iter().all(|request| request.is_ok()), "{name}");
        }
    }
}

#[test]
fn the_head_of_a_snapshot_is_that_of_the_released_version() {
    let mut origins = Origins::default();
    for origin in [ORIGIN, Origin { node: NodeId(1), incarnation: 300 }] {
        origins.admit(origin, 1);
        origins.admit(origin, 2);
    }
    let highest_ids = BTreeMap::from([(1, NodeId(1)), (2, NodeId(1002))]);
    let replicated = Replicated { origins, highest_ids, level: 3, seeded: true, ..Replicated::new() };
    let kept = kept::check("fixtures/v1/head.txt", &[("head", machine::encode_head(&replicated))]);
    let read = machine::decode_head(&kept[0]).expect("the released format");
    assert_eq!((read.origins, read.highest_ids), (replicated.origins, replicated.highest_ids));
    assert_eq!((read.level, read.seeded), (3, true));
}

#[test]
fn the_head_of_a_snapshot_has_the_memory_limits_from_level_4_on() {
    let mut replicated = Replicated { level: 4, seeded: true, ..Replicated::new() };
    for (node, limit_bytes) in [(1, 400 << 20), (1002, 8 << 30)] {
        let report = Report::Memory(MemoryReport { limit_bytes, data_bytes_max: None });
        replicated.memory.apply(replicated.level, NodeId(node), report);
    }
    let kept = kept::check("fixtures/v1/head-limits.txt", &[("head", machine::encode_head(&replicated))]);
    assert_eq!(machine::decode_head(&kept[0]).expect("the released format").memory, replicated.memory);
}

#[test]
fn the_head_of_a_snapshot_has_pressure_and_stopped_voters_from_level_6_on() {
    let mut replicated = Replicated { level: 6, seeded: true, ..Replicated::new() };
    let own = |limit_bytes, data_bytes_max| Report::Memory(MemoryReport { limit_bytes, data_bytes_max });
    for (node, report) in
        [(1, own(400 << 20, Some(250 << 20))), (1002, own(8 << 30, None)), (1002, Report::Down)]
    {
        replicated.memory.apply(replicated.level, NodeId(node), report);
    }
    let kept = kept::check("fixtures/v2/head-limits.txt", &[("head", machine::encode_head(&replicated))]);
    assert_eq!(machine::decode_head(&kept[0]).expect("the released format").memory, replicated.memory);
}

/// Covers all layers of a snapshot: decoding and encoding a released one reproduces its bytes.
#[test]
fn a_released_backup_round_trips_byte_for_byte() {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures/v1/backup");
    let mut reader = SnapshotReader::open_file(&file).expect("a backup");
    let head = reader.next_block().expect("a whole file").expect("a head");
    let replicated = machine::decode_head(&head).expect("a head");
    let mut decoder = StateDecoder::new();
    while let Some(block) = reader.next_block().expect("a whole file") {
        decoder.push(&block).expect("a block");
    }
    let state = decoder.finish().expect("a state");

    let disk = SimDisk::new(1);
    let store = SnapshotStore::open(Arc::new(disk.clone())).expect("a store");
    let mut writer = store.create().expect("a snapshot");
    writer.write_block(&machine::encode_head(&replicated)).expect("written");
    for block in state.capture().encode() {
        writer.write_block(&kept::as_keyspace_version(block, 1)).expect("written");
    }
    let manifest = reader.info().manifest.clone();
    let info =
        writer.finish(manifest.last_log_id, manifest.membership, manifest.created_ms).expect("written");
    let written = disk.content(&format!("snapshots/{}.snap", info.id)).expect("a file");
    kept::check_file("fixtures/v1/backup", &written);
}

#[test]
fn calls_between_nodes_are_those_of_the_released_version() {
    let pong = |sender_is_member| {
        let checks = vec![(100, 0x1122_3344_5566_7788), (200, 2)];
        Pong { wall: Millis(-5), applied: 7, sender_is_member, checks }.encode().to_vec()
    };
    let written = [
        ("pong", pong(true)),
        ("pong-to-a-stranger", pong(false)),
        ("barrier", ReadIndex { index: 9, time: Millis(1_700_000_000_123) }.encode().to_vec()),
        ("again", peers::BATCH_RESEND.to_vec()),
        ("kinds-of-control", vec![peers::PING, peers::READ_INDEX, peers::PROGRESS]),
        ("kinds-of-admin", vec![peers::DISCOVER, peers::FORM, peers::JOIN, peers::CALL, peers::REPORT]),
    ];
    kept::check("fixtures/v1/calls.txt", &written);
}

/// A JSON message, and a function that decodes and encodes a value of its type.
struct Message {
    name: &'static str,
    json: Value,
    round_trip: fn(&Value) -> Option<Value>,
}

fn message<T: Serialize + DeserializeOwned>(name: &'static str, message: T) -> Message {
    let round_trip = |json: &Value| {
        let message: T = serde_json::from_value(json.clone()).ok()?;
        serde_json::to_value(message).ok()
    };
    Message { name, json: serde_json::to_value(message).expect("JSON"), round_trip }
}

fn messages() -> Vec<Message> {
    let address = |port| format!("10.0.0.3:{port}");
    let addresses = Addresses { peer: address(1), resp: address(2), admin: address(3), sentinel: address(4) };
    let cluster = ClusterId(0x0123_4567_89ab_cdef_0011_2233_4455_6677);
    let report = NodeReport {
        version: "0.1.0".into(),
        uptime_seconds: 1,
        incarnation: 2,
        term: 3,
        leader: Some(4),
        last_log: 5,
        applied: 6,
        snapshot: 7,
        first_log: 8,
        log_bytes: 9,
        keys: 10,
        memory_bytes: 11,
        clients: 12,
        ready: true,
        trouble: "trouble".into(),
        draining: true,
        feature_level: 1,
        pid: 13,
    };
    let (nodes, force) = (vec![1, 1002], true);
    let discovered = Discovered {
        number: Some(3),
        cluster: Some(cluster),
        formed: true,
        undecided: true,
        addresses: addresses.clone(),
        ..Discovered::default()
    };
    let done = Done { changed: true, message: "node 4 joins".into(), nodes: nodes.clone() };
    let kinds = [
        RefusalKind::Invalid,
        RefusalKind::NotFound,
        RefusalKind::Unsafe,
        RefusalKind::Busy,
        RefusalKind::Unavailable,
        RefusalKind::Timeout,
        RefusalKind::Internal,
    ];
    let refused = kinds.map(|kind| Err(Refusal { kind, detail: "why".into() }));
    vec![
        message("discover", Discover { number: Some(3) }),
        message("discovered", discovered),
        message("form", Form { cluster, restore: Default::default() }),
        message("join", Join { number: Some(3), addresses: addresses.clone(), feature_level: 1 }),
        message("joined", Ok::<_, Refusal>(Joined { cluster, node: 1003, lineage: None })),
        message("add", Call::Add { number: Some(4), addresses: addresses.clone() }),
        message("promote", Call::Promote { nodes: nodes.clone(), force }),
        message("demote", Call::Demote { nodes: nodes.clone(), force }),
        message("remove", Call::Remove { nodes, force }),
        message("replace", Call::Replace { old: 3, new: 4, force }),
        message("set-addresses", Call::SetAddresses { node: 3, addresses }),
        message("transfer", Call::Transfer { to: Some(2) }),
        message("snapshot", Call::Snapshot { node: Some(2) }),
        message("drain", Call::Drain { node: 2, on: true }),
        message("done", Ok::<_, Refusal>(done)),
        message::<[Result<Done, Refusal>; 7]>("refused", refused),
        message("report", report),
    ]
}

/// Returns whether `new` has every field of `old` with the same value. It may have more.
fn is_subset(old: &Value, new: &Value) -> bool {
    match (old, new) {
        (Value::Object(old), Value::Object(new)) => {
            old.iter().all(|(name, old)| new.get(name).is_some_and(|new| is_subset(old, new)))
        }
        _ => old == new,
    }
}

#[test]
fn messages_in_json_are_understood_by_the_released_version_and_understand_it() {
    let file = "fixtures/v1/messages.json";
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(file);
    if !path.exists() {
        let all: BTreeMap<_, _> =
            messages().into_iter().map(|message| (message.name, message.json)).collect();
        kept::check_file(file, &serde_json::to_vec_pretty(&all).expect("JSON"));
    }
    let kept: Value = serde_json::from_slice(&std::fs::read(path).expect("a file")).expect("JSON");
    for Message { name, json, round_trip } in messages() {
        let old = &kept[name];
        assert!(is_subset(old, &json), "{name} is {json}, and was {old}. {}", kept::PROMISE);
        let read = round_trip(old).unwrap_or_else(|| panic!("{name} is not read: {old}. {}", kept::PROMISE));
        assert!(is_subset(old, &read), "{name} is read as {read}, and was {old}. {}", kept::PROMISE);
    }
}
