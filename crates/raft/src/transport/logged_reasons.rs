//! Rate limit for logging rejected connections: one line per reason and minute, in bounded memory.

use std::{collections::BTreeMap, time::Duration};

use parking_lot::Mutex;
use tokio::time::Instant;

const LOG_INTERVAL: Duration = Duration::from_secs(60);
const RECURRENCE_TIMEOUT: Duration = Duration::from_secs(5);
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

/// When each reason began to recur, and when it last did.
#[derive(Debug, Default)]
pub(super) struct RecurringReasons(Mutex<BTreeMap<String, (Instant, Instant)>>);

impl RecurringReasons {
    /// Records a rejection, and returns whether it has recurred for so long that no start or replacement explains it.
    pub(super) fn has_lasted(&self, reason: &str, now: Instant) -> bool {
        let mut recurring = self.0.lock();
        recurring.retain(|_, (_, last)| now - *last < RECURRENCE_TIMEOUT);
        if recurring.len() >= REASONS_MAX && !recurring.contains_key(reason) {
            return true;
        }
        let (first, last) = recurring.entry(reason.to_owned()).or_insert((now, now));
        *last = now;
        now - *first >= RECURRENCE_TIMEOUT
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_recurring_rejection_counts_as_persistent() {
        let (recurring, start) = (RecurringReasons::default(), Instant::now());
        let has_lasted = |seconds| recurring.has_lasted("starting", start + Duration::from_secs(seconds));
        assert_eq!([0, 1, 30, 32, 34, 35].map(has_lasted), [false, false, false, false, false, true]);
    }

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
