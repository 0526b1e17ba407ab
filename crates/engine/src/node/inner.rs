//! The wiring of a node: it builds the [parts](crate::parts), and starts their tasks.

use std::sync::{Arc, OnceLock};

use quorate_raft::{Raft, Transport};
use tokio::sync::{mpsc, watch};

use crate::apply::memory_gate::MemoryGate;
use crate::apply::shared::SharedState;
use crate::cluster::{Cluster, addresses};
use crate::host::clock::{SharedClock, WallClock};
use crate::node::options::{Extensions, Membership, NodeOptions};
use crate::node::start::Startup;
use crate::parts::{
    Clients, Lifecycle, Member, Memory, Replication, ReplicationCell, Status, Storage, Supervisor, Tasks,
    Telemetry,
};
use crate::replication::cluster_clock::ClusterClock;
use crate::replication::health;
use crate::replication::leader::{Leader, Proposal};
use crate::replication::leader_probe::LeaderProbe;
use crate::replication::peers::Peers;
use crate::replication::read_index::{ReadIndexQueue, ReadIndexSource};
use crate::requests::batcher::Batcher;
use crate::session::ServerContext;

pub(crate) struct Inner {
    pub(crate) options: NodeOptions,
    pub(crate) extensions: Extensions,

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
    pub(crate) tasks: Tasks,
}

impl Inner {
    /// Starts the tasks that run before the node has an identity.
    pub(super) fn start(self: &Arc<Self>, startup: Startup) {
        let _guard = self.tasks.handle.enter();
        // This task also keeps the node alive if all of its handles are dropped.
        let inner = self.clone();
        self.tasks.tracker.spawn(async move { inner.supervisor.run().await });
        self.memory.start_monitor(&self.tasks, self.extensions.holds.is_archived);
        self.clients.start_stall_watch(self.replication.clone(), self.telemetry.clone());
        self.tasks.critical.spawn_once("start", startup.run());
    }

    /// Starts the tasks that need Raft. A simulation's history depends on their order.
    pub(super) fn start_with_raft(
        &self,
        raft: Raft,
        batcher: Arc<Batcher>,
        startup: &Startup,
    ) -> Arc<Replication> {
        let Inner { storage, memory, status, telemetry, clients, supervisor, member, tasks, .. } = self;
        let (seeds, real_disk) =
            (startup.seeds.clone(), storage.disk.get().filter(|_| startup.disk.is_none()));
        let expected_voters = match &self.options.membership {
            Membership::Static { peers, .. } if member.managed.is_none() => peers.keys().copied().collect(),
            Membership::Static { .. } | Membership::Join { .. } => [].into(),
        };
        clients.register_with(&raft);
        let (replication, proposals) = self.new_replication(raft, batcher);
        assert!(self.replication.set(replication.clone()).is_ok(), "consensus is started once");

        replication.start_write_path(proposals, move || seeds());
        member.start_reconcilers(replication.cluster.clone());
        if real_disk.is_some() {
            replication.start_ledger();
        }
        member.start_monitor(&replication);
        memory.start_reports(tasks, replication.batcher.clone());
        clients.start_reports(&replication);
        status.start_log(tasks, expected_voters);
        clients.start_unblocking(&replication);
        replication.start_read_path();
        replication.start_loss_warnings(telemetry.clone());
        telemetry.start_last_copy_watch(tasks);
        telemetry.start(tasks, real_disk.cloned());
        member.start_address_search();
        clients.start_relay(&replication);
        supervisor.start_raft_watch(&replication);
        replication
    }

