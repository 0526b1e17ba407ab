//! Waiting for conditions.

use std::time::{Duration, Instant};

use crate::STARTUP_TIMEOUT;

const POLL_INTERVAL_MIN: Duration = Duration::from_millis(5);
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(100);

/// Polls `condition` until it returns a value, and panics with `what` after `timeout`. Polling slows down over time,
/// because a poll may cost the nodes more than the awaited work.
pub fn until<T>(what: &str, timeout: Duration, mut condition: impl FnMut() -> Option<T>) -> T {
    let started = Instant::now();
    loop {
        if let Some(found) = condition() {
            return found;
        }
        assert!(started.elapsed() < timeout, "within {timeout:?} it was never true that {what}");
        std::thread::sleep((started.elapsed() / 10).clamp(POLL_INTERVAL_MIN, POLL_INTERVAL_MAX));
    }
}

/// Polls until `condition` holds, for up to [`STARTUP_TIMEOUT`].
pub fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    until(what, STARTUP_TIMEOUT, || condition().then_some(()));
}
