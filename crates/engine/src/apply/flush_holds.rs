//! Keeps a flush undoable: holds the state before it, for a period of cluster time.
//!
//! A hold is placed while its entry is applied, so no later snapshot can replace the one that it keeps. Raft's purge
//! policy releases it early when space is short.

use std::time::Duration;

use quorate_keyspace::Millis;
use quorate_raft::SnapshotStore;

/// The flush holds of this node's snapshot store.
pub(crate) struct FlushHolds {
    pub(crate) snapshots: SnapshotStore,
    /// Zero disables the holds, and releases those of an earlier run.
    pub(crate) period: Duration,
}

impl FlushHolds {
    /// Holds the state before the entry at `index`, which has flushed keys.
    pub(super) fn hold(&self, index: u64, time: Millis) {
        if !self.period.is_zero() {
            self.snapshots.hold(index, time.0);
        }
    }

    /// Releases the holds whose period has ended.
    pub(super) fn expire(&self, now: Millis) {
        let period_ms = i64::try_from(self.period.as_millis()).unwrap_or(i64::MAX);
        self.snapshots.release_holds(|hold| now.0.saturating_sub(hold.time_ms) >= period_ms);
    }
}
