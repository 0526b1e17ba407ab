//! The leader's watchdog: a leader that cannot commit lets the other voters replace it.
//!
//! Followers keep a leader for as long as its heartbeats arrive. Those are small and touch no disk, so they can pass when
//! nothing else does. When the leader finds itself stalled, it suspends heartbeats and entries to the voters that still
//! reply. They then treat it as failed. If they can form a majority they elect a successor. If they cannot, pre-vote keeps
//! the term unchanged and the leader resumes. So the leader need not know whether the others could do better.
//!
//! Slow is not stalled. A peer that is still receiving or writing entries counts towards the quorum, because a connection
//! that carries no bytes is closed by the transport.
//!
//! Invariant: the watchdog withholds messages or transfers leadership, and does nothing else. It cannot affect safety.
//!
//! Called by: its own task.

use std::{collections::BTreeSet, pin::pin, sync::Arc, time::Duration};

use futures_util::future::join_all;
use quorate_mutations::Mutation;
use quorate_storage::NodeId;
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

use super::{fast_election::is_majority, observe};
use crate::{
    Leadership, Members, Metrics, Transport,
    adapters::{ORaft, Shared},
    raft::membership::transfer_to_best_voter,
    transport::Path,
};

/// The leader is stalled after this long without progress, or after [`STALL_FACTOR`] election timeouts if that is longer.
const STALL_TIMEOUT: Duration = Duration::from_secs(3);
const STALL_FACTOR: u32 = 4;
/// After this many stall timeouts a peer that is only slow no longer excuses one that is failing.
const SLOW_PEER_FACTOR: u32 = 10;
/// After this many stall timeouts a leader whose disk writes nothing, while others commit, transfers leadership.
const HUNG_DISK_FACTOR: u32 = 3;
/// A suspension lasts this many election timeouts. A follower's failure detector waits for at most four.
const SUSPENSION_FACTOR: u32 = 6;
/// A voter is responsive if it has replied to a message that was sent within this many election timeouts.
const RESPONSIVE_FACTOR: u32 = 2;

/// Why a leader cannot commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
enum Stall {
    #[error("only a minority of the voters replies to heartbeats; check the other nodes and the network")]
    NoQuorum,
    #[error(
        "entries do not reach a quorum although heartbeats do; check the MTU and packet loss of this host"
    )]
    Replication,
    #[error("the quorum needs this node's disk, which does not complete its writes")]
    Disk,
    #[error(
        "large packets between this node and a majority of the voters are lost; check the MTU of this host"
    )]
    LargePackets,
}

/// What the leader knows about the first uncommitted entry and its voters.
#[derive(Debug, Default)]
struct View {
    /// The last committed entry, if there are entries after it.
    stuck_after: Option<u64>,
    /// The last entry on this node's disk, if later ones are committed.
    disk_stuck_after: Option<u64>,
    /// Other voters that reply to heartbeats.
    responsive: BTreeSet<NodeId>,
    /// Voters, this node included, that have the first uncommitted entry on disk or are being sent entries.
    replicating: BTreeSet<NodeId>,
}

/// For how long a value has stayed the same. It counts observations, so a pause of this process adds nothing.
#[derive(Debug, Default)]
struct Unchanged {
    value: Option<u64>,
    time: Duration,
}

impl Unchanged {
    fn observe(&mut self, value: Option<u64>, interval: Duration) -> Duration {
        self.time =
            if value.is_some() && value == self.value { self.time + interval } else { Duration::ZERO };
        self.value = value;
        self.time
    }
}

/// Finds stalls in a sequence of views.
#[derive(Debug, Default)]
struct Detector {
    commit: Unchanged,
    quorum: Unchanged,
}

impl Detector {
    /// Takes a view every election timeout.
    fn observe(&mut self, view: &View, members: &Members, me: NodeId, election: Duration) -> Option<Stall> {
        let timeout = stall_timeout(election);
        let has_quorum = is_majority(members, &view.responsive.iter().copied().chain([me]).collect());
        let without_quorum = self.quorum.observe((!has_quorum).then_some(0), election);
        let without_commit = self.commit.observe(view.stuck_after, election);
        let is_stalled = if without_commit >= timeout * SLOW_PEER_FACTOR {
            members.voter_ids().iter().any(|voter| !view.replicating.contains(voter))
        } else {
            without_commit >= timeout && !is_majority(members, &view.replicating)
        };
        if view.responsive.is_empty() || !is_stalled && without_quorum < timeout {
            return None;
        }
        Some(match (has_quorum, view.replicating.contains(&me)) {
            (false, _) => Stall::NoQuorum,
            (true, false) => Stall::Disk,
            (true, true) => Stall::Replication,
        })
    }
}

