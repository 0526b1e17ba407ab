//! Disks that fail or fill up.

use std::{io, time::Duration};

use quorate_raft::{Metrics, NodeId, RaftOptions, Role};
use quorate_storage::disk::sim::Operation;

use crate::harness::{Cluster, Node, TEST_TIMEOUT, propose_until_applied, test_options};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_sync_stops_the_node_with_its_reason_and_the_others_continue() {
    let mut cluster = Cluster::formed(3, test_options()).await;
    let leader = cluster.leader().await.id.0;
    let broken = (1..=3).find(|id| *id != leader).expect("three nodes run");
    cluster.disk(broken).fail(Operation::Append, 0, io::ErrorKind::Other);
    cluster.node(leader).propose(0, 100).await;
    let node = cluster.node(broken);
    let metrics = node.until("the end of Raft", |now| now.role == Role::Stopped && now.error.is_some()).await;
    let error = metrics.error.expect("just seen");
    assert!(error.to_string().contains("sync"), "the reason is the disk's: {error}");
    cluster.node(leader).until_count(100).await;

    // A restart recovers the log from the disk, and the node continues.
    cluster.kill(broken).await;
    cluster.boot(broken).await;
    cluster.agree(100).await;
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_has_lost_committed_entries_elects_nobody_without_them() {
    let mut cluster = Cluster::formed(3, test_options()).await;
    for number in 0..10 {
        propose_until_applied(&cluster, number).await;
    }
    cluster.agree(10).await;
    let image = cluster.disks[1].image();
    cluster.stop(3).await;
    for number in 10..20 {
        propose_until_applied(&cluster, number).await;
    }
    cluster.agree(20).await;
    let committed = cluster.node(1).raft.committed();
    cluster.stop(1).await;
    cluster.stop(2).await;

    // Nodes 2 and 3 are a majority, but both lack entries that node 1 has.
    cluster.disks[1].restore_image(&image);
    cluster.peer_committed = committed;
    cluster.boot(2).await;
    cluster.peer_committed = None;
    cluster.boot(3).await;
    for node in [2, 3] {
        cluster.node(node).raft.elect().await.expect("Raft runs");
    }
    cluster.boot(1).await;
    cluster.agree(20).await;
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledged_entries_that_a_follower_has_lost_are_resent() {
    let mut cluster = Cluster::formed(3, test_options()).await;
    propose_until_applied(&cluster, 0).await;
    cluster.agree(1).await;
    let follower = cluster.leader().await.id.0 % 3 + 1;
    let image = cluster.disk(follower).image();
    for number in 1..10 {
        propose_until_applied(&cluster, number).await;
    }
    cluster.agree(10).await;
    cluster.stop(follower).await;
    cluster.disk(follower).restore_image(&image);
    cluster.boot(follower).await;
    propose_until_applied(&cluster, 10).await;
    cluster.agree(11).await;
    cluster.shutdown().await;
}

/// Fills some disks, and proposes more than their open segments hold.
async fn fill(cluster: &Cluster, leader: &Node, full: &[u64]) {
    for node in full {
        let disk = cluster.disk(*node);
        disk.set_capacity(Some(disk.used_bytes()));
    }
    let large = bytes::Bytes::from(vec![7; 64 << 10]);
    for _ in 0..100 {
        leader.raft.propose(large.clone(), |_| {}).await.expect("Raft runs");
    }
}

/// Reads for longer than any election timeout.
async fn stays_readable(leader: &Node) {
    let end = tokio::time::Instant::now() + test_options().election_max * 4;
    while tokio::time::Instant::now() < end {
        leader.raft.read_index().await.expect("a full disk takes no reads away");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_disks_keep_the_leader_serving_reads_until_space_returns() {
    let cluster = Cluster::formed(3, test_options()).await;
    let leader = cluster.leader().await;
    let (id, term) = (leader.id, leader.raft.metrics().term);
    leader.propose(0, 100).await;
    cluster.agree(100).await;
    let full: Vec<_> = (1..=3).filter(|other| *other != id.0).collect();
    fill(&cluster, leader, &full).await;
    for other in &full {
        cluster.node(*other).until("a full disk", |now| now.disk_full).await;
    }
    let members = leader.raft.members();
    leader.until("the news of full disks", |now| now.full_peers.len() == 2 && now.is_full(&members)).await;

    let error = leader.raft.transfer_leader(NodeId(full[0])).await.expect_err("it could not lead");
    assert!(error.to_string().contains("is full"), "{error}");
    stays_readable(leader).await;
    assert_eq!((leader.raft.metrics().term, leader.raft.metrics().role), (term, Role::Leader));

    for other in &full {
        cluster.disk(*other).set_capacity(None);
    }
    cluster.agree(200).await;
    leader.until("the news of room", |now| now.full_peers.is_empty() && !now.is_full(&members)).await;
    assert!(cluster.metrics().iter().all(|now| now.error.is_none()));
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn entries_applied_on_a_full_disk_are_not_reported_as_durable() {
    let cluster = Cluster::formed(3, test_options()).await;
    let leader = cluster.leader().await;
    let full = leader.id.0 % 3 + 1;
    fill(&cluster, leader, &[full]).await;
    let follower = cluster.node(full);
    follower.until_count(100).await;
    let is_ahead = |now: &Metrics| now.disk_full && now.durable < now.applied;
    let metrics = follower.until("entries that are applied and not written", is_ahead).await;
    let applied = metrics.applied.expect("just seen").index;
    let mut written = Box::pin(follower.raft.wait_durable(applied));
    assert!(futures_util::poll!(&mut written).is_pending());

    cluster.disk(full).set_capacity(None);
    tokio::time::timeout(TEST_TIMEOUT, written).await.expect("there is room now");
    assert!(follower.raft.durable() >= applied && follower.raft.metrics().durable >= metrics.applied);
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_with_a_full_disk_does_not_transfer_leadership_to_full_nodes() {
    // The leader checks its disk more often than the followers report theirs.
    let options = RaftOptions { policy_interval: Duration::from_millis(1), ..test_options() };
    let cluster = Cluster::formed(3, options).await;
    let leader = cluster.leader().await;
    let term = leader.raft.metrics().term;
    leader.propose(0, 100).await;
    cluster.agree(100).await;
    fill(&cluster, leader, &[1, 2, 3]).await;
    leader.until("a full disk", |now| now.disk_full).await;
    stays_readable(leader).await;
    assert_eq!((leader.raft.metrics().term, leader.raft.metrics().role), (term, Role::Leader));

    cluster.set_capacities(None);
    cluster.agree(200).await;
    assert!(cluster.metrics().iter().all(|now| now.error.is_none()));
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_with_a_full_disk_transfers_leadership_during_proposals() {
    let cluster = Cluster::with_proposals(100).await;
    let leader = cluster.leader().await;
    let full = [leader.id.0];
    fill(&cluster, leader, &full).await;
    leader.until("a full disk", |now| now.disk_full).await;
    // There is always an entry that no node has written yet.
    let more = async {
        loop {
            let _ = leader.raft.propose(bytes::Bytes::from_static(b"more"), |_| {}).await;
            tokio::time::sleep(Duration::from_micros(200)).await;
        }
    };
    let other = cluster.node(full[0] % 3 + 1);
    tokio::select! {
        () = more => {}
        _ = other.until("another leader", |now| now.leader.is_some_and(|heir| heir != leader.id)) => {}
    }
    // It can save the new term once it has space.
    cluster.disk(full[0]).set_capacity(None);
    let heir = cluster.leader().await;
    let last = heir.raft.metrics().last_log;
    leader.until("what the others have", |now| now.applied.map(|id| id.index) >= last).await;
    cluster.shutdown().await;
}
