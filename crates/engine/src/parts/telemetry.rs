//! Assembles [`NodeMetrics`] from the counters of all layers, and samples what has no counter: the disk, and the
//! window of recent latencies.
//!
//! Invariant: taking the metrics does no I/O and never waits for the state lock, so it works on a stalled node.

mod history;
mod peers;
mod reports;
mod shutdowns;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_raft::{Instruments, NodeId};
use quorate_storage::{Disk, DiskProbe, LatencyHistogram, LogMetrics};
use tokio::time::Instant;

use self::history::History;
use self::peers::PeerTable;
use self::reports::Sections;
pub(crate) use self::reports::serve_report;
use self::shutdowns::Shutdowns;
use crate::host::process;
use crate::metrics::{
    DiskMetrics, EventKind, Histogram, IncidentKind, Incidents, Latencies, MemoryMetrics, NodeMetrics,
};
use crate::node::{Inner, Node, Running};

/// How often the disk and the latencies are sampled.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);
/// The recent latencies are those since the oldest of this many samples.
const WINDOW_SAMPLES: usize = 5;
/// An fsync that takes this long can stall the node.
const SLOW_FSYNC_TIMEOUT: Duration = Duration::from_secs(1);

/// What a node records only for monitoring.
#[derive(Default)]
pub(crate) struct Telemetry {
    pub(crate) peers: Mutex<PeerTable>,
    pub(crate) shutdowns: Shutdowns,
    history: Mutex<History>,
    sections: Sections,
    window: Mutex<VecDeque<Latencies>>,
    /// The size of the data volume and its free space.
    space: Mutex<Option<(u64, u64)>>,
    probes: LatencyHistogram,
    probe_started: Mutex<Option<Instant>>,
}

impl Telemetry {
    /// Returns whether the recent fsyncs, or the one that is running, take long enough to stall the node.
    pub(crate) fn is_disk_slow(&self) -> bool {
        let window = self.window.lock();
        let recent = window.front().zip(window.back()).map(|(first, last)| last.fsync.since(&first.fsync));
        let times =
            [recent.and_then(|recent| recent.mean()), self.probe_started.lock().map(|at| at.elapsed())];
        times.into_iter().flatten().any(|time| time >= SLOW_FSYNC_TIMEOUT)
    }
}

impl Node {
    /// Returns this node's metrics, without contacting other nodes.
    pub fn metrics(&self) -> NodeMetrics {
        self.inner.metrics()
    }

    /// Returns what has recently gone wrong for this node's clients.
    pub fn incidents(&self) -> BTreeMap<IncidentKind, Incidents> {
        self.inner.context.clients.incidents.summary()
    }

    /// Returns how the requests of this node's clients have ended.
    pub fn outcomes(&self) -> crate::metrics::Outcomes {
        self.inner.context.clients.outcomes.summary()
    }

    /// Returns the lowest memory limit of this node. The one in its metrics is the one that is closest to being reached.
    pub fn memory_limit(&self) -> Option<u64> {
        self.inner.context.memory.limit()
    }

    /// Counts this node's connections by their host and name.
    pub fn connections_by_source(&self) -> BTreeMap<String, u64> {
        let mut counts = BTreeMap::new();
        for client in self.inner.context.clients.all() {
            *counts.entry(client.source()).or_default() += 1;
        }
        counts
    }
}

