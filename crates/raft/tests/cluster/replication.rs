//! Elections, proposals, crashes, read index and leases.

use std::{
    assert_matches,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use quorate_raft::{Error, LeaderRejection, LeadershipAck, NodeId, RaftOptions, Role};

use crate::harness::{Cluster, data, is_certain, propose_until_applied, rejections, retry, test_options};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ten_thousand_proposals_reach_all_nodes_in_one_order() {
    let cluster = Cluster::formed(3, test_options()).await;
    let leader = cluster.leader().await;
    let (rejected, on_rejection) = rejections();
    for number in 0..10_000 {
        leader.raft.propose(data(number), on_rejection()).await.expect("Raft runs");
    }
    leader.until("outcomes", |_| leader.seen().count + rejected.lock().len() as u64 == 10_000).await;
    // A leader that keeps its quorum refuses nothing; one on a busy machine may lose it for a moment.
    assert!(rejected.lock().iter().all(is_certain));
    cluster.agree(leader.seen().count).await;
    let metrics = leader.until("replication of everything", |now| {
        now.replication.values().all(|matched| matched.map(|id| id.index) == now.last_log)
    });
    assert_eq!(metrics.await.role, Role::Leader);
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_rejects_proposals_and_names_the_leader() {
    let cluster = Cluster::formed(3, test_options()).await;
    let leader = cluster.leader().await.id;
    let follower = cluster.running().find(|node| node.id != leader).expect("three nodes run");
    follower.until("news of the leader", |now| now.leader == Some(leader)).await;
    let (rejected, on_rejection) = rejections();
    follower.raft.propose(data(0), on_rejection()).await.expect("Raft runs");
    let expected = LeaderRejection::NotLeader { leader: Some(leader) };
    retry("the refusal", || async {
        if rejected.lock().is_empty() { Err(Error::InProgress) } else { Ok(()) }
    })
    .await;
    assert_eq!(rejected.lock().first(), Some(&expected));
    assert_eq!(follower.raft.read_index().await, Err(expected));
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_leader_loses_nothing_that_was_applied_and_comes_back() {
    let mut cluster = Cluster::formed(3, test_options()).await;
    let leader = cluster.leader().await;
    leader.propose(0, 2000).await;
    // Applied anywhere means committed: on the disks of a majority.
    leader.until_count(2000).await;
    let (killed, digest) = (leader.id.0, leader.seen().digest);
    cluster.kill(killed).await;

    let next = cluster.leader().await;
    let read_index = retry("a read index of the new leader", || async {
        next.raft.read_index().await.map_err(|_| Error::InProgress)
    })
    .await;
    next.until("the read index is applied", |now| now.applied.is_some_and(|id| id.index >= read_index)).await;
    assert_eq!(
        (next.seen().count, next.seen().digest),
        (2000, digest),
        "the read index covers all that was applied"
    );

    next.commit(2000, 1000).await;
    cluster.boot(killed).await;
    cluster.agree(3000).await;
    cluster.shutdown().await;
}

/// The failure detector alone would take hours here.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_leader_is_replaced_without_waiting_for_a_timeout() {
    let hour = Duration::from_secs(3600);
    let options = RaftOptions { election_min: hour, election_max: 2 * hour, ..test_options() };
    let mut cluster = Cluster::formed(5, options).await;
    for killed in 0..2 {
        let leader = cluster.leader().await;
        leader.commit(killed * 100, 100).await;
        let id = leader.id.0;
        cluster.kill(id).await;
    }
    let last = cluster.leader().await;
    last.commit(200, 100).await;
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_nodes_lose_power_at_once_and_come_back_in_another_order() {
    let mut cluster = Cluster::formed(3, test_options()).await;
    for round in 0..3_u64 {
        let leader = cluster.leader().await;
        leader.commit(round * 500, 500).await;
        cluster.kill_all(1..=3).await;
        cluster.boot_all([3, 1, 2]).await;
        cluster.agree((round + 1) * 500).await;
    }
    cluster.shutdown().await;
}

/// A leader that resumed its old term after a restart would serve reads from a stale commit index.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_read_index_after_a_restart_covers_acknowledged_writes() {
    let mut cluster = Cluster::formed(3, test_options()).await;
    for round in 0..3_u64 {
        let leader = cluster.leader().await;
        leader.commit(round * 200, 200).await;
        let acknowledged = leader.seen().last.expect("proposals were applied").index;
        cluster.kill_all(1..=3).await;
        cluster.boot_all([2, 3, 1]).await;
        // Check the very first read index, from any node.
        let first = retry("a read index of any node", || async {
            for node in cluster.running() {
                if let Ok(index) = node.raft.read_index().await {
                    return Ok(index);
                }
            }
            Err(quorate_raft::Error::InProgress)
        })
        .await;
        assert!(first >= acknowledged, "a read index at {first}, when {acknowledged} was acknowledged");
        cluster.agree((round + 1) * 200).await;
    }
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_first_proposal_to_a_new_leader_is_not_rejected() {
    let mut cluster = Cluster::formed(3, test_options()).await;
    for round in 0..3 {
        let old = cluster.leader().await.id.0;
        cluster.kill(old).await;
        let (rejected, on_rejection) = rejections();
        // Not `leader()`, which waits until others follow: the very first moment counts.
        let mut watches: Vec<_> = cluster.running().map(|node| (node, node.raft.leadership())).collect();
        let (a, b) = watches.split_at_mut(1);
        let first = tokio::select! {
            _ = a[0].1.wait_for(|now| now.leader_is_me) => a[0].0,
            _ = b[0].1.wait_for(|now| now.leader_is_me) => b[0].0,
        };
        first.raft.propose(data(round), on_rejection()).await.expect("Raft runs");
        first.until_count(round + 1).await;
        assert_eq!(*rejected.lock(), []);
        cluster.boot(old).await;
        cluster.agree(round + 1).await;
    }
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_without_a_quorum_neither_commits_nor_confirms_reads() {
    let mut cluster = Cluster::formed(3, test_options()).await;
    let leader = cluster.leader().await.id.0;
    cluster.stop_all((1..=3).filter(|id| *id != leader)).await;
    let alone = cluster.node(leader);
    let (rejected, on_rejection) = rejections();
    alone.raft.propose(data(0), on_rejection()).await.expect("Raft runs");
    let read_index = alone.raft.read_index().await;
    assert_matches!(read_index, Err(LeaderRejection::Retry(_) | LeaderRejection::NotLeader { .. }));
    assert_eq!(alone.seen().count, 0);

    // Its entry may commit once it has a quorum again; it must not be lost silently.
    cluster.boot_all((1..=3).filter(|id| *id != leader)).await;
    propose_until_applied(&cluster, 1).await;
    let node = cluster.node(leader);
    node.until("an outcome of both proposals", |_| node.seen().count + rejected.lock().len() as u64 >= 2)
        .await;
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_followers_ack_completes_the_quorum_for_its_own_read() {
    let mut cluster = Cluster::with_proposals(10).await;
    let leader = cluster.leader().await.id;
    let [one, other] = [1, 2, 3].into_iter().filter(|id| *id != leader.0).collect::<Vec<_>>()[..] else {
        panic!("two followers");
    };
    let support = cluster.node(one).raft.leadership_ack().expect("it follows the leader");
    assert_eq!(LeadershipAck::decode(support.encode()), Some(support));
    let acknowledged = cluster.node(leader.0).seen().last.expect("proposals were applied").index;
    // With both followers down, only the ack sent with the request can confirm the leader.
    cluster.stop(one).await;
    cluster.stop(other).await;
    let raft = &cluster.node(leader.0).raft;
    let index = raft.read_index_with(Some((NodeId(one), support))).await;
    assert!(index.is_ok_and(|index| index >= acknowledged));
    // Acks of non-voters and of the leader itself do not add to the quorum.
    for stranger in [NodeId(9), leader] {
        let alone = raft.read_index_with(Some((stranger, support))).await;
        assert!(
            matches!(alone, Err(LeaderRejection::Retry(_) | LeaderRejection::NotLeader { .. })),
            "{stranger}: {alone:?}"
        );
    }
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_ack_for_another_leader_confirms_nothing() {
    let mut cluster = Cluster::formed(3, test_options()).await;
    let old = cluster.leader().await.id.0;
    let before = cluster.node(old).raft.leadership_ack().expect("a leader's vote is its own");
    cluster.stop(old).await;
    let next = cluster.leader().await.id.0;
    let follower = (1..=3).find(|id| *id != old && *id != next).expect("three nodes");
    cluster.node(follower).until("the new leader", |now| now.leader == Some(NodeId(next))).await;
    assert_ne!(cluster.node(follower).raft.leadership_ack(), Some(before), "its vote is with the new leader");
    cluster.stop(follower).await;
    let stale = cluster.node(next).raft.read_index_with(Some((NodeId(follower), before))).await;
    assert_matches!(stale, Err(LeaderRejection::Retry(_) | LeaderRejection::NotLeader { .. }));
    cluster.boot(old).await;
    cluster.boot(follower).await;
    // A restarted leader no longer leads, although its durable vote is its own.
    let started = cluster.node(old).raft.read_index().await;
    if !cluster.node(old).raft.leadership().borrow().leader_is_me {
        assert!(started.is_err(), "{started:?}");
    }
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reads_continue_without_the_fastest_follower() {
    let mut cluster = Cluster::with_proposals(10).await;
    let leader = cluster.leader().await.id.0;
    for away in (1..=3).filter(|id| *id != leader) {
        cluster.stop(away).await;
        for _ in 0..5 {
            let index = cluster.node(leader).raft.read_index().await;
            assert!(index.is_ok(), "without node {away}: {index:?}");
        }
        cluster.boot(away).await;
        cluster.agree(10).await;
    }
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn read_indexes_succeed_during_bulk_replication() {
    let cluster = Cluster::formed(3, test_options()).await;
    let leader = cluster.leader().await;
    let (term, raft) = (leader.raft.metrics().term, leader.raft.clone());
    let stop = Arc::new(AtomicBool::new(false));
    let stopped = Arc::clone(&stop);
    let (rejected, on_rejection) = rejections();
    let load = tokio::spawn(async move {
        let large = bytes::Bytes::from(vec![7; 32 << 10]);
        let mut sent = 0_u64;
        while !stopped.load(Ordering::Relaxed) {
            raft.propose(large.clone(), on_rejection()).await.expect("Raft runs");
            sent += 1;
            // About 6 MB/s: more than unoptimised nodes on a busy machine can hide.
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        sent
    });
    let mut last = 0;
    for _ in 0..50 {
        let read_indexes = (0..20).map(|_| leader.raft.read_index());
        for read_index in futures_util::future::join_all(read_indexes).await {
            let index = read_index.expect("a quorum answers");
            assert!(index >= last, "read indexes never go back");
            last = index;
        }
    }
    stop.store(true, Ordering::Relaxed);
    let sent = load.await.expect("no panic");
    leader.until("outcomes", |_| leader.seen().count + rejected.lock().len() as u64 == sent).await;
    cluster.agree(leader.seen().count).await;
    assert_eq!(cluster.leader().await.raft.metrics().term, term, "no election under load");
    cluster.shutdown().await;
}

/// Forms a cluster in which a follower holds a lease. Returns the leader, the holder, the request time and the
/// duration.
async fn with_a_lease_holder() -> (Cluster, u64, u64, tokio::time::Instant, Duration) {
    let cluster = Cluster::with_proposals(10).await;
    let leader = cluster.leader().await.id.0;
    let reader = (1..=3).find(|id| *id != leader).expect("three nodes");
    let raft = &cluster.node(reader).raft;
    assert_eq!(raft.lease_read(), None, "it has requested no lease yet");
    let requested_at = tokio::time::Instant::now();
    let promise = raft.promise().expect("it follows the leader");
    let response = cluster.node(leader).raft.lease(Some((NodeId(reader), promise))).await;
    let (index, lease) = response.expect("its promise makes the quorum");
    let lease = lease.expect("nothing speaks against it");
    raft.hold_lease(lease, requested_at);
    if let Some(alone) = raft.lease_read() {
        assert!(alone.index >= index && !alone.is_committed, "{alone:?} with {index}");
    }
    (cluster, leader, reader, requested_at, lease.duration)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_commit_waits_for_every_lease_holder() {
    let (mut cluster, leader, reader, requested_at, lasts) = with_a_lease_holder().await;
    cluster.stop(reader).await;
    let before = cluster.node(leader).seen().count;
    cluster.node(leader).propose(10, 1).await;
    cluster.node(leader).until("the write", |_| cluster.node(leader).seen().count > before).await;
    assert!(requested_at.elapsed() >= lasts, "acknowledged after {:?}", requested_at.elapsed());
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_other_leader_is_elected_during_a_lease() {
    for restarts in [false, true] {
        let (mut cluster, leader, reader, requested_at, lasts) = with_a_lease_holder().await;
        cluster.stop(leader).await;
        if restarts {
            // A restart forgets the promise.
            cluster.stop(reader).await;
            cluster.boot(reader).await;
        }
        cluster.leader().await;
        assert!(requested_at.elapsed() >= lasts, "elected after {:?}", requested_at.elapsed());
        cluster.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_reads_locally_once_a_quorum_has_promised() {
    let mut cluster = Cluster::with_proposals(10).await;
    let leader = cluster.leader().await.id.0;
    let raft = cluster.node(leader).raft.clone();
    let requested_at = tokio::time::Instant::now();
    let (index, lease) = raft.lease(None).await.expect("it leads");
    raft.hold_lease(lease.expect("a quorum promised"), requested_at);
    if let Some(alone) = raft.lease_read() {
        assert!(alone.index >= index && alone.is_committed, "{alone:?} with {index}");
    }
    cluster.stop_all((1..=3).filter(|id| *id != leader)).await;
    let silent = raft.lease(None).await;
    assert!(silent.as_ref().map_or(true, |(_, lease)| lease.is_none()), "{silent:?}");
    cluster.shutdown().await;
}

/// Many messages to openraft's core defer their wake-up. None that a commit needs may be among them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_commit_waits_for_a_heartbeat() {
    let heartbeat = Duration::from_secs(3600);
    let options = RaftOptions {
        heartbeat,
        election_min: heartbeat * 5,
        election_max: heartbeat * 10,
        ..test_options()
    };
    let cluster = Cluster::formed(3, options).await;
    // A new leader probes in steps of eight entries. Each round adds three, so the log ends at every offset.
    for round in 0..8 {
        let leader = cluster.leader().await;
        leader.until("its first entry", |now| now.applied.is_some_and(|id| id.leader.term == now.term)).await;
        leader.propose(round * 2, 2).await;
        cluster.agree(round * 2 + 2).await;
        let heir = NodeId(leader.id.0 % 3 + 1);
        leader.raft.transfer_leader(heir).await.expect("it has everything");
    }
    cluster.shutdown().await;
}
