//! The latency monitor behind `LATENCY LATEST|HISTORY|RESET|GRAPH|DOCTOR`.
//!
//! It records commands and background work (`expire-cycle`, `eviction-cycle`) that reach `latency-monitor-threshold` on
//! this node; [`super::call_stats`] measures them. As in Redis, each event keeps its last [`SAMPLES_MAX`] samples: the
//! longest spike of each second. Event names are static, so their number is bounded.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::Write as _;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_commands::{Command, Flag};

use crate::host::clock::unix_time;

/// Samples kept per event.
const SAMPLES_MAX: usize = 160;
/// Samples per line of a graph.
const GRAPH_COLUMNS: usize = 80;
/// Lines of a graph above its labels.
const GRAPH_ROWS: usize = 4;
/// The top character of a column, by thirds of a row.
const GRAPH_THIRDS: [char; 3] = ['_', 'o', '#'];

/// The latency spikes of a node, by event.
#[derive(Debug, Default)]
pub struct LatencyMonitor {
    events: Mutex<BTreeMap<&'static str, Series>>,
}

/// The spikes of one event.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Series {
    samples: VecDeque<Sample>,
    /// The all-time maximum.
    pub(crate) longest_ms: u64,
}

/// The longest spike within one second.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Sample {
    pub(crate) unix_seconds: u64,
    pub(crate) millis: u64,
}

/// Returns the event name for a slow command.
pub(crate) fn event_of(command: &Command) -> &'static str {
    if command.flags.has(Flag::Fast) { "fast-command" } else { "command" }
}

impl LatencyMonitor {
    pub(crate) fn record(&self, event: &'static str, took: Duration) {
        let millis = u64::try_from(took.as_millis()).unwrap_or(u64::MAX);
        let sample = Sample { unix_seconds: unix_time().as_secs(), millis };
        self.events.lock().entry(event).or_default().add(sample);
    }

    pub(crate) fn series(&self, event: &[u8]) -> Option<(&'static str, Series)> {
        let events = self.events.lock();
        events.iter().find(|(name, _)| name.as_bytes() == event).map(|(name, series)| (*name, series.clone()))
    }

    pub(crate) fn all(&self) -> BTreeMap<&'static str, Series> {
        self.events.lock().clone()
    }

    /// Removes the named events, or all if `names` is empty. Returns how many were removed.
    pub(crate) fn reset(&self, names: &[&[u8]]) -> usize {
        let mut events = self.events.lock();
        let before = events.len();
        events.retain(|event, _| {
            !names.is_empty() && !names.iter().any(|name| name.eq_ignore_ascii_case(event.as_bytes()))
        });
        before - events.len()
    }
}

impl Series {
    fn add(&mut self, sample: Sample) {
        self.longest_ms = self.longest_ms.max(sample.millis);
        match self.samples.back_mut() {
            Some(last) if last.unix_seconds == sample.unix_seconds => {
                last.millis = last.millis.max(sample.millis);
            }
            _ => {
                if self.samples.len() == SAMPLES_MAX {
                    self.samples.pop_front();
                }
                self.samples.push_back(sample);
            }
        }
    }

    /// Returns the samples, oldest first. There is at least one.
    pub(crate) fn samples(&self) -> impl ExactSizeIterator<Item = Sample> + '_ {
        self.samples.iter().copied()
    }

    pub(crate) fn latest(&self) -> Sample {
        *self.samples.back().expect("an event begins with a sample")
    }

    fn extremes(&self) -> (u64, u64) {
        let millis = self.samples.iter().map(|sample| sample.millis);
        (millis.clone().min().unwrap_or(0), millis.max().unwrap_or(0))
    }

    /// Draws the graph of `LATENCY GRAPH`, with each sample's age below it.
    pub(crate) fn graph(&self, event: &str) -> String {
        let now = unix_time().as_secs();
        let (low, high) = self.extremes();
        let mut graph =
            format!("{event} - high {high} ms, low {low} ms (all time high {} ms)\n", self.longest_ms);
        graph.extend(std::iter::repeat_n('-', GRAPH_COLUMNS));
        graph.push('\n');
        let samples: Vec<Sample> = self.samples().collect();
        for (i, columns) in samples.chunks(GRAPH_COLUMNS).enumerate() {
            if i > 0 {
                graph.push('\n');
            }
            draw(columns, low, high, now, &mut graph);
        }
        graph
    }

    fn summary(&self) -> String {
        let count = self.samples.len() as u64;
        let sum: u64 = self.samples.iter().map(|sample| sample.millis).sum();
        let average = sum / count;
        let deviation: u64 = self.samples.iter().map(|sample| sample.millis.abs_diff(average)).sum();
        let oldest = self.samples.front().map_or(0, |sample| sample.unix_seconds);
        let period = unix_time().as_secs().saturating_sub(oldest).max(1);
        format!(
            "{count} latency spikes (average {average}ms, mean deviation {}ms, period {:.2} sec), \
             all-time maximum {}ms",
            deviation / count,
            period as f64 / count as f64,
            self.longest_ms
        )
    }
}

