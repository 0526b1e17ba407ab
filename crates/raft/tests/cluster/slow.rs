//! Slow disks and a busy consensus thread cost latency, not availability.

use std::{
    assert_matches,
    sync::atomic::{AtomicU64, Ordering},
    thread,
    time::Duration,
};

use quorate_raft::{Executor, Metrics, NodeId, RaftOptions};
use quorate_storage::Later;
use tokio::runtime::{Builder, Runtime};

use crate::harness::{Cluster, propose_until_applied, retry, test_options};

/// Delays each write of a log by this many milliseconds.
#[derive(Debug)]
pub(crate) struct SlowDisk(pub(crate) AtomicU64);

impl Later for SlowDisk {
    fn run(&self, work: Box<dyn FnOnce() + Send>) {
        let latency = Duration::from_millis(self.0.load(Ordering::Relaxed));
        thread::spawn(move || {
            thread::sleep(latency);
            work();
        });
    }
}

fn has_heartbeats(now: &Metrics) -> bool {
    now.since_response.iter().filter(|(node, since)| **node != now.node && since.is_some()).count() >= 2
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_is_elected_although_an_fsync_takes_longer_than_the_election_timeout() {
    static DISK: SlowDisk = SlowDisk(AtomicU64::new(0));
    let mut cluster = Cluster::start(0, RaftOptions::default()).await;
    cluster.log_executor = Executor::Later(&DISK);
    for _ in 0..3 {
        cluster.add().await;
    }
    cluster.initialize().await;
    propose_until_applied(&cluster, 0).await;
    cluster.agree(1).await;

    let leader = cluster.leader().await.id.0;
    cluster.stop(leader).await;
    DISK.0.store(1000, Ordering::Relaxed);
    // After a restart of all nodes only the election timers start an election.
    let others = || (1..=3).filter(|id| *id != leader);
    cluster.stop_all(others()).await;
    cluster.boot_all(others()).await;
    retry("a read index of a new leader", || async {
        let index = cluster.leader().await.raft.read_index().await;
        index.map_err(|refused| quorate_raft::Error::Unavailable(refused.to_string()))
    })
    .await;
    cluster.agree(1).await;
    DISK.0.store(0, Ordering::Relaxed);
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_does_not_win_back_a_transfer_to_voters_with_slow_disks() {
    static DISK: SlowDisk = SlowDisk(AtomicU64::new(0));
    let mut cluster = Cluster::start(0, test_options()).await;
    for executor in [Executor::Later(&DISK), Executor::Later(&DISK), Executor::Thread] {
        cluster.log_executor = executor;
        cluster.add().await;
    }
    cluster.initialize().await;
    propose_until_applied(&cluster, 0).await;
    cluster.transfer_to(NodeId(3)).await;
    propose_until_applied(&cluster, 1).await;
    cluster.agree(2).await;
    let leader = cluster.node(3);
    let term = leader.until("both followers reply", has_heartbeats).await.term;

    // The successor cannot fsync this entry before the transfer times out.
    DISK.0.store(test_options().election_max.as_millis() as u64, Ordering::Relaxed);
    leader.propose(2, 1).await;
    let outcome = leader.raft.transfer_leader(NodeId(2)).await;
    assert_matches!(outcome, Ok(()) | Err(quorate_raft::Error::Timeout(_)));
    DISK.0.store(0, Ordering::Relaxed);
    let next = leader.until("the next leader", |now| now.term > term && now.leader.is_some()).await;
    assert_ne!(next.leader, Some(leader.id));
    cluster.agree(3).await;
    cluster.shutdown().await;
}

#[test]
fn a_leader_whose_consensus_thread_is_busy_keeps_its_leadership_but_not_for_ever() {
    let runtime =
        || -> Runtime { Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap() };
    let (own, others) = (runtime(), runtime());
    let election = Duration::from_secs(1);
    let options = RaftOptions { election_min: election / 2, election_max: election, ..test_options() };
    let mut cluster = own.block_on(Cluster::start(1, options));
    let term = others.block_on(async {
        cluster.add().await;
        cluster.add().await;
        cluster.initialize().await;
        propose_until_applied(&cluster, 0).await;
        cluster.transfer_to(NodeId(1)).await;
        propose_until_applied(&cluster, 1).await;
        cluster.agree(2).await;
        cluster.node(1).until("both followers reply", has_heartbeats).await.term
    });

    // The followers would wait for two election timeouts at most.
    own.block_on(own.spawn(async move { thread::sleep(election * 5 / 2) })).unwrap();
    others.block_on(propose_until_applied(&cluster, 2));
    assert_eq!(cluster.metrics().iter().map(|node| node.term).collect::<Vec<_>>(), [term; 3]);

    let (release, hung) = std::sync::mpsc::channel::<()>();
    own.spawn(async move { hung.recv() });
    others.block_on(cluster.leader_but(Some(1)));
    drop(release);
    others.block_on(cluster.shutdown());
}
