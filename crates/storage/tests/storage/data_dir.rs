//! Tests of the data directory: locking, identity, quarantine, and rollback detection by the ledger.

use std::{assert_matches, fs, path::Path, sync::Arc};

use crate::support::*;
use bytes::Bytes;
use quorate_settings::ClusterId;
use quorate_storage::{
    DataDir, DataDirOptions, Error, Identity, LedgerCheck, NodeId, RealDisk, disk::sim::SimDisk,
};

fn open(root: &Path) -> Result<DataDir, Error> {
    let options = DataDirOptions { log: small(), ..DataDirOptions::new(NodeId(7)) };
    DataDir::open(Arc::new(RealDisk::new(root).unwrap()), options)
}

fn copy_dir(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let target = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy_dir(&entry.path(), &target);
        } else {
            fs::copy(entry.path(), target).unwrap();
        }
    }
}

/// A directory with a vote, entries and a checkpoint.
fn used_dir() -> tempfile::TempDir {
    let root = tempfile::tempdir().unwrap();
    let dir = open(root.path()).unwrap();
    assert_eq!((dir.verdict.clone(), dir.recovered.is_new), (LedgerCheck::Consistent, true));
    append(&dir.log, entries(1, 0..20)).unwrap();
    save_vote(&dir.log, vote(2)).unwrap();
    dir.ledger.record_vote(vote(2)).unwrap();
    dir.ledger.checkpoint(id(1, 10)).unwrap();
    root
}

#[test]
fn only_one_process_can_open_a_data_directory() {
    let root = tempfile::tempdir().unwrap();
    let dir = open(root.path()).unwrap();
    let error = open(root.path()).unwrap_err();
    assert!(matches!(error, Error::Locked { holder: Some(pid) } if pid == std::process::id()), "{error}");
    assert!(error.to_string().contains(&std::process::id().to_string()));
    drop(dir);
    open(root.path()).unwrap();
    let disk = SimDisk::new(1);
    let sim = || open_sim_dir(&disk, 7);
    let dir = sim().unwrap();
    assert_matches!(sim(), Err(Error::Locked { .. }));
    disk.restart();
    sim().expect("a crash frees the lock");
    drop(dir);
}

#[test]
fn incarnations_only_go_up_and_identities_do_not_mix() {
    let disk = SimDisk::new(3);
    let sim = |node| open_sim_dir(&disk, node);
    let mut last = 0;
    for round in 0..30 {
        disk.cut_power_after(round);
        if let Ok(dir) = sim(7) {
            assert!(dir.identity.incarnation > last, "round {round}");
            last = dir.identity.incarnation;
        }
        disk.restart();
    }
    assert!(last > 3);
    let mut dir = sim(7).unwrap();
    dir.set_cluster_id(ClusterId(5)).unwrap();
    dir.set_cluster_id(ClusterId(5)).unwrap();
    assert_matches!(dir.set_cluster_id(ClusterId(6)), Err(Error::Identity { .. }));
    drop(dir);
    disk.restart();
    assert_matches!(sim(8), Err(Error::Identity { .. }));
    assert_eq!(sim(7).unwrap().identity.cluster_id, Some(ClusterId(5)));
    let mut content = disk.content("identity").unwrap();
    content[30] ^= 1;
    disk.put("identity", &content);
    disk.restart();
    assert_matches!(sim(7), Err(Error::Corrupt { .. }));
}

/// A node that dies while it opens its first log is given another id when it joins again.
#[test]
fn a_directory_without_a_cluster_takes_another_node_id() {
    let disk = SimDisk::new(1);
    let open = |node| open_sim_dir(&disk, node);
    // The identity takes four changes; the power goes in the middle of the log's first segment.
    disk.cut_power_after(5);
    assert!(open(4).is_err());
    disk.restart();
    let mut dir = open(5).unwrap();
    assert_eq!((dir.identity.node_id, dir.identity.incarnation), (NodeId(5), 2));
    dir.set_cluster_id(ClusterId(1)).unwrap();
    drop(dir);
    disk.restart();
    assert_matches!(open(4), Err(Error::Identity { .. }));
    assert_eq!(open(5).unwrap().identity.incarnation, 3);
}

/// Segments move one by one, and a log without its first segment looks corrupt.
#[test]
fn a_power_cut_during_quarantine_is_recoverable() {
    let mut cuts = 0;
    for seed in 0..4 {
        for changes in 0.. {
            let disk = SimDisk::new(seed);
            let open = |node| open_sim_dir(&disk, node);
            let mut dir = open(7).unwrap();
            dir.set_cluster_id(ClusterId(5)).unwrap();
            append(&dir.log, entries(1, 0..300)).unwrap();
            dir.log.close().unwrap();
            drop(dir);

            disk.cut_power_after(changes);
            let is_done = DataDir::quarantine(&disk, "for the test").is_ok();
            disk.restart();
            DataDir::finish_quarantine(&disk).unwrap();
            let at = format!("seed {seed}, cut after {changes} changes");
            if Identity::load(&disk).unwrap().is_some() {
                let dir = open(7).unwrap_or_else(|error| panic!("{at}: {error}"));
                assert_eq!(
                    (is_done, dir.data_loss(), dir.recovered.state.last),
                    (false, None, Some(id(1, 299))),
                    "{at}"
                );
            } else {
                assert!(DataDir::has_quarantine(&disk), "{at}");
                assert!(open(1007).unwrap().recovered.is_new, "{at}");
            }
            if is_done {
                break;
            }
            cuts += 1;
        }
    }
    assert!(cuts > 40, "{cuts}");
}