fn draw(columns: &[Sample], low: u64, high: u64, now: u64, graph: &mut String) {
    let steps_max = GRAPH_ROWS * GRAPH_THIRDS.len();
    let step = |sample: &Sample| {
        let height = (sample.millis - low) as f64 * steps_max as f64 / (high - low).max(1) as f64;
        (height as usize).min(steps_max - 1)
    };
    for row in (0..GRAPH_ROWS).rev() {
        let thirds = |sample| step(sample).checked_sub(row * GRAPH_THIRDS.len());
        graph.extend(columns.iter().map(|sample| match thirds(sample) {
            None => ' ',
            Some(thirds) => GRAPH_THIRDS.get(thirds).copied().unwrap_or('|'),
        }));
        graph.push('\n');
    }
    let labels: Vec<String> =
        columns.iter().map(|sample| age(now.saturating_sub(sample.unix_seconds))).collect();
    graph.extend(std::iter::repeat_n(' ', columns.len()));
    graph.push('\n');
    for line in 0..labels.iter().map(String::len).max().unwrap_or(0) {
        graph.extend(
            labels.iter().map(|label| label.as_bytes().get(line).map_or(' ', |byte| char::from(*byte))),
        );
        graph.push('\n');
    }
}

fn age(seconds: u64) -> String {
    match seconds {
        0..60 => format!("{seconds}s"),
        60..3600 => format!("{}m", seconds / 60),
        3600..86_400 => format!("{}h", seconds / 3600),
        _ => format!("{}d", seconds / 86_400),
    }
}

/// Returns the report of `LATENCY DOCTOR`. `threshold` is `None` if monitoring is disabled.
pub(crate) fn report(events: &BTreeMap<&'static str, Series>, threshold: Option<Duration>) -> String {
    match (events.is_empty(), threshold) {
        (true, None) => "Latency monitoring is disabled. Enable it for the whole cluster with CONFIG SET \
             latency-monitor-threshold <milliseconds>.\n"
            .to_owned(),
        (true, Some(threshold)) => {
            format!(
                "No latency spike of {} milliseconds or more was observed on this node.\n",
                threshold.as_millis()
            )
        }
        (false, _) => {
            let mut text = String::from("Latency spikes observed on this node:\n\n");
            for (i, (event, series)) in events.iter().enumerate() {
                writeln!(text, "{}. {event}: {}.", i + 1, series.summary())
                    .expect("writing to a String cannot fail");
            }
            text.push_str(
                "\n- SLOWLOG GET lists the slow commands. The usual cause is reading or deleting a large \
                 value in one command; use UNLINK, SCAN and ranges instead.\n- If the list includes fast \
                 commands, the host is short of CPU.\n- Replication and fsync latency are not included \
                 here; see INFO and the Prometheus metrics.\n",
            );
            text
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn series(samples: impl IntoIterator<Item = (u64, u64)>) -> Series {
        let mut series = Series::default();
        for (unix_seconds, millis) in samples {
            series.add(Sample { unix_seconds, millis });
        }
        series
    }

    #[test]
    fn an_event_keeps_the_longest_of_each_of_its_last_seconds() {
        let kept = series([(1, 5), (1, 9), (1, 7), (3, 2)]);
        let pairs: Vec<_> = kept.samples().map(|sample| (sample.unix_seconds, sample.millis)).collect();
        assert_eq!((pairs, kept.longest_ms), (vec![(1, 9), (3, 2)], 9));
        let kept = series((0..1000).map(|second| (second, 1000 - second)));
        assert_eq!(kept.samples().len(), SAMPLES_MAX);
        assert_eq!((kept.latest().unix_seconds, kept.longest_ms), (999, 1000));
    }

    #[test]
    fn events_are_reset_by_name() {
        let monitor = LatencyMonitor::default();
        for event in ["command", "fast-command", "command"] {
            monitor.record(event, Duration::from_millis(20));
        }
        assert_eq!(monitor.all().keys().copied().collect::<Vec<_>>(), ["command", "fast-command"]);
        assert_eq!(monitor.reset(&[b"nothing"]), 0);
        assert_eq!(monitor.reset(&[b"COMMAND", b"command"]), 1);
        assert!(monitor.series(b"command").is_none() && monitor.series(b"fast-command").is_some());
        assert_eq!((monitor.reset(&[]), monitor.reset(&[])), (1, 0));
    }

    #[test]
    fn a_graph_has_a_column_for_each_sample_and_its_age_below() {
        let now = 1_000_000;
        let columns: Vec<_> = [(5, 100_000), (12, 90), (6, 30), (0, 5)]
            .map(|(millis, ago)| Sample { unix_seconds: now - ago, millis })
            .to_vec();
        let mut graph = String::new();
        draw(&columns, 0, 12, now, &mut graph);
        assert_eq!(graph, " #  \n |_ \n#|| \n|||_\n    \n1135\ndm0s\n  s \n");
        assert_eq!(age(86_399), "23h");
    }
}
