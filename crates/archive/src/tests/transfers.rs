//! Uploads and downloads, and their resumption.

use std::assert_matches;
use std::fs;
use std::os::unix::fs::MetadataExt;

use super::*;
use crate::format::{Name, PART_BYTES, Upload};
use crate::{Gap, Target};

/// Returns a file of two and a half parts, which all differ.
fn large_file() -> Vec<u8> {
    let part = PART_BYTES as usize;
    [vec![1; part], vec![2; part], vec![3; part / 2]].concat()
}

#[tokio::test]
async fn overlapping_segments_yield_each_entry_once() {
    let (_directory, writer) = Writer::in_directory().await;
    for indexes in [0..=4, 5..=9, 5..=6, 8..=14, 15..=15] {
        writer.segment(indexes).await;
    }
    assert_eq!(writer.ranges().await, [(0, 15)]);
    for (first, last) in [(0, 15), (3, 12), (9, 9), (10, 9)] {
        assert_eq!(writer.read(first, last).await.unwrap(), entries(first..=last));
    }
    assert_matches!(writer.read(14, 16).await, Err(Error::NotRestorable { .. }));
}

#[tokio::test]
async fn a_plan_starts_at_the_newest_snapshot_before_its_target() {
    let (_directory, writer) = Writer::in_directory().await;
    for first in [0, 10, 20, 30] {
        writer.segment(first..=first + 9).await;
    }
    writer.snapshot(15).await;
    writer.snapshot(39).await;
    let timeline = writer.timeline().await;
    let plan = |target| {
        let plan = timeline.plan(target).ok()?;
        Some((plan.snapshot.map(|snapshot| snapshot.at.index), plan.first, plan.last))
    };
    assert_eq!(plan(Target::Index(14)), Some((None, 0, 14)));
    assert_eq!(plan(Target::Index(15)), Some((Some(15), 16, 15)));
    assert_eq!(plan(Target::Time(at(22).time_ms)), Some((Some(15), 16, 29)));
    // The next segment may start with more entries of the same millisecond.
    assert_eq!(plan(Target::Time(at(29).time_ms)), Some((Some(15), 16, 39)));
    assert_eq!(plan(Target::Latest), Some((Some(39), 40, 39)));
    for target in [Target::Time(999), Target::Time(at(39).time_ms + 1), Target::Index(40)] {
        let error = timeline.plan(target).unwrap_err().to_string();
        assert!(error.ends_with("(entry 0) to 1970-01-01T00:00:40.000Z (entry 39)"), "{error}");
    }
}

#[tokio::test]
async fn a_new_leader_continues_after_the_log_and_its_gaps() {
    let (_directory, writer) = Writer::in_directory().await;
    let next = async || writer.archive.end(CLUSTER).await.unwrap().next_index();
    assert_eq!(next().await, None);
    writer.snapshot(4).await;
    assert_eq!(next().await, Some(5));
    writer.segment(5..=9).await;
    for index in [20, 30, 40] {
        let snapshot = writer.snapshot(index).await;
        assert_eq!(writer.archive.end(CLUSTER).await.unwrap().snapshot, Some(snapshot));
        assert_eq!(next().await, Some(10));
    }
    writer.archive.put_gap(CLUSTER, Gap { first: 10, last: 40 }).await.unwrap();
    assert_eq!(next().await, Some(41));
    writer.segment(41..=50).await;
    assert_eq!(next().await, Some(51));
}

#[tokio::test]
async fn an_interrupted_upload_is_invisible_and_resumes() {
    let (_directory, writer) = Writer::in_directory().await;
    let file = large_file();
    let start = Cursor::new(file[..PART_BYTES as usize + 1].to_vec());
    let interrupted = writer.archive.put_snapshot(CLUSTER, at(7), "id", file.len() as u64, start).await;
    assert_matches!(interrupted, Err(Error::Local { .. }));
    assert!(writer.archive.catalog().await.unwrap().is_empty());
    let first = fs::read_dir(writer.path("parts")).unwrap().next().unwrap().unwrap().path();
    let inode = fs::metadata(&first).unwrap().ino();

    let snapshot = writer.snapshot_of(7, file.clone()).await;
    assert_eq!(fs::metadata(&first).unwrap().ino(), inode, "the first part is not written again");
    assert_eq!(writer.timeline().await.snapshots(), [snapshot]);
    assert!(snapshot.stored_bytes < snapshot.bytes / 100);
    assert!(writer.read_snapshot(&snapshot).await.unwrap() == file);
}

#[tokio::test]
async fn a_download_keeps_only_its_valid_parts() {
    let (directory, writer) = Writer::in_directory().await;
    let file = large_file();
    let snapshot = writer.snapshot_of(7, file.clone()).await;
    let (timeline, to) = (writer.timeline().await, directory.path().join("download"));
    let mut partial = [&file[..], b"more"].concat();
    partial[PART_BYTES as usize + 5] ^= 1;
    fs::write(&to, partial).unwrap();
    fs::remove_file(writer.path(Name::Part(Upload::from(&snapshot), 0))).unwrap();

    for expected in [&[PART_BYTES, 2 * PART_BYTES, snapshot.bytes][..], &[snapshot.bytes]] {
        let mut done = Vec::new();
        writer.archive.download_snapshot(&timeline, &snapshot, &to, |at| done.push(at.done)).await.unwrap();
        assert_eq!(done, expected);
        assert!(fs::read(&to).unwrap() == file);
    }
}

#[tokio::test]
async fn files_are_private() {
    let (_directory, writer) = Writer::in_directory().await;
    let segment = writer.segment(0..=1).await;
    for name in ["..", ".", "cluster", "log", &segment.name()] {
        assert_eq!(fs::metadata(writer.path(name)).unwrap().mode() & 0o077, 0, "{name}");
    }
}

#[tokio::test]
async fn a_vanished_directory_is_neither_empty_nor_recreated() {
    let (directory, writer) = Writer::in_directory().await;
    fs::rename(directory.path().join("archive"), directory.path().join("away")).unwrap();
    assert!(writer.archive.catalog().await.unwrap_err().is_transient());
    assert!(writer.archive.end(CLUSTER).await.unwrap_err().is_transient());
    assert!(
        writer.archive.put_segment(CLUSTER, entries(0..=1), Vec::new()).await.unwrap_err().is_transient()
    );
    assert!(!directory.path().join("archive").exists());
}

#[tokio::test]
async fn invalid_uploads_are_rejected() {
    let (_directory, writer) = Writer::in_directory().await;
    let archive = &writer.archive;
    for error in [
        archive.put_segment(CLUSTER, Vec::new(), Vec::new()).await.err(),
        archive.put_segment(CLUSTER, [entries(0..=1), entries(3..=4)].concat(), Vec::new()).await.err(),
        archive.put_gap(CLUSTER, Gap { first: 5, last: 4 }).await.err(),
        archive.put_snapshot(CLUSTER, at(1), "id", 0, std::io::empty()).await.err(),
    ] {
        assert_matches!(error, Some(Error::Input { .. }));
    }
    assert!(archive.catalog().await.unwrap().is_empty());
}

#[test]
fn a_segment_and_a_snapshot_are_uploaded_within_the_given_memory() {
    for memory in [12 << 20, 16 << 20, 32 << 20] {
        let segment = crate::segment_upload_bytes(crate::segment_bytes_within(memory));
        assert!(segment + crate::snapshot_upload_bytes(u64::MAX) <= memory, "{memory}");
    }
    assert_eq!(crate::segment_bytes_within(32 << 20), crate::SEGMENT_BYTES_TARGET);
}