impl Inner {
    pub(crate) fn metrics(&self) -> NodeMetrics {
        let (telemetry, stats) = (&self.telemetry, &self.context.stats);
        let earlier = telemetry.window.lock().front().cloned().unwrap_or_default();
        let latency = self.latencies();
        let unsupported = stats.used().filter(|stats| !stats.command.is_supported());
        let (blocked_clients, subscribers) = self.context.clients.count_blocked_and_subscribed();
        let measured = &self.context.memory.measured;
        let (used_bytes, limit_bytes) =
            (measured.used_bytes.load(Relaxed), measured.limit_bytes.load(Relaxed));
        let resident = if self.is_simulated { 0 } else { process::resident_bytes() };
        let parts = self.context.memory_parts(self.context.memory.sample(resident));
        let (ceiling_bytes, maxmemory_bytes) = self.context.data_limits();
        let mut metrics = NodeMetrics {
            time_ms: self.time_ms(),
            report: self.report(),
            election_ms: millis(self.options.election),
            clocks_ahead_ms: self.clocks_ahead().into_iter().map(|(node, ahead)| (node.0, ahead)).collect(),
            recent: latency.since(&earlier),
            latency,
            fsync_pending_ms: telemetry.probe_started.lock().map_or(0, |at| millis(at.elapsed())),
            memory: MemoryMetrics { used_bytes, limit_bytes, ceiling_bytes, maxmemory_bytes, parts },
            commands: stats.commands_processed.load(Relaxed),
            error_replies: stats.error_replies(),
            unsupported_commands: unsupported
                .map(|stats| (stats.command.full_name(), stats.rejected.load(Relaxed)))
                .collect(),
            script_aborts: self.context.requests.script_aborts.load(Relaxed),
            blocked_clients,
            subscribers,
            apply_paused: self.context.memory.pauses.is_paused(),
            missing_file: self.last_copy.missing_file(),
            ..NodeMetrics::default()
        };
        telemetry.history.lock().copy_to(&mut metrics);
        if let Some(running) = self.running.get() {
            self.add_cluster_view(running, &mut metrics);
        }
        metrics
    }

    fn add_cluster_view(&self, running: &Running, metrics: &mut NodeMetrics) {
        let (me, raft, members) = (running.identity.node, running.raft.metrics(), running.raft.members());
        let voters = members.voter_ids();
        let is_reachable = |node: &&NodeId| **node == me || self.peers.is_alive(**node);
        let is_healthy = |node: &&NodeId| match **node {
            node if node == me => metrics.report.ready,
            node => self.peers.is_replicating(node) && self.peers.is_ready(node),
        };
        let healthy = voters.iter().filter(is_healthy).count();
        metrics.node = me.0;
        metrics.committed = raft.committed.map_or(0, |id| id.index);
        metrics.lease_reads_local = running.source.lease_reads.local.load(Relaxed);
        metrics.lease_reads_fallback = running.source.lease_reads.fallback.load(Relaxed);
        metrics.lost_writes = self.last_copy.lost_writes(|node| members.nodes.contains_key(&node));
        metrics.voter = voters.contains(&me);
        metrics.voters = voters.len() as u64;
        metrics.voters_reachable = voters.iter().filter(is_reachable).count() as u64;
        if let Some(managed) = &self.extensions.managed {
            (metrics.voters_wanted, metrics.voters_obstacle) =
                (managed.wanted_voters().into(), managed.obstacle());
        }
        metrics.failures_tolerated = healthy.saturating_sub(voters.len() / 2 + 1) as u64;
        metrics.peers = self.telemetry.peers.lock().metrics(Instant::now());
        for (node, peer) in &mut metrics.peers {
            (peer.voter, peer.reachable) =
                (voters.contains(&NodeId(*node)), self.peers.is_alive(NodeId(*node)));
        }
        metrics.disk = self.telemetry.space.lock().map(|(size_bytes, free_bytes)| DiskMetrics {
            size_bytes,
            free_bytes,
            reserved_bytes: running.raft.instruments().reserved_bytes(),
            full: raft.disk_full,
        });
    }

