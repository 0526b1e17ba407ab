//! The entries in memory stay bounded behind a slow disk or a paused state machine, and do not stay in the cache.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use bytes::Bytes;
use quorate_raft::{Executor, Metrics, NodeId, RaftOptions};
use tokio::time::{Instant, timeout};

use crate::{
    harness::{Cluster, Node, TEST_TIMEOUT, propose_until_applied, test_options},
    memory::Disks,
    slow::SlowDisk,
};

const BACKLOG_BYTES: usize = 64 << 10;
const ENTRY_BYTES: usize = 8 << 10;
/// The limit, and the proposal or message that passes it.
const HELD_BYTES_MAX: usize = BACKLOG_BYTES + 2 * ENTRY_BYTES;
/// A proposal that takes this long counts as waiting.
const WAIT_TIMEOUT: Duration = Duration::from_millis(500);

/// Forms a cluster that node 1 leads, with a special disk on one node. One proposal is applied.
async fn cluster_with(node: u64, disk: Executor, acknowledges_memory: bool) -> Cluster {
    // The replication window stays large, as that of a leader with more memory.
    let options =
        RaftOptions { log_backlog_bytes_max: BACKLOG_BYTES, append_bytes_max: ENTRY_BYTES, ..test_options() };
    let mut cluster = Cluster::start(0, options).await;
    cluster.acknowledges_memory = acknowledges_memory;
    for id in 1..=3 {
        cluster.log_executor = if id == node { disk } else { Executor::Thread };
        cluster.add().await;
    }
    cluster.initialize().await;
    propose_until_applied(&cluster, 0).await;
    cluster.transfer_to(NodeId(1)).await;
    for node in cluster.running() {
        node.until("node 1 leads", |now| now.leader == Some(NodeId(1))).await;
    }
    cluster.agree(1).await;
    cluster
}

fn disk_that_can_hang() -> (&'static Disks, Executor) {
    let disk = Disks::leak();
    (disk, Executor::Later(Box::leak(Box::new(disk))))
}

async fn propose(node: &Node, bytes: usize) {
    node.raft.propose(Bytes::from(vec![7; bytes]), |_| {}).await.expect("Raft runs");
}

/// Proposes at most `count` entries, until one has to wait. Returns how many have passed.
async fn propose_until_waiting(node: &Node, count: u64, bytes: usize) -> u64 {
    for passed in 0..count {
        if timeout(WAIT_TIMEOUT, propose(node, bytes)).await.is_err() {
            return passed;
        }
    }
    count
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn proposals_wait_for_the_leaders_disk_although_the_followers_commit() {
    for acknowledges_memory in [false, true] {
        let (disk, executor) = disk_that_can_hang();
        let cluster = cluster_with(1, executor, acknowledges_memory).await;
        let leader = cluster.node(1);
        disk.set_hung(true);
        let passed = propose_until_waiting(leader, 100, ENTRY_BYTES).await;
        leader.until_count(1 + passed).await;
        assert!(leader.raft.log_memory().backlog_bytes <= HELD_BYTES_MAX, "{passed} proposals passed");
        leader.raft.read_index().await.expect("reads continue");

        disk.set_hung(false);
        propose(leader, 4 * BACKLOG_BYTES).await;
        cluster.agree(2 + passed).await;
        cluster.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_disk_alone_is_slow_transfers_leadership() {
    static DISK: SlowDisk = SlowDisk(AtomicU64::new(0));
    let cluster = cluster_with(1, Executor::Later(&DISK), false).await;
    let (leader, deadline) = (cluster.node(1), Instant::now() + TEST_TIMEOUT);
    DISK.0.store(1500, Ordering::Relaxed);
    while cluster.node(2).raft.leadership().borrow().leader == Some(leader.id) {
        propose(leader, ENTRY_BYTES).await;
        assert!(leader.raft.log_memory().backlog_bytes <= HELD_BYTES_MAX + BACKLOG_BYTES);
        assert!(Instant::now() < deadline, "{:?}", cluster.metrics());
    }
    cluster.leader_but(Some(1)).await;
    DISK.0.store(0, Ordering::Relaxed);
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_at_its_limit_accepts_heartbeats_but_no_entries() {
    for acknowledges_memory in [false, true] {
        let (disk, executor) = disk_that_can_hang();
        let cluster = cluster_with(3, executor, acknowledges_memory).await;
        let (leader, follower) = (cluster.node(1), cluster.node(3));
        disk.set_hung(true);
        for _ in 0..50 {
            propose(leader, ENTRY_BYTES).await;
        }
        leader.until_count(51).await;
        follower.until("a full backlog", |_| follower.raft.log_memory().backlog_bytes >= BACKLOG_BYTES).await;
        let full = Instant::now();
        let has_responded = |now: &Metrics| {
            now.since_response[&follower.id].is_some_and(|ago| ago + WAIT_TIMEOUT < full.elapsed())
        };
        leader.until("a later heartbeat response", has_responded).await;
        assert!(follower.raft.log_memory().backlog_bytes <= HELD_BYTES_MAX);

        disk.set_hung(false);
        cluster.agree(51).await;
        cluster.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn proposals_wait_for_a_paused_state_machine_before_it_blocks_the_leader() {
    const ROUND: u64 = 512;
    let cluster = cluster_with(1, Executor::Thread, false).await;
    let leader = cluster.node(1);
    let pause = leader.counter.pause.lock().await;
    let mut count = 1;
    loop {
        let passed = propose_until_waiting(leader, ROUND, 1).await;
        count += passed;
        cluster.node(2).until_count(count).await;
        assert!(count < 4096, "openraft's queue for the state machine could be full");
        if passed < ROUND {
            break;
        }
    }
    drop(pause);
    propose(leader, 1).await;
    cluster.agree(count + 1).await;
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_cache_empties_although_a_follower_is_down() {
    let mut cluster = cluster_with(1, Executor::Thread, false).await;
    cluster.stop(3).await;
    cluster.node(1).propose(1, 100).await;
    cluster.agree(101).await;
    for node in cluster.running() {
        node.until("an empty cache", |_| node.raft.log_memory().cache_bytes == 0).await;
    }
    cluster.boot(3).await;
    cluster.agree(101).await;
    cluster.shutdown().await;
}
