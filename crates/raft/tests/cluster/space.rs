//! Snapshots and purges by free space, and elections on full disks.

use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use quorate_raft::{Metrics, NodeId, RaftOptions};

use crate::harness::{Cluster, Node, propose_until_applied, test_options};

const VOLUME_BYTES: u64 = 6 << 20;
const ENTRY_BYTES: u64 = 64 << 10;
/// Entries that fill a volume.
const VOLUME_ENTRIES: u64 = VOLUME_BYTES / ENTRY_BYTES;

async fn propose_large(leader: &Node, count: u64) {
    let large = Bytes::from(vec![7; ENTRY_BYTES as usize]);
    for _ in 0..count {
        leader.raft.propose(large.clone(), |_| {}).await.expect("Raft runs");
    }
}

/// Writes three times the volume's size. The leader must never reject writes.
async fn overrun(leader: &Node) {
    const BURST: u64 = 16;
    let (members, before) = (leader.raft.members(), leader.seen().count);
    for round in 1..=3 * VOLUME_ENTRIES / BURST {
        propose_large(leader, BURST).await;
        let is_applied = |now: &Metrics| {
            assert!(!now.is_full(&members), "{now:?}");
            leader.seen().count == before + round * BURST
        };
        leader.until("a burst of writes", is_applied).await;
    }
}

async fn small_cluster() -> Cluster {
    let cluster = Cluster::formed(3, test_options()).await;
    cluster.set_capacities(Some(VOLUME_BYTES));
    cluster
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_that_is_down_does_not_fill_the_volumes() {
    let mut cluster = small_cluster().await;
    let follower = cluster.leader().await.id.0 % 3 + 1;
    cluster.stop(follower).await;
    overrun(cluster.leader().await).await;
    cluster.boot(follower).await;
    cluster.agree(3 * VOLUME_ENTRIES).await;
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn holds_do_not_fill_the_volumes() {
    let cluster = Cluster::formed(3, RaftOptions { is_archived: true, ..test_options() }).await;
    for (node, disk) in cluster.running().zip(&cluster.disks) {
        disk.set_capacity(Some(VOLUME_BYTES));
        node.snapshots.hold(1, 0);
    }
    overrun(cluster.leader().await).await;
    cluster.agree(3 * VOLUME_ENTRIES).await;
    assert!(cluster.running().all(|node| node.snapshots.holds().is_empty()));
    cluster.shutdown().await;
}

/// Its replication stream stays open, and openraft purges nothing that an open stream needs.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_with_a_full_disk_does_not_fill_the_leaders() {
    let cluster = small_cluster().await;
    let leader = cluster.leader().await;
    let full = &cluster.disks[leader.id.0 as usize % 3];
    full.set_capacity(Some(0));
    overrun(leader).await;
    full.set_capacity(Some(VOLUME_BYTES));
    cluster.agree(3 * VOLUME_ENTRIES).await;
    cluster.shutdown().await;
}

/// A follower applies entries that wait for its disk. openraft would ignore a snapshot of them, and respond only once
/// they are written.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_follower_that_has_applied_the_leaders_snapshot_gets_the_next_one() {
    let cluster = small_cluster().await;
    let leader = cluster.leader().await;
    let full = cluster.node(leader.id.0 % 3 + 1);
    // Only the leader's snapshots fit, and no further segment.
    let disk = cluster.disk(full.id.0);
    disk.set_capacity(Some(disk.used_bytes() + ENTRY_BYTES));
    full.counter.ballast_bytes.store(2 * VOLUME_BYTES, Relaxed);
    let mut count = 0;
    while !full.log.state().disk_full {
        propose_large(leader, 1).await;
        count += 1;
        full.until_count(count).await;
    }
    let applied = leader.raft.snapshot().await.expect("there is room");
    // The leader purges the entries that a follower lacks only when it is short of space.
    let disk = cluster.disk(leader.id.0);
    disk.set_capacity(Some(0));
    leader.until("a purged log", |now| now.purged >= Some(applied)).await;
    disk.set_capacity(Some(VOLUME_BYTES));
    // For an election timeout, in which the leader offers its snapshot.
    let end = tokio::time::Instant::now() + test_options().election_max;
    leader.until("the end of the observation", |_| tokio::time::Instant::now() >= end).await;
    assert!(full.log.state().disk_full);

    propose_until_applied(&cluster, 0).await;
    cluster.leader().await.raft.snapshot().await.expect("there is room");
    cluster.agree(count + 1).await;
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_whose_appends_wait_for_space_elect_a_leader_and_acknowledge_none_of_them() {
    const ENTRIES: u64 = 48;
    let mut cluster = Cluster::formed(3, test_options()).await;
    let leader = cluster.leader().await;
    let old = leader.id.0;
    let others: Vec<u64> = (1..=3).filter(|node| *node != old).collect();
    for node in &others {
        cluster.disk(*node).set_capacity(Some(0));
    }
    propose_large(leader, ENTRIES).await;
    let last = leader.until("its own log", |now| now.log_bytes > ENTRIES * ENTRY_BYTES).await.last_log;
    for node in &others {
        let is_waiting = |now: &Metrics| now.disk_full && now.last_log >= last;
        cluster.node(*node).until("appends that wait", is_waiting).await;
    }
    cluster.stop(old).await;

    let leader = cluster.leader().await;
    let follower = cluster.node(others[usize::from(others[0] == leader.id.0)]);
    let term = leader.raft.metrics().term;
    let is_following =
        |now: &Metrics| now.durable_vote.is_some_and(|vote| vote.committed && vote.leader.term >= term);
    follower.until("a durable vote for the new leader", is_following).await;
    // For an election timeout, in which the new leader probes its follower.
    let end = tokio::time::Instant::now() + test_options().election_max;
    let is_over = |now: &Metrics| {
        let matched = now.replication.get(&NodeId(follower.id.0)).copied().flatten();
        assert!(matched <= follower.log.state().durable, "{matched:?} is not on the follower's disk");
        tokio::time::Instant::now() >= end
    };
    leader.until("the end of the observation", is_over).await;

    cluster.set_capacities(None);
    cluster.boot(old).await;
    let count = leader_count(&cluster).await;
    cluster.agree(count).await;
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_cannot_commit_because_most_disks_are_full_keeps_serving_reads() {
    let cluster = Cluster::formed(3, test_options()).await;
    let leader = cluster.leader().await;
    let (term, count) = (leader.raft.metrics().term, leader_count(&cluster).await + 48);
    // The third node could take over, but could not commit its first entry.
    for node in [leader.id.0, leader.id.0 % 3 + 1] {
        cluster.disk(node).set_capacity(Some(0));
    }
    propose_large(leader, 48).await;
    // Longer than the leader's watchdog and an election after it take.
    let end = tokio::time::Instant::now() + test_options().election_max * 8;
    let mut reads = tokio::time::interval(test_options().heartbeat);
    while reads.tick().await < end {
        leader.raft.read_index().await.expect("full disks take no reads away");
    }
    assert_eq!(leader.raft.metrics().term, term);
    cluster.set_capacities(None);
    cluster.agree(count).await;
    cluster.shutdown().await;
}

/// The proposals that a leader has applied once it can serve reads.
async fn leader_count(cluster: &Cluster) -> u64 {
    loop {
        let leader = cluster.leader().await;
        if let Ok(index) = leader.raft.read_index().await {
            leader.until("the read index", |now| now.applied.is_some_and(|id| id.index >= index)).await;
            return leader.seen().count;
        }
    }
}
