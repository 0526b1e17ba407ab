//! The last hours of a node's main series, so that the console's charts have a past.
//!
//! Nodes take their samples at the same moments of cluster time, so that they can be summed. The samples are in memory
//! only, and their number is bounded.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_engine::Node;
use quorate_engine::metrics::Histogram;
use quorate_engine::session::Backend as _;
use quorate_service::restart_on_panic;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};
use utoipa::{IntoParams, ToSchema};

use super::{add_section, collect_section};

const SECTION: &str = "history";
const SAMPLE_INTERVAL_MS: i64 = 10_000;
/// Three hours.
const SAMPLES_MAX: usize = 1080;

/// Which points to return.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(crate) struct HistoryQuery {
    /// Only the points of this many seconds before now, up to 65,535. Defaults to all.
    pub(crate) seconds: Option<u16>,
}

/// The main series of the last three hours. A node's part begins when the node starts.
#[derive(Debug, Default, Serialize, ToSchema)]
#[schema(as = ClusterHistory)]
pub(crate) struct History {
    /// Cluster time, in milliseconds since the Unix epoch.
    now_ms: i64,
    /// A point every 10 seconds, oldest first.
    points: Vec<Point>,
    /// Why a node's part is missing, by node id.
    missing: BTreeMap<String, String>,
}

/// The cluster during 10 seconds.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[schema(as = HistoryPoint)]
#[serde(default)]
struct Point {
    /// Their end, in cluster time.
    time_ms: i64,
    /// Commands per second.
    commands: f32,
    /// Writes per second.
    writes: f32,
    /// Error replies per second.
    errors: f32,
    /// Evicted keys per second.
    evictions: f32,
    /// The median latency in microseconds. Null without commands.
    p50_us: Option<u64>,
    /// The same for the 99th percentile.
    p99_us: Option<u64>,
    /// Open connections.
    clients: u64,
    /// `used_memory`, which `maxmemory` limits.
    used_memory_bytes: u64,
    /// The setting `maxmemory`, or 0.
    maxmemory_bytes: u64,
}

/// One node's part of a point. Percentiles cannot be summed, so it has a histogram instead.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
struct Sample {
    point: Point,
    latency: Histogram,
}

/// A node's counters.
struct Totals {
    at: Instant,
    /// Commands, writes, errors and evictions.
    counts: [u64; 4],
    latency: Histogram,
}

/// The samples of this node, oldest first.
#[derive(Default)]
struct Samples(VecDeque<Sample>);

/// Lets other nodes request this node's samples, and returns the task that takes them.
pub(super) fn register(node: &Node) -> impl Future<Output = ()> + use<> {
    let samples = Arc::new(Mutex::new(Samples::default()));
    let shared = Arc::clone(&samples);
    add_section(node, SECTION, move |_, since_ms: i64| shared.lock().since(since_ms));
    let node = node.clone();
    async move { restart_on_panic("history", || record(&node, &samples), || ()).await }
}

/// Sums the samples of the nodes that reply in time.
pub(crate) async fn collect(node: &Node, seconds: Option<u16>) -> History {
    let now_ms = node.cluster_time_ms();
    let since_ms = seconds.map_or(0, |seconds| now_ms.saturating_sub(i64::from(seconds) * 1000));
    let (samples, missing) = collect_section::<Vec<Sample>>(node, SECTION, since_ms).await;
    History { now_ms, points: merge(samples.into_values().flatten()), missing }
}

async fn record(node: &Node, samples: &Mutex<Samples>) {
    let (mut before, _) = measure(node);
    loop {
        // A timer may end just before the moment, which must not be taken twice.
        let now_ms = node.cluster_time_ms();
        let time_ms = (now_ms + SAMPLE_INTERVAL_MS * 3 / 2) / SAMPLE_INTERVAL_MS * SAMPLE_INTERVAL_MS;
        sleep(Duration::from_millis(time_ms.abs_diff(now_ms))).await;
        let (now, gauges) = measure(node);
        let seconds = (now.at - before.at).as_secs_f32();
        // `CONFIG RESETSTAT` lowers some of the counters.
        let [commands, writes, errors, evictions] = std::array::from_fn(|index| {
            now.counts[index].saturating_sub(before.counts[index]) as f32 / seconds
        });
        let point = Point { time_ms, commands, writes, errors, evictions, ..gauges };
        samples.lock().push(Sample { point, latency: now.latency.since(&before.latency) });
        before = now;
    }
}

