//! Several clusters in one archive.

use std::assert_matches;

use super::*;
use crate::{Parent, Target};

const MINUTE_MS: i64 = 60_000;
const DAY_MS: i64 = 24 * 60 * MINUTE_MS;

/// Registers a cluster that was restored from `parent` at the entry `branch`.
async fn restored(parent: &Writer, id: u128, branch: u64, created_ms: i64) -> Writer {
    let (archive, cluster) = (parent.archive.clone(), ClusterId(id));
    archive
        .register(cluster, created_ms, Some(Parent { cluster: parent.cluster, at: at(branch) }))
        .await
        .unwrap();
    Writer { archive, cluster }
}

#[tokio::test]
async fn the_cluster_that_took_over_is_read_although_its_parent_continues() {
    let (_directory, old) = Writer::in_directory().await;
    let next = run(&old, 0, MINUTE_MS, 10).await;
    let take_over = async |id: u128, replaced: &[ClusterId]| {
        let (archive, cluster) = (old.archive.clone(), ClusterId(id));
        let parent = Some(Parent { cluster: old.cluster, at: at(5) });
        archive.register_successor(cluster, 12 * MINUTE_MS, parent, replaced).await.unwrap();
        Writer { archive, cluster }.snapshot(5).await;
        cluster
    };
    let survivor = async || old.archive.catalog().await.unwrap().lineage(None).unwrap()[0].cluster();
    let successor = take_over(2, &[old.cluster]).await;
    run(&old, next, 12 * MINUTE_MS, 3 * 24 * 60).await;
    assert_eq!(survivor().await, successor);
    let reversed = take_over(1, &[successor, old.cluster]).await;
    assert_eq!(survivor().await, reversed);
}

async fn write_at(writer: &Writer, index: u64, time_ms: i64) {
    let entry = Entry { time_ms, ..entries(index..=index).remove(0) };
    writer.archive.put_segment(writer.cluster, vec![entry], Vec::new()).await.unwrap();
}

/// Archives an idle cluster's entry of each minute, in segments of up to an hour. Returns the next index.
async fn run(writer: &Writer, first: u64, from_ms: i64, minutes: u64) -> u64 {
    let mut all = entries(first..=first + minutes);
    all.iter_mut().for_each(|entry| entry.time_ms = from_ms + (entry.index - first) as i64 * MINUTE_MS);
    for hour in all.chunks(60) {
        writer.archive.put_segment(writer.cluster, hour.to_vec(), Vec::new()).await.unwrap();
    }
    first + minutes + 1
}

/// Returns the cluster that a restore selects, or `None` if it demands an id.
async fn survivor(writer: &Writer) -> Option<ClusterId> {
    match writer.archive.catalog().await.unwrap().lineage(None) {
        Err(Error::Ambiguous { .. }) => None,
        lineage => Some(lineage.unwrap()[0].cluster()),
    }
}

/// Makes a cluster's files those of version 0.3.0.
fn forget_seen(writer: &Writer) {
    std::fs::remove_dir_all(writer.path("seen")).unwrap();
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
    assert_matches!(plan(&parent, Target::Latest).await, Err(Error::Ambiguous { .. }));
    write_at(&parent, 31, 1_000_000).await;
    assert_eq!(plan(&parent, Target::Latest).await.unwrap(), (CLUSTER, 31));
}

#[tokio::test]
async fn unrelated_clusters_are_never_guessed() {
    let (_directory, first) = Writer::in_directory().await;
    assert_matches!(plan(&first, Target::Latest).await, Err(Error::Empty { .. }));
    first.segment(0..=9).await;
    let second = Writer { archive: first.archive.clone(), cluster: ClusterId(2) };
    second.archive.register(second.cluster, 9_000_000, None).await.unwrap();
    assert_eq!(plan(&first, Target::Latest).await.unwrap(), (CLUSTER, 9), "the second has archived nothing");

    write_at(&second, 0, 9_000_000).await;
    let error = plan(&first, Target::Latest).await.unwrap_err().to_string();
    assert!(error.contains(&CLUSTER.to_string()) && error.contains(&second.cluster.to_string()), "{error}");
    let catalog = first.archive.catalog().await.unwrap();
    assert_eq!(catalog.plan(Some(CLUSTER), Target::Latest).unwrap().1.last, 9);
    assert_matches!(catalog.lineage(Some(ClusterId(3))), Err(Error::UnknownCluster { .. }));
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
    assert_matches!(open(&writer.path("")).catalog().await, Err(Error::Location { .. }));
}

