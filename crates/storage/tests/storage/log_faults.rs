//! Tests of the log under disk faults: corruption, failed writes and fsyncs, and a full disk.

use std::{
    assert_matches, io,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::{Duration, Instant},
};

use crate::support::*;
use quorate_storage::{
    Error, ErrorKind, Executor, Log, LogEngineKind, LogOptions, RealDisk, WhenFull,
    disk::{
        Disk,
        sim::{Operation, SimDisk},
    },
};
use rand::{RngExt, SeedableRng};
use rand_xoshiro::SplitMix64;

const FIRST_SEGMENT: &str = "log/0000000000000001.log";

fn check_poisons(operation: Operation) {
    let disk = SimDisk::new(1);
    let (log, _) = open_sim(&disk, small()).unwrap();
    append(&log, entries(1, 0..3)).unwrap();
    disk.fail(operation, 0, io::ErrorKind::Other);
    let error = append(&log, entries(1, 3..6)).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Fault, "{error}");
    // The disk works again, but its content is unknown, so the log stays poisoned until a restart.
    assert_matches!(*append(&log, entries(1, 3..4)).unwrap_err(), Error::Poisoned { .. });
    assert_matches!(*save_vote(&log, vote(1)).unwrap_err(), Error::Poisoned { .. });
    assert_matches!(*purge(&log, id(1, 1)).unwrap_err(), Error::Poisoned { .. });
    assert_matches!(log.read(0..3, 1000), Err(Error::Poisoned { .. }));
    // A committed position that cannot be saved any more must not keep the log from closing.
    log.save_committed(id(1, 2));
    assert_matches!(log.close(), Err(Error::Poisoned { .. }));
    let (log, recovered) = reboot(log, &disk, small()).unwrap();
    assert!(next_index(&recovered) >= 3, "what was acknowledged is there");
    assert_eq!(read_all(&log), entries(1, 0..next_index(&recovered)));
    append(&log, entries(1, next_index(&recovered)..10)).unwrap();
}

#[test]
fn a_failed_write_or_sync_poisons_until_restart() {
    check_poisons(Operation::Write);
    check_poisons(Operation::Sync);
}

/// After a failed fsync, the page cache still returns the lost data until a power cut.
#[test]
fn recovery_fsyncs_the_records_that_it_finds() {
    for seed in 0..10 {
        let disk = SimDisk::new(seed);
        // The first segment is renamed, but the directory fsync fails.
        disk.fail(Operation::Name, 2, io::ErrorKind::Other);
        assert!(open_sim(&disk, small()).is_err());
        disk.restart_process();
        let (log, _) = open_sim(&disk, small()).unwrap();
        append(&log, entries(1, 0..3)).unwrap();
        let (log, recovered) = reboot(log, &disk, small()).unwrap();
        assert_eq!(next_index(&recovered), 3, "seed {seed}");
        disk.fail(Operation::Sync, 0, io::ErrorKind::Other);
        append(&log, entries(1, 3..30)).unwrap_err();
        drop(log);
        disk.restart_process();
        let (log, recovered) = open_sim(&disk, small()).unwrap();
        assert_eq!(next_index(&recovered), 30);
        append(&log, entries(1, 30..31)).unwrap();
        let (log, _) = reboot(log, &disk, small()).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
        assert_eq!(read_all(&log), entries(1, 0..31), "seed {seed}");
    }
}

#[test]
fn a_thread_that_panics_poisons_the_log_and_leaves_nobody_waiting() {
    let disk = Arc::new(Faulty::new(SimDisk::new(1)));
    let (log, _) = Log::open(disk.clone(), small(), LogEngineKind::Segments, Executor::Thread).unwrap();
    append(&log, entries(1, 0..3)).unwrap();
    disk.panics.store(true, Relaxed);
    let error = (1..1000).find_map(|next| append(&log, entries(1, next * 3..next * 3 + 3)).err());
    let error = error.expect("more segments are needed than there are").to_string();
    assert!(error.contains("panicked: for the test"), "{error}");
    assert_matches!(*save_vote(&log, vote(1)).unwrap_err(), Error::Poisoned { .. });
    assert_matches!(log.close(), Err(Error::Poisoned { .. }));

    // A panic in a completion callback also poisons the log.
    let log = open_threaded(&SimDisk::new(1), small());
    log.append(entries(1, 0..3), |_| panic!("for the test"));
    // The first vote may share the entries' commit group, and then succeeds.
    let error =
        (1..10).find_map(|term| save_vote(&log, vote(term)).err()).expect("nothing is written any more");
    assert_matches!(*error, Error::Poisoned { .. });

    // The other callbacks of the same commit group still run.
    let log = open_threaded(&SimDisk::new(1), small());
    let (go, wait) = std::sync::mpsc::channel::<()>();
    log.append(entries(1, 0..1), move |_| wait.recv().expect("the others are queued"));
    log.append(entries(1, 1..2), |_| panic!("for the test"));
    let outcome = submit(&log, entries(1, 2..3));
    go.send(()).expect("the writer waits");
    outcome().expect("it is written");
}

