//! A measurement of the process that is too expensive to repeat for every request.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// The kernel counts CPU time in steps of this length, and Redis samples its memory ten times less often.
const AGE_MAX: Duration = Duration::from_millis(10);

/// The last measurement, and when it began.
#[derive(Debug)]
pub(crate) struct Recent<T>(Mutex<Option<(Instant, T)>>);

impl<T: Copy> Recent<T> {
    pub(crate) const fn new() -> Recent<T> {
        Recent(Mutex::new(None))
    }

    /// Returns the last measurement, or a new one if that is too old at `now`.
    pub(crate) fn get(&self, now: Instant, measure: impl FnOnce() -> T) -> T {
        let mut last = self.0.lock();
        last.take_if(|(at, _)| now.saturating_duration_since(*at) >= AGE_MAX);
        last.get_or_insert_with(|| (now, measure())).1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_measurement_is_reused_until_it_is_too_old() {
        let (recent, now) = (Recent::new(), Instant::now());
        assert_eq!(recent.get(now, || 1), 1);
        assert_eq!(recent.get(now + AGE_MAX / 2, || 2), 1);
        assert_eq!(recent.get(now + AGE_MAX, || 3), 3);
    }
}