fn measure(node: &Node) -> (Totals, Point) {
    let metrics = node.metrics();
    let classes = &metrics.latency.commands;
    let writes = classes.get("write").map_or(0, Histogram::count);
    let totals = Totals {
        at: Instant::now(),
        counts: [metrics.commands, writes, metrics.error_replies, node.facts().evicted_keys],
        latency: classes.values().fold(Histogram::default(), |sum, class| sum.plus(class)),
    };
    let gauges = Point {
        clients: metrics.report.clients,
        used_memory_bytes: metrics.memory.parts.data,
        maxmemory_bytes: metrics.memory.maxmemory_bytes,
        ..Point::default()
    };
    (totals, gauges)
}

impl Samples {
    fn push(&mut self, sample: Sample) {
        // A starting node uses its wall clock until it knows cluster time.
        while self.0.back().is_some_and(|last| last.point.time_ms >= sample.point.time_ms) {
            self.0.pop_back();
        }
        if self.0.len() == SAMPLES_MAX {
            self.0.pop_front();
        }
        self.0.push_back(sample);
    }

    fn since(&self, time_ms: i64) -> Vec<Sample> {
        self.0.iter().filter(|sample| sample.point.time_ms >= time_ms).cloned().collect()
    }
}

/// Sums what each node does for its own clients. All nodes hold the same data and evict the same keys.
fn merge(samples: impl Iterator<Item = Sample>) -> Vec<Point> {
    let mut sums = BTreeMap::<i64, Sample>::new();
    for Sample { point, latency } in samples {
        let Sample { point: sum, latency: all } = sums.entry(point.time_ms).or_default();
        sum.commands += point.commands;
        sum.writes += point.writes;
        sum.errors += point.errors;
        sum.clients = sum.clients.saturating_add(point.clients);
        sum.evictions = sum.evictions.max(point.evictions);
        sum.used_memory_bytes = sum.used_memory_bytes.max(point.used_memory_bytes);
        sum.maxmemory_bytes = sum.maxmemory_bytes.max(point.maxmemory_bytes);
        *all = all.plus(&latency);
    }
    let point = |(time_ms, Sample { point, latency })| {
        let micros =
            |quantile| latency.quantile(quantile).and_then(|time| u64::try_from(time.as_micros()).ok());
        Point { time_ms, p50_us: micros(0.5), p99_us: micros(0.99), ..point }
    };
    sums.into_iter().map(point).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(time_ms: i64, counts: &[u64]) -> Sample {
        let mut latency = Histogram::default();
        latency.counts = counts.to_vec();
        let point = Point {
            time_ms,
            commands: 5.0,
            evictions: 2.0,
            clients: 3,
            used_memory_bytes: 70,
            ..Point::default()
        };
        Sample { point, latency }
    }

    #[test]
    fn the_samples_are_bounded_and_in_order() {
        let mut samples = Samples::default();
        (0..2000).chain([1500]).for_each(|step| samples.push(sample(step, &[])));
        let times = Vec::from_iter(samples.since(0).iter().map(|sample| sample.point.time_ms));
        assert_eq!(times, Vec::from_iter(2000 - SAMPLES_MAX as i64..=1500));
        assert_eq!(samples.since(1499).len(), 2);
    }

    #[test]
    fn traffic_is_summed_and_replicated_values_are_not() {
        let points = merge([sample(20, &[]), sample(10, &[90]), sample(10, &[0, 0, 10])].into_iter());
        let (p50_us, p99_us) = (Some(8), Some(60));
        let both = Point { commands: 10.0, clients: 6, p50_us, p99_us, ..sample(10, &[]).point };
        assert_eq!(points, [both, sample(20, &[]).point]);
    }
}
