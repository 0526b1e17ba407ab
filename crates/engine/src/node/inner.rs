//! The wiring of a node: it builds the [parts](crate::parts), and starts their tasks.

use std::sync::{Arc, OnceLock};

use quorate_raft::{Raft, Transport};
use tokio::sync::{mpsc, watch};

use crate::apply::memory_gate::MemoryGate;
use crate::apply::shared::SharedState;
use crate::cluster::{Cluster, addresses};
use crate::host::clock::SharedClock;
use crate::parts::{
    Clients, Lifecycle, LogAccess, Member, Memory, NodeConfig, Replication, ReplicationCell, Status, Storage,
    Supervisor, Tasks, Telemetry,
};
use crate::replication::cluster_clock::ClusterClock;
use crate::replication::health;
use crate::replication::leader::{Leader, Proposal};
use crate::replication::leader_probe::LeaderProbe;
use crate::replication::peers::Peers;
use crate::replication::read_index::{ReadIndexQueue, ReadIndexSource};
use crate::requests::batcher::Batcher;
use crate::session::ServerContext;

/// A struct literal. The fields in parentheses are shared: each is a clone of the variable of its name.
macro_rules! wire {
    ($part:ident($($shared:ident),+) $({ $($own:tt)* })?) => {
        $part { $($shared: $shared.clone(),)+ $($($own)*)? }
    };
}
pub(super) use wire;

pub(crate) struct Inner {
    pub(crate) config: Arc<NodeConfig>,

    // The lower layers, which the parts share.
    pub(crate) clock: Arc<SharedClock>,
    pub(crate) context: Arc<ServerContext>,
    pub(crate) shared: Arc<SharedState>,
    pub(crate) peers: Peers,

    pub(crate) lifecycle: Arc<Lifecycle>,
    pub(crate) storage: Arc<Storage>,
    pub(crate) replication: ReplicationCell,
    pub(crate) memory: Arc<Memory>,
    pub(crate) status: Arc<Status>,
    pub(crate) telemetry: Arc<Telemetry>,
    pub(crate) clients: Arc<Clients>,
    pub(crate) supervisor: Arc<Supervisor>,
    pub(crate) member: Arc<Member>,
    pub(crate) log_access: Arc<LogAccess>,
    pub(crate) tasks: Tasks,
}

impl Inner {
    pub(super) fn new(config: Arc<NodeConfig>, tasks: Tasks, transport: Transport) -> Inner {
        let seeds = &config.seeds;
        let run_id = format!("{:016x}{:016x}{:08x}", seeds(), seeds(), seeds() as u32);
        let context = Arc::new(config.server_context());
        let shared = config.shared_state();
        let clock = Arc::new(SharedClock::of(config.clock.clone()));
        let peers = Peers::new(transport, addresses::advertised(&config.options.announce.peer));

        let lifecycle = Arc::new(Lifecycle::new(shared.clone(), run_id));
        let storage = Arc::new(Storage::new(tasks.clone()));
        let replication = ReplicationCell::default();
        let memory = Arc::new(wire!(Memory(config, context, shared, peers, lifecycle, replication) {
            gate: MemoryGate::new(context.clone()),
            data_bytes_max: watch::Sender::new(None),
        }));
        let status =
            Arc::new(wire!(Status(config, context, shared, peers, lifecycle, storage, replication) {
                allocated_bytes: OnceLock::new(),
            }));
        let telemetry =
            Arc::new(wire!(Telemetry(config, clock, context, peers, storage, replication, status) {
                records: Default::default(),
            }));
        let clients = Arc::new(wire!(Clients(context, shared, peers, lifecycle, tasks) {
            blocked: Arc::default(),
        }));
        let supervisor =
            Arc::new(wire!(Supervisor(peers, lifecycle, storage, replication, telemetry, clients, tasks)));
        let member =
            Arc::new(wire!(Member(config, clock, shared, peers, status, telemetry, supervisor, tasks) {
                divergence: Arc::default(),
            }));
        let log_access = Arc::new(wire!(LogAccess(peers, lifecycle, storage, replication, tasks) {
            relayed_files: Default::default(),
        }));
        wire!(Inner(config, clock, context, shared, peers) {
            lifecycle, storage, replication, memory, status, telemetry, clients, supervisor, member, log_access, tasks,
        })
    }

    /// Starts the tasks that run before the node has an identity.
    pub(super) fn start_tasks(self: &Arc<Self>, startup: impl Future<Output = ()> + Send + 'static) {
        let _guard = self.tasks.handle.enter();
        // This task also keeps the node alive if all of its handles are dropped.
        let inner = self.clone();
        self.tasks.tracker.spawn(async move { inner.supervisor.run().await });
        self.memory.start_monitor(&self.tasks);
        self.clients.start_stall_watch(self.replication.clone(), self.telemetry.clone());
        if self.config.is_embedded {
            self.clients.start_push_delivery();
        }
        self.tasks.critical.spawn_once("start", startup);
    }

    /// Starts the tasks that need Raft. A simulation's history depends on their order.
    pub(super) fn start_with_raft(&self, raft: Raft, batcher: Arc<Batcher>) -> Arc<Replication> {
        let Inner { memory, status, telemetry, clients, supervisor, member, tasks, .. } = self;
        clients.register_with(&raft);
        let (replication, proposals) = self.new_replication(raft, batcher);
        assert!(self.replication.set(replication.clone()).is_ok(), "consensus is started once");

        replication.start_write_path(proposals);
        member.start_reconcilers(replication.cluster.clone());
        replication.start_ledger();
        member.start_monitor(&replication);
        memory.start_reports(tasks, replication.batcher.clone());
        clients.start_reports(&replication);
        status.start_log(tasks);
        clients.start_unblocking(&replication);
        replication.start_read_path();
        replication.start_loss_warnings(telemetry.clone());
        telemetry.start_last_copy_watch(tasks);
        telemetry.start(tasks);
        member.start_address_search();
        clients.start_relay(&replication);
        supervisor.start_raft_watch(&replication);
        replication
    }

    fn new_replication(
        &self,
        raft: Raft,
        batcher: Arc<Batcher>,
    ) -> (Arc<Replication>, mpsc::Receiver<Proposal>) {
        let Inner { config, clock, context, shared, peers, storage, status, tasks, .. } = self;
        let (options, identity) = (&config.options, peers.transport().identity());
        let (leader, proposals) =
            Leader::new(ClusterClock::new(clock.clone(), shared.clock()), peers.clone());
        let source = wire!(ReadIndexSource(shared, peers, raft, leader) {
            wall: clock.clone(),
            lease_unanswered: Arc::default(),
            lease_ends: Arc::default(),
            lease_reads: Arc::default(),
        });
        let cluster = Arc::new(wire!(Cluster(shared, peers, raft, leader, batcher) {
            me: identity.node,
            cluster_id: identity.cluster,
            local: status.weak(),
            priority: config.settings.leader_priority,
            change_lock: tokio::sync::Mutex::new(()),
        }));
        let timeout = health::timeout(options.staleness_max, options.limits.hold, options.election);
        let probe =
            Arc::new(LeaderProbe::new(source.clone(), batcher.clone(), options.staleness_max, timeout));
        let replication = wire!(Replication(config, context, shared, peers, storage, tasks) {
            identity, raft, batcher, leader, source, probe, cluster,
            read_index: ReadIndexQueue::new(options.limits.hold),
            progress: Default::default(),
            last_leader: Default::default(),
        });
        (Arc::new(replication), proposals)
    }
}
