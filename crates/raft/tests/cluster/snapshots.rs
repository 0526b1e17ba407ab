//! Snapshots, purges, and nodes that lag.

use std::{sync::atomic::Ordering::Relaxed, time::Duration};

use quorate_raft::RaftOptions;

use crate::harness::{Cluster, Counter, TEST_TIMEOUT, test_options};

fn small_logs() -> RaftOptions {
    RaftOptions {
        snapshot_log_bytes: 256 << 10,
        keep_log_bytes: 128 << 10,
        snapshot_log_percent: 0,
        ..test_options()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_is_durable_before_it_is_reported_and_a_restart_starts_from_it() {
    let mut cluster = Cluster::with_proposals(300).await;
    let leader = cluster.leader().await;
    let follower = (1..=3).find(|id| *id != leader.id.0).expect("three nodes run");
    let node = cluster.node(follower);
    let applied = node.raft.metrics().applied.expect("something is applied");
    assert_eq!(node.raft.metrics().snapshots.written, 0);
    let covered = node.raft.snapshot().await.expect("there is room");
    assert!(covered >= applied);
    let stats = node.raft.metrics().snapshots;
    assert_eq!((stats.written, stats.is_running, stats.has_failed), (1, false, false));
    cluster.leader().await.propose(300, 50).await;
    cluster.agree(350).await;
    cluster.kill(follower).await;
    cluster.boot(follower).await;
    cluster.agree(350).await;
    assert_eq!(cluster.node(follower).seen().installs, 1);
    assert_eq!(cluster.node(follower).raft.metrics().snapshots.newest_ms, stats.newest_ms);
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_starts_from_a_snapshot_knows_that_it_is_committed() {
    let mut cluster = Cluster::with_proposals(10).await;
    let covered = cluster.node(1).raft.snapshot().await.expect("there is room");
    cluster.kill_all([1, 2, 3]).await;
    // No peer is running, and the log has nothing to apply after the snapshot.
    cluster.boot(1).await;
    assert!(cluster.node(1).raft.committed() >= Some(covered));
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_requested_snapshot_is_written_once() {
    let cluster = Cluster::formed(1, test_options()).await;
    let node = cluster.node(1);
    let mut covered = None;
    for round in 1..=3 {
        node.commit((round - 1) * 100, 100).await;
        // A surplus snapshot of one request would be written before that of the next.
        let taken = node.raft.snapshot().await.expect("there is room");
        assert!(covered.replace(taken) < Some(taken));
        assert_eq!(node.raft.metrics().snapshots.written, round);
    }
    // Nothing is written if the last snapshot is current.
    assert_eq!(node.raft.snapshot().await.ok(), covered);
    assert_eq!(node.raft.metrics().snapshots.written, 3);
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_short_log_that_takes_long_to_apply_gets_a_snapshot() {
    let options = RaftOptions {
        snapshot_replay_max: Duration::ZERO,
        snapshot_log_bytes: 1 << 40,
        policy_interval: Duration::from_millis(20),
        ..test_options()
    };
    let mut cluster = Cluster::formed(1, options).await;
    let node = cluster.node(1);
    node.propose(0, 500).await;
    // A crash may lose proposals that are not applied yet.
    node.until_count(500).await;
    let metrics = node.until("a snapshot of what is applied", |now| now.snapshot.is_some()).await;
    assert!(metrics.snapshots.written > 0);
    cluster.kill(1).await;
    cluster.boot(1).await;
    cluster.agree(500).await;
    assert_eq!(cluster.node(1).seen().installs, 1, "the start begins with it");
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_log_stays_short_and_a_node_that_lags_beyond_it_gets_the_snapshot() {
    let mut cluster = Cluster::formed(3, small_logs()).await;
    let leader = cluster.leader().await.id.0;
    let lagging = (1..=3).find(|id| *id != leader).expect("three nodes run");
    cluster.stop(lagging).await;
    let leader = cluster.node(leader);
    for round in 0..10 {
        leader.commit(round * 1000, 1000).await;
    }
    let metrics =
        leader.until("a purged log", |now| now.purged.is_some() && now.log_bytes <= 700 << 10).await;
    assert!(metrics.purged <= metrics.snapshot, "nothing is purged that no snapshot covers");

    cluster.boot(lagging).await;
    cluster.agree(10_000).await;
    let late = cluster.node(lagging);
    assert_eq!(late.seen().installs, 1);
    // Later entries are replicated through the log.
    cluster.leader().await.propose(10_000, 100).await;
    cluster.agree(10_100).await;
    assert_eq!(cluster.node(lagging).seen().installs, 1);

    // The received snapshot is durable: a power cut right after does not bring the old state back.
    cluster.kill(lagging).await;
    cluster.boot(lagging).await;
    cluster.agree(10_100).await;
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn heartbeats_flow_while_a_big_snapshot_streams_and_a_broken_transfer_resumes() {
    let options = RaftOptions {
        snapshot_chunk_bytes: 256 << 10,
        snapshot_bytes_per_second: 16 << 20,
        keep_log_bytes: 0,
        snapshot_log_bytes: 1 << 40,
        ..test_options()
    };
    let mut cluster = Cluster::formed(3, options).await;
    let leader = cluster.leader().await.id.0;
    let lagging = (1..=3).find(|id| *id != leader).expect("three nodes run");
    cluster.stop(lagging).await;
    let node = cluster.node(leader);
    let ballast = 24 << 20;
    node.counter.ballast_bytes.store(ballast, Relaxed);
    node.commit(0, 500).await;
    node.raft.snapshot().await.expect("there is room");
    node.until("a purged log", |now| now.purged.is_some()).await;
    let term = node.raft.metrics().term;

    cluster.boot(lagging).await;
    // Some of it has arrived: the part file grows. Then the receiver loses its power.
    let part = |cluster: &Cluster| cluster.disk(lagging).used_bytes();
    let before = part(&cluster);
    let deadline = tokio::time::Instant::now() + Duration::from_secs(20);
    while part(&cluster) < before + (8 << 20) {
        assert!(tokio::time::Instant::now() < deadline, "the snapshot does not arrive");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    cluster.kill(lagging).await;
    cluster.boot(lagging).await;

    let mut slowest = Duration::ZERO;
    let late = cluster.node(lagging);
    while late.seen().installs == 0 {
        let metrics = cluster.node(leader).raft.metrics();
        assert_eq!(metrics.term, term, "an election while a snapshot streams");
        slowest = slowest.max(metrics.since_quorum_ack.unwrap_or_default());
        cluster.node(leader).raft.read_index().await.expect("read indexes are answered meanwhile");
        assert!(
            tokio::time::Instant::now() < deadline + Duration::from_secs(30),
            "the snapshot does not get there"
        );
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    assert!(slowest < test_options().election_max, "the quorum answered only after {slowest:?}");
    cluster.agree(500).await;
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_automatic_snapshot_waits_for_a_peer_until_it_is_overdue() {
    let cluster =
        Cluster::formed(1, RaftOptions { snapshot_replay_max: Duration::MAX, ..small_logs() }).await;
    let node = cluster.node(1);
    // A peer that is writing one. A report from the future stays recent.
    let requested = tokio::time::Instant::now() + Duration::from_secs(3600);
    node.raft.record_snapshot_ticket(quorate_raft::NodeId(2), Some(0), requested);
    // More than makes a snapshot due, and less than twice that.
    const ENTRIES: u64 = 2400;
    node.commit(0, ENTRIES).await;
    let ticket = async {
        while node.raft.snapshot_ticket().is_none_or(|ticket| ticket == 0) {
            assert_eq!(node.raft.metrics().snapshots.written, 0, "the peer has not finished");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, ticket).await.expect("the node takes a ticket");
    node.propose(ENTRIES, ENTRIES).await;
    node.until("the overdue snapshot", |metrics| metrics.snapshots.written > 0).await;
    cluster.shutdown().await;
}

/// A deleted file keeps its disk space while it is open, and an install can take minutes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_closes_its_snapshot_before_the_follower_installs_it() {
    const BALLAST_BYTES: u64 = 16 << 20;
    let options = RaftOptions { keep_log_bytes: 0, snapshots_kept: 1, ..test_options() };
    let mut cluster = Cluster::formed(3, options).await;
    let leader = cluster.leader().await.id.0;
    let lagging = leader % 3 + 1;
    cluster.stop(lagging).await;
    let node = cluster.node(leader);
    node.counter.ballast_bytes.store(BALLAST_BYTES, Relaxed);
    node.commit(0, 10).await;
    let covered = node.raft.snapshot().await.expect("there is room");
    node.until("a purged log", |now| now.purged >= Some(covered)).await;

    let counter = Counter::default();
    let installing = counter.stop_next_snapshot();
    cluster.boot_with(lagging, counter).await;
    let install = installing.await;
    let node = cluster.node(leader);
    node.commit(10, 10).await;
    node.raft.snapshot().await.expect("there is room");
    assert!(cluster.disk(leader).deleted_open_bytes() < BALLAST_BYTES);
    drop(install);
    cluster.agree(20).await;
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_requested_snapshot_is_paced_only_if_nobody_waits_for_it() {
    const BLOCKS: u64 = 32;
    let cluster = Cluster::formed(1, test_options()).await;
    let (node, syncs) = (cluster.node(1), || cluster.disk(1).counters().file_syncs);
    node.counter.ballast_bytes.store(BLOCKS << 20, Relaxed);
    node.commit(0, 1).await;
    let mut counts = Vec::new();
    for (count, is_background) in [(1, true), (2, false), (3, true)] {
        let writing = node.counter.stop_next_snapshot();
        let snapshot = if is_background { node.raft.snapshot_in_background() } else { node.raft.snapshot() };
        let use_the_log = async {
            let _stopped = writing.await;
            node.commit(count, 1).await;
            syncs()
        };
        let (covered, before) = tokio::join!(snapshot, use_the_log);
        covered.expect("there is room");
        counts.push(syncs() - before);
    }
    // The log accounts for an fsync or two.
    assert!(counts[0].min(counts[2]) > counts[1] + 2, "fsyncs: {counts:?}");
    cluster.shutdown().await;
}