#[test]
fn queued_operations_behind_a_failure_fail_with_it() {
    let disk = SimDisk::new(1);
    let log = open_threaded(&disk, small());
    append(&log, entries(1, 0..1)).unwrap();
    disk.fail(Operation::Append, 3, io::ErrorKind::Other);
    let mut waits = Vec::new();
    for index in 1..200 {
        waits.push(submit(&log, entries(1, index..index + 1)));
        std::thread::yield_now();
    }
    let outcomes: Vec<bool> = waits.into_iter().map(|wait| wait().is_ok()).collect();
    let acknowledged = outcomes.iter().filter(|ok| **ok).count();
    assert!(outcomes.iter().take(acknowledged).all(|ok| *ok), "a success never follows a failure");
}

/// A preallocation that fails, for example for lack of descriptors, must not fail a later append.
#[test]
fn a_failed_preallocation_is_retried_on_demand() {
    let disk = SimDisk::new(1);
    // The first segment takes three directory operations. Fail the first one of the second segment.
    disk.fail(Operation::Name, 3, io::ErrorKind::Other);
    let log = open_threaded(&disk, small());
    for index in 0..100 {
        append(&log, entries(1, index..index + 1)).unwrap();
    }
    assert!(disk.list("log").unwrap().len() > 2);
}

/// Fills the disk, and returns how many single entries fitted.
fn fill(log: &Log, from: u64) -> u64 {
    for index in from..100_000 {
        if let Err(error) = append(log, entries(1, index..index + 1)) {
            assert_eq!(error.kind(), ErrorKind::DiskFull, "{error}");
            return index;
        }
    }
    panic!("the disk never fills");
}

#[test]
fn a_full_disk_rejects_appends_and_recovers() {
    let disk = SimDisk::new(1);
    let options = LogOptions { recycled_segments_max: 0, ..small() };
    let (log, _) = open_sim(&disk, options.clone()).unwrap();
    disk.set_capacity(Some(disk.used_bytes() + 14_000));
    let end = fill(&log, 0);
    assert!(log.state().disk_full);
    assert_eq!(log.state().last, Some(id(1, end - 1)), "nothing of the refused append is readable");
    assert!(log.read(end..end + 1, 1000).unwrap().is_empty());
    assert_eq!(read_all(&log), entries(1, 0..end));
    // Votes, truncations and purges have a reserve. Without it, a full log could never be purged.
    for term in 2..6 {
        save_vote(&log, vote(term)).unwrap();
    }
    truncate_after(&log, Some(id(1, end - 2))).unwrap();
    assert!(append(&log, entries(1, end - 1..end + 200)).is_err());
    purge(&log, id(1, end - 10)).unwrap();
    let healed = fill(&log, end - 1);
    assert!(healed > end, "purged segments give room");
    disk.set_capacity(None);
    append(&log, entries(1, healed..healed + 100)).unwrap();
    assert!(!log.state().disk_full);
    let (log, recovered) = reboot(log, &disk, options).unwrap();
    assert_eq!(recovered.state.vote, Some(vote(5)));
    assert_eq!(log.state().last, Some(id(1, healed + 99)));
    assert_eq!(read_all(&log), entries(1, end - 9..healed + 100));
}

/// A copy-on-write file system can be full even for an overwrite.
#[test]
fn a_disk_full_error_within_a_segment_is_recoverable() {
    for operation in [Operation::Write, Operation::Sync] {
        let disk = SimDisk::new(1);
        let (log, _) = open_sim(&disk, small()).unwrap();
        append(&log, entries(1, 0..3)).unwrap();
        disk.fail(operation, 0, io::ErrorKind::StorageFull);
        let error = append(&log, entries(1, 3..9)).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::DiskFull, "{error}");
        assert!(log.state().disk_full);
        // Shorter than the failed write, so its leftovers follow this record.
        save_vote(&log, vote(2)).unwrap();
        append(&log, entries(2, 3..5)).unwrap();
        assert!(!log.state().disk_full);
        let (log, recovered) = reboot(log, &disk, small()).unwrap();
        assert_eq!(recovered.state.vote, Some(vote(2)));
        assert_eq!(read_all(&log), [entries(1, 0..3), entries(2, 3..5)].concat());
    }
}

