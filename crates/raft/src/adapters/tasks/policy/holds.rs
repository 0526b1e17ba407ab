//! Limits a purge to the entries that no hold needs.
//!
//! | hold | keeps | beyond its limits |
//! |---|---|---|
//! | archive | the entries that are not archived yet | its oldest entries are purged |
//! | flush | the newest snapshot before a flush, and the log since | it is released |
//!
//! The limits are `log_hold_bytes_max`, and half of the space that the log could use without the hold. An exhausted log
//! overrides every hold, so holds never make a write wait or fail.

use std::sync::atomic::Ordering::Relaxed;

use quorate_storage::{Hold, LogState, SnapshotInfo};

use super::reclaim::Usage;
use crate::adapters::Storage;

/// Releases the holds that exceed their limits, and returns the first entry that the others need.
pub(super) fn first_held(storage: &Storage, usage: &Usage, log: &LogState) -> Option<u64> {
    let snapshots = storage.snapshots.list();
    let first = log.purged.map_or(0, |purged| purged.index + 1);
    let stored = Stored { storage, usage, snapshots, first };
    stored.first_unarchived().into_iter().chain(stored.first_before_flush()).min()
}

struct Stored<'a> {
    storage: &'a Storage,
    usage: &'a Usage,
    /// Newest first.
    snapshots: Vec<SnapshotInfo>,
    /// The first entry of the log.
    first: u64,
}

impl Stored<'_> {
    fn first_unarchived(&self) -> Option<u64> {
        let Storage { options, log, unarchived, .. } = self.storage;
        if !options.is_archived {
            return None;
        }
        let first_within_limit =
            log.index_before(options.settings.log_hold_bytes_max).map_or(0, |index| index + 1);
        let from = unarchived.load(Relaxed).max(first_within_limit).max(self.first);
        can_spare(self.usage, self.covered_bytes(from)).then_some(from)
    }

    fn first_before_flush(&self) -> Option<u64> {
        let Storage { options, log, snapshots, .. } = self.storage;
        let holds = snapshots.holds();
        for (position, hold) in holds.iter().enumerate() {
            let from = hold.base(&self.snapshots).map_or(0, end);
            let reason = if from < self.first {
                "the log no longer reaches back to it"
            } else if log.bytes_after(Some(hold.index)) > options.settings.log_hold_bytes_max {
                "the log since exceeds log-hold-bytes-max"
            } else if !can_spare(
                self.usage,
                self.covered_bytes(from) + self.snapshot_bytes(&holds[position..]),
            ) {
                "disk space is short"
            } else {
                return Some(from);
            };
            tracing::info!(index = hold.index, reason, "no longer keeping the data from before a flush");
            snapshots.release_holds(|known| known.index == hold.index);
        }
        None
    }

    /// Returns the bytes from the entry at `from` on that the newest snapshot covers, so that a purge could free them.
    fn covered_bytes(&self, from: u64) -> u64 {
        let bytes_from = |index: u64| self.storage.log.bytes_after(index.checked_sub(1));
        let covered_end = self.snapshots.first().map_or(0, end);
        if from >= covered_end { 0 } else { bytes_from(from).saturating_sub(bytes_from(covered_end)) }
    }

    /// Returns the bytes of the snapshots that only these holds keep.
    fn snapshot_bytes(&self, holds: &[Hold]) -> u64 {
        let is_held =
            |info: &&SnapshotInfo| holds.iter().any(|hold| hold.base(&self.snapshots) == Some(*info));
        self.snapshots.iter().skip(1).filter(is_held).map(|info| info.file_bytes).sum()
    }
}

/// Returns the first entry after a snapshot.
fn end(snapshot: &SnapshotInfo) -> u64 {
    snapshot.manifest.last_log_id.map_or(0, |last| last.index + 1)
}

/// Whether the volume can do without `bytes` that releasing a hold would free.
fn can_spare(usage: &Usage, bytes: u64) -> bool {
    let has_reserve = !usage.is_exhausted() && usage.free_bytes >= usage.reserved_bytes;
    bytes == 0 || has_reserve && bytes <= usage.writable_bytes - usage.low_water_bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hold_is_released_before_the_log_runs_out_of_space() {
        let usage = Usage {
            free_bytes: 500,
            reserved_bytes: 400,
            writable_bytes: 110,
            low_water_bytes: 10,
            ..Usage::default()
        };
        assert!(can_spare(&usage, 100));
        assert!(!can_spare(&usage, 101));
        assert!(!can_spare(&Usage { writable_bytes: 9, ..usage }, 1));
        assert!(!can_spare(&Usage { is_waiting: true, ..usage }, 1));
        assert!(!can_spare(&Usage { free_bytes: 399, ..usage }, 1), "the next snapshot must fit");
        assert!(can_spare(&Usage { is_waiting: true, ..usage }, 0), "releasing it would free nothing");
    }
}