#[test]
fn an_unchanged_directory_is_consistent() {
    let root = used_dir();
    let dir = open(root.path()).unwrap();
    assert_eq!(dir.verdict, LedgerCheck::Consistent);
    assert_eq!(dir.identity.incarnation, 2);
    assert_eq!(dir.ledger.vote().unwrap(), Some(vote(2)));
    assert_eq!(dir.ledger.identity().unwrap(), Some(dir.identity));
}

#[test]
fn a_rolled_back_log_must_not_vote() {
    let root = used_dir();
    let older = tempfile::tempdir().unwrap();
    copy_dir(&root.path().join("log"), older.path());
    let dir = open(root.path()).unwrap();
    save_vote(&dir.log, vote(3)).unwrap();
    dir.ledger.record_vote(vote(3)).unwrap();
    drop(dir);
    // Restore the log directory from a backup.
    fs::remove_dir_all(root.path().join("log")).unwrap();
    copy_dir(older.path(), &root.path().join("log"));
    let dir = open(root.path()).unwrap();
    let LedgerCheck::LogRolledBack { ledger, log } = &dir.verdict else { panic!("{:?}", dir.verdict) };
    assert_eq!((ledger.0, log.0), (Some(vote(3)), Some(vote(2))));
    drop(dir);
    // The log is gone altogether.
    let root = used_dir();
    fs::remove_dir_all(root.path().join("log")).unwrap();
    let dir = open(root.path()).unwrap();
    let log = (None, None);
    assert_eq!(dir.verdict, LedgerCheck::LogRolledBack { ledger: (Some(vote(2)), Some(id(1, 10))), log });
    assert!(dir.recovered.is_new);
}

/// A snapshot from the leader goes further than the log, which is purged a moment later.
#[test]
fn a_position_covered_only_by_the_snapshot_is_not_a_rollback() {
    let root = used_dir();
    let dir = open(root.path()).unwrap();
    dir.snapshots.create().unwrap().finish(Some(id(2, 500)), Bytes::new(), 1).unwrap();
    dir.ledger.checkpoint(id(2, 500)).unwrap();
    drop(dir);
    let dir = open(root.path()).unwrap();
    assert_eq!((dir.recovered.state.last, dir.verdict.clone()), (Some(id(1, 19)), LedgerCheck::Consistent));
    dir.ledger.checkpoint(id(2, 501)).unwrap();
    drop(dir);
    assert_matches!(open(root.path()).unwrap().verdict, LedgerCheck::LogRolledBack { .. });
}

#[test]
fn a_rolled_back_identity_reuses_no_incarnation() {
    let root = used_dir();
    let identity = fs::read(root.path().join("identity")).unwrap();
    for _ in 0..3 {
        drop(open(root.path()).unwrap());
    }
    fs::write(root.path().join("identity"), identity).unwrap();
    assert_eq!(open(root.path()).unwrap().identity.incarnation, 5);
}

#[test]
fn a_lost_or_corrupt_ledger_is_recreated() {
    let root = used_dir();
    fs::remove_dir_all(root.path().join("ledger")).unwrap();
    let dir = open(root.path()).unwrap();
    assert!(matches!(dir.verdict, LedgerCheck::Rebuilt(_)), "{:?}", dir.verdict);
    drop(dir);
    assert_eq!(open(root.path()).unwrap().verdict, LedgerCheck::Consistent);
    for corruption in [0, 1, 2] {
        let db = root.path().join("ledger").join("db");
        match corruption {
            0 => fs::write(&db, b"").unwrap(),
            1 => fs::write(&db, vec![0xaa; 1 << 20]).unwrap(),
            _ => {
                let mut bytes = fs::read(&db).unwrap();
                bytes.iter_mut().step_by(3).for_each(|byte| *byte = byte.wrapping_add(77));
                fs::write(&db, bytes).unwrap();
            }
        }
        let dir = open(root.path()).unwrap();
        assert!(matches!(dir.verdict, LedgerCheck::Rebuilt(_)), "corruption {corruption}: {:?}", dir.verdict);
        dir.ledger.record_vote(vote(2)).unwrap();
        drop(dir);
        let dir = open(root.path()).unwrap();
        assert_eq!(dir.ledger.vote().unwrap(), Some(vote(2)), "corruption {corruption}");
    }
}

#[test]
fn a_purged_log_without_its_snapshot_is_noticed() {
    let root = used_dir();
    let dir = open(root.path()).unwrap();
    let writer = dir.snapshots.create().unwrap();
    let info = writer.finish(Some(id(1, 12)), Bytes::new(), 1).unwrap();
    purge(&dir.log, id(1, 12)).unwrap();
    drop(dir);
    assert_eq!(open(root.path()).unwrap().verdict, LedgerCheck::Consistent);
    fs::remove_file(root.path().join(format!("snapshots/{}.snap", info.id))).unwrap();
    let verdict = open(root.path()).unwrap().verdict;
    assert_eq!(verdict, LedgerCheck::SnapshotLost { purged: id(1, 12), snapshot: None });
}
