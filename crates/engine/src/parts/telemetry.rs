//! Assembles [`NodeMetrics`] from the counters of all layers, and samples what has no counter: the disk, and the
//! window of recent latencies.
//!
//! Invariant: taking the metrics does no I/O and never waits for the state lock, so it works on a stalled node.

mod history;
mod lost_writes;
mod peers;
mod reports;
mod shutdowns;

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_raft::{Instruments, NodeId};
use quorate_storage::{DiskProbe, LatencyHistogram};
use tokio::time::Instant;

use self::history::History;
use self::lost_writes::LostWrites;
use self::peers::PeerTable;
use self::reports::Sections;
use self::shutdowns::Shutdowns;
use super::{Common, Lifecycle, NodeConfig, Replication, ReplicationCell, Status, Storage, Tasks};
use crate::cluster::LocalNode;
use crate::host::clock::SharedClock;
use crate::host::process;
use crate::membership::sites;
use crate::metrics::{DiskMetrics, EventKind, Histogram, Latencies, MemoryMetrics, NodeMetrics};
use crate::replication::peers::Peers;
use crate::session::ServerContext;

/// How often the disk and the latencies are sampled.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);
/// The recent latencies are those since the oldest of this many samples.
const WINDOW_SAMPLES: usize = 5;
/// An fsync that takes this long can stall the node.
const SLOW_FSYNC_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) struct Telemetry {
    records: Records,
    config: Arc<NodeConfig>,
    clock: Arc<SharedClock>,
    context: Arc<ServerContext>,
    peers: Peers,
    lifecycle: Arc<Lifecycle>,
    storage: Arc<Storage>,
    replication: ReplicationCell,
    status: Arc<Status>,
}

/// What a node records only for monitoring.
#[derive(Default)]
struct Records {
    peers: Mutex<PeerTable>,
    shutdowns: Shutdowns,
    lost_writes: LostWrites,
    history: Mutex<History>,
    sections: Sections,
    window: Mutex<VecDeque<Latencies>>,
    /// The size of the data volume and its free space.
    space: Mutex<Option<(u64, u64)>>,
    probes: LatencyHistogram,
    probe_started: Mutex<Option<Instant>>,
}

impl Telemetry {
    pub(crate) fn new(
        common: &Common,
        lifecycle: &Arc<Lifecycle>,
        storage: &Arc<Storage>,
        replication: &ReplicationCell,
        status: &Arc<Status>,
    ) -> Telemetry {
        Telemetry {
            records: Records::default(),
            config: common.config.clone(),
            clock: common.clock.clone(),
            context: common.context.clone(),
            peers: common.peers.clone(),
            lifecycle: lifecycle.clone(),
            storage: storage.clone(),
            replication: replication.clone(),
            status: status.clone(),
        }
    }

    pub(crate) fn start(self: &Arc<Self>, tasks: &Tasks) {
        // An injected disk is not probed.
        let (this, probe) = (self.clone(), self.storage.new_probe().filter(|_| self.config.disk.is_none()));
        tasks.spawn(async move {
            tokio::join!(history::watch(&this), slide_window(&this), probe_disk(&this, probe))
        });
    }

    /// Starts logging possible losses of writes, and adding them to the recent events.
    pub(crate) fn start_loss_warnings(self: &Arc<Self>, tasks: &Tasks, replication: Arc<Replication>) {
        let this = self.clone();
        tasks.spawn(async move { replication.warn_of_losses(|time_ms| this.record_loss(time_ms)).await });
    }

    pub(crate) fn metrics(&self) -> NodeMetrics {
        let (records, stats) = (&self.records, self.context.stats.settle());
        let earlier = records.window.lock().front().cloned().unwrap_or_default();
        let latency = self.latencies();
        let unsupported = stats.used().filter(|stats| !stats.command.is_supported());
        let (blocked_clients, subscribers) = self.context.clients.count_blocked_and_subscribed();
        let measured = &self.context.memory.measured;
        let (used_bytes, limit_bytes) =
            (measured.used_bytes.load(Relaxed), measured.limit_bytes.load(Relaxed));
        let resident = if self.config.is_simulated() { 0 } else { process::resident_bytes() };
        let parts = self.context.memory_parts(self.context.memory.sample(resident));
        let (ceiling_bytes, maxmemory_bytes) = self.context.data_limits();
        let mut metrics = NodeMetrics {
            time_ms: self.time_ms(),
            report: self.status.report(),
            election_ms: millis(self.config.election),
            clocks_ahead_ms: self.status.clocks_ahead(),
            recent: latency.since(&earlier),
            latency,
            fsync_pending_ms: records.probe_started.lock().map_or(0, |at| millis(at.elapsed())),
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
            missing_file: self.storage.missing_file(),
            ..NodeMetrics::default()
        };
        records.history.lock().copy_to(&mut metrics);
        if let Some(replication) = self.replication.get() {
            self.add_cluster_view(replication, &mut metrics);
        }
        metrics
    }

