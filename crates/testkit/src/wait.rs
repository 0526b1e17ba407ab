//! Waiting for conditions.

use std::time::{Duration, Instant};

const POLL_INTERVAL_MIN: Duration = Duration::from_millis(5);
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(100);

/// Looks until `condition` gives something; panics with `what` after `within`. The longer it takes, the less often it looks:
/// a look may cost the nodes more than what is waited for.
pub fn until<T>(what: &str, timeout: Duration, mut condition: impl FnMut() -> Option<T>) -> T {
    let started = Instant::now();
    loop {
        if let Some(found) = condition() {
            return found;
        }
        assert!(started.elapsed() < timeout, "within {timeout:?} it did not come to pass that {what}");
        std::thread::sleep((started.elapsed() / 10).clamp(POLL_INTERVAL_MIN, POLL_INTERVAL_MAX));
    }
}
