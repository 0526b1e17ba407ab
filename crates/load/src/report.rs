//! The results of a run: a table, a JSON object, and a progress line during the run.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::Duration;

use serde::Serialize;

use crate::nodeapi::Verified;
use crate::tally::{Count, Names, Tally};

/// The maximum number of per-second samples in the JSON report.
pub(crate) const SECONDS_MAX: usize = 3600;

/// The result of a run.
#[derive(Debug, Serialize)]
pub struct Report {
    pub(crate) addresses: Vec<String>,
    pub(crate) load: String,
    pub(crate) connections: usize,
    pub(crate) threads: usize,
    pub(crate) pipeline: usize,
    /// The target rate, in requests or operations per second.
    pub(crate) rate: Option<f64>,
    pub(crate) seconds: f64,
    /// All requests.
    pub(crate) total: Row,
    pub(crate) requests: BTreeMap<String, Row>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) operations: BTreeMap<String, Row>,
    /// Error replies by their first word.
    pub(crate) errors: BTreeMap<String, u64>,
    pub(crate) reconnects: u64,
    pub(crate) refused_connections: u64,
    pub(crate) longest_pause_ms: f64,
    /// The load generator's scheduling lag.
    pub(crate) lateness: Option<Latencies>,
    pub(crate) bytes_sent: u64,
    pub(crate) bytes_received: u64,
    /// The load generator's CPU time.
    pub(crate) client_cpu_seconds: Option<f64>,
    pub(crate) each_second: Vec<Second>,
    pub(crate) stopped: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) verified: Option<Verified>,
    /// The counts and latency histogram of all requests.
    #[serde(skip)]
    pub(crate) sum: Count,
}

/// The results of one kind of request or operation.
#[derive(Debug, Serialize)]
pub(crate) struct Row {
    pub(crate) per_second: f64,
    pub(crate) ok: u64,
    pub(crate) errors: u64,
    pub(crate) unknown: u64,
    pub(crate) delays: Option<Latencies>,
}

/// Latency statistics in milliseconds.
#[derive(Debug, Serialize)]
pub(crate) struct Latencies {
    mean: f64,
    min: f64,
    p50: f64,
    p90: f64,
    p95: f64,
    p99: f64,
    p99_9: f64,
    p99_99: f64,
    max: f64,
}

/// One second of the run.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct Second {
    pub(crate) at: f64,
    pub(crate) answered: u64,
    pub(crate) errors: u64,
    pub(crate) unknown: u64,
    p50_ms: f64,
    p99_ms: f64,
    max_ms: f64,
}

type Histogram = hdrhistogram::Histogram<u64>;

fn millis(micros: u64) -> f64 {
    micros as f64 / 1000.0
}

impl Latencies {
    pub(crate) fn of(histogram: &Histogram) -> Option<Self> {
        let at = |quantile: f64| millis(histogram.value_at_quantile(quantile));
        (!histogram.is_empty()).then(|| Self {
            mean: (histogram.mean() / 10.0).round() / 100.0,
            min: millis(histogram.min()),
            p50: at(0.5),
            p90: at(0.9),
            p95: at(0.95),
            p99: at(0.99),
            p99_9: at(0.999),
            p99_99: at(0.9999),
            max: millis(histogram.max()),
        })
    }
}

impl Row {
    pub(crate) fn of(count: &Count, seconds: f64) -> Self {
        Self {
            per_second: (count.answered() as f64 / seconds.max(0.001) * 10.0).round() / 10.0,
            ok: count.ok,
            errors: count.errors,
            unknown: count.unknown,
            delays: Latencies::of(&count.latencies),
        }
    }
}

/// Returns a row for each kind that occurred.
pub(crate) fn rows(names: &[String], counts: &[Count], seconds: f64) -> BTreeMap<String, Row> {
    let mut sums: BTreeMap<String, Count> = BTreeMap::new();
    for (name, count) in names.iter().zip(counts).filter(|(_, count)| count.answered() + count.unknown > 0) {
        sums.entry(name.clone()).or_default().add(count);
    }
    sums.into_iter().map(|(name, sum)| (name, Row::of(&sum, seconds))).collect()
}

