//! Backpressure from the disk and from apply, and eviction from the log cache.
//!
//! The log's *backlog* is its unwritten entries. A quorum can commit without this node's disk, so nothing in Raft
//! limits them. New entries therefore wait before they reach openraft's core: proposals on the leader, AppendEntries
//! messages on a follower. The core itself never waits, so heartbeats, votes and reads continue.
//!
//! Invariant: an entry is admitted only while the backlog is below its limit. So an entry of any size passes, and the
//! backlog exceeds the limit by at most one proposal or message.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use tokio::sync::{Notify, oneshot};

use super::Consensus;
use crate::{Metrics, Role};

/// Commits that openraft's core can queue for the state machine. Beyond that it blocks, and sends no heartbeats.
pub(crate) const APPLY_QUEUE_MAX: u64 = 4096;
/// Proposals wait while this many committed entries are not applied. The rest of the queue is for entries in flight.
const UNAPPLIED_ENTRIES_MAX: u64 = APPLY_QUEUE_MAX / 2;

/// The state of admission.
#[derive(Default)]
pub(crate) struct Backlog {
    /// Admitted bytes that may still be in the core's queue.
    admitted_bytes: AtomicUsize,
    /// Notified when entries have been applied.
    pub(super) applied: Notify,
}

impl Consensus {
    /// Admits entries of this size if they need not wait.
    fn try_admit(&self, bytes: usize) -> bool {
        let admitted = &self.storage.backlog.admitted_bytes;
        let held = self.storage.log.memory().backlog_bytes + admitted.load(Relaxed);
        let has_room = held < self.options.log_backlog_bytes_max;
        if has_room {
            admitted.fetch_add(bytes, Relaxed);
        }
        has_room
    }

    /// Waits until the backlog has room for entries of this size, which the caller must pass to the core next.
    pub(super) async fn admit(&self, bytes: usize) {
        while !self.try_admit(bytes) {
            self.wait_for_core().await;
            loop {
                let written = self.storage.written.notified();
                if !self.is_backlog_full() {
                    break;
                }
                self.storage.log.expedite();
                if self.storage.stopped.run_until_cancelled(written).await.is_none() {
                    return;
                }
            }
        }
    }

    /// Like [`Self::admit`], but also waits while the state machine is far behind.
    pub(crate) async fn admit_proposal(&self, bytes: usize) {
        while self.is_apply_behind() {
            let applied = self.storage.backlog.applied.notified();
            if self.is_apply_behind() && self.storage.stopped.run_until_cancelled(applied).await.is_none() {
                return;
            }
        }
        self.admit(bytes).await;
    }

    /// Returns whether new entries wait for the disk.
    pub(super) fn is_backlog_full(&self) -> bool {
        self.storage.log.memory().backlog_bytes >= self.options.log_backlog_bytes_max
    }

    fn is_apply_behind(&self) -> bool {
        let applied = self.storage.applied.lock().map_or(0, |id| id.index);
        self.replication.committed_index().saturating_sub(applied) >= UNAPPLIED_ENTRIES_MAX
    }

    /// Waits until the core has appended or dropped all admitted entries. It handles its queue in order.
    async fn wait_for_core(&self) {
        let (reached, handled) = oneshot::channel::<()>();
        // A core that has stopped drops the request, and holds no entries either.
        let _ = self.external_request(move |_| drop(reached)).await;
        let _ = handled.await;
        self.storage.backlog.admitted_bytes.store(0, Relaxed);
    }

    /// Evicts the cached entries that are unlikely to be read again: those that this node has applied and, if it
    /// leads, that the archive and every follower that takes entries have.
    pub(super) fn evict_unneeded(&self, metrics: &Metrics) {
        let next = |id: Option<crate::LogId>| id.map_or(0, |id| id.index + 1);
        let mut needed = next(metrics.applied);
        if metrics.role == Role::Leader {
            for (node, matched) in metrics.replication.iter().filter(|(node, _)| **node != self.node) {
                let responds = metrics.responded(*node).is_some_and(|ago| ago <= self.options.election_max);
                if responds && !metrics.full_peers.contains(node) {
                    needed = needed.min(next(*matched));
                }
            }
            if self.options.is_archived {
                needed = needed.min(self.storage.unarchived.load(Relaxed));
            }
        }
        self.storage.log.evict(needed);
    }
}
