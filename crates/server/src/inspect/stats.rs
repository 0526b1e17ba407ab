//! The counters and gauges of all nodes, and their merged history, for the console's charts and cards.

use std::collections::BTreeMap;

use quorate_engine::metrics::{Event, Histogram, NodeMetrics, Reports};
use serde::Serialize;
use utoipa::ToSchema;

use super::split_reports;

const EVENTS_MAX: usize = 50;

/// Statistics of all nodes.
#[derive(Debug, Default, Serialize, ToSchema)]
pub(crate) struct ClusterStats {
    /// The statistics of each node, by node id.
    nodes: BTreeMap<String, NodeStats>,
    /// Why a node's statistics are missing, by node id.
    missing: BTreeMap<String, String>,
    /// The latest elections, membership changes and changes of reachability, newest first. Each has `time_ms`, `kind`,
    /// `node`, `term` and, for an election, `cause`.
    #[schema(value_type = Vec<Object>)]
    events: Vec<Event>,
}

/// Statistics of one node. Counters start at 0 when the node starts.
#[derive(Debug, Serialize, ToSchema)]
struct NodeStats {
    /// Cluster time, in milliseconds since the Unix epoch.
    time_ms: i64,
    /// The node's start counter.
    incarnation: u64,
    /// Commands of the node's clients. `CONFIG RESETSTAT` resets it.
    commands: u64,
    /// Error replies. `CONFIG RESETSTAT` resets it.
    error_replies: u64,
    /// Commands by class (`read`, `write`, `transaction`, `script`) and latency. Element i counts those that took less
    /// than 16 × 2^i µs and are in no earlier element. Trailing zeros are omitted.
    latency_buckets: BTreeMap<String, Vec<u64>>,
    /// The mean fsync latency of the last 20 to 25 seconds, in microseconds.
    fsync_us: Option<u64>,
    /// The mean round trip to the node's peers in the same period, in microseconds.
    round_trip_us: Option<u64>,
    /// The size of the data volume. Null until it has been measured.
    disk_size_bytes: Option<u64>,
    /// Its free space.
    disk_free_bytes: Option<u64>,
    /// The memory that counts against the limit.
    memory_used_bytes: u64,
    /// The tightest memory limit, or 0 if none is known.
    memory_limit_bytes: u64,
    blocked_clients: u64,
    subscribers: u64,
}

impl ClusterStats {
    pub(crate) fn new(reports: Reports<NodeMetrics>) -> ClusterStats {
        let (metrics, missing) = split_reports(reports);
        let events = Event::merge(metrics.values().flat_map(|node| node.events.iter().copied()));
        ClusterStats {
            nodes: metrics.iter().map(|(id, node)| (id.to_string(), NodeStats::new(node))).collect(),
            missing,
            events: events.into_iter().rev().take(EVENTS_MAX).collect(),
        }
    }
}

impl NodeStats {
    fn new(metrics: &NodeMetrics) -> NodeStats {
        let classes = metrics.latency.commands.iter();
        NodeStats {
            time_ms: metrics.time_ms,
            incarnation: metrics.report.incarnation,
            commands: metrics.commands,
            error_replies: metrics.error_replies,
            latency_buckets: classes
                .map(|(class, latency)| (class.clone(), latency.counts.to_vec()))
                .collect(),
            fsync_us: mean_us([&metrics.recent.fsync]),
            round_trip_us: mean_us(metrics.recent.round_trip.values()),
            disk_size_bytes: metrics.disk.map(|disk| disk.size_bytes),
            disk_free_bytes: metrics.disk.map(|disk| disk.free_bytes),
            memory_used_bytes: metrics.memory.used_bytes,
            memory_limit_bytes: metrics.memory.limit_bytes,
            blocked_clients: metrics.blocked_clients,
            subscribers: metrics.subscribers,
        }
    }
}

fn mean_us<'a>(histograms: impl IntoIterator<Item = &'a Histogram>) -> Option<u64> {
    let (mut sum, mut count) = (0_u64, 0_u64);
    for histogram in histograms {
        sum = sum.saturating_add(histogram.sum_us);
        count = count.saturating_add(histogram.count());
    }
    sum.checked_div(count)
}