#[tokio::test]
async fn an_abandoned_parent_does_not_win_by_its_wrong_clock() {
    let (_directory, parent) = Writer::in_directory().await;
    parent.segment(0..=29).await;
    run(&parent, 30, DAY_MS, 10).await;
    let child = restored(&parent, 1, 29, 20 * MINUTE_MS).await;
    child.snapshot(29).await;
    run(&child, 30, 20 * MINUTE_MS, 10).await;
    assert_eq!(survivor(&parent).await, Some(child.cluster));
    forget_seen(&child);
    assert_eq!(survivor(&parent).await, None);
}

#[tokio::test]
async fn an_abandoned_parent_does_not_win_by_starting_again() {
    let (_directory, parent) = Writer::in_directory().await;
    parent.segment(0..=29).await;
    let child = restored(&parent, 1, 29, 20 * MINUTE_MS).await;
    run(&child, 30, 20 * MINUTE_MS, 10).await;
    assert_eq!(survivor(&parent).await, Some(child.cluster));
    forget_seen(&child);
    assert_eq!(survivor(&parent).await, Some(child.cluster));
    run(&parent, 30, 60 * MINUTE_MS, 120).await;
    assert_eq!(survivor(&parent).await, None);
}

#[tokio::test]
async fn an_abandoned_parent_does_not_win_by_running_on() {
    let (_directory, parent) = Writer::in_directory().await;
    parent.segment(0..=29).await;
    let child = restored(&parent, 1, 29, MINUTE_MS).await;
    run(&child, 30, MINUTE_MS, 120).await;
    run(&parent, 30, MINUTE_MS, 150).await;
    assert_eq!(survivor(&parent).await, None);
}

#[tokio::test]
async fn a_copy_that_ran_alongside_its_parent_wins_only_after_a_day_alone() {
    for clock_error_ms in [0, 3 * DAY_MS] {
        let (_directory, parent) = Writer::in_directory().await;
        parent.segment(0..=29).await;
        let began_ms = MINUTE_MS + clock_error_ms;
        let copy = restored(&parent, 1, 19, began_ms).await;
        copy.snapshot(19).await;
        run(&parent, 30, MINUTE_MS, 10).await;
        let next = run(&copy, 20, began_ms, 119).await;
        assert_eq!(survivor(&parent).await, None);

        let catalog = parent.archive.catalog().await.unwrap();
        let owner = |target| Some(catalog.plan(Some(catalog.any_with(target)?), target).unwrap().1.cluster);
        assert_eq!(owner(Target::Time(at(25).time_ms)), Some(CLUSTER), "the copy began later");
        assert_eq!([10, 25].map(|index| owner(Target::Index(index))), [Some(CLUSTER), None]);

        run(&copy, next, began_ms + 120 * MINUTE_MS, 23 * 60).await;
        assert_eq!(survivor(&parent).await, Some(copy.cluster));
    }
}

#[tokio::test]
async fn a_restore_ends_an_ambiguity() {
    let (_directory, parent) = Writer::in_directory().await;
    parent.segment(0..=29).await;
    let drill = restored(&parent, 1, 19, MINUTE_MS).await;
    run(&drill, 20, DAY_MS, 1).await;
    parent.segment(30..=39).await;
    assert_eq!(survivor(&parent).await, None);
    let child = restored(&parent, 2, 39, 5 * MINUTE_MS).await;
    assert_eq!(survivor(&parent).await, Some(child.cluster));
}

#[tokio::test]
async fn a_named_cluster_restores_its_own_state_at_the_branch_point() {
    let (_directory, parent) = Writer::in_directory().await;
    parent.segment(0..=29).await;
    let child = restored(&parent, 1, 9, 100_000).await;
    child.snapshot(9).await;
    let catalog = parent.archive.catalog().await.unwrap();
    let owner = |index| catalog.plan(Some(child.cluster), Target::Index(index)).unwrap().1.cluster;
    assert_eq!([8, 9].map(owner), [CLUSTER, child.cluster]);
}
