//! The wiring of a node: it builds the [parts](crate::parts), and starts their tasks.

use std::sync::Arc;

use quorate_raft::{Raft, Transport};

use crate::cluster::Cluster;
use crate::parts::{
    Clients, ClusterCell, Common, Lifecycle, LogAccess, Member, Memory, NodeConfig, Replication,
    ReplicationCell, Status, Storage, Supervisor, TakeOver, Tasks, Telemetry,
};
use crate::replication::cluster_clock::ClusterClock;
use crate::replication::leader::Leader;
use crate::requests::batcher::Batcher;

pub(crate) struct Inner {
    pub(crate) common: Common,
    pub(super) lifecycle: Arc<Lifecycle>,
    pub(super) storage: Arc<Storage>,
    pub(crate) replication: ReplicationCell,
    pub(super) memory: Arc<Memory>,
    pub(crate) status: Arc<Status>,
    pub(super) cluster: ClusterCell,
    pub(super) telemetry: Arc<Telemetry>,
    pub(super) clients: Arc<Clients>,
    pub(super) supervisor: Arc<Supervisor>,
    pub(super) take_over: Arc<TakeOver>,
    pub(super) member: Arc<Member>,
    pub(super) log_access: Arc<LogAccess>,
    pub(crate) tasks: Tasks,
}

impl Inner {
    pub(super) fn new(config: Arc<NodeConfig>, tasks: Tasks, transport: Transport) -> Inner {
        let seeds = &config.seeds;
        let run_id = format!("{:016x}{:016x}{:08x}", seeds(), seeds(), seeds() as u32);
        let common = Common::new(config, transport);
        let (replication, cluster) = (ReplicationCell::default(), ClusterCell::default());

        let lifecycle = Arc::new(Lifecycle::new(common.shared.clone(), run_id));
        let storage = Arc::new(Storage::new(&tasks));
        let memory = Arc::new(Memory::new(&common, &lifecycle, &replication));
        let status = Arc::new(Status::new(&common, &lifecycle, &storage, &replication));
        let telemetry = Arc::new(Telemetry::new(&common, &lifecycle, &storage, &replication, &status));
        let clients = Arc::new(Clients::new(&common, &tasks, &lifecycle, &replication, &telemetry));
        let supervisor = Arc::new(Supervisor::new(
            &common,
            &tasks,
            &lifecycle,
            &storage,
            &replication,
            &cluster,
            &telemetry,
        ));
        let take_over =
            Arc::new(TakeOver::new(&common, &tasks, &lifecycle, &storage, &replication, &supervisor));
        let member = Arc::new(Member::new(
            &common,
            &tasks,
            &lifecycle,
            &storage,
            &replication,
            &status,
            &cluster,
            &telemetry,
            &supervisor,
            &take_over,
        ));
        let log_access =
            Arc::new(LogAccess::new(&common, &tasks, &lifecycle, &storage, &replication, &cluster));
        Inner {
            common,
            lifecycle,
            storage,
            replication,
            memory,
            status,
            cluster,
            telemetry,
            clients,
            supervisor,
            take_over,
            member,
            log_access,
            tasks,
        }
    }

    /// Starts the tasks that run before the node has an identity.
    pub(super) fn start_tasks(self: &Arc<Self>, startup: impl Future<Output = ()> + Send + 'static) {
        let _guard = self.tasks.enter();
        // This task also keeps the node alive if all of its handles are dropped.
        let inner = self.clone();
        self.tasks.spawn_tracked(async move { inner.supervisor.run().await });
        self.memory.start_monitor(&self.tasks);
        self.clients.start_stall_watch();
        if self.common.config.is_embedded {
            self.clients.start_push_delivery();
        }
        self.tasks.spawn_once("start", startup);
    }

    /// Builds the parts that need Raft, and starts the remaining tasks. A simulation's history depends on their order.
    pub(super) fn start_with_raft(&self, raft: Raft, batcher: Arc<Batcher>) -> Arc<Replication> {
        let Inner { common, tasks, storage, memory, status, telemetry, clients, supervisor, member, .. } =
            self;
        let Common { config, clock, shared, peers, .. } = common;
        clients.register_with(&raft);
        let (leader, proposals) =
            Leader::new(ClusterClock::new(clock.clone(), shared.clock()), peers.clone());
        let time = Arc::downgrade(&leader);
        common.context.time.follow(move || time.upgrade()?.time.now_micros());
        let replication = Arc::new(Replication::new(common, &raft, &batcher, &leader, tasks, storage));
        let cluster = Arc::new(Cluster::new(
            raft.clone(),
            batcher.clone(),
            leader.clone(),
            shared.clone(),
            peers.clone(),
            status.clone(),
            config.settings.leader_priority,
        ));
        assert!(self.cluster.set(cluster.clone()).is_ok(), "consensus is started once");
        assert!(self.replication.set(replication.clone()).is_ok(), "consensus is started once");

        replication.start_write_path(proposals);
        member.start_reconcilers(cluster);
        replication.start_ledger();
        member.start_monitor(&replication);
        memory.start_reports(tasks, batcher.clone());
        clients.start_reports(&raft, &batcher);
        status.start_log(tasks);
        status.start_outage_watch(tasks);
        clients.start_unblocking(&replication, leader, batcher);
        replication.start_read_path();
        telemetry.start_loss_warnings(tasks, replication.clone());
        telemetry.start_last_copy_watch(tasks);
        telemetry.start(tasks);
        member.start_address_search();
        clients.start_relay(replication.identity().node);
        supervisor.start_raft_watch(&raft);
        replication
    }
}
