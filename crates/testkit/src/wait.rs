//! Waiting for conditions.

use std::time::{Duration, Instant};

const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// Looks until `condition` gives something; panics with `what` after `within`. The longer it takes, the less often it looks:
/// a look may cost the nodes more than what is waited for.
pub fn until<T>(what: &str, within: Duration, mut condition: impl FnMut() -> Option<T>) -> T {
    let started = Instant::now();
    loop {
        if let Some(found) = condition() {
            return found;
        }
        assert!(started.elapsed() < within, "within {within:?} it did not come to pass that {what}");
        std::thread::sleep((started.elapsed() / 10).clamp(PAUSE_MIN, PAUSE_MAX));
    }
}