impl Second {
    /// Summarises the second that ended `at` after the start.
    pub(crate) fn of(tally: &Tally, at: Duration) -> Self {
        let total = tally.total();
        let value = |quantile: f64| millis(total.latencies.value_at_quantile(quantile));
        Self {
            at: (at.as_secs_f64() * 10.0).round() / 10.0,
            answered: total.answered(),
            errors: total.errors,
            unknown: total.unknown,
            p50_ms: value(0.5),
            p99_ms: value(0.99),
            max_ms: millis(total.latencies.max()),
        }
    }

    /// Formats the progress line.
    pub(crate) fn progress_line(&self, sum: &Count) -> String {
        format!(
            "{:7.1} s {:>9}/s  p50 {:.2} ms  p99 {:.2} ms  max {:.1} ms  {} errors, {} unknown",
            self.at, self.answered, self.p50_ms, self.p99_ms, self.max_ms, sum.errors, sum.unknown
        )
    }
}

impl Report {
    /// Returns whether any request succeeded.
    #[must_use]
    pub fn has_successes(&self) -> bool {
        self.total.ok > 0
    }

    /// Returns whether the verification passed, or was not requested.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        self.verified.as_ref().is_none_or(Verified::is_valid)
    }

    /// Formats the report as a table.
    #[must_use]
    pub fn text(&self) -> String {
        let mut out = String::new();
        let rate = self.rate.map(|rate| format!(", target {rate:.1} ops/s")).unwrap_or_default();
        let _ = writeln!(
            out,
            "{}: {} connections, {} threads, pipeline {}{rate}, {:.1} s against {}",
            self.load,
            self.connections,
            self.threads,
            self.pipeline,
            self.seconds,
            self.addresses.join(", ")
        );
        let _ = writeln!(
            out,
            "\n{:<12} {:>10} {:>10} {:>7} {:>8} {:>9} {:>9} {:>9} {:>9} {:>9}",
            "", "ops/s", "ok", "errors", "unknown", "p50 ms", "p95 ms", "p99 ms", "p99.9 ms", "max ms"
        );
        for (name, line) in self.requests.iter().chain(&self.operations) {
            row(&mut out, name, line);
        }
        row(&mut out, "all", &self.total);
        out.push('\n');
        for (word, count) in &self.errors {
            let _ = writeln!(out, "{count} errors {word}");
        }
        let _ = writeln!(
            out,
            "{} reconnects, {} connections refused, longest pause {:.0} ms, {:.1} MB sent, {:.1} MB received",
            self.reconnects,
            self.refused_connections,
            self.longest_pause_ms,
            self.bytes_sent as f64 / 1e6,
            self.bytes_received as f64 / 1e6
        );
        if let Some(cpu) = self.client_cpu_seconds {
            let each = cpu * 1e6 / (self.total.ok + self.total.errors).max(1) as f64;
            let _ = writeln!(out, "load generator: {cpu:.2} s of CPU time, {each:.1} µs per request");
        }
        if let Some(lateness) = &self.lateness {
            let _ = writeln!(
                out,
                "load generator scheduling lag: {:.2} ms (p50), {:.2} ms (p99), {:.1} ms (max)",
                lateness.p50, lateness.p99, lateness.max
            );
        }
        if let Some(verified) = &self.verified {
            verified_text(&mut out, verified);
        }
        out
    }

    /// Formats the latency distribution in HdrHistogram's percentile format.
    #[must_use]
    pub fn distribution(&self) -> String {
        distribution(&self.sum)
    }
}

