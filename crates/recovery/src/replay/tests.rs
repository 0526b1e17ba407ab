//! Replays of handmade logs.

use std::assert_matches;

use bytes::BytesMut;
use quorate_keyspace::{DbIndex, Millis};
use quorate_raft_types::{Members, NodeId};

use super::*;
use quorate_machine::log::batch::{self, BatchBuilder, Origin, Timestamp};

const ORIGIN: Origin = Origin { node: NodeId(2), incarnation: 1 };

/// Describes each step that changed keys.
#[derive(Default)]
struct Recorder(Vec<String>);

impl Observer for Recorder {
    fn step(&mut self, step: &Step<'_>, _: Data<'_>) {
        let mut keys: Vec<_> = step.changed_keys().map(|(_, key)| key.escape_ascii().to_string()).collect();
        keys.dedup();
        keys.extend((step.flushed_keys > 0).then(|| format!("{} flushed", step.flushed_keys)));
        let cause = match step.cause {
            Cause::Command { call, script_calls, .. } => {
                let calls = std::iter::once(call).chain(script_calls.iter().map(OwnedCall::as_call));
                calls.map(|call| call.name()).collect::<Vec<_>>().join("/")
            }
            Cause::Unblocked(call) => format!("unblocked {}", call.name()),
            other => format!("{other:?}"),
        };
        if !keys.is_empty() {
            self.0.push(format!("{} {cause}: {}", step.position, keys.join(" ")));
        }
    }
}

/// A log whose entry `n` has the time `n` seconds. Entry 0 sets the feature level.
struct Log {
    entries: Vec<Entry>,
    batches: u64,
}

impl Log {
    fn new() -> Log {
        let mut log = Log { entries: Vec::new(), batches: 0 };
        log.push(batch::level(LEVEL));
        log
    }

    fn push(&mut self, mut data: BytesMut) {
        let index = self.entries.len() as u64;
        batch::set_timestamp(&mut data, Timestamp { time: Millis(index as i64 * 1000), seed: index })
            .unwrap();
        let (id, kind) = (LogId::new(1, 1, index), EntryKind::Batch.into());
        self.entries.push(Entry { id, kind, payload: data.freeze() });
    }

    /// Adds a batch. Semicolons separate the commands of a transaction.
    fn batch(mut self, requests: &[&str]) -> Log {
        fn args(request: &str) -> std::vec::IntoIter<&[u8]> {
            request.split(' ').map(str::as_bytes).collect::<Vec<_>>().into_iter()
        }
        let mut batch = BatchBuilder::with_capacity(0);
        for request in requests {
            let queued: Vec<_> = request.split("; ").map(|one| (DbIndex::ZERO, None, args(one))).collect();
            if queued.len() > 1 {
                batch.push_transaction(&[], queued.into_iter());
            } else {
                batch.push(DbIndex::ZERO, None, args(request));
            }
        }
        self.batches += 1;
        self.push(batch.seal(ORIGIN, self.batches));
        self
    }

    fn replay(&self, entries: usize) -> Replay {
        let mut replay = Replay::empty();
        self.entries[..entries].iter().for_each(|entry| replay.apply(entry, None).unwrap());
        replay
    }

    fn steps(&self) -> Vec<String> {
        let (mut replay, mut recorder) = (Replay::empty(), Recorder::default());
        self.entries.iter().for_each(|entry| replay.apply(entry, Some(&mut recorder)).unwrap());
        assert_eq!(replay.digest(), self.replay(self.entries.len()).digest(), "an observer changes nothing");
        recorder.0
    }
}

#[test]
fn each_change_has_its_cause() {
    let log = Log::new()
        .batch(&["SET a 1 PX 500", "BLMOVE list done LEFT LEFT 0", "DEL absent"])
        .batch(&["RPUSH list x", "EVAL redis.call('get','a')redis.call('set','undeclared',1) 0"]);
    let expected = [
        "1.0 SET: a",
        "2.0 RPUSH: list",
        "2.0 unblocked BLMOVE: list done",
        "2.1 EVAL/SET: undeclared",
        "2.2 Expiry: a",
    ];
    let steps = log.steps();
    assert_eq!(steps.len(), expected.len(), "{steps:?}");
    assert!(steps.iter().zip(expected).all(|(step, start)| step.starts_with(start)), "{steps:?}");
}

