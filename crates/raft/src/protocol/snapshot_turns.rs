//! Automatic snapshots take turns, so that a quorum of nodes is always free of their load.
//!
//! A node whose snapshot is due takes its applied index as a ticket, and publishes it. It starts once no peer is writing a
//! snapshot or has a lower ticket. Tickets are totally ordered, so two nodes never wait for each other.
//!
//! Only latency depends on this. A silent peer, or one of a version without tickets, is not waited for.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use crate::NodeId;

/// The ticket of a node that is writing a snapshot. It precedes all others.
pub(crate) const WRITING: u64 = 0;
/// An older report is ignored.
const REPORT_TIMEOUT: Duration = Duration::from_secs(3);

/// This node's ticket and those of its peers.
#[derive(Debug, Default)]
pub(crate) struct Turns {
    /// With the time at which it was taken.
    own: Option<(u64, Instant)>,
    /// With the time at which the report was requested.
    peers: BTreeMap<NodeId, (Option<u64>, Instant)>,
}

impl Turns {
    pub(crate) fn ticket(&self) -> Option<u64> {
        self.own.map(|(ticket, _)| ticket)
    }

    pub(crate) fn record(&mut self, peer: NodeId, ticket: Option<u64>, requested: Instant) {
        self.peers.retain(|_, (_, at)| requested.saturating_duration_since(*at) < REPORT_TIMEOUT);
        self.peers.insert(peer, (ticket, requested));
    }

    /// Takes a ticket if this node has none, and returns whether it is its turn.
    pub(crate) fn wait(&mut self, me: NodeId, applied: u64, now: Instant) -> bool {
        let (own, taken) = *self.own.get_or_insert((applied.max(WRITING + 1), now));
        let mut recent =
            self.peers.iter().filter(|(_, (_, at))| now.saturating_duration_since(*at) < REPORT_TIMEOUT);
        // A peer that has reported before may have taken a lower ticket since.
        recent.all(|(peer, (ticket, at))| {
            *at > taken && ticket.is_none_or(|theirs| (own, me) < (theirs, *peer))
        })
    }

    /// Gives up the ticket.
    pub(crate) fn leave(&mut self) {
        self.own = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether node 2 may start after `seconds`, if it took ticket 50 at second 1, and `peer` reported at `reported`.
    fn is_turn(peer: u64, ticket: Option<u64>, reported: u64, seconds: u64) -> bool {
        let (mut turns, start) = (Turns::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        assert!(turns.wait(NodeId(2), 50, at(1)), "a node without peers waits for nobody");
        turns.record(NodeId(peer), ticket, at(reported));
        turns.wait(NodeId(2), 99, at(seconds))
    }

    #[test]
    fn the_lowest_ticket_starts_and_the_node_id_breaks_a_tie() {
        let tickets = [None, Some(WRITING), Some(49), Some(50), Some(51)];
        assert_eq!(tickets.map(|ticket| is_turn(1, ticket, 2, 2)), [true, false, false, false, true]);
        assert_eq!(tickets.map(|ticket| is_turn(3, ticket, 2, 2)), [true, false, false, true, true]);
    }

    #[test]
    fn a_turn_needs_reports_newer_than_the_ticket_except_from_unresponsive_peers() {
        assert!(!is_turn(1, None, 0, 2));
        assert!(is_turn(1, None, 0, 3));
        assert!(!is_turn(1, Some(WRITING), 2, 4));
        assert!(is_turn(1, Some(WRITING), 2, 5));
    }
}