#[test]
fn a_full_disk_fails_everything_queued_behind_in_order() {
    let disk = SimDisk::new(1);
    let options = LogOptions { recycled_segments_max: 0, commit_group_bytes_max: 1, ..small() };
    let log = open_threaded(&disk, options);
    append(&log, entries(1, 0..1)).unwrap();
    disk.set_capacity(Some(disk.used_bytes()));
    let mut waits = Vec::new();
    for index in 1..400 {
        // After a rejected append, its index is the next one again.
        let next = log.state().last.map_or(0, |last| last.index + 1);
        let (done, wait) = waiter();
        log.append(entries(1, next..next + 1), done);
        waits.push(wait);
        if index % 50 == 0 {
            let (done, wait) = waiter();
            log.save_vote(vote(index), done);
            waits.push(wait);
        }
    }
    let outcomes: Vec<_> = waits.into_iter().map(|wait| wait()).collect();
    let acknowledged = outcomes.iter().filter(|outcome| outcome.is_ok()).count();
    assert!(acknowledged > 8 && acknowledged < outcomes.len());
    assert_eq!(log.state().vote, Some(vote(350)), "votes are not among the refused");
    let last = log.state().last.unwrap().index;
    assert_eq!(read_all(&log), entries(1, 0..last + 1));
    disk.set_capacity(None);
    append(&log, entries(1, last + 1..last + 20)).unwrap();
    log.close().unwrap();
    drop(log);
    let (log, _) = open_sim(&disk, small()).unwrap();
    assert_eq!(read_all(&log), entries(1, 0..last + 20));
}

fn wait_until_full(log: &Log) {
    let deadline = Instant::now() + Duration::from_secs(20);
    while !log.state().disk_full {
        assert!(Instant::now() < deadline, "the log notices that the disk is full");
        std::thread::yield_now();
    }
}

/// A log of 400 entries on a full disk, whose appends wait for space.
fn log_on_full_disk(disk: &SimDisk) -> Log {
    let log = open_threaded(disk, LogOptions { when_full: WhenFull::Wait, ..small() });
    for start in (0..400).step_by(20) {
        append(&log, entries(1, start..start + 20)).unwrap();
    }
    disk.set_capacity(Some(disk.used_bytes()));
    log
}

#[test]
fn appends_can_wait_for_free_space() {
    let disk = SimDisk::new(1);
    let options = LogOptions { when_full: WhenFull::Wait, ..small() };
    let log = open_threaded(&disk, options);
    append(&log, entries(1, 0..1)).unwrap();
    disk.set_capacity(Some(disk.used_bytes()));
    let wait = submit(&log, entries(1, 1..600));
    wait_until_full(&log);
    assert_eq!(log.read(1..600, usize::MAX).unwrap(), entries(1, 1..600), "what waits is readable");
    assert_eq!(log.state().durable, Some(id(1, 0)), "and not on the disk");
    disk.set_capacity(None);
    wait().expect("there is room now");
    assert!(!log.state().disk_full);
    assert_eq!((log.state().durable, log.state().unsynced_bytes), (Some(id(1, 599)), 0));
}

#[test]
fn a_purge_frees_space_for_waiting_appends() {
    let disk = SimDisk::new(1);
    let log = log_on_full_disk(&disk);
    let waits = [400, 430, 460, 490].map(|start| submit(&log, entries(1, start..start + 30)));
    wait_until_full(&log);
    purge(&log, id(1, 380)).unwrap();
    for wait in waits {
        wait().expect("there is room now");
    }
    assert_eq!(read_all(&log), entries(1, 381..520));
    log.close().unwrap();
    assert_eq!(read_all(&reboot(log, &disk, small()).unwrap().0), entries(1, 381..520));
}

#[test]
fn a_purge_that_covers_waiting_appends_frees_space_for_them() {
    let disk = SimDisk::new(1);
    let log = log_on_full_disk(&disk);
    let wait = submit(&log, entries(1, 400..520));
    purge(&log, id(1, 450)).unwrap();
    wait().expect("there is space now");
    assert_eq!(read_all(&reboot(log, &disk, small()).unwrap().0), entries(1, 451..520));
}

#[test]
fn votes_overtake_waiting_appends_and_may_use_the_reserve() {
    let disk = SimDisk::new(1);
    let log = log_on_full_disk(&disk);
    log.append(entries(1, 400..520), |_| {});
    log.reserve(u64::MAX).unwrap();
    disk.set_capacity(None);
    // More than the allocated segments hold.
    for term in 2..400 {
        save_vote(&log, vote(term)).unwrap();
    }
    assert_eq!((log.state().durable, log.state().overtaking_votes), (Some(id(1, 399)), 398));
    disk.cut_power();
    let (log, recovered) = reboot(log, &disk, small()).unwrap();
    assert_eq!((recovered.state.vote, read_all(&log)), (Some(vote(399)), entries(1, 0..400)));
}