    fn add_cluster_view(&self, replication: &Replication, metrics: &mut NodeMetrics) {
        let (me, raft, members) =
            (replication.identity().node, replication.raft().metrics(), replication.raft().members());
        let voters = members.voter_ids();
        let is_reachable = |node: &&NodeId| **node == me || self.peers.is_alive(**node);
        let is_healthy = |node: &&NodeId| match **node {
            node if node == me => metrics.report.ready,
            node => self.peers.is_replicating(node) && self.peers.is_ready(node),
        };
        let healthy = voters.iter().filter(is_healthy).count();
        metrics.node = me.0;
        metrics.last_entry = raft.durable.map(|id| (id.leader.term, id.leader.node, id.index));
        metrics.committed = raft.committed.map_or(0, |id| id.index);
        replication.add_lease_reads(metrics);
        metrics.lost_writes = self.records.lost_writes.by_member(|node| members.nodes.contains_key(&node));
        metrics.voter = voters.contains(&me);
        metrics.voters = voters.len() as u64;
        metrics.voters_reachable = voters.iter().filter(is_reachable).count() as u64;
        if let Some(managed) = &self.config.managed {
            (metrics.voters_wanted, metrics.voters_obstacle) =
                (managed.wanted_voters().into(), managed.obstacle());
        }
        metrics.failures_tolerated = healthy.saturating_sub(voters.len() / 2 + 1) as u64;
        metrics.peers = self.records.peers.lock().metrics(Instant::now());
        let standby = sites::standby(&sites::as_reported(members.clone(), |id| self.peers.site(id)));
        for (node, peer) in &mut metrics.peers {
            peer.standby = standby.contains(&NodeId(*node));
            (peer.voter, peer.reachable) =
                (voters.contains(&NodeId(*node)), self.peers.is_alive(NodeId(*node)));
        }
        metrics.disk = self.records.space.lock().map(|(size_bytes, free_bytes)| DiskMetrics {
            size_bytes,
            free_bytes,
            reserved_bytes: replication.raft().instruments().reserved_bytes(),
            full: raft.disk_full,
        });
    }

    fn latencies(&self) -> Latencies {
        let (requests, replication) = (&self.context.requests, self.replication.get());
        let of_raft = |pick: fn(&Instruments) -> &LatencyHistogram| {
            replication
                .map(|replication| Histogram::of(pick(replication.raft().instruments())))
                .unwrap_or_default()
        };
        let log =
            self.storage.if_open(|open| Histogram::of(&open.log.metrics().sync_time)).unwrap_or_default();
        Latencies {
            commands: requests.by_class(),
            commit: Histogram::of(&requests.commit),
            fsync: log.plus(&Histogram::of(&self.records.probes)),
            apply: of_raft(|raft| &raft.apply),
            read_index: replication.map(|replication| replication.read_index_latency()).unwrap_or_default(),
            snapshot_write: of_raft(|raft| &raft.snapshot_write),
            snapshot_install: of_raft(|raft| &raft.snapshot_install),
            round_trip: self.records.peers.lock().round_trips(),
        }
    }

    /// Returns cluster time, or the wall clock until that is known.
    pub(crate) fn time_ms(&self) -> i64 {
        self.replication.get().map_or_else(|| self.clock.wall().0, |replication| replication.time_ms())
    }

    /// Adds a loss report to the recent events.
    fn record_loss(&self, time_ms: i64) {
        self.records.history.lock().record(time_ms, EventKind::WriteLoss, NodeId(0), 0);
    }

    /// Adds a change of a member to the recent events.
    pub(crate) fn record_event(&self, kind: EventKind, node: NodeId) {
        let term =
            self.replication.get().map_or(0, |replication| replication.raft().leadership().borrow().term);
        let time_ms = self.time_ms();
        self.records.history.lock().record(time_ms, kind, node, term);
    }

    /// Returns whether the recent fsyncs, or the one that is running, take long enough to stall the node.
    pub(super) fn is_disk_slow(&self) -> bool {
        let window = self.records.window.lock();
        let recent = window.front().zip(window.back()).map(|(first, last)| last.fsync.since(&first.fsync));
        let times = [
            recent.and_then(|recent| recent.mean()),
            self.records.probe_started.lock().map(|at| at.elapsed()),
        ];
        times.into_iter().flatten().any(|time| time >= SLOW_FSYNC_TIMEOUT)
    }
}

async fn slide_window(telemetry: &Telemetry) {
    let mut rounds = telemetry.peers.transport().ticker().every(SAMPLE_INTERVAL);
    let mut last = Instant::now();
    loop {
        rounds.tick().await;
        telemetry.context.clients.incidents.advance();
        telemetry.context.clients.outcomes.advance();
        telemetry.context.key_sampler.advance(std::mem::replace(&mut last, Instant::now()).elapsed());
        let sample = telemetry.latencies();
        let mut window = telemetry.records.window.lock();
        if window.len() == WINDOW_SAMPLES {
            window.pop_front();
        }
        window.push_back(sample);
    }
}

/// Measures the free space. If the log has completed no fsync since the last round, because it is idle or its disk
/// hangs, it also times one of its own.
async fn probe_disk(telemetry: &Telemetry, probe: Option<DiskProbe>) {
    let Some(mut probe) = probe else { return };
    let (records, mut last_syncs) = (&telemetry.records, None);
    let mut rounds = telemetry.peers.transport().ticker().every(SAMPLE_INTERVAL);
    loop {
        rounds.tick().await;
        let syncs = telemetry.storage.if_open(|open| open.log.metrics().syncs.load(Relaxed));
        let is_idle = std::mem::replace(&mut last_syncs, syncs) == syncs;
        // On a network file system, the query of the free space can hang too.
        *records.probe_started.lock() = Some(Instant::now());
        let measuring = tokio::task::spawn_blocking(move || {
            // A full or failed disk is reported by the log, which cannot do without it.
            let (space, fsync) = (probe.space().ok(), is_idle.then(|| probe.fsync().ok()).flatten());
            (probe, space, fsync)
        });
        let Ok((returned, space, fsync)) = measuring.await else { return };
        probe = returned;
        *records.probe_started.lock() = None;
        *records.space.lock() = space;
        if let Some(took) = fsync {
            records.probes.record(took);
        }
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