    pub(super) fn new(
        options: NodeOptions,
        extensions: Extensions,
        tasks: Tasks,
        transport: Transport,
        wall: Box<dyn WallClock>,
        run_id: String,
    ) -> Inner {
        let context =
            Arc::new(ServerContext::new(options.settings.clone()).with_rdb_file(options.rdb_file.clone()));
        if let Some(allocator) = extensions.allocator {
            context.memory.allocator.get_or_init(|| allocator);
            context.set_memory_release(allocator.release);
        }
        let (shared, clock) = (SharedState::new(), Arc::new(SharedClock::new(wall)));
        let peers = Peers::new(transport, addresses::advertised(&options.announce.peer));
        let lifecycle = Arc::new(Lifecycle::new(shared.clone(), run_id));
        let (storage, replication) = (Arc::new(Storage::new(tasks.clone())), ReplicationCell::default());
        let memory = Arc::new(Memory {
            process_memory_max: options.process_memory_max,
            is_simulated: tasks.is_simulated,
            gate: MemoryGate::new(context.clone()),
            data_bytes_max: watch::Sender::new(None),
            allocated_bytes: OnceLock::new(),
            context: context.clone(),
            shared: shared.clone(),
            peers: peers.clone(),
            lifecycle: lifecycle.clone(),
            replication: replication.clone(),
        });
        let status = Arc::new(Status {
            announced: options.announce.clone(),
            feature_level: options.feature_level,
            pid: if tasks.is_simulated { 0 } else { std::process::id() },
            storage: storage.clone(),
            context: context.clone(),
            shared: shared.clone(),
            peers: peers.clone(),
            lifecycle: lifecycle.clone(),
            replication: replication.clone(),
        });
        let telemetry = Arc::new(Telemetry {
            records: Default::default(),
            election: options.election,
            is_simulated: tasks.is_simulated,
            managed: extensions.managed.clone(),
            declared: extensions.declared.clone(),
            clock: clock.clone(),
            context: context.clone(),
            peers: peers.clone(),
            status: status.clone(),
            storage: storage.clone(),
            replication: replication.clone(),
        });
        let clients = Arc::new(Clients {
            blocked: Arc::default(),
            context: context.clone(),
            shared: shared.clone(),
            peers: peers.clone(),
            lifecycle: lifecycle.clone(),
            tasks: tasks.clone(),
        });
        let supervisor = Arc::new(Supervisor {
            peers: peers.clone(),
            lifecycle: lifecycle.clone(),
            clients: clients.clone(),
            storage: storage.clone(),
            telemetry: telemetry.clone(),
            replication: replication.clone(),
            tasks: tasks.clone(),
        });
        let member = Arc::new(Member {
            membership: options.membership.clone(),
            managed: extensions.managed.clone(),
            divergence: Arc::default(),
            clock: clock.clone(),
            shared: shared.clone(),
            peers: peers.clone(),
            status: status.clone(),
            telemetry: telemetry.clone(),
            supervisor: supervisor.clone(),
            tasks: tasks.clone(),
        });
        Inner {
            options,
            extensions,
            clock,
            context,
            shared,
            peers,
            lifecycle,
            storage,
            replication,
            memory,
            status,
            telemetry,
            clients,
            supervisor,
            member,
            tasks,
        }
    }

    fn new_replication(
        &self,
        raft: Raft,
        batcher: Arc<Batcher>,
    ) -> (Arc<Replication>, mpsc::Receiver<Proposal>) {
        let Inner { options, clock, shared, peers, .. } = self;
        let identity = peers.transport().identity();
        let (leader, proposals) =
            Leader::new(ClusterClock::new(clock.clone(), shared.clock()), peers.clone());
        let source = ReadIndexSource {
            raft: raft.clone(),
            leader: leader.clone(),
            shared: shared.clone(),
            peers: peers.clone(),
            lease_unanswered: Arc::default(),
            wall: clock.clone(),
            lease_ends: Arc::default(),
            lease_reads: Arc::default(),
        };
        let cluster = Arc::new(Cluster {
            me: identity.node,
            cluster_id: identity.cluster,
            raft: raft.clone(),
            shared: shared.clone(),
            peers: peers.clone(),
            local: self.status.clone(),
            leader: leader.clone(),
            batcher: batcher.clone(),
            change_lock: tokio::sync::Mutex::new(()),
            priority: self.extensions.settings.leader_priority,
        });
        let timeout = health::timeout(options.staleness_max, options.limits.hold, options.election);
        let replication = Replication {
            probe: Arc::new(LeaderProbe::new(
                source.clone(),
                batcher.clone(),
                options.staleness_max,
                timeout,
            )),
            read_index: ReadIndexQueue::new(options.limits.hold),
            identity,
            raft,
            batcher,
            leader,
            source,
            cluster,
            progress: Default::default(),
            last_leader: Default::default(),
            shared: shared.clone(),
            context: self.context.clone(),
            peers: peers.clone(),
            storage: self.storage.clone(),
            tasks: self.tasks.clone(),
        };
        (Arc::new(replication), proposals)
    }
}
