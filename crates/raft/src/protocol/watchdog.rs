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

use std::{collections::BTreeSet, time::Duration};

use quorate_storage::NodeId;

use crate::{Members, Metrics};

/// The leader is stalled after this long without progress, or after [`STALL_FACTOR`] election timeouts if that is longer.
const STALL_TIMEOUT: Duration = Duration::from_secs(3);
const STALL_FACTOR: u32 = 4;
/// After this many stall timeouts a peer that is only slow no longer excuses one that is failing.
const SLOW_PEER_FACTOR: u32 = 10;
/// After this many stall timeouts a leader whose disk writes nothing, while others commit, transfers leadership.
const HUNG_DISK_FACTOR: u32 = 3;
/// A suspension lasts this many election timeouts. A follower's failure detector waits for at most four.
pub(crate) const SUSPENSION_FACTOR: u32 = 6;
/// The same if nothing has been committed since the last one, although the followers are a quorum. Their disks may be
/// too slow to elect in time.
pub(crate) const REPEATED_SUSPENSION_FACTOR: u32 = 18;
/// A voter is responsive if it has replied to a message that was sent within this many election timeouts.
const RESPONSIVE_FACTOR: u32 = 2;

/// Why a leader cannot commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Stall {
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

/// The leader's view of the first uncommitted entry and its voters.
#[derive(Debug, Default)]
pub(crate) struct View {
    /// The last committed entry, if there are entries after it.
    stuck_after: Option<u64>,
    /// The last entry on this node's disk, if later ones are committed.
    disk_stuck_after: Option<u64>,
    /// The last entry, if a quorum of other voters has it on disk.
    written_by_others: Option<u64>,
    /// Other voters that reply to heartbeats.
    pub(crate) responsive: BTreeSet<NodeId>,
    /// Voters, this node included, that have the first uncommitted entry on disk or are being sent entries.
    replicating: BTreeSet<NodeId>,
}

impl View {
    /// `is_flowing` says whether entries are in flight to a voter over a healthy connection.
    pub(crate) fn new(
        metrics: &Metrics,
        members: &Members,
        election: Duration,
        is_flowing: impl Fn(NodeId) -> bool,
    ) -> Self {
        let Metrics { node: me, term, disk_full, ref full_peers, .. } = *metrics;
        let [committed, durable] = [metrics.committed, metrics.durable].map(|id| id.map_or(0, |id| id.index));
        let mut view = Self {
            stuck_after: (metrics.last_log > Some(committed)).then_some(committed),
            disk_stuck_after: (committed > durable).then_some(durable),
            ..Self::default()
        };
        view.replicating.extend((durable > committed).then_some(me));
        for voter in members.other_voters(me) {
            if metrics.responded(voter).is_some_and(|since| since <= election * RESPONSIVE_FACTOR) {
                view.responsive.insert(voter);
            }
            // An entry of an earlier term commits only together with one of this term (Raft, section 5.4.2).
            let has_entry =
                metrics.matched(voter).is_some_and(|id| id.index > committed && id.leader.term == term);
            if has_entry || is_flowing(voter) {
                view.replicating.insert(voter);
            }
        }
        let has_all = |voter: &NodeId| metrics.matched(*voter).map(|id| id.index) >= metrics.last_log;
        let complete = view.responsive.iter().copied().filter(has_all).collect();
        view.written_by_others = metrics.last_log.filter(|_| members.is_quorum(&complete));
        // If full disks leave no quorum, a successor could not even commit its first entry, and reads would stop too.
        let with_space = view.responsive.difference(full_peers).copied().chain((!disk_full).then_some(me));
        if (disk_full || !full_peers.is_empty()) && !members.is_quorum(&with_space.collect()) {
            view.stuck_after = None;
        }
        view
    }

