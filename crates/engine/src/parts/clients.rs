//! The tasks that keep the cluster informed of this node's clients, and that clean up after the clients of dead nodes.

mod access_reports;
mod backlogs;
mod departures;
mod last_reads;
mod relay;
mod stalls;

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

use quorate_commands::State;
use quorate_machine::log::batch::{self, Origin};
use quorate_machine::state::machine::Replicated;
use quorate_raft::{NodeId, Raft};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::membership::PING_INTERVAL;
use super::{Common, Lifecycle, Replication, ReplicationCell, Tasks, Telemetry};
use crate::apply::shared::SharedState;
use crate::clients::blocked::BlockedClients;
use crate::membership::rules;
use crate::replication::leader::{Leader, Proposal};
use crate::replication::peers::{LIVENESS_TIMEOUT, Peers};
use crate::requests::batcher::Batcher;
use crate::requests::internal_requests;
use crate::session::ServerContext;

pub(crate) struct Clients {
    context: Arc<ServerContext>,
    shared: Arc<SharedState>,
    peers: Peers,
    blocked: Arc<BlockedClients>,
    tasks: Tasks,
    lifecycle: Arc<Lifecycle>,
    replication: ReplicationCell,
    telemetry: Arc<Telemetry>,
    batcher: OnceLock<Arc<Batcher>>,
    /// Until when the reads in the log are recent enough for a script that asks for idle times.
    reads_current_until: tokio::sync::Mutex<Option<Instant>>,
    /// The members at the last check. The reads of one that leaves are lost.
    known_members: parking_lot::Mutex<BTreeSet<NodeId>>,
}

impl Clients {
    pub(crate) fn new(
        common: &Common,
        tasks: &Tasks,
        lifecycle: &Arc<Lifecycle>,
        replication: &ReplicationCell,
        telemetry: &Arc<Telemetry>,
    ) -> Clients {
        Clients {
            context: common.context.clone(),
            shared: common.shared.clone(),
            peers: common.peers.clone(),
            blocked: common.blocked.clone(),
            tasks: tasks.clone(),
            lifecycle: lifecycle.clone(),
            replication: replication.clone(),
            telemetry: telemetry.clone(),
            batcher: OnceLock::new(),
            reads_current_until: tokio::sync::Mutex::default(),
            known_members: parking_lot::Mutex::default(),
        }
    }

    pub(crate) fn start_stall_watch(self: &Arc<Self>) {
        self.tasks.spawn_critical_with("stalls", |stop| stalls::watch(self.clone(), stop));
    }

    /// Starts delivering push messages. A server does that on the runtime of its connections instead.
    pub(crate) fn start_push_delivery(&self) {
        let context = self.context.clone();
        self.tasks.spawn_critical("messages", async move { context.deliver_pushes().await });
    }

    /// Gives the request statistics Raft's instruments, and lets Raft check whether a client waits for other nodes' writes.
    pub(crate) fn register_with(&self, raft: &Raft) {
        self.context.requests.raft.get_or_init(|| raft.instruments().clone());
        let (notifications, blocked) = (self.context.notifications.clone(), self.blocked.clone());
        raft.observe_clients(move || {
            let has_blocked = blocked.has_blocked() || !blocked.readers().is_empty();
            has_blocked || notifications.has_listeners() || notifications.tracking.is_on()
        });
    }

    /// Starts writing key accesses, ended subscriptions and dead nodes to the log.
    pub(crate) fn start_reports(self: &Arc<Self>, raft: &Raft, batcher: &Arc<Batcher>) {
        let tasks = &self.tasks;
        self.batcher.get_or_init(|| batcher.clone());
        self.shared.forget_reads(raft.durable());
        tasks.spawn_critical("key accesses", access_reports::run(self.clone(), batcher.clone()));
        tasks.spawn_critical("subscriptions", self.clone().report_subscriptions(batcher.clone()));
        tasks.spawn_critical_with("absent nodes", |stop| {
            departures::report_absent_nodes(self.clone(), raft.clone(), batcher.clone(), stop)
        });
        tasks.spawn_critical("departures", departures::detect(self.peers.clone(), raft.clone()));
    }

    /// Starts removing blocked clients that are gone: those of unreachable nodes, and this node's own.
    pub(crate) fn start_unblocking(
        self: &Arc<Self>,
        replication: &Arc<Replication>,
        leader: Arc<Leader>,
        batcher: Arc<Batcher>,
    ) {
        let raft = replication.raft().clone();
        self.tasks.spawn_critical_with("node timeouts", |stop| {
            propose_node_timeouts(self.clone(), raft, leader, stop)
        });
        let (blocked, replication) = (self.blocked.clone(), replication.clone());
        self.tasks.spawn_critical("blocked clients", async move {
            replication.announce_and_end_doubt().await;
            internal_requests::unblock_abandoned(&blocked, &batcher).await;
        });
    }

    pub(crate) fn start_relay(self: &Arc<Self>, me: NodeId) {
        self.context.clients.set_number(rules::number_of(me));
        self.tasks.spawn_critical_with("relay", |stop| relay::run(self.clone(), stop));
    }

    /// Writes ended subscriptions to the log.
    async fn report_subscriptions(self: Arc<Self>, batcher: Arc<Batcher>) {
        let me = batcher.origin().node.0;
        // Until then, the applied log may lack the subscriptions of an earlier incarnation.
        self.lifecycle.wait_for_start().await;
        if self.shared.read_async(|replicated| replicated.state.subscriptions.has(me)).await {
            self.context.notifications.request_recount();
        }
        internal_requests::count_subscriptions(&self.context.notifications, &batcher).await;
    }
}

/// On the leader: proposes a node timeout for unreachable nodes. It removes their blocked clients before more elements
/// are popped for them, and returns their pending deliveries.
async fn propose_node_timeouts(part: Arc<Clients>, raft: Raft, leader: Arc<Leader>, stop: CancellationToken) {
    let Clients { peers, shared, .. } = &*part;
    let me = peers.transport().identity().node;
    let mut rounds = peers.transport().ticker().every(PING_INTERVAL);
    let mut leading_since: Option<Instant> = None;
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            _ = rounds.tick() => {}
        }
        if !raft.leadership().borrow().leader_is_me {
            leading_since = None;
            continue;
        }
        // A new leader needs time for the replies of its peers.
        if leading_since.get_or_insert_with(Instant::now).elapsed() < LIVENESS_TIMEOUT {
            continue;
        }
        // For each origin: whether it has blocked clients, or only pending deliveries.
        let origins = |replicated: &Replicated| -> BTreeMap<Origin, bool> {
            let State { waiters, deliveries, .. } = &replicated.state;
            let pending = deliveries.iter().map(|one| ((one.node, one.incarnation), false));
            let waiting = waiters.iter().map(|(_, waiter)| ((waiter.node, waiter.incarnation), true));
            let all = pending.chain(waiting);
            all.map(|((node, incarnation), waits)| (Origin { node: NodeId(node), incarnation }, waits))
                .collect()
        };
        let origins = shared.read_async(origins).await;
        for (origin, waits) in origins {
            if origin.node != me && !peers.is_alive(origin.node) {
                if waits {
                    tracing::warn!(node = %origin.node, "peer unreachable; removing its blocked clients from the wait queues");
                }
                // If the proposal is rejected, the next round repeats it.
                leader.propose(Proposal { data: batch::node_timeout(origin), on_rejected: Box::new(|_| ()) });
            }
        }
    }
}
