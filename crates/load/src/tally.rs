//! Statistics of a run: requests by outcome, latency histograms, and the longest stall.
//!
//! Each worker fills a [`Tally`] and sends it off every second. Their sum is the result.
//!
//! Every request that was sent is counted once: as a success, as an error, or as unknown if its connection was lost
//! before the reply. Latencies cover only answered requests, and are in microseconds.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use hdrhistogram::Histogram;

use crate::connection::Connection;

/// The number of distinct error codes that are counted. The rest are counted as `…`.
const ERROR_KINDS_MAX: usize = 32;
/// Longer latencies are clamped to this: one day.
const LATENCY_MICROS_MAX: u64 = 86_400_000_000;
/// Significant decimal digits of a latency.
const DIGITS: u8 = 3;

/// The statistics of one kind of request or operation.
#[derive(Debug, Clone)]
pub(crate) struct Count {
    /// Microseconds.
    pub(crate) latencies: Histogram<u64>,
    pub(crate) ok: u64,
    pub(crate) errors: u64,
    pub(crate) unknown: u64,
}

impl Default for Count {
    fn default() -> Self {
        let latencies = Histogram::new(DIGITS).expect("so many digits are allowed");
        Self { latencies, ok: 0, errors: 0, unknown: 0 }
    }
}

impl Count {
    pub(crate) fn add(&mut self, other: &Self) {
        self.latencies.add(&other.latencies).expect("the histogram grows as needed");
        self.ok += other.ok;
        self.errors += other.errors;
        self.unknown += other.unknown;
    }

    /// Counts a request or an operation that got its replies.
    pub(crate) fn record(&mut self, micros: u64, has_failed: bool) {
        self.record_latency(micros);
        self.errors += u64::from(has_failed);
        self.ok += u64::from(!has_failed);
    }

    pub(crate) fn record_latency(&mut self, micros: u64) {
        self.latencies.record(micros.min(LATENCY_MICROS_MAX)).expect("the histogram grows as needed");
    }

    /// Returns the number of requests that got a reply.
    pub(crate) fn answered(&self) -> u64 {
        self.ok + self.errors
    }
}

/// One thread's statistics since it last reported.
#[derive(Debug, Default, Clone)]
pub(crate) struct Tally {
    /// By request kind, in the order of [`Names`].
    pub(crate) requests: Vec<Count>,
    /// By operation kind, for workloads whose operations consist of several requests.
    pub(crate) operations: Vec<Count>,
    /// Error replies by their first word.
    pub(crate) errors: BTreeMap<String, u64>,
    /// The load generator's own lag in microseconds, if there is a rate.
    pub(crate) lateness: Option<Histogram<u64>>,
    pub(crate) reconnects: u64,
    pub(crate) refused: u64,
    pub(crate) bytes_sent: u64,
    pub(crate) bytes_received: u64,
}

/// The names of the request and operation kinds.
#[derive(Debug, Clone, Default)]
pub(crate) struct Names {
    pub(crate) requests: Vec<String>,
    pub(crate) operations: Vec<String>,
}

impl Tally {
    pub(crate) fn new(names: &Names) -> Self {
        Self {
            requests: vec![Count::default(); names.requests.len()],
            operations: vec![Count::default(); names.operations.len()],
            ..Self::default()
        }
    }

    /// Counts an error reply under its first word.
    pub(crate) fn error(&mut self, text: &[u8]) {
        let word = text.split(|byte| *byte == b' ').next().unwrap_or_default();
        let word = String::from_utf8_lossy(word).into_owned();
        let known = self.errors.len() < ERROR_KINDS_MAX || self.errors.contains_key(&word);
        *self.errors.entry(if known { word } else { "…".into() }).or_default() += 1;
    }

    /// Counts a connection that was made after `failed` attempts.
    pub(crate) fn connected(&mut self, failed: u64, first: bool) {
        self.refused += failed;
        self.reconnects += u64::from(!first);
    }

    /// Counts the traffic of a connection that is about to close.
    pub(crate) fn closed(&mut self, connection: &Connection) {
        self.bytes_sent += connection.bytes_sent();
        self.bytes_received += connection.bytes_received();
    }

    /// Records how late a request was sent through no fault of the server.
    pub(crate) fn late(&mut self, by: Duration) {
        let lateness = self.lateness.get_or_insert_with(|| Count::default().latencies);
        lateness.record(micros(by).min(LATENCY_MICROS_MAX)).expect("the histogram grows as needed");
    }

    /// Adds another tally.
    pub(crate) fn add(&mut self, other: &Self) {
        for (to, from) in [(&mut self.requests, &other.requests), (&mut self.operations, &other.operations)] {
            for (to, from) in to.iter_mut().zip(from) {
                to.add(from);
            }
        }
        for (word, count) in &other.errors {
            *self.errors.entry(word.clone()).or_default() += count;
        }
        if let Some(from) = &other.lateness {
            let to = self.lateness.get_or_insert_with(|| Count::default().latencies);
            to.add(from).expect("the histogram grows as needed");
        }
        self.reconnects += other.reconnects;
        self.refused += other.refused;
        self.bytes_sent += other.bytes_sent;
        self.bytes_received += other.bytes_received;
    }

    /// Returns the sum over all request kinds.
    pub(crate) fn total(&self) -> Count {
        let mut total = Count::default();
        for count in &self.requests {
            total.add(count);
        }
        total
    }
}

/// Converts a duration to the histograms' unit.
pub(crate) fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

/// Tracks the longest time in which no connection got a reply.
#[derive(Debug, Default)]
pub(crate) struct Pause {
    /// The time of the last reply, in microseconds since the start; 0 before the first.
    last: AtomicU64,
    longest: AtomicU64,
}

impl Pause {
    /// Records a reply, or the end of the run, at this time since the start.
    pub(crate) fn record(&self, at: Duration) {
        let at = micros(at).max(1);
        let last = self.last.fetch_max(at, Ordering::Relaxed);
        if last > 0 && at > last {
            self.longest.fetch_max(at - last, Ordering::Relaxed);
        }
    }

    pub(crate) fn longest(&self) -> Duration {
        Duration::from_micros(self.longest.load(Ordering::Relaxed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sums_keep_every_outcome() {
        let names = Names { requests: vec!["set".into(), "get".into()], operations: vec![] };
        let (mut a, mut b) = (Tally::new(&names), Tally::new(&names));
        a.requests[0].ok = 3;
        a.requests[0].record_latency(100);
        b.requests[0].unknown = 1;
        b.requests[1].errors = 2;
        b.requests[1].record_latency(5_000_000);
        b.error(b"OOM command not allowed");
        b.error(b"OOM again");
        b.late(Duration::from_millis(2));
        a.add(&b);
        let total = a.total();
        assert_eq!((total.ok, total.errors, total.unknown, total.answered()), (3, 2, 1, 5));
        assert_eq!((total.latencies.len(), a.errors["OOM"]), (2, 2));
        assert!(total.latencies.max() >= 5_000_000);
        for kind in 0..100 {
            a.error(format!("KIND{kind} text").as_bytes());
        }
        assert!(a.errors.len() <= ERROR_KINDS_MAX + 1, "kinds of error are bounded");
    }

    #[test]
    fn longest_pause_spans_all_connections() {
        let pause = Pause::default();
        for at in [10, 30, 20, 31, 90, 95] {
            pause.record(Duration::from_millis(at));
        }
        assert_eq!(pause.longest(), Duration::from_millis(59));
    }
}
