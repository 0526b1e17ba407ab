//! Each peer's round trip, last contact and lag, from the pings of `parts::membership`.
//!
//! A peer replies to a ping from memory, so its disk does not affect the round trip.

use std::collections::{BTreeMap, VecDeque};

use quorate_raft::NodeId;
use quorate_storage::LatencyHistogram;
use tokio::time::Instant;

use super::{Telemetry, millis};
use crate::metrics::{Histogram, PeerMetrics};

/// How many rounds of this node's own progress are kept. A longer lag is reported as that many rounds.
const PROGRESS_MAX: usize = 3600;

#[derive(Debug, Default)]
pub(super) struct PeerTable {
    peers: BTreeMap<NodeId, Peer>,
    /// This node's applied index at each round in which it had advanced.
    progress: VecDeque<(u64, Instant)>,
}

#[derive(Debug)]
struct Peer {
    known_since: Instant,
    last_contact: Instant,
    round_trip: LatencyHistogram,
    applied: u64,
    lag_entries: u64,
    lag_ms: u64,
}

impl PeerTable {
    /// Starts a round of pings to these peers, and forgets all others.
    fn start_round(&mut self, peers: &[NodeId], applied: u64, now: Instant) {
        self.peers.retain(|node, _| peers.contains(node));
        for node in peers {
            self.peers.entry(*node).or_insert_with(|| Peer {
                known_since: now,
                last_contact: now,
                round_trip: LatencyHistogram::default(),
                applied: 0,
                lag_entries: 0,
                lag_ms: 0,
            });
        }
        if self.progress.back().is_none_or(|(index, _)| *index < applied) {
            if self.progress.len() == PROGRESS_MAX {
                self.progress.pop_front();
            }
            self.progress.push_back((applied, now));
        }
    }

    /// Records the reply to a ping that was sent at `sent`, with the peer's applied index.
    fn record_reply(&mut self, node: NodeId, applied: u64, sent: Instant, now: Instant) {
        let Some(peer) = self.peers.get_mut(&node) else { return };
        (peer.last_contact, peer.applied) = (now, applied);
        peer.round_trip.record(now - sent);
        // Compare with this node's state when the ping left, so that the round trip does not count as lag.
        let before_ping = self.progress.partition_point(|(_, at)| *at <= sent);
        let own = before_ping.checked_sub(1).map_or(0, |last| self.progress[last].0);
        let oldest_missing = self.progress.get(self.progress.partition_point(|(index, _)| *index <= applied));
        peer.lag_entries = own.saturating_sub(applied);
        peer.lag_ms = oldest_missing.map_or(0, |(_, at)| millis(sent.saturating_duration_since(*at)));
    }

    pub(super) fn metrics(&self, now: Instant) -> BTreeMap<u64, PeerMetrics> {
        let metrics = |peer: &Peer| PeerMetrics {
            last_contact_ms: millis(now - peer.last_contact),
            known_ms: millis(now - peer.known_since),
            lag_entries: peer.lag_entries,
            lag_ms: peer.lag_ms,
            ..PeerMetrics::default()
        };
        self.peers.iter().map(|(node, peer)| (node.0, metrics(peer))).collect()
    }

    pub(super) fn round_trips(&self) -> BTreeMap<u64, Histogram> {
        self.peers.iter().map(|(node, peer)| (node.0, Histogram::of(&peer.round_trip))).collect()
    }
}

impl Telemetry {
    /// Records the start of a round of pings to `peers`, at which this node has applied the entry `applied`.
    pub(crate) fn record_ping_round(&self, peers: &[NodeId], applied: u64) {
        self.records.peers.lock().start_round(peers, applied, Instant::now());
    }

    /// Records the reply to a ping that was sent at `sent`, with the peer's applied index.
    pub(crate) fn record_pong(&self, node: NodeId, applied: u64, sent: Instant) {
        self.records.peers.lock().record_reply(node, applied, sent, Instant::now());
    }

    /// Returns the highest index that a peer has reported as applied.
    pub(crate) fn highest_applied_by_peers(&self) -> u64 {
        self.records.peers.lock().peers.values().map(|peer| peer.applied).max().unwrap_or(0)
    }
}
#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn lag_is_the_age_of_the_oldest_missing_entry_without_the_round_trip() {
        let (mut table, start, node) = (PeerTable::default(), Instant::now(), NodeId(2));
        let mut round = |second, own, theirs| {
            let sent = start + Duration::from_secs(second);
            table.start_round(&[node], own, sent);
            table.record_reply(node, theirs, sent, sent + Duration::from_millis(300));
            let peer = &table.metrics(sent + Duration::from_millis(500))[&2];
            assert_eq!(peer.last_contact_ms, 200);
            (peer.lag_entries, peer.lag_ms)
        };
        assert_eq!(round(0, 10, 10), (0, 0));
        assert_eq!(round(1, 20, 15), (5, 0));
        assert_eq!(round(5, 30, 15), (15, 4000));
        assert_eq!(round(6, 30, 20), (10, 1000));
        assert_eq!(round(60, 30, 35), (0, 0));
        assert_eq!(table.round_trips()[&2].mean(), Some(Duration::from_millis(300)));
        table.start_round(&[], 30, start);
        assert!(table.round_trips().is_empty(), "a removed node has no series");
    }
}
