//! Retention, and the cleanup of abandoned uploads.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::time::Duration;

use super::*;
use crate::format::{Name, Upload};
use crate::{Defect, Gap, Target};

const HOUR_MS: i64 = 3_600_000;

#[tokio::test]
async fn every_moment_in_the_period_stays_restorable() {
    let (_directory, writer) = Writer::in_directory().await;
    let other = Writer { archive: writer.archive.clone(), cluster: ClusterId(2) };
    other.archive.register(other.cluster, 0, None).await.unwrap();
    other.segment(0..=3).await;
    for first in [0, 10, 30, 40, 50] {
        writer.segment(first..=first + 9).await;
    }
    writer.archive.put_gap(CLUSTER, Gap { first: 20, last: 29 }).await.unwrap();
    for index in [9, 15, 33, 49] {
        writer.snapshot(index).await;
    }
    fs::write(writer.path("log/notes.txt"), "not ours").unwrap();

    for start in 0..70 {
        let now_ms = at(start).time_ms + 5000;
        let timeline = writer.archive.prune(CLUSTER, now_ms, Duration::from_secs(5)).await.unwrap().timeline;
        assert!(timeline.missing().is_empty(), "{start}");
        for index in (start.min(59)..60).filter(|index| !(20..33).contains(index)) {
            assert!(timeline.plan(Target::Time(at(index).time_ms)).is_ok(), "{index} after {start}");
        }
        let oldest = [49, 33, 15, 9].into_iter().find(|index| *index <= start).unwrap_or(0);
        assert_eq!(timeline.ranges()[0].first.index, oldest);
    }
    assert_eq!(writer.read(50, 59).await.unwrap(), entries(50..=59));
    let counts =
        ["log", "snapshots", "parts", "gaps"].map(|name| fs::read_dir(writer.path(name)).unwrap().count());
    assert_eq!(counts, [2, 1, 1, 0]);
    assert_eq!(other.ranges().await, [(0, 3)]);
}

#[tokio::test]
async fn the_end_of_the_log_and_the_last_complete_snapshot_never_expire() {
    let (_directory, writer) = Writer::in_directory().await;
    writer.snapshot(4).await;
    writer.segment(5..=9).await;
    let incomplete = writer.snapshot(9).await;
    fs::remove_file(writer.path(Name::Part(Upload::from(&incomplete), 0))).unwrap();
    assert_eq!(writer.archive.prune(CLUSTER, HOUR_MS, Duration::ZERO).await.unwrap().files, 0);

    writer.snapshot(20).await;
    assert_eq!(writer.archive.prune(CLUSTER, HOUR_MS, Duration::ZERO).await.unwrap().files, 3);
    assert_eq!(writer.archive.end(CLUSTER).await.unwrap().next_index(), Some(10));
}

#[tokio::test]
async fn abandoned_uploads_are_deleted() {
    let (_directory, writer) = Writer::in_directory().await;
    let kept = writer.path(Name::Part(Upload::from(&writer.snapshot(10).await), 0));
    let superseded = writer.path(Name::Part(Upload { index: 5, id: 1 }, 0));
    let resumable = writer.path(Name::Part(Upload { index: 15, id: 1 }, 0));
    let temporary = writer.path("cluster.0123456789abcdef.tmp");
    for path in [&superseded, &resumable, &temporary] {
        fs::write(path, "unfinished").unwrap();
    }
    let written_ms = fs::metadata(&superseded).unwrap().mtime() * 1000;
    for (hours, expected) in
        [(0, [true; 4]), (2, [true, true, false, false]), (25, [true, false, false, false])]
    {
        writer.archive.prune(CLUSTER, written_ms + hours * HOUR_MS, Duration::MAX).await.unwrap();
        assert_eq!(
            [&kept, &resumable, &superseded, &temporary].map(|path| path.exists()),
            expected,
            "{hours}"
        );
    }
}

#[tokio::test]
async fn a_clock_that_jumps_ahead_expires_nothing() {
    const JUMP_MS: i64 = 365 * 24 * HOUR_MS;
    let (_directory, writer) = Writer::in_directory().await;
    for first in [0, 10, 20] {
        writer.segment(first..=first + 9).await;
        writer.snapshot(first + 9).await;
    }
    let oldest = async |now_ms| {
        let pruned = writer.archive.prune(CLUSTER, now_ms, Duration::from_secs(40)).await.unwrap();
        pruned.timeline.ranges()[0].first.index
    };
    assert_eq!(oldest(JUMP_MS).await, 0);

    // The jump is inside a segment. That leaves 30 s of uptime before it.
    let mut late = entries(30..=39);
    late[1..].iter_mut().for_each(|entry| entry.time_ms += JUMP_MS);
    writer.archive.put_segment(CLUSTER, late, Vec::new()).await.unwrap();
    assert_eq!(oldest(JUMP_MS + at(39).time_ms).await, 0);
    assert_eq!(oldest(JUMP_MS + at(39).time_ms + 30_000).await, 19);
}

#[tokio::test]
async fn a_reader_distinguishes_expired_files_from_missing_ones() {
    let (_directory, writer) = Writer::in_directory().await;
    let (old, anchor) = (writer.snapshot(4).await, writer.snapshot(9).await);
    let (before, after) = (writer.segment(5..=9).await, writer.segment(10..=19).await);
    let (archive, listed) = (&writer.archive, writer.timeline().await);
    archive.prune(CLUSTER, at(19).time_ms, Duration::ZERO).await.unwrap();
    fs::remove_file(writer.path(after.name())).unwrap();
    fs::remove_file(writer.path(Name::Part(Upload::from(&anchor), 0))).unwrap();
    for (snapshot, segment, defect) in [(old, before, Defect::Expired(9)), (anchor, after, Defect::Missing)] {
        assert_eq!(file_error(archive.read_snapshot(&listed, &snapshot).next().await).defect, defect);
        assert_eq!(file_error(archive.check_segment(&listed, &segment).await).defect, defect);
    }
}
