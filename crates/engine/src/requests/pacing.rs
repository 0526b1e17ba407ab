//! The batcher's decision whether queued groups are sent now, or wait for a batch in flight to complete.
//!
//! A *round* lasts from sealing a batch to applying it. Every batch costs CPU time on all nodes, so a batch is normally
//! sent alongside others only if it is large. That makes a few writers wait for two rounds each, which saves nothing if
//! a round is mostly network and fsync latency. Such writers are sent at once.
//!
//! A saturated CPU makes rounds slow too, and smaller batches would then cost throughput. So groups are sent at once
//! only after a streak of rounds that were all slow although few groups were outstanding.

use std::time::Duration;

/// A batch is sent alongside others once it has as many groups as they have together, and at least this many. A smaller
/// one costs more than it gains.
pub(super) const CONCURRENT_GROUPS_MIN: usize = 4;
/// With more groups outstanding, batches reach [`CONCURRENT_GROUPS_MIN`] without waiting for a whole round.
const FEW_GROUPS_MAX: usize = 2 * CONCURRENT_GROUPS_MIN;
/// A shorter round is mostly CPU time.
const SLOW_ROUND_MIN: Duration = Duration::from_millis(1);
/// The streak of slow rounds after which groups are sent at once.
pub(super) const STREAK_MIN: u32 = 32;
/// The streak restarts at this length, because the small batches themselves may be what keeps the rounds slow.
const STREAK_MAX: u32 = 8192;

/// The history of recent rounds.
#[derive(Debug, Default)]
pub(super) struct Pacing {
    /// Consecutive slow rounds with few groups outstanding.
    streak: u32,
}

impl Pacing {
    /// Records a round. `outstanding` counts the groups that were queued or in flight at its end, including its own.
    pub(super) fn record_round(&mut self, duration: Duration, outstanding: usize) {
        let is_latency_bound = duration >= SLOW_ROUND_MIN && outstanding <= FEW_GROUPS_MAX;
        self.streak = if is_latency_bound { (self.streak + 1) % STREAK_MAX } else { 0 };
    }

    /// Returns whether to send `queued` groups while batches with `in_flight` groups are in flight.
    pub(super) fn should_overlap(&self, queued: usize, in_flight: usize) -> bool {
        let is_eager = self.streak >= STREAK_MIN && queued + in_flight <= FEW_GROUPS_MAX;
        queued >= if is_eager { 1 } else { in_flight.max(CONCURRENT_GROUPS_MIN) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SLOW: Duration = Duration::from_micros(1200);
    const FAST: Duration = Duration::from_micros(600);

    fn after(rounds: u32, duration: Duration, outstanding: usize) -> Pacing {
        let mut pacing = Pacing::default();
        (0..rounds).for_each(|_| pacing.record_round(duration, outstanding));
        pacing
    }

    #[test]
    fn few_writers_do_not_wait_for_slow_rounds() {
        for writers in 2..=8 {
            let pacing = after(STREAK_MIN, SLOW, writers);
            assert!(pacing.should_overlap(1, writers - 1), "{writers} writers");
            assert!(!pacing.should_overlap(0, writers), "{writers} writers");
        }
    }

    #[test]
    fn fast_rounds_and_many_writers_keep_batches_large() {
        for pacing in [after(1000, FAST, 2), after(1000, SLOW, 50), after(STREAK_MIN - 1, SLOW, 2)] {
            assert!(!pacing.should_overlap(3, 1));
            assert!(pacing.should_overlap(4, 1));
            assert!(!pacing.should_overlap(24, 25));
            assert!(pacing.should_overlap(25, 25));
        }
    }

    #[test]
    fn a_burst_is_batched_before_its_first_round_ends() {
        assert!(!after(STREAK_MIN, SLOW, 1).should_overlap(1, 8));
    }

    #[test]
    fn one_fast_or_crowded_round_ends_the_streak() {
        for (duration, outstanding) in [(FAST, 2), (SLOW, 9)] {
            let mut pacing = after(1000, SLOW, 2);
            pacing.record_round(duration, outstanding);
            assert!(!pacing.should_overlap(1, 1));
        }
    }

    #[test]
    fn a_long_streak_is_measured_again_with_large_batches() {
        assert!(!after(STREAK_MAX, SLOW, 2).should_overlap(1, 1));
        assert!(after(STREAK_MAX + STREAK_MIN, SLOW, 2).should_overlap(1, 1));
    }
}
