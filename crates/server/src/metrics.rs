//! The `/metrics` endpoint, in the Prometheus (OpenMetrics) text format.
//!
//! Each scrape reads the node's existing counters and histograms. `admin::exposition` derives the classic format.

mod archive;
mod health;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::SystemTime;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric, text};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::{Registry, Unit};
use quorate_engine::Node;
use quorate_engine::metrics::{IncidentKind, Incidents, Outcomes};
use quorate_engine::session::Backend;
use quorate_tls::Reload;

use crate::Hooks;
use crate::archiver::Archiver;

/// Log lines that the process could not write, counted by its `tracing` subscriber. Global, like the subscriber.
pub static LOG_LINES_DROPPED: AtomicU64 = AtomicU64::new(0);

/// The text of one scrape.
pub(crate) fn text(
    node: &Node,
    hooks: &Hooks,
    tls: &[Arc<dyn Reload>],
    archiver: Option<Arc<Archiver>>,
) -> String {
    let mut registry = Registry::with_prefix("quorate");
    registry.register_collector(Box::new(Scrape {
        node: node.clone(),
        hooks: hooks.clone(),
        tls: tls.to_vec(),
        archiver,
    }));
    let mut out = String::new();
    // Encoding fails only for a malformed metric name, which the tests would catch.
    if text::encode(&mut out, &registry).is_err() {
        out.clear();
    }
    out
}

struct Scrape {
    node: Node,
    hooks: Hooks,
    tls: Vec<Arc<dyn Reload>>,
    archiver: Option<Arc<Archiver>>,
}

impl fmt::Debug for Scrape {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Scrape").finish_non_exhaustive()
    }
}

struct Writer<'a>(DescriptorEncoder<'a>);

impl Writer<'_> {
    fn gauge(&mut self, name: &str, help: &str, unit: Option<&Unit>, value: u64) -> fmt::Result {
        let gauge = ConstGauge::new(i64::try_from(value).unwrap_or(i64::MAX));
        let encoder = self.0.encode_descriptor(name, help, unit, gauge.metric_type())?;
        gauge.encode(encoder)
    }

    fn counter(&mut self, name: &str, help: &str, value: u64) -> fmt::Result {
        let counter = ConstCounter::new(value);
        let encoder = self.0.encode_descriptor(name, help, None, counter.metric_type())?;
        counter.encode(encoder)
    }
}

impl Collector for Scrape {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let mut w = Writer(encoder);
        let metrics = self.node.metrics();
        let report = &metrics.report;
        let facts = self.node.facts();
        let pipeline = self.node.pipeline_gauges();
        let log = self.node.log_stats();
        let stats = &self.node.context().stats;
        let leads = facts.leader == Some(facts.node) && facts.node != 0;

        w.gauge("ready", "1 if the node is ready to serve clients, otherwise 0", None, report.ready.into())?;
        w.gauge(
            "draining",
            "1 if the node is draining for a graceful shutdown, otherwise 0",
            None,
            report.draining.into(),
        )?;
        w.gauge("uptime", "Time since the node started", Some(&Unit::Seconds), report.uptime_seconds)?;
        w.gauge("leader", "1 if the node is the Raft leader, otherwise 0", None, leads.into())?;
        w.gauge("term", "Current Raft term", None, report.term)?;
        w.gauge("log_last_index", "Index of the last entry in the Raft log", None, report.last_log)?;
        w.gauge("committed_index", "Highest commit index known to this node", None, metrics.committed)?;
        w.gauge("applied_index", "Index of the last applied entry", None, report.applied)?;
        w.gauge("snapshot_index", "Index of the last entry in the newest snapshot", None, report.snapshot)?;
        w.gauge("log", "Size of the Raft log on disk", Some(&Unit::Bytes), report.log_bytes)?;
        w.counter("log_syncs", "Number of fsyncs of the Raft log", log.syncs)?;
        w.counter("log_groups", "Number of group commits written to the Raft log", log.groups)?;
        w.gauge(
            "members",
            "Number of cluster members, including learners",
            None,
            facts.members.len() as u64,
        )?;
        let help = "Voters that can still fail or stop before the cluster loses its quorum";
        w.gauge("failures_tolerated", help, None, metrics.failures_tolerated)?;
        w.counter(
            "log_lines_dropped",
            "Log lines dropped because standard error was blocked or closed",
            LOG_LINES_DROPPED.load(Relaxed),
        )?;
        encode_clocks(&metrics.clocks_ahead_ms, &mut w)?;

        w.gauge("keys", "Number of keys in all databases", None, report.keys)?;
        w.gauge("data", "Accounted size of the dataset", Some(&Unit::Bytes), report.memory_bytes)?;
        w.counter("expired_keys", "Expired keys removed", facts.expired_keys)?;
        w.counter("evicted_keys", "Keys evicted at maxmemory or the memory ceiling", facts.evicted_keys)?;
        if let Some(memory) = self.hooks.allocator.and_then(|allocator| (allocator.stats)()) {
            w.gauge(
                "memory_allocated",
                "Memory allocated on the heap",
                Some(&Unit::Bytes),
                memory.allocated_bytes,
            )?;
            w.gauge(
                "memory_resident",
                "Resident set size (RSS) of the process",
                Some(&Unit::Bytes),
                memory.resident_bytes,
            )?;
        }

