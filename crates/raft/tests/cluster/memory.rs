//! Commits in memory, and elections after a crash.

use std::{sync::atomic::Ordering, thread, time::Duration};

use parking_lot::{Condvar, Mutex};
use quorate_raft::{Executor, LeaderId, LeadershipAck};
use quorate_storage::{Later, UnsyncedMarker};

use crate::harness::{Cluster, propose_until_applied, test_options};

/// Log writes that a test can suspend.
#[derive(Debug)]
pub(crate) struct Disks {
    are_hung: Mutex<bool>,
    resumed: Condvar,
}

impl Disks {
    pub(crate) fn leak() -> &'static Self {
        Box::leak(Box::new(Self { are_hung: Mutex::new(false), resumed: Condvar::new() }))
    }

    pub(crate) fn set_hung(&self, are_hung: bool) {
        *self.are_hung.lock() = are_hung;
        self.resumed.notify_all();
    }
}

impl Later for &'static Disks {
    fn run(&self, work: Box<dyn FnOnce() + Send>) {
        let disks = *self;
        thread::spawn(move || {
            // The latency lets receipts arrive before the fsync.
            thread::sleep(Duration::from_millis(20));
            disks.resumed.wait_while(&mut disks.are_hung.lock(), |are_hung| *are_hung);
            work();
        });
    }
}