    fn latencies(&self) -> Latencies {
        let (requests, running) = (&self.context.requests, self.running.get());
        let of_raft = |pick: fn(&Instruments) -> &LatencyHistogram| {
            running.map(|running| Histogram::of(pick(running.raft.instruments()))).unwrap_or_default()
        };
        let log = self.log_metrics().map(|log| Histogram::of(&log.sync_time)).unwrap_or_default();
        Latencies {
            commands: requests.by_class(),
            commit: Histogram::of(&requests.commit),
            fsync: log.plus(&Histogram::of(&self.telemetry.probes)),
            apply: of_raft(|raft| &raft.apply),
            read_index: running.map(|running| Histogram::of(&running.read_index.latency)).unwrap_or_default(),
            snapshot_write: of_raft(|raft| &raft.snapshot_write),
            snapshot_install: of_raft(|raft| &raft.snapshot_install),
            round_trip: self.telemetry.peers.lock().round_trips(),
        }
    }

    /// Returns the log's counters while the data directory is open.
    pub(crate) fn log_metrics(&self) -> Option<Arc<LogMetrics>> {
        self.running.get()?.directory.lock().as_ref().map(|open| open.log.metrics())
    }

    /// Returns cluster time, or the wall clock until that is known.
    pub(super) fn time_ms(&self) -> i64 {
        let known = self.running.get().and_then(|running| running.leader.time.now());
        known.unwrap_or_else(|| self.clock.wall()).0
    }

    /// Adds a loss report to the recent events.
    pub(super) fn record_loss(&self, time_ms: i64) {
        self.telemetry.history.lock().record(time_ms, EventKind::WriteLoss, NodeId(0), 0);
    }

    /// Adds a change of a member to the recent events.
    pub(crate) fn record_event(&self, kind: EventKind, node: NodeId) {
        let term = self.running.get().map_or(0, |running| running.raft.leadership().borrow().term);
        let time_ms = self.time_ms();
        self.telemetry.history.lock().record(time_ms, kind, node, term);
    }
}

/// Runs until the node stops. `disk` is the real data directory; an injected disk is not probed.
pub(crate) async fn run(inner: Arc<Inner>, disk: Option<Arc<dyn Disk>>) {
    let tasks =
        async { tokio::join!(history::watch(&inner), slide_window(&inner), probe_disk(&inner, disk)) };
    inner.stop.run_until_cancelled(tasks).await;
}

async fn slide_window(inner: &Inner) {
    let mut rounds = inner.peers.transport().ticker().every(SAMPLE_INTERVAL);
    let mut last = Instant::now();
    loop {
        rounds.tick().await;
        inner.context.clients.incidents.advance();
        inner.context.clients.outcomes.advance();
        inner.context.key_sampler.advance(std::mem::replace(&mut last, Instant::now()).elapsed());
        let sample = inner.latencies();
        let mut window = inner.telemetry.window.lock();
        if window.len() == WINDOW_SAMPLES {
            window.pop_front();
        }
        window.push_back(sample);
    }
}

/// Measures the free space. If the log has completed no fsync since the last round, because it is idle or its disk
/// hangs, it also times one of its own.
async fn probe_disk(inner: &Inner, disk: Option<Arc<dyn Disk>>) {
    let Some(mut probe) = disk.map(DiskProbe::new) else { return };
    let (telemetry, mut last_syncs) = (&inner.telemetry, None);
    let mut rounds = inner.peers.transport().ticker().every(SAMPLE_INTERVAL);
    loop {
        rounds.tick().await;
        let syncs = inner.log_metrics().map(|log| log.syncs.load(Relaxed));
        let is_idle = std::mem::replace(&mut last_syncs, syncs) == syncs;
        // On a network file system, the query of the free space can hang too.
        *telemetry.probe_started.lock() = Some(Instant::now());
        let measuring = tokio::task::spawn_blocking(move || {
            // A full or failed disk is reported by the log, which cannot do without it.
            let (space, fsync) = (probe.space().ok(), is_idle.then(|| probe.fsync().ok()).flatten());
            (probe, space, fsync)
        });
        let Ok((returned, space, fsync)) = measuring.await else { return };
        probe = returned;
        *telemetry.probe_started.lock() = None;
        *telemetry.space.lock() = space;
        if let Some(took) = fsync {
            telemetry.probes.record(took);
        }
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
