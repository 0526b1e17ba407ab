//! Each peer's round trip, last contact and lag, from the pings of `parts::membership`.
//!
//! A peer replies to a ping from memory, so its disk does not affect the round trip.

use std::collections::{BTreeMap, VecDeque};

use quorate_raft::NodeId;
use quorate_storage::LatencyHistogram;
use tokio::time::Instant;

use super::{Telemetry, millis};
use crate::metrics::{Histogram, PeerMetrics};
use crate::replication::peers::LIVENESS_TIMEOUT;

/// How many rounds of this node's own progress are kept. A longer lag is reported as that many rounds.
const PROGRESS_MAX: usize = 3600;

#[derive(Debug, Default)]
pub(super) struct PeerTable {
    peers: BTreeMap<NodeId, Peer>,
    /// This node's applied index at each round in which it had advanced.
    progress: VecDeque<(u64, Instant)>,
    /// The ages that a leader has last reported, and when.
    leader_ages: Option<(BTreeMap<u64, u64>, Instant)>,
}

#[derive(Debug)]
struct Peer {
    known_since: Instant,
    last_contact: Instant,
    round_trip: LatencyHistogram,
    applied: u64,
    lag_entries: u64,
    lag_ms: u64,
    /// When this node had applied the first entry that the peer is not known to have.
    behind_since: Option<Instant>,
}

impl PeerTable {
    /// Starts a round of pings to these peers, and forgets all others.
    fn start_round(&mut self, peers: &[NodeId], applied: u64, now: Instant) {
        self.peers.retain(|node, _| peers.contains(node));
        for node in peers {
            let peer = self.peers.entry(*node).or_insert_with(|| Peer {
                known_since: now,
                last_contact: now,
                round_trip: LatencyHistogram::default(),
                applied: 0,
                lag_entries: 0,
                lag_ms: 0,
                behind_since: None,
            });
            if applied > peer.applied {
                peer.behind_since.get_or_insert(now);
            }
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
        peer.behind_since = oldest_missing.map(|(_, at)| *at);
        peer.lag_entries = own.saturating_sub(applied);
        peer.lag_ms = oldest_missing.map_or(0, |(_, at)| millis(sent.saturating_duration_since(*at)));
    }

    pub(super) fn metrics(&self, now: Instant) -> BTreeMap<u64, PeerMetrics> {
        let metrics = |peer: &Peer| PeerMetrics {
            last_contact_ms: millis(now - peer.last_contact),
            known_ms: millis(now - peer.known_since),
            lag_entries: peer.lag_entries,
            lag_ms: peer.lag_ms,
            copy_age_ms: match peer.behind_since {
                Some(since) if now - peer.last_contact >= LIVENESS_TIMEOUT => millis(now - since),
                _ => peer.lag_ms,
            },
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
        // For the time after its leadership or its quorum has ended.
        if let Some(ages) = self.ages_as_leader() {
            self.record_leader_ages(ages.into_iter().collect());
        }
    }

    /// Records the reply to a ping that was sent at `sent`, with the peer's applied index.
    pub(crate) fn record_pong(&self, node: NodeId, applied: u64, sent: Instant) {
        self.records.peers.lock().record_reply(node, applied, sent, Instant::now());
    }

    /// Returns the ages of the copies that are behind, in milliseconds, if this node leads and has a quorum.
    pub(crate) fn ages_as_leader(&self) -> Option<BTreeMap<u64, u64>> {
        self.replication
            .get()
            .filter(|one| one.raft().leadership().borrow().leader_is_me && one.has_quorum())?;
        let peers = self.records.peers.lock().metrics(Instant::now()).into_iter();
        Some(peers.map(|(id, peer)| (id, peer.copy_age_ms)).filter(|(_, age)| *age > 0).collect())
    }

    /// Records the result of [`Self::ages_as_leader`] on the leader.
    pub(crate) fn record_leader_ages(&self, ages: Vec<(u64, u64)>) {
        self.records.peers.lock().leader_ages = Some((ages.into_iter().collect(), Instant::now()));
    }

    /// See [`Node::copy_ages_ms`](crate::Node::copy_ages_ms).
    pub(crate) fn copy_ages_ms(&self) -> BTreeMap<u64, u64> {
        let known = self.ages_as_leader().map(|ages| (ages, Instant::now()));
        let known = known.or_else(|| self.records.peers.lock().leader_ages.clone());
        let Some((replication, (ages, reported))) = self.replication.get().zip(known) else {
            return BTreeMap::new();
        };
        // The leader may have gone on without the nodes on this side of a partition.
        let silence = Some(reported.elapsed()).filter(|silence| *silence >= LIVENESS_TIMEOUT);
        let is_known = |node: &NodeId| {
            silence.is_none() || *node == replication.identity().node || self.peers.is_alive(*node)
        };
        let age = |node: NodeId| ages.get(&node.0).unwrap_or(&0).saturating_add(silence.map_or(0, millis));
        replication
            .raft()
            .members()
            .nodes
            .into_keys()
            .filter(is_known)
            .map(|node| (node.0, age(node)))
            .collect()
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

    #[test]
    fn the_copy_of_an_unreachable_peer_ages_from_the_first_write_that_it_misses() {
        let (mut table, start, node) = (PeerTable::default(), Instant::now(), NodeId(2));
        table.start_round(&[node], 10, start);
        table.record_reply(node, 10, start, start);
        let ages = [(20, 10), (30, 11), (40, 12), (9000, 13)].map(|(second, own)| {
            let now = start + Duration::from_secs(second);
            table.start_round(&[node], own, now);
            table.metrics(now)[&2].copy_age_ms / 1000
        });
        assert_eq!(ages, [0, 0, 10, 8970]);
    }
}