/// Forms a cluster, and writes until the memory rule commits. Returns the number of proposals too.
async fn committing_in_memory(disks: &'static Disks) -> (Cluster, u64) {
    let mut cluster = Cluster::start(0, test_options()).await;
    (cluster.log_executor, cluster.acknowledges_memory) = (Executor::Later(Box::leak(Box::new(disks))), true);
    for _ in 0..3 {
        cluster.add().await;
    }
    cluster.initialize().await;
    for count in 1..1000 {
        propose_until_applied(&cluster, count).await;
        if cluster.running().any(|node| node.raft.instruments().memory_commits.load(Ordering::Relaxed) > 0) {
            return (cluster, count);
        }
    }
    panic!("nothing was committed in memory");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_entry_commits_before_any_fsync_and_is_not_reported_as_durable() {
    let disks = Disks::leak();
    let (cluster, mut count) = committing_in_memory(disks).await;
    let leader = cluster.leader().await;
    // On a busy machine the markers may have been removed since the last write.
    let committed = loop {
        count += 1;
        propose_until_applied(&cluster, count).await;
        assert!(leader.raft.wait_durable_commit(leader.raft.committed().expect("applied").index).await);
        disks.set_hung(true);
        count += 1;
        let mut proposing = std::pin::pin!(propose_until_applied(&cluster, count));
        if tokio::time::timeout(Duration::from_secs(1), &mut proposing).await.is_ok() {
            break leader.raft.committed().expect("applied");
        }
        disks.set_hung(false);
        proposing.await;
        assert!(count < 1100, "nothing commits without the disks");
    };
    cluster.agree(count).await;
    for node in cluster.running() {
        assert!(node.raft.durable_commit() < Some(committed));
        assert!(node.log.state().committed < Some(committed));
    }
    assert!(leader.raft.metrics().replication.values().all(|durable| *durable < Some(committed)));

    disks.set_hung(false);
    for node in cluster.running() {
        assert!(node.raft.wait_durable_commit(committed.index).await);
    }
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_graceful_shutdown_leaves_no_doubt() {
    let (mut cluster, count) = committing_in_memory(Disks::leak()).await;
    cluster.stop_all(1..=3).await;
    for id in 1..=2 {
        cluster.boot(id).await;
        assert!(!cluster.node(id).raft.is_in_doubt());
    }
    cluster.agree(count).await;
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_reads_only_at_an_index_that_matches_its_committed_entries() {
    let cluster = Cluster::formed(3, test_options()).await;
    propose_until_applied(&cluster, 1).await;
    cluster.agree(1).await;
    let old = cluster.leader().await;
    let followers: Vec<_> = cluster.running().filter(|node| node.id != old.id).collect();
    let (reader, successor) = (followers[0], followers[1]);
    let old_ack = reader.raft.leadership_ack().expect("it follows the leader");
    let committed = reader.raft.committed().expect("applied");

    // A later leader that returned this index would have replaced the entry.
    let mut later = old_ack.encode().to_vec();
    later[..8].copy_from_slice(&(committed.leader.term + 1).to_le_bytes());
    let later = LeadershipAck::decode(later.into());
    assert!(reader.raft.may_read_at(Some(old_ack), committed.index));
    assert!(!reader.raft.may_read_at(later, committed.index));
    assert!(reader.raft.may_read_at(later, committed.index + 1));

    cluster.transfer_to(successor.id).await;
    propose_until_applied(&cluster, 2).await;
    let (leader, outdated) = (&cluster.leader().await.raft, Some((reader.id, old_ack)));
    assert!(leader.read_index_with(outdated).await.is_err() && leader.lease(outdated).await.is_err());
    assert!(leader.read_index().await.is_ok());
    cluster.shutdown().await;
}

/// Restarts nodes as after a crash with unsynced entries.
async fn restart_in_doubt(cluster: &mut Cluster, ids: &[u64]) {
    for id in ids {
        cluster.kill(*id).await;
        let disk = std::sync::Arc::new(cluster.disk(*id).clone());
        UnsyncedMarker::open(disk).and_then(|marker| marker.create()).expect("the disk works");
    }
    for id in ids {
        cluster.boot(*id).await;
        assert!(cluster.node(*id).raft.is_in_doubt());
    }
}

/// Returns the leader, and the unvouched election that it knows of.
async fn leader_and_unvouched(cluster: &Cluster) -> (LeaderId, Option<LeaderId>) {
    let leader = cluster.leader().await;
    let term = leader.raft.leadership().borrow().term;
    (LeaderId { term, node: leader.id.0 }, leader.raft.unvouched_election(term))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn voters_in_doubt_elect_a_leader_only_with_all_votes_or_an_accepted_loss() {
    let mut cluster = Cluster::formed(3, test_options()).await;
    restart_in_doubt(&mut cluster, &[3]).await;
    cluster.kill(3).await;
    restart_in_doubt(&mut cluster, &[1, 2]).await;
    // Both have had several election timeouts by then.
    assert!(tokio::time::timeout(test_options().election_max * 3, cluster.leader()).await.is_err());

    cluster.boot(3).await;
    let (leader, unvouched) = leader_and_unvouched(&cluster).await;
    assert_eq!(unvouched, Some(leader));

    cluster.stop(leader.node).await;
    assert!(cluster.running().next().expect("two nodes run").raft.accept_loss());
    let (successor, unvouched) = leader_and_unvouched(&cluster).await;
    assert_eq!(unvouched, Some(successor));

    cluster.running().for_each(|node| node.raft.end_doubt());
    let other = cluster.running().find(|node| node.id.0 != successor.node).expect("two nodes run");
    cluster.transfer_to(other.id).await;
    assert_eq!(leader_and_unvouched(&cluster).await.1, None);
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_accepted_loss_ends_when_its_node_stops() {
    let mut cluster = Cluster::formed(5, test_options()).await;
    let no_leader = async |cluster: &Cluster| {
        assert!(tokio::time::timeout(test_options().election_max * 4, cluster.leader()).await.is_err());
    };
    cluster.agree(0).await;
    restart_in_doubt(&mut cluster, &[1, 2, 3, 4, 5]).await;
    cluster.kill_all(3..=5).await;
    restart_in_doubt(&mut cluster, &[1, 2]).await;
    assert!(cluster.node(2).raft.accept_loss());
    // Node 1 collects the pre-vote of node 2 meanwhile.
    no_leader(&cluster).await;
    cluster.kill(2).await;
    cluster.boot(3).await;
    cluster.boot(4).await;
    no_leader(&cluster).await;

    assert!(cluster.node(3).raft.accept_loss());
    let (leader, unvouched) = leader_and_unvouched(&cluster).await;
    assert_eq!(unvouched, Some(leader));
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_the_absent_voter_vouches_for_knows_of_the_forced_election() {
    let mut cluster = Cluster::formed(3, test_options()).await;
    cluster.stop(3).await;
    restart_in_doubt(&mut cluster, &[1, 2]).await;
    assert!(cluster.node(1).raft.accept_loss());
    let (forced, _) = leader_and_unvouched(&cluster).await;

    // The winner never returns, and the other voter remembers only what is on its disk.
    let other = 3 - forced.node;
    cluster.kill(forced.node).await;
    cluster.kill(other).await;
    cluster.boot(other).await;
    cluster.boot(3).await;
    assert!(!cluster.node(3).raft.is_in_doubt());
    let (successor, unvouched) = leader_and_unvouched(&cluster).await;
    assert!(unvouched >= Some(forced) && unvouched < Some(successor), "{unvouched:?} after {forced:?}");
    cluster.shutdown().await;
}
