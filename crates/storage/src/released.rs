//! Format tests: the keys and values in the sled databases must match the released version. sled's own file format is
//! pinned by its exact version in `Cargo.toml`, and checked by `tests/released/run`.

use std::{path::Path, sync::Arc};

use bytes::Bytes;
use quorate_settings::ClusterId;

use crate::{
    Entry, Executor, Identity, LeaderId, Ledger, Log, LogEngineKind, LogId, LogOptions, NodeId, RealDisk,
    Vote, durable_sled::DurableSled,
};

#[path = "../../../tests/released/kept.rs"]
pub(crate) mod kept;

const VOTE: Vote = Vote { leader: LeaderId { term: 5, node: 2 }, committed: true };

/// Returns all keys and values of a closed database.
fn pairs(root: &Path) -> Vec<(String, Vec<u8>)> {
    let (store, _) = DurableSled::open(root).unwrap();
    let mut pairs = Vec::new();
    let collect = |key: &[u8], value: &[u8]| {
        pairs.push((key.escape_ascii().to_string(), value.to_vec()));
        true
    };
    store.for_each(&[], &[u8::MAX], collect).unwrap();
    pairs
}

#[test]
fn the_log_in_sled_is_that_of_the_released_version() {
    let root = tempfile::tempdir().unwrap();
    let open = || {
        let disk = Arc::new(RealDisk::new(root.path()).unwrap());
        Log::open(disk, LogOptions::default(), LogEngineKind::Sled, Executor::Inline).unwrap()
    };
    let entry = |index, bytes| Entry {
        id: LogId::new(4, 1, index),
        kind: 2,
        payload: Bytes::from([&b"entry"[..], &vec![b'x'; bytes]].concat()),
    };
    let (log, _) = open();
    let done = |result: Result<(), _>| result.unwrap();
    log.append(vec![entry(0, 0), entry(1, 7), entry(2, 9000)], done);
    log.save_vote(VOTE, done);
    log.save_committed(LogId::new(4, 1, 1));
    log.purge(LogId::new(4, 1, 0), done);
    drop(log);
    kept::check("tests/fixtures/v1/log-sled.txt", &pairs(&root.path().join("log-sled")));

    let (log, recovered) = open();
    assert_eq!((recovered.state.vote, recovered.state.committed), (Some(VOTE), Some(LogId::new(4, 1, 1))));
    assert_eq!(recovered.state.purged, Some(LogId::new(4, 1, 0)));
    assert_eq!(log.read(1..3, usize::MAX).unwrap(), [entry(1, 7), entry(2, 9000)]);
}

#[test]
fn the_ledger_is_that_of_the_released_version() {
    let root = tempfile::tempdir().unwrap();
    let identity = Identity { cluster_id: Some(ClusterId(7)), node_id: NodeId(1002), incarnation: 3 };
    let last = LogId::new(4, 1, 9);
    let (ledger, _) = Ledger::open(root.path());
    ledger.record_identity(&identity).unwrap();
    ledger.record_vote(VOTE).unwrap();
    ledger.checkpoint(last).unwrap();
    drop(ledger);
    // The fixture also has the reserved prefixes, which no released node writes.
    let mut released = kept::records("tests/fixtures/v1/ledger.txt");
    released.retain(|(key, _)| !key.starts_with(['a', 'm', 's']));
    assert_eq!(pairs(&root.path().join("ledger")), released);

    let (ledger, rebuilt) = Ledger::open(root.path());
    assert_eq!(rebuilt, None);
    assert_eq!(ledger.identity().unwrap(), Some(identity));
    assert_eq!((ledger.vote().unwrap(), ledger.position().unwrap()), (Some(VOTE), Some(last)));
}