#[test]
fn entries_leave_the_reserve_free() {
    let disk = SimDisk::new(1);
    let (log, _) = open_sim(&disk, small()).unwrap();
    disk.set_capacity(Some(100_000));
    let space = log.reserve(60_000).unwrap();
    assert!(space.writable_bytes >= space.low_water_bytes, "{space:?}");
    let end = fill(&log, 0);
    let space = log.reserve(60_000).unwrap();
    assert!(space.writable_bytes < space.low_water_bytes, "{space:?}");
    assert!((60_000..70_000).contains(&space.free_bytes), "{space:?}");
    // Purged segments are not kept for reuse at the expense of the reserve.
    purge(&log, id(1, end - 1)).unwrap();
    log.reserve(100_000).unwrap();
    assert_eq!(disk.list("log").unwrap().len(), 1);
}

#[test]
fn entries_use_the_lent_part_of_the_reserve() {
    let disk = SimDisk::new(1);
    let (log, _) = open_sim(&disk, small()).unwrap();
    disk.set_capacity(Some(100_000));
    log.reserve(60_000).unwrap();
    let end = fill(&log, 0);
    let space = log.reserve_and_lend(60_000, 20_000).unwrap();
    assert!(space.writable_bytes < space.low_water_bytes, "{space:?}");
    assert!((40_000..space.free_bytes).contains(&space.borrowable_bytes), "{space:?}");
    assert!(fill(&log, end) > end);
    let space = log.reserve(60_000).unwrap();
    assert!((20_000..30_000).contains(&space.free_bytes), "{space:?}");
}

#[test]
fn corruption_before_the_last_commit_group_is_reported_and_changes_nothing() {
    let disk = SimDisk::new(1);
    let (log, _) = open_sim(&disk, small()).unwrap();
    for index in 0..100 {
        append(&log, entries(1, index..index + 1)).unwrap();
    }
    log.close().unwrap();
    drop(log);
    let names = disk.list("log").unwrap();
    assert!(names.len() > 2);
    let last_used = format!("log/{}", names.last().unwrap());
    let mut reported = 0;
    for path in names.iter().map(|name| format!("log/{name}")) {
        let length = disk.content(&path).unwrap().len();
        for offset in (0..length).step_by(61) {
            assert!(disk.corrupt(&path, offset, 0x40));
            let before: Vec<_> =
                disk.list("log").unwrap().iter().map(|name| disk.content(&format!("log/{name}"))).collect();
            match open_sim(&disk, small()) {
                Ok((log, _)) => {
                    let found = read_all(&log);
                    let is_last_group = path == last_used && found == entries(1, 0..99);
                    assert!(
                        found == entries(1, 0..100) || is_last_group,
                        "{path} at {offset}: {} entries",
                        found.len()
                    );
                    if is_last_group {
                        return assert!(reported > 50);
                    }
                }
                Err(Error::Corrupt { file, .. }) => {
                    reported += 1;
                    assert!(file.starts_with("log/"), "{file}");
                    let names = disk.list("log").unwrap();
                    let after: Vec<_> =
                        names.iter().map(|name| disk.content(&format!("log/{name}"))).collect();
                    assert!(before == after, "a corrupt log is left as it is");
                }
                Err(Error::Version { .. }) => reported += 1,
                Err(error) => panic!("{path} at {offset}: {error}"),
            }
            disk.restart_process();
            assert!(disk.corrupt(&path, offset, 0x40));
        }
    }
    assert!(reported > 50, "{reported}");
}

#[test]
fn corruption_in_a_running_log_is_reported_to_the_reader() {
    let disk = SimDisk::new(1);
    let (log, _) = open_sim(&disk, LogOptions { recent_bytes_max: 0, ..small() }).unwrap();
    append(&log, entries(1, 0..10)).unwrap();
    assert_eq!(log.read(0..10, 10_000).unwrap(), entries(1, 0..10));
    assert!(disk.corrupt(FIRST_SEGMENT, 600, 1));
    assert_matches!(log.read(0..10, 10_000), Err(Error::Corrupt { .. }));
}

