//! The branches of a cluster that was rolled back.

use std::time::Duration;

use super::*;
use crate::{Branches, Parent, Target};

/// Archives entries 0 to 29, and then the state after entry 12 of another history.
async fn rolled_back() -> (TempDir, Writer, Writer) {
    let (directory, old) = Writer::in_directory().await;
    old.segment(0..=9).await;
    old.snapshot(9).await;
    old.segment(10..=29).await;
    let archive = old.archive.clone();
    let head = archive.close(archive.head(CLUSTER).await.unwrap()).await.unwrap();
    assert_eq!((archive.head(CLUSTER).await.unwrap(), head.branch), (head, 1), "a crash may follow");
    archive.register(head.id, 100_000, None).await.unwrap();
    let state = Moment { index: 12, time_ms: 100_000 };
    archive.put_snapshot(head.id, state, "id", 1, Cursor::new([0])).await.unwrap();
    (directory, old, Writer { archive, cluster: head.id })
}

#[tokio::test]
async fn a_closed_branch_never_expires() {
    let (_directory, old, _) = rolled_back().await;
    assert_eq!(old.archive.prune(CLUSTER, 60_000, Duration::ZERO).await.unwrap().files, 0);
    let timeline = old.timeline().await;
    assert!(timeline.is_closed() && timeline.gaps().is_empty() && timeline.missing().is_empty());
    // Earlier versions take this for a gap that their log never passes.
    assert!(old.path("gaps/00000000000000000030-09223372036854775807.gap").exists());
}

#[tokio::test]
async fn a_leader_finds_the_newest_branch_without_the_earlier_ones() {
    let (_directory, old, new) = rolled_back().await;
    let head = async || old.archive.head(CLUSTER).await.unwrap();
    assert_eq!((head().await.id, head().await.end.next_index()), (new.cluster, Some(13)));
    std::fs::remove_dir_all(old.path("")).unwrap();
    assert_eq!(head().await.id, new.cluster);
    old.archive.close(head().await).await.unwrap();
    assert_eq!(head().await.id.branch_of(CLUSTER), Some(2));
    assert_eq!(old.archive.catalog().await.unwrap().newest_branch(CLUSTER), head().await.id);
}

#[tokio::test]
async fn only_an_operator_chooses_between_branches() {
    let (_directory, old, new) = rolled_back().await;
    let catalog = old.archive.catalog().await.unwrap();
    let error = catalog.plan(None, Target::Latest).unwrap_err().to_string();
    assert!(error.contains("(entry 29) with the writes that a rollback has lost"), "{error}");
    assert_eq!(catalog.running_branch(), Some(new.cluster));
    for (target, expected) in [
        (Target::Time(at(20).time_ms), Some(CLUSTER)),
        (Target::Time(100_000), Some(new.cluster)),
        (Target::Index(20), Some(CLUSTER)),
        (Target::Index(12), None),
    ] {
        assert_eq!(catalog.any_with(target), expected, "{target}");
    }

    let restored = ClusterId(7);
    old.archive.register(restored, 200_000, Some(Parent { cluster: CLUSTER, at: at(29) })).await.unwrap();
    assert_eq!(old.archive.catalog().await.unwrap().lineage(None).unwrap()[0].cluster(), restored);
}