fn stall_timeout(election: Duration) -> Duration {
    STALL_TIMEOUT.max(election * STALL_FACTOR)
}

/// The parts of consensus that the watchdog uses.
pub(crate) struct Watchdog {
    pub(crate) raft: ORaft,
    pub(crate) shared: Arc<Shared>,
    pub(crate) transport: Transport,
    pub(crate) members: watch::Receiver<Arc<Members>>,
}

impl Watchdog {
    /// Runs until it is dropped, or Raft has stopped.
    pub(crate) async fn run(self, mut leadership: watch::Receiver<Leadership>) {
        loop {
            let leads = leadership.borrow_and_update().leader_is_me && !Mutation::StalledLeaderStays.is_on();
            tokio::select! {
                biased;
                changed = leadership.changed() => if changed.is_err() { return },
                () = self.watch_term(), if leads => {}
            }
        }
    }

    async fn watch_term(&self) {
        let election = self.shared.options.election_max;
        let mut ticks = self.transport.ticker().every(election);
        let (mut detector, mut disk) = (Detector::default(), Unchanged::default());
        let mut probe = pin!(self.probe_after_timeout());
        let (mut logged_stall, mut logged_lossy) = (None, BTreeSet::new());
        loop {
            let stall = tokio::select! {
                biased;
                lossy = &mut probe => {
                    probe.set(self.probe_after_timeout());
                    for node in lossy.difference(&logged_lossy) {
                        tracing::warn!(%node, "large packets to or from a peer are lost; check the MTU along the path");
                    }
                    logged_lossy = lossy;
                    is_majority(&self.members(), &logged_lossy).then_some(Stall::LargePackets)
                }
                _ = ticks.tick() => {
                    let view = self.view();
                    if disk.observe(view.disk_stuck_after, election) >= stall_timeout(election) * HUNG_DISK_FACTOR {
                        self.leave_hung_disk(std::mem::take(&mut disk)).await;
                    }
                    detector.observe(&view, &self.members(), self.shared.node, election)
                }
            };
            let Some(stall) = stall else { continue };
            // A stall that lasts is logged once.
            let episode = Some((stall, self.shared.committed_index()));
            if std::mem::replace(&mut logged_stall, episode) != episode {
                tracing::warn!(cause = %stall, "the leader cannot commit; suspending heartbeats so that another node can be elected");
            }
            self.suspend(stall).await;
            detector = Detector::default();
        }
    }

    fn members(&self) -> Arc<Members> {
        Arc::clone(&self.members.borrow())
    }

    fn view(&self) -> View {
        let Self { raft, shared, transport, .. } = self;
        let Metrics {
            term,
            committed,
            last_log,
            durable,
            replication,
            since_response: last_answer,
            disk_full,
            full_peers,
            ..
        } = observe::current_metrics(raft, shared);
        let (committed, durable) = (committed.map_or(0, |id| id.index), durable.map_or(0, |id| id.index));
        let mut view = View {
            stuck_after: (last_log > Some(committed)).then_some(committed),
            disk_stuck_after: (committed > durable).then_some(durable),
            ..View::default()
        };
        view.replicating.extend((durable > committed).then_some(shared.node));
        for voter in self.members().voter_ids().into_iter().filter(|voter| *voter != shared.node) {
            let since = last_answer.get(&voter).copied().flatten();
            if since.is_some_and(|since| since <= shared.options.election_max * RESPONSIVE_FACTOR) {
                view.responsive.insert(voter);
            }
            // An entry of an earlier term commits only together with one of this term (Raft, section 5.4.2).
            let matched = replication.get(&voter).copied().flatten();
            let has_entry = matched.is_some_and(|id| id.index > committed && id.leader.term == term);
            // A connection that stalls again and again breaks within every such window.
            if has_entry || shared.outflow.is_flowing(voter, transport.idle_timeout() * 2) {
                view.replicating.insert(voter);
            }
        }
        // If full disks leave no quorum, a successor could not even commit its first entry, and reads would stop too.
        let with_space =
            view.responsive.difference(&full_peers).copied().chain((!disk_full).then_some(shared.node));
        if (disk_full || !full_peers.is_empty()) && !is_majority(&self.members(), &with_space.collect()) {
            view.stuck_after = None;
        }
        view
    }