fn row(out: &mut String, name: &str, line: &Row) {
    let _ = write!(
        out,
        "{name:<12} {:>10.1} {:>10} {:>7} {:>8}",
        line.per_second, line.ok, line.errors, line.unknown
    );
    if let Some(delays) = &line.delays {
        for value in [delays.p50, delays.p95, delays.p99, delays.p99_9, delays.max] {
            let _ = write!(out, " {value:>9.2}");
        }
    }
    out.push('\n');
}

fn verified_text(out: &mut String, verified: &Verified) {
    let _ = writeln!(out, "\nverified on {}", verified.checked.join(", "));
    for reason in &verified.unchecked {
        let _ = writeln!(out, "  not checked: {reason}");
    }
    let kinds = [
        ("creates", verified.creates),
        ("files", verified.files),
        ("events", verified.events),
        ("steps", verified.steps),
    ];
    for (name, compared) in kinds {
        let _ = writeln!(
            out,
            "  {name:<8} {} acknowledged: {} lost; {} rejected; {} unknown, of which {} applied; {} extra",
            compared.acknowledged,
            compared.lost,
            compared.refused,
            compared.unknown,
            compared.unknown_done,
            compared.too_many
        );
    }
    for wrong in &verified.wrong {
        let _ = writeln!(out, "  WRONG {wrong}");
    }
    let more = verified.wrong_count.saturating_sub(verified.wrong.len() as u64);
    if more > 0 {
        let _ = writeln!(out, "  WRONG and {more} more");
    }
}

fn distribution(count: &Count) -> String {
    let mut out =
        format!("{:>12} {:>14} {:>10} {:>14}\n\n", "Value", "Percentile", "TotalCount", "1/(1-Percentile)");
    for step in count.latencies.iter_quantiles(5) {
        let quantile = step.quantile_iterated_to();
        let _ = write!(
            out,
            "{:>12.3} {quantile:>14.12} {:>10}",
            millis(step.value_iterated_to()),
            count.latencies.count_between(0, step.value_iterated_to())
        );
        if quantile < 1.0 {
            let _ = write!(out, " {:>14.2}", 1.0 / (1.0 - quantile));
        }
        out.push('\n');
    }
    let _ = writeln!(
        out,
        "#[Mean    = {:>12.3}, StdDeviation   = {:>12.3}]\n#[Max     = {:>12.3}, Total count    = {:>12}]",
        count.latencies.mean() / 1000.0,
        count.latencies.stdev() / 1000.0,
        millis(count.latencies.max()),
        count.latencies.len()
    );
    out
}

/// Returns the rows of the requests and of the operations, by name.
pub(crate) fn by_name(tally: &Tally, names: &Names, seconds: f64) -> [BTreeMap<String, Row>; 2] {
    [rows(&names.requests, &tally.requests, seconds), rows(&names.operations, &tally.operations, seconds)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_distribution_names_every_step_up_to_the_slowest() {
        let mut count = Count::default();
        for value in 1..=1000 {
            count.record_latency(value * 1000);
        }
        let text = distribution(&count);
        assert!(text.contains("Percentile") && text.contains("Total count    =         1000"), "{text}");
        assert!(text.lines().any(|line| line.contains("1.000000000000") && line.contains(" 1000")), "{text}");
    }

    #[test]
    fn unused_kinds_are_omitted_and_equal_names_share_a_row() {
        let names = Names { requests: vec!["set".into(), "get".into(), "set".into()], operations: vec![] };
        let mut tally = Tally::new(&names);
        tally.requests[0].ok = 10;
        tally.requests[2].ok = 10;
        tally.requests[2].record_latency(2000);
        let [requests, operations] = by_name(&tally, &names, 2.0);
        assert_eq!((requests.len(), operations.len()), (1, 0));
        assert_eq!((requests["set"].ok, requests["set"].per_second), (20, 10.0));
        let live = Second::of(&tally, Duration::from_secs(1)).progress_line(&tally.total());
        assert!(live.contains("20/s") && live.contains("0 errors"), "{live}");
    }
}