    /// Returns whether `stall` has ended since the view `before`: an entry committed, or another voter responds.
    pub(crate) fn has_recovered(&self, stall: Stall, before: &Self) -> bool {
        let has_progress =
            self.stuck_after != before.stuck_after || !self.responsive.is_subset(&before.responsive);
        has_progress && stall != Stall::LargePackets
    }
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
pub(crate) struct Detector {
    commit: Unchanged,
    quorum: Unchanged,
}

impl Detector {
    /// Takes a view every election timeout.
    pub(crate) fn observe(
        &mut self,
        view: &View,
        members: &Members,
        me: NodeId,
        election: Duration,
    ) -> Option<Stall> {
        let timeout = stall_timeout(election);
        let has_quorum = members.is_quorum(&view.responsive.iter().copied().chain([me]).collect());
        let without_quorum = self.quorum.observe((!has_quorum).then_some(0), election);
        let without_commit = self.commit.observe(view.stuck_after, election);
        let is_stalled = if without_commit >= timeout * SLOW_PEER_FACTOR {
            members.voter_ids().iter().any(|voter| !view.replicating.contains(voter))
        } else {
            without_commit >= timeout && !members.is_quorum(&view.replicating)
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

/// Detects a leader whose disk writes nothing while its followers commit.
#[derive(Debug, Default)]
pub(crate) struct HungDisk(Unchanged);

impl HungDisk {
    /// Takes a view every election timeout. Returns the first unwritten index, and for how long the disk has hung.
    pub(crate) fn observe(&mut self, view: &View, election: Duration) -> Option<(u64, Duration)> {
        if self.0.observe(view.disk_stuck_after, election) < stall_timeout(election) * HUNG_DISK_FACTOR {
            return None;
        }
        let Unchanged { value, time } = std::mem::take(&mut self.0);
        Some((value? + 1, time))
    }
}

/// Detects a leader whose disk alone makes proposals wait for most of the time: its backlog is full, and a quorum of
/// other voters has written all of it. Disks that are about equally slow never meet this, so leadership does not flap.
#[derive(Debug, Default)]
pub(crate) struct SlowDisk {
    /// The time in that state, less the time outside it.
    excess: Duration,
}

impl SlowDisk {
    /// Takes a view every election timeout. Returns the index that a successor must have, if one should take over.
    pub(crate) fn observe(&mut self, view: &View, is_backlog_full: bool, election: Duration) -> Option<u64> {
        let Some(last) = view.written_by_others.filter(|_| is_backlog_full) else {
            self.excess = self.excess.saturating_sub(election);
            return None;
        };
        self.excess += election;
        if self.excess < stall_timeout(election) {
            return None;
        }
        self.excess = Duration::ZERO;
        Some(last)
    }
}

fn stall_timeout(election: Duration) -> Duration {
    STALL_TIMEOUT.max(election * STALL_FACTOR)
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
    fn a_disk_is_slow_only_if_it_alone_makes_proposals_wait_for_most_of_the_time() {
        let first_tick = |is_full: fn(u64) -> bool, are_others_done: fn(u64) -> bool| {
            let mut disk = SlowDisk::default();
            (1..1000).find(|tick| {
                let view = View { written_by_others: are_others_done(*tick).then_some(7), ..View::default() };
                disk.observe(&view, is_full(*tick), ELECTION).is_some()
            })
        };
        assert_eq!(first_tick(|_| true, |_| true), Some(6));
        assert_eq!(first_tick(|tick| tick % 5 > 0, |_| true), Some(8), "a write completes now and then");
        assert_eq!(first_tick(|tick| tick % 10 < 4, |_| true), None, "bursts");
        assert_eq!(first_tick(|_| true, |tick| tick % 2 == 0), None, "the others are slow too");
    }

    #[test]
    fn a_peer_that_never_finishes_hides_failing_ones_only_for_a_while() {
        assert_eq!(first_stall(5, |_| Some(7), &[2, 3, 4, 5], &[1, 2, 3]), Some((Stall::Replication, 30)));
    }
}
