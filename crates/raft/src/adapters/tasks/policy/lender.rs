//! Lends the snapshot reserve to the log of a full disk, so that deletions can commit. No I/O.
//!
//! A full disk stays full until the data shrinks, and the data shrinks only through the log. So the log may use the
//! reserve, except for a snapshot of an empty state and for a snapshot that is being written or received. The node
//! decides which requests get that space, and says when all members do so.

use std::time::Duration;

use tokio::time::Instant;

use super::reclaim::Usage;
use crate::FullDisk;

/// The members agree within this time that a quorum is full. After it, a log that waits and cannot borrow has no space.
const AGREEMENT_TIMEOUT: Duration = Duration::from_secs(4);

/// The state of lending, from one measurement to the next.
#[derive(Debug, Default)]
pub(super) struct Lender {
    /// Since when the disk is full.
    full_since: Option<Instant>,
    is_lending: bool,
    /// Space that is never lent, for the snapshot after a flush. The log engine leaves some more.
    floor_bytes: u64,
    borrowable_bytes: u64,
}

impl Lender {
    /// Returns the part of the reserve that the log must not use. Snapshots in progress need `claimed_bytes`.
    pub(super) fn kept_bytes(&self, reserved_bytes: u64, claimed_bytes: u64) -> u64 {
        if self.is_lending { self.floor_bytes.max(claimed_bytes) } else { reserved_bytes }
    }

    /// Returns the bytes of preallocated segments that came out of the reserve, and must not end the full state.
    pub(super) fn debt_bytes(&self, usage: &Usage) -> u64 {
        if self.full_since.is_some() { usage.reserved_bytes.saturating_sub(usage.free_bytes) } else { 0 }
    }

    /// Takes a measurement, and returns the state of the disk if it is full.
    pub(super) fn update(
        &mut self,
        usage: &Usage,
        is_full: bool,
        is_allowed: bool,
        now: Instant,
    ) -> Option<FullDisk> {
        self.floor_bytes = usage.low_water_bytes / 8;
        let measured = usage.borrowable_bytes.saturating_sub(self.floor_bytes);
        // A snapshot takes its space only until it fails or replaces the older one.
        let is_transient = usage.is_snapshot_running || usage.older_snapshot_bytes > 0;
        self.borrowable_bytes = if is_transient { self.borrowable_bytes.max(measured) } else { measured };
        if !is_full {
            (self.full_since, self.is_lending) = (None, false);
            return None;
        }
        let since = *self.full_since.get_or_insert(now);
        // The others have gone on without this node. Their snapshot needs the reserve, and their log would not fit.
        let is_left_behind = usage.is_behind && usage.unsynced_bytes > self.borrowable_bytes / 2;
        self.is_lending = is_allowed && (self.is_lending || !is_left_behind);
        let is_stuck = usage.is_waiting && !self.is_lending && now - since >= AGREEMENT_TIMEOUT;
        let spare_bytes =
            if is_stuck { 0 } else { self.borrowable_bytes.saturating_sub(usage.unsynced_bytes) };
        Some(FullDisk { spare_bytes, low_water_bytes: usage.low_water_bytes })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn waiting() -> Usage {
        Usage { low_water_bytes: 80, borrowable_bytes: 1010, is_waiting: true, ..Usage::default() }
    }

    fn spare_bytes(full: Option<FullDisk>) -> u64 {
        full.expect("the disk is full").spare_bytes
    }

    #[test]
    fn the_reserve_is_lent_only_on_a_full_disk_when_the_node_allows_it() {
        let (mut lender, now) = (Lender::default(), Instant::now());
        assert_eq!(lender.update(&waiting(), false, true, now), None);
        assert_eq!(lender.kept_bytes(900, 0), 900);
        assert_eq!(spare_bytes(lender.update(&waiting(), true, false, now)), 1000);
        assert_eq!(lender.kept_bytes(900, 0), 900);
        let later = now + AGREEMENT_TIMEOUT;
        assert_eq!(spare_bytes(lender.update(&waiting(), true, false, later)), 0);
        assert_eq!(spare_bytes(lender.update(&waiting(), true, true, later)), 1000);
        assert_eq!((lender.kept_bytes(900, 0), lender.kept_bytes(900, 500)), (10, 500));
    }

    #[test]
    fn a_running_snapshot_makes_deletions_wait_instead_of_fail() {
        let (mut lender, now) = (Lender::default(), Instant::now());
        lender.update(&waiting(), true, true, now);
        let running =
            Usage { is_snapshot_running: true, borrowable_bytes: 0, unsynced_bytes: 100, ..waiting() };
        assert_eq!(spare_bytes(lender.update(&running, true, true, now)), 900);
    }

    #[test]
    fn a_lagging_node_keeps_its_reserve() {
        let (mut lender, now) = (Lender::default(), Instant::now());
        lender.update(&Usage { is_behind: true, unsynced_bytes: 600, ..waiting() }, true, true, now);
        assert_eq!(lender.kept_bytes(900, 0), 900);
    }
}
