//! The state that a node's tasks share.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_raft::{CriticalTasks, NodeId, PeerIdentity, Raft};
use quorate_storage::{DataDir, Disk, SnapshotStore};
use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::apply::divergence::Divergence;
use crate::apply::memory_gate::MemoryGate;
use crate::apply::shared::SharedState;
use crate::clients::blocked::BlockedClients;
use crate::cluster::formation::FormRequest;
use crate::cluster::{Cluster, LocalNode};
use crate::host::clock::SharedClock;
use crate::membership::admin::{Addresses, NodeReport};
use crate::node::lifecycle::{Departure, Lifecycle, Stage};
use crate::node::options::{Extensions, NodeOptions};
use crate::node::runtime::RaftRuntime;
use crate::node::telemetry::Telemetry;
use crate::replication::leader::Leader;
use crate::replication::leader_probe::LeaderProbe;
use crate::replication::peers::Peers;
use crate::replication::progress::Progress;
use crate::replication::read_index::{ReadIndexQueue, ReadIndexSource};
use crate::requests::batcher::Batcher;
use crate::session::ServerContext;

/// How long Raft may take to shut down before the log is closed under it.
const RAFT_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) struct Inner {
    pub(crate) options: NodeOptions,
    pub(crate) extensions: Extensions,
    pub(crate) clock: Arc<SharedClock>,
    pub(crate) peers: Peers,
    pub(crate) context: Arc<ServerContext>,
    pub(crate) shared: Arc<SharedState>,
    pub(crate) blocked_clients: Arc<BlockedClients>,
    pub(crate) divergence: Arc<Divergence>,
    pub(crate) progress: Progress,
    pub(crate) telemetry: Telemetry,
    pub(crate) last_copy: super::last_copy::LastCopy,
    pub(crate) relayed_files: super::cluster_log::RelayedFiles,
    /// Redis' `run_id`: 40 hexadecimal digits, new at every start.
    pub(crate) run_id: String,
    /// The data directory, once startup has created it.
    pub(crate) disk: OnceLock<Arc<dyn Disk>>,
    pub(crate) running: OnceLock<Running>,
    pub(crate) form: mpsc::Sender<FormRequest>,
    pub(crate) lifecycle: Lifecycle,
    /// The last leader that was reported to a client, or 0.
    pub(crate) last_leader: AtomicU64,
    /// In a simulation, nothing may depend on the real host or process.
    pub(crate) is_simulated: bool,
    pub(crate) started: Instant,
    pub(crate) allocated_bytes: OnceLock<Box<dyn Fn() -> Option<u64> + Send + Sync>>,
    pub(crate) memory_gate: Arc<MemoryGate>,
    /// The most data that this node can hold, while it is near its memory limit.
    pub(crate) data_bytes_max: watch::Sender<Option<usize>>,
    pub(crate) handle: Handle,
    pub(crate) stop: CancellationToken,
    pub(crate) tasks: TaskTracker,
    /// Spawns the critical tasks.
    pub(crate) critical_tasks: CriticalTasks,
    /// Raft's dedicated runtime, unless it runs on the caller's.
    pub(super) _runtime: Option<RaftRuntime>,
}

/// The parts of a node that exist once it has an identity.
pub(crate) struct Running {
    pub(crate) identity: PeerIdentity,
    pub(crate) raft: Raft,
    pub(crate) context: Arc<ServerContext>,
    pub(crate) shared: Arc<SharedState>,
    pub(crate) batcher: Arc<Batcher>,
    pub(crate) leader: Arc<Leader>,
    pub(crate) read_index: Arc<ReadIndexQueue>,
    pub(crate) source: ReadIndexSource,
    pub(crate) contact: Arc<LeaderProbe>,
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) directory: Mutex<Option<DataDir>>,
}

impl Inner {
    pub(crate) fn report(&self) -> NodeReport {
        let health = self.health();
        let running = self.running.get();
        let metrics = running.map(|running| running.raft.metrics()).unwrap_or_default();
        let index = |id: Option<quorate_raft::LogId>| id.map_or(0, |id| id.index);
        let problems = [health.as_ref().err().map(ToString::to_string), self.last_copy.warning()];
        NodeReport {
            version: env!("CARGO_PKG_VERSION").into(),
            uptime_seconds: self.started.elapsed().as_secs(),
            incarnation: running.map_or(0, |running| running.identity.incarnation),
            term: metrics.term,
            leader: metrics.leader.map(|leader| leader.0),
            last_log: metrics.last_log.unwrap_or(0),
            applied: running.map_or(0, |running| running.shared.applied()),
            snapshot: index(metrics.snapshot),
            first_log: metrics.purged.map_or(0, |id| id.index + 1),
            log_bytes: metrics.log_bytes,
            keys: self.shared.keys(),
            memory_bytes: self.shared.memory_bytes(),
            clients: self.context.clients.len() as u64,
            ready: health.is_ok(),
            trouble: Vec::from_iter(problems.into_iter().flatten()).join("; "),
            draining: self.lifecycle.departure() != Departure::Staying,
            feature_level: self.options.feature_level,
            pid: if self.is_simulated { 0 } else { std::process::id() },
        }
    }

    /// Returns whether this node is known to have been removed from its cluster.
    pub(crate) fn is_removed(&self) -> bool {
        self.lifecycle.stage() == Stage::Removed
    }

    /// See [`Stage::has_caught_up`].
    pub(crate) fn has_caught_up(&self) -> bool {
        self.lifecycle.stage().has_caught_up()
    }

    /// Spawns a task on the node's runtime.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.handle.spawn(task);
    }

    /// Returns the snapshot store while the data directory is open.
    pub(crate) fn snapshots(&self) -> Option<SnapshotStore> {
        let directory = self.running.get()?.directory.lock();
        directory.as_ref().map(|open| open.snapshots.clone())
    }

    /// Reports what startup is waiting for.
    pub(crate) fn report_startup(&self, why: String) {
        if self.lifecycle.set_waiting_for(&why) {
            tracing::info!("{why}");
        }
    }
}

impl Running {
    /// Shuts Raft down. If it is stuck on a full disk, closes the log to unblock it.
    pub(crate) async fn shut_down_raft(&self) {
        let mut ended = std::pin::pin!(self.raft.shutdown());
        if tokio::time::timeout(RAFT_SHUTDOWN_TIMEOUT, &mut ended).await.is_ok() {
            return;
        }
        let log = self.directory.lock().as_ref().map(|open| open.log.clone());
        if let Some(log) = log {
            // An error is expected: Raft is stuck because some writes did not become durable.
            let _full = tokio::task::spawn_blocking(move || log.close()).await;
        }
        ended.await;
    }

    /// Returns whether the log has ever had an entry, or a snapshot stands in for it.
    pub(crate) fn has_log(&self) -> bool {
        let has_data = |open: &DataDir| open.log.state().last.is_some() || !open.snapshots.list().is_empty();
        self.directory.lock().as_ref().is_some_and(has_data)
    }
}

impl LocalNode for Inner {
    fn report(&self) -> NodeReport {
        Inner::report(self)
    }

    fn clocks_ahead(&self) -> BTreeMap<NodeId, i64> {
        Inner::clocks_ahead(self)
    }

    fn is_apply_paused(&self) -> bool {
        self.context.memory.pauses.is_paused()
    }

    fn drain(&self, on: bool) -> bool {
        self.lifecycle.set_draining(on)
    }

    fn announced(&self) -> &Addresses {
        &self.options.announce
    }

    fn feature_level(&self) -> u32 {
        self.options.feature_level
    }
}
