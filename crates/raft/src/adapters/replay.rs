//! How long a start would take to apply the log behind the last snapshot.
//!
//! Bytes do not say it: a log of small entries takes many times as long as one of the same size with large ones. So the
//! time that applying takes is measured as it goes, and is what the next start will need as well.
//!
//! For: knowing when that is long enough for a snapshot. Leaves to others: taking it (`policy`).
//! Invariant: the work for snapshots stays below half of the work of applying.

use std::time::Duration;

/// The time of applying, and of the last snapshot.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ReplayTime {
    /// Of all entries that this process has applied.
    applied: Duration,
    /// As much of it as the last snapshot covers.
    covered: Duration,
    /// What writing that snapshot took.
    written_in: Duration,
}

impl ReplayTime {
    /// Entries were applied.
    pub(crate) fn applied(&mut self, took: Duration) {
        self.applied += took;
    }

    /// What a capture that is taken now will cover.
    pub(crate) fn total(&self) -> Duration {
        self.applied
    }

    /// A snapshot covers the work up to `so_far`; writing it took so long.
    pub(crate) fn covered(&mut self, so_far: Duration, written_in: Duration) {
        *self = Self { covered: self.covered.max(so_far), written_in, ..*self };
    }

    /// Whether a start would take longer than `max` to apply the rest, and more than twice as long as a snapshot takes to
    /// write.
    pub(crate) fn is_long(&self, max: Duration) -> bool {
        self.applied - self.covered > max.max(self.written_in * 2)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_is_worth_it_when_the_rest_takes_longer_than_writing_one() {
        let seconds = Duration::from_secs;
        let mut replay = ReplayTime::default();
        replay.applied(seconds(2));
        assert!(!replay.is_long(seconds(2)));
        replay.applied(seconds(1));
        assert!(replay.is_long(seconds(2)));
        let captured = replay.total();
        replay.applied(seconds(4));
        replay.covered(captured, seconds(2));
        assert!(!replay.is_long(seconds(2)), "the snapshot took half of that to write");
        replay.applied(seconds(1));
        assert!(replay.is_long(seconds(2)));
        // One that a peer sent covers everything, and took no writing here.
        replay.covered(replay.total(), Duration::ZERO);
        assert!(!replay.is_long(Duration::ZERO));
    }
}
