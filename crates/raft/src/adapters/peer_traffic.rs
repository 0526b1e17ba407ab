//! Tracks the leader's replication traffic to each peer, and can suspend or end it.
//!
//! The replication streams record here whether a request is in flight and when a connection broke. The watchdog
//! (`tasks/watchdog.rs`) uses that to tell slow replication from failing replication, and suspends heartbeats and entries
//! to let the peers elect another leader.
//!
//! Invariant: suspension only withholds messages, which Raft tolerates at any time.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU32, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
use quorate_storage::NodeId;
use tokio::{sync::Notify, time::Instant};
use tokio_util::sync::CancellationToken;

#[derive(Debug, Default)]
pub(crate) struct PeerTraffic {
    peers: Mutex<BTreeMap<NodeId, Arc<Activity>>>,
    resumed: Notify,
    /// Ends the append stream to each peer.
    streams: Mutex<BTreeMap<NodeId, CancellationToken>>,
}

/// Replication to one peer.
#[derive(Debug, Default)]
pub(crate) struct Activity {
    /// Streams and snapshot transfers that wait for a reply.
    waiting: AtomicU32,
    /// When a connection last broke with a request in flight.
    broke: Mutex<Option<Instant>>,
    is_suspended: AtomicBool,
}

/// Marks a request to a peer as in flight until it is dropped.
#[derive(Debug)]
pub(super) struct InFlight(Arc<Activity>);

impl Activity {
    pub(super) fn in_flight(self: &Arc<Self>) -> InFlight {
        self.waiting.fetch_add(1, Ordering::Relaxed);
        InFlight(Arc::clone(self))
    }
}

impl InFlight {
    /// The connection broke before the reply.
    pub(super) fn broke(self) {
        *self.0.broke.lock() = Some(Instant::now());
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        let waiting = self.0.waiting.fetch_sub(1, Ordering::Relaxed);
        assert!(waiting > 0, "every request in flight is counted");
    }
}

impl PeerTraffic {
    pub(super) fn to(&self, peer: NodeId) -> Arc<Activity> {
        Arc::clone(self.peers.lock().entry(peer).or_default())
    }

    /// Whether entries or a snapshot are in flight to this peer, and no connection to it broke within `window`.
    pub(crate) fn is_flowing(&self, peer: NodeId, window: Duration) -> bool {
        let activity = self.to(peer);
        let has_broken = activity.broke.lock().is_some_and(|at| at.elapsed() < window);
        activity.waiting.load(Ordering::Relaxed) > 0 && !has_broken
    }

    /// Withholds heartbeats and entries from these peers until the result is dropped.
    pub(crate) fn suspend(&self, peers: &BTreeSet<NodeId>) -> Suspension<'_> {
        assert!(!self.is_any_suspended(), "suspensions do not overlap");
        peers.iter().for_each(|peer| self.to(*peer).is_suspended.store(true, Ordering::Relaxed));
        Suspension(self)
    }

    pub(super) fn is_suspended(&self, peer: NodeId) -> bool {
        self.to(peer).is_suspended.load(Ordering::Relaxed)
    }

    pub(super) fn is_any_suspended(&self) -> bool {
        self.peers.lock().values().any(|activity| activity.is_suspended.load(Ordering::Relaxed))
    }

    /// Notes how to end the append stream to a peer.
    pub(super) fn stream_opened(&self, peer: NodeId, close: CancellationToken) {
        self.streams.lock().insert(peer, close);
    }

    /// Ends the append streams to the peers that `matches`. openraft postpones a purge for as long as a stream needs the
    /// entries, and lets a stream that it has closed wait for its responses, which a hung peer never sends.
    pub(super) fn close_streams(&self, matches: impl Fn(NodeId) -> bool) {
        self.streams.lock().extract_if(.., |peer, _| matches(*peer)).for_each(|(_, close)| close.cancel());
    }

    /// Waits until entries may be sent to this peer.
    pub(super) async fn open(&self, peer: &Activity) {
        while peer.is_suspended.load(Ordering::Relaxed) {
            let resumed = self.resumed.notified();
            if peer.is_suspended.load(Ordering::Relaxed) {
                resumed.await;
            }
        }
    }
}

/// Ends a suspension when it is dropped.
#[derive(Debug)]
pub(crate) struct Suspension<'a>(&'a PeerTraffic);

impl Drop for Suspension<'_> {
    fn drop(&mut self) {
        self.0
            .peers
            .lock()
            .values()
            .for_each(|activity| activity.is_suspended.store(false, Ordering::Relaxed));
        self.0.resumed.notify_waiters();
    }
}