#[test]
fn an_eviction_is_not_attributed_to_the_command() {
    let log = Log::new().batch(&["CONFIG SET maxmemory 3000000 maxmemory-policy allkeys-lru"]).batch(&[
        "SETBIT a 8000000 1",
        "SETBIT b 8000000 1",
        "SETBIT c 8000000 1",
    ]);
    let (evictions, writes): (Vec<_>, Vec<_>) =
        log.steps().into_iter().partition(|step| step.contains("Eviction"));
    assert_eq!(writes, ["2.0 SETBIT: a", "2.1 SETBIT: b", "2.2 SETBIT: c"]);
    assert!(!evictions.is_empty());
}

#[test]
fn only_flushes_that_take_effect_count() {
    // The second entry's script exceeds its budget, and is rolled back.
    let mut log = Log::new()
        .batch(&["FLUSHALL", "MSET a 1 b 1", "FLUSHALL NOW", "SWAPDB 0 1"])
        .batch(&["CONFIG SET script-max-steps 5000", "EVAL redis.call('flushall')while(true)do\tend 0"])
        .batch(&["SET c 1; FLUSHDB", "EVAL redis.call('flushall') 0"]);
    // The origin resends its batch to a new leader.
    log.push(log.entries[3].payload[..].into());
    assert_eq!(
        log.steps(),
        ["1.1 MSET: a b", "3.0 SET: c", "3.0 FLUSHDB: 1 flushed", "3.1 EVAL/FLUSHALL: 2 flushed"]
    );
    assert!(log.entries[1..].iter().all(may_flush));
    assert!(!Log::new().batch(&["SET a FLUSHALL", "DEL a; DEL b"]).entries.iter().any(may_flush));
}

#[test]
fn a_replay_stops_between_two_requests() {
    let log = Log::new().batch(&["SET a 1", "SET b 1; FLUSHALL", "SET c 1"]).batch(&[]);
    for (requests, expected) in [(0, ""), (1, "a"), (2, ""), (3, "c"), (4, "c")] {
        let mut replay = log.replay(1);
        replay.apply_first(&log.entries[1], requests).unwrap();
        let keys: Vec<u8> = replay.data().capture().keys().flat_map(|key| key.name.to_vec()).collect();
        assert_eq!(keys, expected.as_bytes(), "{requests} requests");
        assert_matches!(replay.apply(&log.entries[2], None), Err(ReplayError::Stopped(1)));
    }
}

#[test]
fn gaps_and_newer_feature_levels_are_rejected() {
    let mut log = Log::new();
    log.push(batch::level(LEVEL + 1));
    assert_matches!(Replay::empty().apply(&log.entries[1], None), Err(ReplayError::Missing(0)));
    assert_matches!(log.replay(1).apply(&log.entries[1], None), Err(ReplayError::FeatureLevel(_)));
}

#[test]
fn a_saved_replay_continues_like_the_original() {
    let log = Log::new().batch(&["SADD s a b c d", "BLPOP list 0"]).batch(&["SPOP s", "RPUSH list x y"]);
    let (scratch, mut original) = (tempfile::tempdir().unwrap(), log.replay(2));
    original.membership = membership::encode_stored(None, &Members::default()).into();
    let (file, contents) = original.save(scratch.path()).unwrap();
    assert_eq!((contents.index, contents.time_ms), (1, 1000));
    let bytes = std::fs::read(file).unwrap();
    let mut loaded = Replay::load("saved", &mut &bytes[..]).unwrap();
    loaded.apply(&log.entries[2], None).unwrap();
    assert_eq!(loaded.digest(), log.replay(3).digest());
    let error = Replay::load("saved", &mut &bytes[..bytes.len() / 2]).unwrap_err().to_string();
    assert!(error.starts_with("saved is corrupt"), "{error}");
}

