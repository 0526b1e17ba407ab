//! Several clusters in one archive.

use super::*;
use crate::{Parent, Target};

/// Registers a cluster that was restored from `parent` at the entry `branch`.
async fn restored(parent: &Writer, id: u128, branch: u64, created_ms: i64) -> Writer {
    let (archive, cluster) = (parent.archive.clone(), ClusterId::from(id));
    archive
        .register(cluster, created_ms, Some(Parent { cluster: parent.cluster, at: at(branch) }))
        .await
        .unwrap();
    Writer { archive, cluster }
}

async fn write_at(writer: &Writer, index: u64, time_ms: i64) {
    let entry = Entry { time_ms, ..entries(index..=index).remove(0) };
    writer.archive.put_segment(writer.cluster, vec![entry], Vec::new()).await.unwrap();
}

async fn plan(writer: &Writer, target: Target) -> Result<(ClusterId, u64), Error> {
    writer.archive.catalog().await?.plan(None, target).map(|(_, plan)| (plan.cluster, plan.last))
}

#[tokio::test]
async fn readers_follow_the_lineage() {
    let (_directory, parent) = Writer::in_directory().await;
    parent.segment(0..=29).await;
    let child = restored(&parent, 1, 9, 100_000).await;
    assert_eq!(plan(&parent, Target::Latest).await.unwrap(), (CLUSTER, 9), "the child has archived nothing");

    child.snapshot(9).await;
    write_at(&child, 10, 101_000).await;
    for (target, expected) in [
        (Target::Latest, (child.cluster, 10)),
        (Target::Index(10), (child.cluster, 10)),
        (Target::Time(100_500), (child.cluster, 10)),
        (Target::Index(5), (CLUSTER, 5)),
        (Target::Time(at(20).time_ms), (CLUSTER, 29)),
    ] {
        assert_eq!(plan(&parent, target).await.unwrap(), expected, "{target}");
    }

    let sibling = restored(&parent, 2, 19, 200_000).await;
    sibling.snapshot(19).await;
    assert_eq!(plan(&parent, Target::Latest).await.unwrap(), (sibling.cluster, 19));
    let catalog = parent.archive.catalog().await.unwrap();
    assert_eq!(catalog.plan(Some(CLUSTER), Target::Latest).unwrap().1.last, 29);
}

#[tokio::test]
async fn relatives_that_both_run_are_ambiguous_until_one_survives() {
    let (_directory, parent) = Writer::in_directory().await;
    parent.segment(0..=29).await;
    let trial = restored(&parent, 1, 9, 100_000).await;
    trial.snapshot(9).await;
    write_at(&trial, 10, 110_000).await;
    write_at(&parent, 30, 105_000).await;
    assert!(matches!(plan(&parent, Target::Latest).await, Err(Error::Ambiguous { .. })));
    write_at(&parent, 31, 1_000_000).await;
    assert_eq!(plan(&parent, Target::Latest).await.unwrap(), (CLUSTER, 31));
}

#[tokio::test]
async fn unrelated_clusters_are_never_guessed() {
    let (_directory, first) = Writer::in_directory().await;
    assert!(matches!(plan(&first, Target::Latest).await, Err(Error::Empty { .. })));
    first.segment(0..=9).await;
    let second = Writer { archive: first.archive.clone(), cluster: ClusterId::from(2) };
    second.archive.register(second.cluster, 9_000_000, None).await.unwrap();
    assert_eq!(plan(&first, Target::Latest).await.unwrap(), (CLUSTER, 9), "the second has archived nothing");

    write_at(&second, 0, 9_000_000).await;
    let error = plan(&first, Target::Latest).await.unwrap_err().to_string();
    assert!(error.contains(&CLUSTER.to_string()) && error.contains(&second.cluster.to_string()), "{error}");
    let catalog = first.archive.catalog().await.unwrap();
    assert_eq!(catalog.plan(Some(CLUSTER), Target::Latest).unwrap().1.last, 9);
    assert!(matches!(catalog.lineage(Some(ClusterId::from(3))), Err(Error::UnknownCluster { .. })));
}

#[tokio::test]
async fn registering_again_keeps_the_record() {
    let (_directory, parent) = Writer::in_directory().await;
    let child = restored(&parent, 1, 9, 100_000).await;
    child.archive.register(child.cluster, 200_000, None).await.unwrap();
    let timeline = child.timeline().await;
    assert_eq!((timeline.created_ms(), timeline.parent().map(|parent| parent.at)), (100_000, Some(at(9))));
}

#[tokio::test]
async fn a_clusters_own_directory_is_not_an_empty_archive() {
    let (_directory, writer) = Writer::in_directory().await;
    writer.segment(0..=9).await;
    assert!(matches!(open(&writer.path("")).catalog().await, Err(Error::Location { .. })));
}
