//! Fast elections: campaign as soon as a majority finds the leader down, without waiting for Raft's timeouts.
//!
//! When a process dies, the kernel closes its sockets. A follower that has lost its last connection from the leader,
//! and is refused at the leader's port, polls the other voters. If a majority agrees, the node with the longest log
//! campaigns at once. As in a leadership transfer, voters skip their leader lease. A host that loses power or its
//! network closes nothing; the failure detector ([`super::failure_detector`]) covers that case. Raft's
//! timeouts remain the fallback.
//!
//! Safety: votes follow the usual rules, including the vote embargo ([`super::lease`]). Only a wait that spares a live
//! leader needless elections is skipped. A live leader that a majority cannot reach, because of a firewall for example,
//! only loses its leadership.

use std::time::{Duration, Instant};

use quorate_storage::{LogId, NodeId};

use crate::RaftOptions;

/// A voter with the last entry of its log.
pub(crate) type Candidate = (Option<LogId>, NodeId);

/// Returns whether this node campaigns in `round`. Each of the `others` that has a longer log, or an equal one and a
/// lower id, gets one round first.
pub(crate) fn may_campaign(me: Candidate, others: &[Candidate], round: usize) -> bool {
    others.iter().filter(|other| other.0 > me.0 || (other.0 == me.0 && other.1 < me.1)).count() <= round
}

/// Decides when a follower consults its failure detector.
#[derive(Debug)]
pub(crate) struct Schedule {
    /// The wait after the next campaign. It doubles while the leader stays suspected: this node may be partitioned.
    pub(crate) backoff: Duration,
    /// Until then, messages that arrived during a stall of this node may still be unread.
    not_before: Instant,
}

impl Schedule {
    pub(crate) fn new(now: Instant, options: &RaftOptions) -> Self {
        Self { backoff: options.heartbeat, not_before: now }
    }

    /// Returns the time of the next check. Without a `deadline`, that is before a newly elected leader could time out.
    pub(crate) fn next_check(
        &self,
        deadline: Option<Instant>,
        now: Instant,
        options: &RaftOptions,
    ) -> Instant {
        deadline.unwrap_or(now + options.election_min).max(self.not_before)
    }

    /// Postpones a check that is late. This node was stalled then, so a timeout says nothing about the leader.
    pub(crate) fn postpone_if_late(&mut self, due: Instant, now: Instant, options: &RaftOptions) -> bool {
        let is_late = now - due > options.heartbeat;
        if is_late {
            self.not_before = now + options.heartbeat;
        }
        is_late
    }

    /// Records the end of a campaign and of its backoff.
    pub(crate) fn campaigned(&mut self, now: Instant, options: &RaftOptions) {
        *self = Self { backoff: (self.backoff * 2).min(options.election_max), not_before: now };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_log_campaigns_first_then_the_lowest_id() {
        let at = |term, index, node| (Some(LogId::new(term, 1, index)), NodeId(node));
        let order = [at(3, 1, 5), at(2, 5, 3), at(2, 5, 4), at(2, 4, 2), (None, NodeId(1))];
        for (turn, me) in order.into_iter().enumerate() {
            assert_eq!((0..5).find(|round| may_campaign(me, &order, *round)), Some(turn));
        }
    }

    #[test]
    fn a_stalled_node_reads_its_messages_before_it_suspects_the_leader() {
        let (due, options) = (Instant::now(), RaftOptions::default());
        let (mut schedule, late) = (Schedule::new(due, &options), due + options.election_max);
        assert!(!schedule.postpone_if_late(due, due + options.heartbeat, &options));
        assert!(schedule.postpone_if_late(due, late, &options));
        assert_eq!(schedule.next_check(Some(due), late, &options), late + options.heartbeat);
    }
}