#[test]
fn a_snapshot_of_a_newer_feature_level_is_reported_as_such_whatever_its_layout() {
    let scratch = tempfile::tempdir().unwrap();
    let disk = Arc::new(RealDisk::new(scratch.path()).unwrap());
    let mut writer = SnapshotStore::open(disk).unwrap().create().unwrap();
    let head = encode_head(&Replicated { level: LEVEL + 1, ..Replicated::new() });
    writer.write_block(&[&head[..4], b"another layout"].concat()).unwrap();
    let info = writer.finish(Some(LogId::new(1, 1, 1)), Bytes::new(), 0).unwrap();
    let file = scratch.path().join(format!("snapshots/{}.snap", info.id));
    let replayed = Replay::load("newer", &mut &std::fs::read(&file).unwrap()[..]).unwrap_err().to_string();
    for error in [replayed, crate::backup::verify(&file, false).unwrap_err().to_string()] {
        assert!(error.contains(&format!("has feature level {}", LEVEL + 1)), "{error}");
    }
}

#[test]
fn a_staged_state_with_a_reset_time_keeps_its_ttls_and_idle_times() {
    // The commands run at 3 s.
    let log = Log::new().batch(&[]).batch(&[]).batch(&[
        "SET plain 1",
        "SET session 1 PX 700",
        "HSET hash field 1 lasting 1",
        "HPEXPIRE hash 800 FIELDS 1 field",
        "XADD stream 5-1 f v",
        "XGROUP CREATE stream group 0",
        "XREADGROUP GROUP group worker STREAMS stream >",
    ]);
    let directory = tempfile::tempdir().unwrap();
    let mut state = log.replay(4);
    state.membership = membership::encode_stored(None, &Members::default()).into();
    let (backup, _) = state.save(directory.path()).unwrap();
    for (now_ms, expected_ms) in [(1000, 1000), (9000, 3000)] {
        let data = directory.path().join(now_ms.to_string());
        let mut stage = crate::Stage::open(&data).unwrap();
        stage.reset_time(now_ms);
        assert_eq!(stage.stage_backup(&backup).unwrap().0.time_ms, 3000, "all hosts have the same lineage");
        let staged =
            Replay::from_file(SnapshotReader::open_file(&data.join("restore/state")).unwrap()).unwrap();
        let entry = |name: &'static str| staged.data().get(0, name.as_bytes()).unwrap().entry;
        let after = |ms: i64| Some(Millis(expected_ms + ms));
        assert_eq!(staged.time_ms(), expected_ms as u64);
        assert_eq!([entry("plain").expires(), entry("session").expires()], [None, after(700)]);
        assert_eq!(entry("hash").value().as_hash().unwrap().first_expiry(), after(800));
        let group = entry("stream").value().as_stream().unwrap().group(b"group").unwrap();
        assert_eq!(group.last_pending().map(|pending| pending.delivered), after(0));
        assert_eq!(group.consumer(b"worker").unwrap().active(), after(0));
    }
}

#[test]
fn a_reset_time_keeps_the_order_of_eviction() {
    for (policy, expected) in [("allkeys-lru", [2, 1, 0]), ("allkeys-lfu", [250, 250, 249])] {
        let mut log = Log::new().batch(&[&format!("CONFIG SET maxmemory-policy {policy}")]);
        for _ in 0..200 {
            log = log.batch(&[]);
        }
        let log = log.batch(&["SET old 1"]).batch(&["SET session 1 EX 99"]).batch(&["SET hot 1", "INCR hot"]);
        let mut replay = log.replay(log.entries.len());
        replay.rewind(10_000);
        let clock = replay.replicated.state.access_clock(Millis(10_000));
        let staleness =
            |key: &str| clock.staleness(replay.data().get(0, key.as_bytes()).unwrap().entry.accessed());
        assert_eq!(["old", "session", "hot"].map(staleness), expected, "{policy}");
    }
}
