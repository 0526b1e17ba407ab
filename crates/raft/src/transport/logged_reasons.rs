//! Rate limit for logging rejected connections: one line per reason and minute, in bounded memory.

use std::{collections::BTreeMap, time::Duration};

use parking_lot::Mutex;
use tokio::time::Instant;

const LOG_INTERVAL: Duration = Duration::from_secs(60);
/// Reasons that are remembered.
const REASONS_MAX: usize = 32;

/// When each reason was last logged.
#[derive(Debug, Default)]
pub(super) struct LoggedReasons(Mutex<BTreeMap<String, Instant>>);

impl LoggedReasons {
    pub(super) fn should_log(&self, reason: &str, now: Instant) -> bool {
        let mut logged = self.0.lock();
        if logged.get(reason).is_some_and(|at| now - *at < LOG_INTERVAL) {
            return false;
        }
        if logged.len() >= REASONS_MAX {
            logged.clear();
        }
        logged.insert(reason.to_owned(), now);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reason_is_logged_once_a_minute() {
        let (logged, start) = (LoggedReasons::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        assert!(logged.should_log("another cluster", at(0)));
        assert!(logged.should_log("another node", at(0)));
        assert!(!logged.should_log("another cluster", at(59)));
        assert!(logged.should_log("another cluster", at(60)));
        for i in 0..REASONS_MAX * 2 {
            assert!(logged.should_log(&i.to_string(), at(61)));
        }
        assert!(logged.0.lock().len() <= REASONS_MAX);
    }
}