/// The engine still holds the truncated entries under the same indexes.
#[test]
fn replacement_entries_stay_in_memory_until_they_are_durable() {
    let disk = SimDisk::new(1);
    let options = LogOptions { recent_bytes_max: 0, commit_group_bytes_max: 1, ..small() };
    let (log, _) = open_sim(&disk, options).unwrap();
    let expected = [entries(1, 0..5), entries(2, 5..8)].concat();
    let (queue, reader, early) = (log.clone(), log.clone(), expected.clone());
    log.append(entries(1, 0..10), move |_| {
        // Three commit groups; when the first one is written, the others wait.
        queue.append(entries(1, 10..12), move |_| assert_eq!(read_all(&reader), early));
        queue.truncate_after(Some(id(1, 4)), |_| {});
        queue.append(entries(2, 5..8), |_| {});
    });
    assert_eq!(read_all(&log), expected);
}

#[test]
fn a_missing_segment_is_reported() {
    let disk = SimDisk::new(1);
    let (log, _) = open_sim(&disk, small()).unwrap();
    append(&log, entries(1, 0..200)).unwrap();
    append(&log, entries(1, 200..400)).unwrap();
    append(&log, entries(1, 400..600)).unwrap();
    drop(log);
    let names = disk.list("log").unwrap();
    let middle = format!("log/{}", names[names.len() - 2]);
    let content = disk.content(&middle).unwrap();
    disk.remove(&middle).unwrap();
    assert_matches!(open_sim(&disk, small()), Err(Error::Corrupt { .. }));
    disk.put(&middle, &content);
    disk.restart_process();
    open_sim(&disk, small()).unwrap();
}

#[test]
fn random_bytes_never_panic() {
    let mut rng = SplitMix64::seed_from_u64(1);
    for _ in 0..300 {
        let disk = SimDisk::new(1);
        let (log, _) = open_sim(&disk, small()).unwrap();
        append(&log, entries(1, 0..20)).unwrap();
        drop(log);
        for _ in 0..8 {
            disk.corrupt(FIRST_SEGMENT, rng.random_range(0..2600), rng.random_range(1..=u8::MAX));
        }
        disk.restart_process();
        if let Ok((log, _)) = open_sim(&disk, small()) {
            let found = read_all(&log);
            assert_eq!(found, entries(1, 0..found.len() as u64));
        }
    }
}

/// Readers run while segments are purged and recycled under them: they get valid entries or none, never garbage.
#[test]
fn reading_while_segments_are_recycled() {
    let root = tempfile::tempdir().unwrap();
    let disk = Arc::new(RealDisk::new(root.path()).unwrap());
    let options = LogOptions { recent_bytes_max: 0, ..small() };
    let (log, _) = Log::open(disk, options, LogEngineKind::Segments, Executor::Thread).unwrap();
    let reader = {
        let log = log.clone();
        std::thread::spawn(move || {
            let mut read = 0;
            while log.state().last.is_none_or(|last| last.index < 1999) {
                let start = log.state().purged.map_or(0, |purged| purged.index + 1);
                for entry in log.read(start..start + 50, 10_000).expect("the log stays readable") {
                    assert_eq!(entry, crate::support::entry(1, entry.id.index));
                    read += 1;
                }
            }
            read
        })
    };
    for start in (0..2000).step_by(20) {
        append(&log, entries(1, start..start + 20)).unwrap();
        if start >= 100 {
            purge(&log, id(1, start - 90)).unwrap();
        }
    }
    assert!(reader.join().unwrap() > 0);
    let used = std::fs::read_dir(root.path().join("log")).unwrap().count();
    assert!(used < 12, "{used} files are left of a log that was purged");
}

#[test]
fn one_write_and_one_fsync_per_commit_group() {
    let disk = SimDisk::new(1);
    let options = LogOptions { segment_bytes: 1 << 20, ..small() };
    let (log, _) = open_sim(&disk, options).unwrap();
    let before = disk.counters();
    for index in 0..10 {
        append(&log, entries(1, index * 10..index * 10 + 10)).unwrap();
        log.save_committed(id(1, index * 10));
    }
    let after = disk.counters();
    assert_eq!(after.file_syncs - before.file_syncs, 10);
    assert_eq!(after.changes - before.changes, 20, "a write and a sync each; committed positions ride along");
    let metrics = log.metrics();
    assert_eq!(metrics.syncs.load(Relaxed), 10);
    assert_eq!(metrics.sync_time.count(), 10);
}

#[test]
#[should_panic(expected = "the vote went back")]
fn a_vote_for_an_earlier_term_is_never_written() {
    let directory = open_sim_dir(&SimDisk::new(1), 1).unwrap();
    save_vote(&directory.log, vote(4)).unwrap();
    // This call panics.
    let _ = save_vote(&directory.log, vote(3));
}
