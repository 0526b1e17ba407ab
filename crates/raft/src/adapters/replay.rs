//! Estimates how long a restart would take to replay the log after the last snapshot.
//!
//! Size is a poor estimate: small entries take many times longer per byte than large ones. So the apply time is
//! measured, and `policy` takes a snapshot when it grows too long.
//!
//! Invariant: these snapshots cost less than half of the apply time.

use std::time::Duration;

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ReplayTime {
    /// Total apply time of this process.
    applied: Duration,
    /// The part of it that the last snapshot covers.
    covered: Duration,
    /// How long that snapshot took to write.
    written_in: Duration,
}

impl ReplayTime {
    pub(crate) fn applied(&mut self, took: Duration) {
        self.applied += took;
    }

    /// Returns the apply time that a snapshot captured now would cover.
    pub(crate) fn total(&self) -> Duration {
        self.applied
    }

    /// Records a snapshot that covers the apply time `so_far`.
    pub(crate) fn covered(&mut self, so_far: Duration, written_in: Duration) {
        assert!(so_far <= self.applied, "a snapshot covers only applied entries");
        *self = Self { covered: self.covered.max(so_far), written_in, ..*self };
    }

    /// Returns whether replay would take `times` longer than `max`, and than writing two snapshots.
    pub(crate) fn is_long(&self, max: Duration, times: u32) -> bool {
        self.applied - self.covered > max.max(self.written_in * 2).saturating_mul(times)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_is_due_when_replay_takes_longer_than_writing_one() {
        let seconds = Duration::from_secs;
        let mut replay = ReplayTime::default();
        replay.applied(seconds(2));
        assert!(!replay.is_long(seconds(2), 1));
        replay.applied(seconds(1));
        assert!(replay.is_long(seconds(2), 1));
        assert!(!replay.is_long(seconds(2), 2));
        let captured = replay.total();
        replay.applied(seconds(4));
        replay.covered(captured, seconds(2));
        assert!(!replay.is_long(seconds(2), 1), "the snapshot took half of that to write");
        replay.applied(seconds(1));
        assert!(replay.is_long(seconds(2), 1));
        // A received snapshot covers everything, and cost no write here.
        replay.covered(replay.total(), Duration::ZERO);
        assert!(!replay.is_long(Duration::ZERO, 1));
    }
}
