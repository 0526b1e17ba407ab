//! The `/metrics` endpoint, in the Prometheus (OpenMetrics) text format.
//!
//! Each scrape reads the node's existing counters and histograms. `admin::exposition` derives the classic format.

mod archive;
mod health;

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::SystemTime;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeLabelSet, EncodeMetric, text};
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::{Registry, Unit};
use quorate_engine::session::Backend;

use crate::admin::LocalNode;

/// Log lines that the process could not write, counted by its `tracing` subscriber. Global, like the subscriber.
pub static LOG_LINES_DROPPED: AtomicU64 = AtomicU64::new(0);

const SECONDS: Option<&Unit> = Some(&Unit::Seconds);
const BYTES: Option<&Unit> = Some(&Unit::Bytes);

/// The text of one scrape.
pub(crate) fn text(local: Arc<LocalNode>) -> String {
    let mut registry = Registry::with_prefix("quorate");
    registry.register_collector(Box::new(local));
    let mut out = String::new();
    // Encoding fails only for a malformed metric name, which the tests would catch.
    if text::encode(&mut out, &registry).is_err() {
        out.clear();
    }
    out
}

impl fmt::Debug for LocalNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LocalNode").finish_non_exhaustive()
    }
}

struct Writer<'a>(DescriptorEncoder<'a>);

impl Writer<'_> {
    fn single(
        &mut self,
        name: &str,
        help: &str,
        unit: Option<&Unit>,
        metric: impl EncodeMetric,
    ) -> fmt::Result {
        metric.encode(self.0.encode_descriptor(name, help, unit, metric.metric_type())?)
    }

    /// Writes one series for each set of labels, and nothing if there is none.
    fn family<L: EncodeLabelSet, M: EncodeMetric>(
        &mut self,
        name: &str,
        help: &str,
        unit: Option<&Unit>,
        series: impl IntoIterator<Item = (L, M)>,
    ) -> fmt::Result {
        let mut series = series.into_iter().peekable();
        let Some((_, first)) = series.peek() else { return Ok(()) };
        let mut family = self.0.encode_descriptor(name, help, unit, first.metric_type())?;
        series.try_for_each(|(labels, metric)| metric.encode(family.encode_family(&labels)?))
    }

    fn gauge(&mut self, name: &str, help: &str, value: u64) -> fmt::Result {
        self.single(name, help, None, integer(value))
    }

    fn bytes(&mut self, name: &str, help: &str, bytes: u64) -> fmt::Result {
        self.single(name, help, BYTES, integer(bytes))
    }

    fn seconds(&mut self, name: &str, help: &str, millis: u64) -> fmt::Result {
        self.single(name, help, SECONDS, ConstGauge::new(seconds(millis)))
    }

    fn counter(&mut self, name: &str, help: &str, value: u64) -> fmt::Result {
        self.single(name, help, None, ConstCounter::new(value))
    }
}

fn integer(value: u64) -> ConstGauge {
    ConstGauge::new(i64::try_from(value).unwrap_or(i64::MAX))
}

fn seconds(millis: u64) -> f64 {
    millis as f64 / 1000.0
}

impl Collector for LocalNode {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let mut w = Writer(encoder);
        let metrics = self.node.metrics();
        let report = &metrics.report;
        let facts = self.node.facts();
        let pipeline = self.node.pipeline_gauges();
        let log = self.node.log_stats();
        let stats = &self.node.context().stats;
        let leads = facts.leader == Some(facts.node) && facts.node != 0;

        w.gauge("ready", "1 if the node is ready to serve clients, otherwise 0", report.ready.into())?;
        w.gauge(
            "draining",
            "1 if the node is draining for a graceful shutdown, otherwise 0",
            report.draining.into(),
        )?;
        w.single("uptime", "Time since the node started", SECONDS, integer(report.uptime_seconds))?;
        w.gauge("leader", "1 if the node is the Raft leader, otherwise 0", leads.into())?;
        w.gauge("term", "Current Raft term", report.term)?;
        w.gauge("log_last_index", "Index of the last entry in the Raft log", report.last_log)?;
        w.gauge("committed_index", "Highest commit index known to this node", metrics.committed)?;
        w.gauge("applied_index", "Index of the last applied entry", report.applied)?;
        w.gauge("snapshot_index", "Index of the last entry in the newest snapshot", report.snapshot)?;
        w.bytes("log", "Size of the Raft log on disk", report.log_bytes)?;
        w.counter("log_syncs", "Number of fsyncs of the Raft log", log.syncs)?;
        w.counter("log_groups", "Number of group commits written to the Raft log", log.groups)?;
        let members: BTreeSet<u64> =
            facts.members.iter().map(|member| member.id).chain(self.node.standby()).collect();
        w.gauge("members", "Number of cluster members, including learners", members.len() as u64)?;
        w.take_over(&self.node.take_over_status())?;
        let help = "Voters that can still fail or stop before the cluster loses its quorum";
        w.gauge("failures_tolerated", help, metrics.failures_tolerated)?;
        w.counter(
            "log_lines_dropped",
            "Log lines dropped because standard error was blocked or closed",
            LOG_LINES_DROPPED.load(Relaxed),
        )?;
        let help = "Clock skew: how far a voter's wall clock is ahead of cluster time, as seen by this node";
        let clock = |(&node, &ms): (&u64, &i64)| ([("node", node)], ConstGauge::new(ms as f64 / 1000.0));
        w.family("clock_ahead", help, SECONDS, metrics.clocks_ahead_ms.iter().map(clock))?;

