//! Corrupt, truncated and missing files, and gaps.

use std::fs;

use super::*;
use crate::format::{Name, Upload, frame};
use crate::{Defect, Gap, Target};

/// Returns an archive with a snapshot at entry 9, and three segments up to entry 39.
async fn archive() -> (TempDir, Writer, SnapshotFile, [SegmentFile; 3]) {
    let (directory, writer) = Writer::in_directory().await;
    let snapshot = writer.snapshot(9).await;
    let segments =
        [writer.segment(10..=19).await, writer.segment(20..=29).await, writer.segment(30..=39).await];
    (directory, writer, snapshot, segments)
}

#[test]
fn every_flipped_bit_and_every_truncation_is_detected() {
    let file = frame::encode(CLUSTER, Name::Cluster, b"a body").unwrap();
    for offset in 0..file.len() {
        let truncated = frame::decode(CLUSTER, Name::Cluster, &file[..offset]);
        assert!(matches!(truncated, Err(Defect::Truncated { .. })), "{offset}: {truncated:?}");
        for bit in 0..8 {
            let mut flipped = file.to_vec();
            flipped[offset] ^= 1 << bit;
            let result = frame::decode(CLUSTER, Name::Cluster, &flipped);
            assert!(matches!(result, Err(Defect::Corrupt(_))), "{offset}: {result:?}");
        }
    }
}

#[tokio::test]
async fn a_defective_segment_is_named_with_the_latest_restorable_moment() {
    let (_directory, writer, _, segments) = archive().await;
    let (path, other) = (writer.path(segments[1].name()), ClusterId(7));
    let intact = fs::read(&path).unwrap();
    let mut newer = intact.clone();
    newer[8] = 2;
    frame::seal(&mut newer);
    for (file, defect) in [
        (intact[..100].to_vec(), Defect::Truncated { bytes: 100, expected: intact.len() as u64 }),
        ([&intact[..], b"x"].concat(), Defect::Corrupt("it is longer than its header states")),
        (
            fs::read(writer.path(segments[0].name())).unwrap(),
            Defect::Corrupt("it was written under another name"),
        ),
        (frame::encode(other, Name::from(&segments[1]), b"").unwrap().to_vec(), Defect::OtherCluster(other)),
        (newer, Defect::Version(2)),
    ] {
        fs::write(&path, file).unwrap();
        let message = writer.read(10, 39).await.unwrap_err().to_string();
        let latest = "the latest restorable moment is 1970-01-01T00:00:20.000Z (entry 19)";
        assert_eq!(message, format!("{} {defect}; {latest}", path.display()));
    }
    assert_eq!(writer.read(10, 19).await.unwrap(), entries(10..=19));

    writer.snapshot(35).await;
    let error = file_error(writer.read(10, 39).await);
    assert_eq!((error.before, error.latest), (Some(at(19)), Some(at(39))));
}

#[tokio::test]
async fn overlapping_segments_replace_a_corrupt_one() {
    let (_directory, writer, _, segments) = archive().await;
    writer.segment(20..=24).await;
    fs::write(writer.path(segments[1].name()), "garbage").unwrap();
    assert_eq!(file_error(writer.read(10, 39).await).latest, Some(at(24)));
    writer.segment(25..=32).await;
    assert_eq!(writer.read(10, 39).await.unwrap(), entries(10..=39));
    let checked = writer.archive.check_segment(&writer.timeline().await, &segments[1]).await;
    assert_eq!(file_error(checked).latest, Some(at(39)));
}

#[tokio::test]
async fn a_missing_segment_fails_a_restore_of_the_latest_state() {
    let (_directory, writer, _, segments) = archive().await;
    for (segment, name, latest) in
        [(1, "20-*.log (entries 20 to 29)", 19), (0, "10-*.log (entries 10 to 29)", 9)]
    {
        fs::remove_file(writer.path(segments[segment].name())).unwrap();
        let timeline = writer.timeline().await;
        assert_eq!(timeline.missing().len(), 1);
        for target in [Target::Latest, Target::Index(25), Target::Time(at(35).time_ms)] {
            let error = file_error(timeline.plan(target));
            assert!(error.file.ends_with(name), "{error}");
            assert_eq!((error.defect, error.latest), (Defect::Missing, Some(at(latest))));
        }
        assert!(file_error(writer.read(10, 39).await).file.ends_with(name));
        assert!(timeline.plan(Target::Index(latest)).is_ok());
    }
    writer.snapshot(29).await;
    assert_eq!(writer.timeline().await.plan(Target::Latest).unwrap().last, 39);
}

#[tokio::test]
async fn a_recorded_gap_is_no_missing_file() {
    let (_directory, writer, ..) = archive().await;
    writer.archive.put_gap(CLUSTER, Gap { first: 40, last: 49 }).await.unwrap();
    writer.segment(50..=59).await;
    let error = file_error(writer.timeline().await.plan(Target::Latest));
    assert!(error.file.ends_with("snapshots/*.snapshot (at or after entry 49)"), "{error}");
    assert_eq!(error.latest, Some(at(39)));

    writer.snapshot(55).await;
    let timeline = writer.timeline().await;
    assert!(timeline.missing().is_empty());
    assert_eq!(writer.ranges().await, [(9, 39), (55, 59)]);
    for index in [8, 40, 54] {
        assert!(matches!(timeline.plan(Target::Index(index)), Err(Error::NotRestorable { .. })), "{index}");
    }
}

#[tokio::test]
async fn an_older_snapshot_replaces_a_defective_one() {
    let (_directory, writer, older, _) = archive().await;
    let newer = writer.snapshot(25).await;
    let part = |snapshot: &SnapshotFile| writer.path(Name::Part(Upload::from(snapshot), 0));
    let impostor = frame::encode(CLUSTER, Name::Part(Upload::from(&newer), 0), b"state 99").unwrap();
    fs::write(part(&newer), impostor).unwrap();
    let error = file_error(writer.read_snapshot(&newer).await);
    assert_eq!((error.file, error.latest), (part(&newer).display().to_string(), Some(at(39))));
    assert_eq!(
        writer.timeline().await.without_snapshot(&newer).plan(Target::Latest).unwrap().snapshot,
        Some(older)
    );

    fs::remove_file(part(&newer)).unwrap();
    assert_eq!(writer.timeline().await.plan(Target::Latest).unwrap().snapshot, Some(older));
    assert_eq!(writer.timeline().await.missing().len(), 1);
    assert_eq!(writer.archive.end(CLUSTER).await.unwrap().snapshot, None);

    fs::remove_file(part(&older)).unwrap();
    let error = file_error(writer.timeline().await.plan(Target::Index(20)));
    assert_eq!((error.file, error.latest), (part(&older).display().to_string(), None));
}

#[tokio::test]
async fn a_corrupt_cluster_record_is_reported_and_repaired() {
    let (_directory, writer, ..) = archive().await;
    fs::write(writer.path("cluster"), "garbage").unwrap();
    let timeline = writer.timeline().await;
    assert!(timeline.missing()[0].to_string().contains("/cluster is corrupt"));
    assert!(timeline.plan(Target::Latest).is_ok());
    writer.archive.register(CLUSTER, 5, None).await.unwrap();
    assert!(writer.timeline().await.missing().is_empty());
}
