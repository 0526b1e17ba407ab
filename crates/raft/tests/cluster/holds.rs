//! Entries and snapshots that are kept for the archive and after a flush. `space.rs` shows that they fill no disk.

use quorate_raft::{Metrics, RaftOptions};

use crate::harness::{Cluster, Node, test_options};

fn purged(metrics: &Metrics) -> Option<u64> {
    metrics.purged.map(|id| id.index)
}

/// Applies `count` more entries, takes a snapshot, and returns its index.
async fn write_and_snapshot(node: &Node, count: u64) -> u64 {
    let before = node.seen().count;
    node.commit(before, count).await;
    node.raft.snapshot().await.expect("free space").index
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_log_is_purged_only_as_far_as_it_is_archived_until_the_hold_exceeds_its_limit() {
    const LIMIT_BYTES: u64 = 64 << 10;
    let mut options = RaftOptions { is_archived: true, keep_log_bytes: 0, ..test_options() };
    options.settings.log_hold_bytes_max = LIMIT_BYTES;
    let cluster = Cluster::formed(1, options).await;
    let node = cluster.leader().await;
    write_and_snapshot(node, 100).await;
    for unarchived in [20, 50] {
        node.raft.set_unarchived(unarchived);
        let now = node.until("a purge", |now| purged(now) >= Some(unarchived - 1)).await;
        assert_eq!(purged(&now), Some(unarchived - 1));
    }
    write_and_snapshot(node, 1000).await;
    // The metrics may still be those from before the writes, when the log was short too.
    let is_purged = |now: &Metrics| purged(now) >= Some(50) && now.log_bytes < LIMIT_BYTES + 1024;
    let now = node.until("a purge beyond the hold", is_purged).await;
    assert!(now.log_bytes >= LIMIT_BYTES, "{now:?}");
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_held_entry_keeps_its_snapshot_and_the_log_since_until_that_exceeds_the_limit() {
    let mut options = RaftOptions { keep_log_bytes: 0, ..test_options() };
    options.settings.log_hold_bytes_max = 64 << 10;
    let cluster = Cluster::formed(1, options).await;
    let node = cluster.leader().await;
    let base = write_and_snapshot(node, 10).await;
    node.snapshots.hold(base + 5, 0);
    for _ in 0..3 {
        write_and_snapshot(node, 10).await;
    }
    assert_eq!(purged(&node.until("a purge", |now| purged(now) >= Some(base)).await), Some(base));
    assert_eq!(node.snapshots.list().len(), 3);

    let newest = write_and_snapshot(node, 1000).await;
    node.until("the end of the hold", |now| purged(now) == Some(newest)).await;
    // The task that purges has deleted the snapshot first.
    assert_eq!((node.snapshots.holds().len(), node.snapshots.list().len()), (0, 2));
    cluster.shutdown().await;
}