        w.gauge("keys", "Number of keys in all databases", report.keys)?;
        w.bytes("data", "Accounted size of the dataset", report.memory_bytes)?;
        w.counter("expired_keys", "Expired keys removed", facts.expired_keys)?;
        w.counter("evicted_keys", "Keys evicted at maxmemory or the memory ceiling", facts.evicted_keys)?;
        let is_cache = self.node.context().tunables().maxmemory_policy().starts_with("allkeys-");
        let help = "1 if maxmemory-policy may evict any key, otherwise 0";
        w.gauge("all_keys_evictable", help, is_cache.into())?;
        if let Some(memory) = self.hooks.allocator.and_then(|allocator| (allocator.stats)()) {
            w.bytes("memory_allocated", "Memory allocated on the heap", memory.allocated_bytes)?;
            w.bytes("memory_resident", "Resident set size (RSS) of the process", memory.resident_bytes)?;
        }

        w.gauge("clients", "Open client connections", report.clients)?;
        w.counter("connections", "Client connections accepted", stats.connections.load(Relaxed))?;
        w.counter(
            "connections_rejected",
            "Client connections rejected",
            stats.connections_rejected.load(Relaxed),
        )?;
        w.counter("commands", "Commands executed for clients", metrics.commands)?;
        w.counter("error_replies", "Error replies sent to clients", metrics.error_replies)?;
        let help = "Failed requests, rejected connections and other incidents of this node's clients";
        let incidents = self.node.incidents().into_iter();
        let incidents = incidents.map(|(kind, all)| ([("kind", kind.name())], ConstCounter::new(all.total)));
        w.family("client_incidents", help, None, incidents)?;
        let help =
            "Requests of applications by outcome; failures exclude slow probes, and are capped per client";
        let outcomes = self.node.outcomes();
        let outcomes = [("succeeded", outcomes.succeeded_total), ("failed", outcomes.weight_total)];
        let outcomes = outcomes.map(|(outcome, total)| ([("outcome", outcome)], ConstCounter::new(total)));
        w.family("request_outcomes", help, None, outcomes)?;
        w.counter("applied_writes", "Write commands applied from the log", self.node.applied_writes())?;
        w.gauge(
            "batches_in_flight",
            "Write batches submitted to the leader and not yet applied on this node",
            pipeline.open as u64,
        )?;
        w.gauge("groups_waiting", "Request groups queued for a write batch", pipeline.waiting as u64)?;
        w.bytes("waiting", "Size of the requests queued for a write batch", pipeline.waiting_bytes as u64)?;
        w.counter(
            "unsupported_commands",
            "Calls of Redis commands that Quorate does not support",
            metrics.unsupported_commands.values().sum(),
        )?;
        w.health(&metrics, &facts.cluster_text())?;
        w.durability(self.node.durability())?;
        if let Some(archiver) = &self.archiver {
            w.archive(&archiver.status(), archiver.totals(), self.node.cluster_time_ms())?;
        }
        let help = "1 if this node's declared file is valid and the cluster matches it, otherwise 0; also 0 for \
                    any other file that the node cannot load";
        let files = self.node.declared_files_in_sync().into_iter();
        let files = files.chain(self.unusable.settings().into_iter().map(|setting| (setting, false)));
        let files = files.map(|(setting, is_in_sync)| ([("setting", setting)], integer(is_in_sync.into())));
        w.family("declared_file_in_sync", help, None, files)?;
        self.encode_tls(&mut w)
    }
}

impl LocalNode {
    /// Encodes nothing if no port uses TLS.
    #[expect(
        clippy::disallowed_methods,
        reason = "certificates expire by the wall clock; no data depends on it"
    )]
    fn encode_tls(&self, w: &mut Writer<'_>) -> fmt::Result {
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
        let expiries = self.tls.iter().flat_map(|one| {
            // The first word is enough: `admin API`.
            let name = one.name().split(' ').next().unwrap_or_default();
            let validity = one.validity();
            [("own", validity.own), ("ca", validity.ca)].into_iter().filter_map(move |(whose, end)| {
                Some(([("of", name), ("certificate", whose)], ConstGauge::new(end?.saturating_sub(now))))
            })
        });
        let help = "Time until the earliest expiry of the certificates in use; negative once expired";
        w.family("tls_certificate_expires_in", help, SECONDS, expiries)?;
        let refused = self.tls.iter().flat_map(|one| one.refused());
        let refused = refused.map(|(port, count)| ([("port", port)], ConstCounter::new(count)));
        w.family("tls_handshakes_refused", "Connections rejected during the TLS handshake", None, refused)
    }
}
