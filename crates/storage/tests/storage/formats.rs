//! Format tests: files must match those of the released version byte for byte.

#[path = "../../../../tests/released/kept.rs"]
mod kept;

use std::sync::Arc;

use crate::support::*;
use bytes::Bytes;
use quorate_settings::ClusterId;
use quorate_storage::{
    Error, NodeId, SnapshotStore,
    disk::{Disk, sim::SimDisk},
};

#[test]
fn segment() {
    let disk = SimDisk::new(1);
    let (log, _) = open_sim(&disk, small()).unwrap();
    append(&log, entries(1, 0..3)).unwrap();
    save_vote(&log, vote(2)).unwrap();
    truncate_after(&log, Some(id(1, 1))).unwrap();
    log.save_committed(id(1, 1));
    append(&log, entries(3, 2..6)).unwrap();
    purge(&log, id(1, 0)).unwrap();
    truncate_after(&log, Some(id(3, 4))).unwrap();
    drop(log);
    let path = "log/0000000000000001.log";
    let golden = kept::check_file("tests/fixtures/v1/segment.log", &disk.content(path).unwrap());
    let disk = SimDisk::new(2);
    disk.put(path, &golden);
    let (log, recovered) = open_sim(&disk, small()).unwrap();
    let state = recovered.state;
    assert_eq!((state.purged, state.vote, state.committed), (Some(id(1, 0)), Some(vote(2)), Some(id(1, 1))));
    let expected: Vec<_> = entries(1, 1..2).into_iter().chain(entries(3, 2..5)).collect();
    assert_eq!(read_all(&log), expected);
}

#[test]
fn snapshot() {
    let disk = SimDisk::new(1);
    let store = SnapshotStore::open(Arc::new(disk.clone())).unwrap();
    let mut writer = store.create().unwrap();
    writer.write_block(b"first block").unwrap();
    writer.write_block(&[7; 300]).unwrap();
    let info = writer.finish(Some(id(3, 42)), Bytes::from_static(b"n1,n2,n3"), 1_700_000_000_000).unwrap();
    assert_eq!(info.id.as_str(), "00000000000000000042-0000000000000003-8d913e88991759ee");
    let path = format!("snapshots/{}.snap", info.id);
    let golden = kept::check_file("tests/fixtures/v1/snapshot.snap", &disk.content(&path).unwrap());
    let disk = SimDisk::new(2);
    disk.put(&path, &golden);
    let store = SnapshotStore::open(Arc::new(disk)).unwrap();
    assert_eq!(store.list(), [info]);
    let mut reader = store.latest().unwrap().unwrap();
    reader.verify().unwrap();
    assert_eq!(reader.next_block().unwrap().unwrap(), b"first block".as_slice());
}

#[test]
fn identity() {
    let open = |disk: &SimDisk| open_sim_dir(disk, 3).unwrap();
    let disk = SimDisk::new(1);
    open(&disk).set_cluster_id(ClusterId(0x0123_4567_89ab_cdef_0011_2233_4455_6677)).unwrap();
    let golden = kept::check_file("tests/fixtures/v1/identity", &disk.content("identity").unwrap());
    let disk = SimDisk::new(2);
    disk.put("identity", &golden);
    let identity = open(&disk).identity;
    assert_eq!((identity.incarnation, identity.node_id), (2, NodeId(3)));
    assert_eq!(identity.cluster_id, Some(ClusterId(0x0123_4567_89ab_cdef_0011_2233_4455_6677)));
}

#[test]
fn a_newer_format_is_rejected_with_its_version() {
    let disk = SimDisk::new(1);
    let mut segment = include_bytes!("../fixtures/v1/segment.log").to_vec();
    segment[8] = 9;
    // Fix the checksum, so that only the version is wrong.
    let crc = crc_fast::crc32_iscsi(&segment[..60]);
    segment[60..64].copy_from_slice(&crc.to_le_bytes());
    disk.put("log/0000000000000001.log", &segment);
    let error = open_sim(&disk, small()).unwrap_err();
    assert!(matches!(error, Error::Version { found: 9, supported: 1, .. }), "{error}");
    assert!(disk.list("log").unwrap().len() == 1, "nothing is touched");
}
