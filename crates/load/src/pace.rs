//! Request scheduling, and the end of the run.
//!
//! With a rate, each connection's requests are due at fixed times. If the server delays a request by not replying to
//! earlier ones, its latency counts from its due time, which corrects for coordinated omission. If the load generator
//! or its timer is late, latency counts from the send time, and the lag is recorded separately.

use std::cell::Cell;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::Instant;

use crate::tally::Pause;

/// The time bounds of the run, shared by all threads.
#[derive(Debug)]
pub(crate) struct Run {
    pub(crate) started: Instant,
    /// The end, in microseconds after the start.
    end: AtomicU64,
    /// Nothing is counted during this time.
    pub(crate) warm_up: Duration,
    pub(crate) pause: Pause,
    stopped: AtomicBool,
}

impl Run {
    /// Starts a run now.
    pub(crate) fn new(warm_up: Duration, measured: Option<Duration>) -> Self {
        let end = measured.map_or(u64::MAX / 4, |time| crate::tally::micros(warm_up + time));
        Self {
            started: Instant::now(),
            end: AtomicU64::new(end),
            warm_up,
            pause: Pause::default(),
            stopped: AtomicBool::new(false),
        }
    }

    /// Ends the run early.
    pub(crate) fn stop(&self) {
        let now = crate::tally::micros(self.started.elapsed());
        self.end.fetch_min(now, Ordering::Relaxed);
        self.stopped.store(true, Ordering::Relaxed);
    }

    /// Returns whether the run was ended early.
    pub(crate) fn was_stopped(&self) -> bool {
        self.stopped.load(Ordering::Relaxed)
    }

    /// Returns the time after which no request is sent.
    pub(crate) fn end(&self) -> Instant {
        self.started + Duration::from_micros(self.end.load(Ordering::Relaxed))
    }

    /// Returns whether the warm-up is over, so that a reply at `now` is counted.
    pub(crate) fn is_measuring(&self, now: Instant) -> bool {
        now >= self.started + self.warm_up
    }
}

/// The due times of one connection's requests.
#[derive(Debug)]
pub(crate) struct Schedule {
    /// The time between requests. `None` means as fast as possible.
    interval: Option<Duration>,
    next: Instant,
    /// The time since which the pipeline has had capacity for another request.
    free_since: Instant,
}

/// The time from which a request's latency counts.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Due {
    pub(crate) from: Instant,
    /// The load generator's own lag.
    pub(crate) late: Option<Duration>,
}

impl Schedule {
    /// Creates the schedule of connection `number`, out of `total` that take turns at a combined `rate` per second.
    pub(crate) fn new(rate: Option<f64>, number: usize, total: usize, start: Instant) -> Self {
        let interval = rate.map(|rate| Duration::from_secs_f64(total as f64 / rate));
        let offset =
            interval.map_or(Duration::ZERO, |interval| interval.mul_f64(number as f64 / total as f64));
        Self { interval, next: start + offset, free_since: start }
    }

    /// Returns the next due time, or `None` without a rate.
    pub(crate) fn next(&self) -> Option<Instant> {
        self.interval.map(|_| self.next)
    }

    /// Records that the pipeline has capacity from `now` on.
    pub(crate) fn freed(&mut self, now: Instant) {
        self.free_since = now;
    }

    /// Takes the next request, to be sent at `now`, if it is due.
    pub(crate) fn take(&mut self, now: Instant) -> Option<Due> {
        let Some(interval) = self.interval else { return Some(Due { from: now, late: None }) };
        if now < self.next {
            return None;
        }
        let due = self.next;
        self.next += interval;
        if due < self.free_since {
            Some(Due { from: due, late: Some(now - self.free_since.min(now)) })
        } else {
            Some(Due { from: now, late: Some(now - due) })
        }
    }
}

/// How many requests the connections of a thread may still send.
#[derive(Debug)]
pub(crate) struct Budget(Cell<u64>);

impl Budget {
    pub(crate) fn new(requests: Option<u64>) -> Self {
        Self(Cell::new(requests.unwrap_or(u64::MAX)))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.get() == 0
    }

    /// Takes one request from the budget. Returns false if it is empty.
    pub(crate) fn take(&self) -> bool {
        let left = self.0.get();
        self.0.set(left.saturating_sub(1));
        left > 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latency_includes_server_stalls_but_not_generator_lag() {
        let start = Instant::now();
        let at = |millis| start + Duration::from_millis(millis);
        // Two connections at 200 ops/s in total: each sends every 10 ms, the second 5 ms after the first.
        let mut schedule = Schedule::new(Some(200.0), 1, 2, start);
        assert_eq!(schedule.next(), Some(at(5)));
        assert!(schedule.take(at(4)).is_none());
        // The timer came 1 ms late.
        let due = schedule.take(at(6)).expect("due");
        assert_eq!((due.from, due.late), (at(6), Some(Duration::from_millis(1))));
        // The server stalled until 48 ms, so the requests due at 15, 25, 35 and 45 count from their due times.
        schedule.freed(at(48));
        for expected in [15, 25, 35, 45] {
            let due = schedule.take(at(50)).expect("due");
            assert_eq!((due.from, due.late), (at(expected), Some(Duration::from_millis(2))));
        }
        assert!(schedule.take(at(50)).is_none());
        assert!(Schedule::new(None, 0, 1, start).take(at(0)).is_some());
    }

    #[test]
    fn a_budget_is_spent_once() {
        let budget = Budget::new(Some(2));
        assert!(budget.take() && budget.take() && !budget.take() && budget.is_empty());
    }
}