    /// Withholds all messages from the responsive voters, until the stall has ended or they have had time to elect.
    async fn suspend(&self, stall: Stall) {
        let (options, before) = (&self.shared.options, self.view());
        let _suspension = self.shared.outflow.suspend(&before.responsive);
        let deadline = Instant::now() + options.election_max * SUSPENSION_FACTOR;
        while Instant::now() < deadline {
            sleep(options.heartbeat).await;
            let now = self.view();
            let has_committed = now.stuck_after != before.stuck_after;
            let has_more_voters = !now.responsive.is_subset(&before.responsive);
            if stall != Stall::LargePackets && (has_committed || has_more_voters) {
                return;
            }
        }
    }

    /// The leader's log shows nothing of batches that never reach it. So when a connection that forwards them times out,
    /// this probes the other voters, and returns those with which only small packets pass.
    async fn probe_after_timeout(&self) -> BTreeSet<NodeId> {
        // The transport outlives this task.
        let _closed = self.transport.forward_timeouts().changed().await;
        let others = self.members().voter_ids().into_iter().filter(|voter| *voter != self.shared.node);
        let probes = others.map(|voter| async move { (voter, self.transport.probe(voter).await) });
        let paths = join_all(probes).await.into_iter();
        paths.filter(|(_, path)| *path == Path::DropsLargePackets).map(|(voter, _)| voter).collect()
    }

    /// The followers commit without this node, but it holds their entries in memory and cannot take a snapshot.
    async fn leave_hung_disk(&self, disk: Unchanged) {
        if transfer_to_best_voter(&self.raft, &self.shared, disk.value.map_or(0, |durable| durable + 1))
            .await
            .is_some()
        {
            tracing::warn!(since = ?disk.time, "the leader's disk does not complete its writes; transferring leadership");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ELECTION: Duration = Duration::from_millis(500);

    fn nodes(ids: &[u64]) -> BTreeSet<NodeId> {
        ids.iter().copied().map(NodeId).collect()
    }

    /// The first stall that node 1 of `count` finds within a minute, and after how many seconds.
    fn first_stall(
        count: u64,
        stuck_after: impl Fn(u64) -> Option<u64>,
        responsive: &[u64],
        replicating: &[u64],
    ) -> Option<(Stall, u64)> {
        let members = Members { voters: vec![(1..=count).map(NodeId).collect()], ..Members::default() };
        let mut detector = Detector::default();
        (0..120).find_map(|tick| {
            let (responsive, replicating) = (nodes(responsive), nodes(replicating));
            let view = View { stuck_after: stuck_after(tick), responsive, replicating, ..View::default() };
            Some((detector.observe(&view, &members, NodeId(1), ELECTION)?, tick / 2))
        })
    }

    #[test]
    fn a_leader_that_cannot_reach_a_quorum_with_entries_or_heartbeats_is_stalled() {
        assert_eq!(first_stall(3, |_| Some(7), &[2, 3], &[1]), Some((Stall::Replication, 3)));
        assert_eq!(first_stall(3, |_| Some(7), &[2], &[2]), Some((Stall::Disk, 3)));
        assert_eq!(first_stall(5, |_| None, &[2], &[]), Some((Stall::NoQuorum, 3)), "it holds node 2 back");
    }

    #[test]
    fn an_idle_slow_or_isolated_leader_is_left_alone() {
        assert_eq!(first_stall(3, |_| None, &[2], &[]), None, "idle");
        assert_eq!(first_stall(3, |tick| Some(tick / 5), &[2, 3], &[1]), None, "it commits every 2.5 s");
        assert_eq!(first_stall(3, |_| Some(7), &[2, 3], &[1, 2, 3]), None, "all are busy with one entry");
        assert_eq!(first_stall(3, |_| Some(7), &[], &[1]), None, "nobody receives its heartbeats");
    }

    #[test]
    fn a_peer_that_never_finishes_hides_failing_ones_only_for_a_while() {
        assert_eq!(first_stall(5, |_| Some(7), &[2, 3, 4, 5], &[1, 2, 3]), Some((Stall::Replication, 30)));
    }
}
