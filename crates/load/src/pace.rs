//! When a request is due, and when the run is over.
//!
//! With a rate, the requests of a connection are due at fixed times. One that could not be sent at its time,
//! because the server had not answered those before it, counts its delay from when it was due: the wait that a
//! slow server caused is not left out (no coordinated omission). One that was late because this program or its
//! timer was, counts from when it was sent, and its lateness is kept apart.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::Instant;

use crate::tally::Pause;

/// What all threads share: the bounds of the run.
#[derive(Debug)]
pub(crate) struct Run {
    pub(crate) started: Instant,
    /// The end, in microseconds after the start.
    end: AtomicU64,
    /// Until then nothing is counted.
    pub(crate) warm_up: Duration,
    pub(crate) pause: Pause,
    stopped: AtomicBool,
}

impl Run {
    /// A run that begins now.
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

    /// Whether it was ended early.
    pub(crate) fn was_stopped(&self) -> bool {
        self.stopped.load(Ordering::Relaxed)
    }

    /// When nothing is sent any more.
    pub(crate) fn end(&self) -> Instant {
        self.started + Duration::from_micros(self.end.load(Ordering::Relaxed))
    }

    /// Whether what is answered at `now` counts.
    pub(crate) fn is_measuring(&self, now: Instant) -> bool {
        now >= self.started + self.warm_up
    }
}

/// When the requests of one connection are due.
#[derive(Debug)]
pub(crate) struct Schedule {
    /// Between two of them; none: as fast as it goes.
    interval: Option<Duration>,
    next: Instant,
    /// Since when one more could have been sent.
    free_since: Instant,
}

/// A request's time, as its delay is counted.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Due {
    pub(crate) from: Instant,
    /// By how much this program was late.
    pub(crate) late: Option<Duration>,
}

impl Schedule {
    /// For one of `of` connections that share `rate` requests a second, and take turns.
    pub(crate) fn new(rate: Option<f64>, number: usize, total: usize, start: Instant) -> Self {
        let interval = rate.map(|rate| Duration::from_secs_f64(total as f64 / rate));
        let offset =
            interval.map_or(Duration::ZERO, |interval| interval.mul_f64(number as f64 / total as f64));
        Self { interval, next: start + offset, free_since: start }
    }

    /// When the next is due; none: at once.
    pub(crate) fn next(&self) -> Option<Instant> {
        self.interval.map(|_| self.next)
    }

    /// From now on there is room for one more.
    pub(crate) fn freed(&mut self, now: Instant) {
        self.free_since = now;
    }

    /// Takes the next request, which is sent at `now`, if it is due.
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
#[derive(Debug, Clone)]
pub(crate) struct Budget(Rc<Cell<u64>>);

impl Budget {
    pub(crate) fn new(requests: Option<u64>) -> Self {
        Self(Rc::new(Cell::new(requests.unwrap_or(u64::MAX))))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.get() == 0
    }

    /// Takes one, if there is one.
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
        // 2 connections, 200 a second together: every 10 ms each, the second one 5 ms after the first.
        let mut schedule = Schedule::new(Some(200.0), 1, 2, start);
        assert_eq!(schedule.next(), Some(at(5)));
        assert!(schedule.take(at(4)).is_none());
        // The timer came 1 ms late.
        let due = schedule.take(at(6)).expect("due");
        assert_eq!((due.from, due.late), (at(6), Some(Duration::from_millis(1))));
        // The server took until 48: those of 15, 25, 35 and 45 count from when they were due.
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
        let other = budget.clone();
        assert!(budget.take() && other.take() && !budget.take() && other.is_empty());
    }
}
