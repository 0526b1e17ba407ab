//! When the writer thread writes lazy appends. Each write costs CPU time, so they wait for further ones.

use std::time::{Duration, Instant};

/// The shortest time between the starts of two writes, if the second has only lazy appends.
const LAZY_WRITE_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Debug, Default)]
pub(super) struct Pacing {
    /// When the last write began.
    pub(super) last_write: Option<Instant>,
    /// When a caller last began to wait for lazy appends. It will probably wait for the next ones too.
    pub(super) expedited: Option<Instant>,
    /// The writer is delaying lazy appends, and must be woken for any other operation.
    pub(super) is_waiting: bool,
}

impl Pacing {
    /// Returns until when lazy appends wait, if they do.
    pub(super) fn delay_until(&self, now: Instant) -> Option<Instant> {
        let running = |start: Option<Instant>| Some(start? + LAZY_WRITE_INTERVAL).filter(|end| *end > now);
        running(self.last_write).filter(|_| running(self.expedited).is_none())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lazy_appends_wait_only_after_a_recent_write_that_nobody_waited_for() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut pacing = Pacing::default();
        assert_eq!(pacing.delay_until(at(0)), None);
        pacing.last_write = Some(at(5));
        assert_eq!([6, 14, 15].map(|now| pacing.delay_until(at(now))), [Some(at(15)), Some(at(15)), None]);
        pacing.expedited = Some(at(1));
        assert_eq!([6, 10, 11].map(|now| pacing.delay_until(at(now))), [None, None, Some(at(15))]);
    }
}
