//! Aligned periodic timers.
//!
//! Wake-ups are most of an idle node's CPU time. So all periodic work runs at multiples of its period, counted from one
//! epoch, and timers whose periods divide each other share their wake-ups.

use std::time::Duration;

use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at};

/// The epoch of a node's periodic timers.
#[derive(Clone, Copy, Debug)]
pub struct AlignedTicker(Instant);

impl AlignedTicker {
    pub(crate) fn start() -> Self {
        Self(Instant::now())
    }

    /// Returns an interval that ticks immediately, then at each multiple of `period`. Missed ticks are skipped.
    ///
    /// # Panics
    /// If the period is zero.
    #[must_use]
    pub fn every(self, period: Duration) -> Interval {
        let mut rounds = interval_at(self.last(period), period);
        rounds.set_missed_tick_behavior(MissedTickBehavior::Skip);
        rounds
    }

    /// The next multiple of `period`.
    ///
    /// # Panics
    /// If the period is zero.
    #[must_use]
    pub fn next(self, period: Duration) -> Instant {
        self.last(period) + period
    }

    fn last(self, period: Duration) -> Instant {
        let now = Instant::now();
        now - Duration::from_nanos_u128((now - self.0).as_nanos() % period.as_nanos())
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn timers_started_apart_tick_together() {
        let (rounds, began, millis) = (AlignedTicker::start(), Instant::now(), Duration::from_millis);
        advance(millis(1_310)).await;
        assert_eq!(rounds.next(millis(125)) - began, millis(1_375));
        let mut seconds = rounds.every(millis(1_000));
        let mut times = Vec::new();
        for held_up in [0, 2_400, 0, 0] {
            seconds.tick().await;
            times.push(began.elapsed().as_millis());
            advance(millis(held_up)).await;
        }
        assert_eq!(times, [1_310, 2_000, 4_400, 5_000]);
    }
}