        w.gauge("clients", "Open client connections", None, report.clients)?;
        w.counter("connections", "Client connections accepted", stats.connections.load(Relaxed))?;
        w.counter(
            "connections_rejected",
            "Client connections rejected",
            stats.connections_rejected.load(Relaxed),
        )?;
        w.counter("commands", "Commands executed for clients", metrics.commands)?;
        w.counter("error_replies", "Error replies sent to clients", metrics.error_replies)?;
        encode_incidents(&self.node.incidents(), &mut w)?;
        encode_outcomes(&self.node.outcomes(), &mut w)?;
        w.counter("applied_writes", "Write commands applied from the log", self.node.applied_writes())?;
        w.gauge(
            "batches_in_flight",
            "Write batches submitted to the leader and not yet applied on this node",
            None,
            pipeline.open as u64,
        )?;
        w.gauge("groups_waiting", "Request groups queued for a write batch", None, pipeline.waiting as u64)?;
        w.gauge(
            "waiting",
            "Size of the requests queued for a write batch",
            Some(&Unit::Bytes),
            pipeline.waiting_bytes as u64,
        )?;
        w.counter(
            "unsupported_commands",
            "Calls of Redis commands that Quorate does not support",
            metrics.unsupported_commands.values().sum(),
        )?;
        w.health(&metrics, &facts.cluster)?;
        w.durability(self.node.durability())?;
        if let Some(archiver) = &self.archiver {
            w.archive(&archiver.status(), archiver.totals(), self.node.cluster_time_ms())?;
        }
        encode_declared_files(&self.node.declared_files_in_sync(), &mut w)?;
        self.encode_tls(&mut w)
    }
}

fn encode_declared_files(files: &[(&'static str, bool)], w: &mut Writer<'_>) -> fmt::Result {
    if files.is_empty() {
        return Ok(());
    }
    let help = "1 if this node's declared file is valid and the cluster matches it, otherwise 0";
    let mut family = w.0.encode_descriptor("declared_file_in_sync", help, None, MetricType::Gauge)?;
    for &(setting, is_in_sync) in files {
        ConstGauge::new(i64::from(is_in_sync)).encode(family.encode_family(&[("setting", setting)])?)?;
    }
    Ok(())
}

fn encode_incidents(incidents: &BTreeMap<IncidentKind, Incidents>, w: &mut Writer<'_>) -> fmt::Result {
    let help = "Failed requests, rejected connections and other incidents of this node's clients";
    let mut family = w.0.encode_descriptor("client_incidents", help, None, MetricType::Counter)?;
    for (kind, all) in incidents {
        ConstCounter::new(all.total).encode(family.encode_family(&[("kind", kind.name())])?)?;
    }
    Ok(())
}

fn encode_outcomes(outcomes: &Outcomes, w: &mut Writer<'_>) -> fmt::Result {
    let help = "Requests of applications by outcome; the failures of one client count up to 10 per second";
    let mut family = w.0.encode_descriptor("request_outcomes", help, None, MetricType::Counter)?;
    for (outcome, total) in [("succeeded", outcomes.succeeded_total), ("failed", outcomes.weight_total)] {
        ConstCounter::new(total).encode(family.encode_family(&[("outcome", outcome)])?)?;
    }
    Ok(())
}

fn encode_clocks(clocks: &BTreeMap<u64, i64>, w: &mut Writer<'_>) -> fmt::Result {
    if clocks.is_empty() {
        return Ok(());
    }
    let help = "Clock skew: how far a voter's wall clock is ahead of cluster time, as seen by this node";
    let unit = Some(&Unit::Seconds);
    let mut family = w.0.encode_descriptor("clock_ahead", help, unit, MetricType::Gauge)?;
    for (&node, &ahead_ms) in clocks {
        let ahead = ConstGauge::new(ahead_ms as f64 / 1000.0);
        ahead.encode(family.encode_family(&[("node", node)])?)?;
    }
    Ok(())
}

impl Scrape {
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
            [("own", validity.own), ("ca", validity.ca)]
                .into_iter()
                .filter_map(move |(whose, end)| Some((name, whose, end?.saturating_sub(now))))
        });
        let expiries: Vec<_> = expiries.collect();
        if !expiries.is_empty() {
            let help = "Time until the earliest expiry of the certificates in use; negative once expired";
            let mut family = w.0.encode_descriptor(
                "tls_certificate_expires_in",
                help,
                Some(&Unit::Seconds),
                MetricType::Gauge,
            )?;
            for (name, whose, left) in expiries {
                let labels = [("of", name), ("certificate", whose)];
                ConstGauge::new(left).encode(family.encode_family(&labels)?)?;
            }
        }
        let refused: Vec<_> = self.tls.iter().flat_map(|one| one.refused()).collect();
        if !refused.is_empty() {
            let help = "Connections rejected during the TLS handshake";
            let mut family =
                w.0.encode_descriptor("tls_handshakes_refused", help, None, MetricType::Counter)?;
            for (port, count) in refused {
                ConstCounter::new(count).encode(family.encode_family(&[("port", port)])?)?;
            }
        }
        Ok(())
    }
}
