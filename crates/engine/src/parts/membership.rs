//! This node as a member of its cluster: it finds and pings its peers, completes membership changes, and learns of its
//! own removal.

mod formation;
mod monitor;
mod removal;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_mutations::Mutation;
use quorate_raft::NodeId;

use super::{
    ClusterCell, Common, Lifecycle, NodeConfig, Replication, ReplicationCell, Stage, Status, Storage,
    Supervisor, TakeOver, Tasks, Telemetry,
};
use crate::apply::divergence::Divergence;
use crate::apply::shared::{SharedState, Standing};
use crate::cluster::{Cluster, LocalNode, addresses};
use crate::host::clock::SharedClock;
use crate::replication::peers::{PeerReport, Peers, Pong};
use crate::services::discovery::{Discovery, LocalMember};
use crate::services::managed;

/// How often each peer is pinged, to check that it is reachable and to sample its clock.
pub(super) const PING_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct Member {
    config: Arc<NodeConfig>,
    clock: Arc<SharedClock>,
    shared: Arc<SharedState>,
    peers: Peers,
    divergence: Arc<Divergence>,
    tasks: Tasks,
    lifecycle: Arc<Lifecycle>,
    storage: Arc<Storage>,
    replication: ReplicationCell,
    status: Arc<Status>,
    cluster: ClusterCell,
    telemetry: Arc<Telemetry>,
    supervisor: Arc<Supervisor>,
    take_over: Arc<TakeOver>,
}

impl Member {
    #[expect(clippy::too_many_arguments, reason = "one for each part that it holds")]
    pub(crate) fn new(
        common: &Common,
        tasks: &Tasks,
        lifecycle: &Arc<Lifecycle>,
        storage: &Arc<Storage>,
        replication: &ReplicationCell,
        status: &Arc<Status>,
        cluster: &ClusterCell,
        telemetry: &Arc<Telemetry>,
        supervisor: &Arc<Supervisor>,
        take_over: &Arc<TakeOver>,
    ) -> Member {
        Member {
            config: common.config.clone(),
            clock: common.clock.clone(),
            shared: common.shared.clone(),
            peers: common.peers.clone(),
            divergence: common.divergence.clone(),
            tasks: tasks.clone(),
            lifecycle: lifecycle.clone(),
            storage: storage.clone(),
            replication: replication.clone(),
            status: status.clone(),
            cluster: cluster.clone(),
            telemetry: telemetry.clone(),
            supervisor: supervisor.clone(),
            take_over: take_over.clone(),
        }
    }

    /// Starts discovery if the membership is managed, and gives the configured peers a moment to reply. The check of the
    /// data directory needs their current addresses.
    pub(crate) async fn start_discovery(self: &Arc<Self>) {
        let Some(discovery) = self.discovery() else { return };
        self.peers.introductions.lock().is_searching = true;
        let member = self.clone();
        self.tasks.spawn_service("discovery", move || {
            let member = member.clone();
            async move { member.discovery().expect("the membership is managed").run().await }
        });
        discovery.meet_configured().await;
    }

    /// Starts the tasks that change the membership and the leader without an operator.
    pub(crate) fn start_reconcilers(&self, cluster: Arc<Cluster>) {
        self.tasks.spawn_critical_with("cluster", |stop| cluster.clone().run_reconciler(stop));
        self.tasks.spawn_critical_with("leader priority", |stop| cluster.clone().follow_priorities(stop));
        if let Some(options) = self.config.managed.clone() {
            let ticker = self.peers.transport().ticker();
            self.tasks.spawn_service("voters", move || {
                managed::reconcile(options.clone(), cluster.clone(), ticker)
            });
        }
    }

    pub(crate) fn start_monitor(self: &Arc<Self>, replication: &Arc<Replication>) {
        self.tasks.spawn_once("members", monitor::run(self.clone(), replication.clone()));
        self.tasks
            .spawn_tracked(monitor::log_leader_changes(replication.raft().clone(), self.tasks.stop_signal()));
    }

    /// Finds out which nodes are at the join addresses, until this node has caught up with a leader.
    pub(crate) fn start_address_search(&self) {
        let lifecycle = self.lifecycle.clone();
        let is_settled = move || lifecycle.has_caught_up();
        self.tasks.spawn(addresses::discover_peers(
            self.config.membership.clone(),
            self.peers.clone(),
            is_settled,
        ));
    }

    /// Returns peer discovery, if the membership is managed.
    pub(crate) fn discovery(&self) -> Option<Discovery<'_>> {
        Some(Discovery {
            managed: self.config.managed.as_deref()?,
            peers: &self.peers,
            membership: &self.config.membership,
            address: &self.config.announce.peer,
            node: self,
        })
    }

    /// Replies to a ping.
    pub(crate) fn pong(&self, requester: NodeId, body: &[u8]) -> Bytes {
        if let Some(address) = addresses::parse_advertised(body.get(1..).unwrap_or_default()) {
            self.peers.transport().set_advertised_address(requester, address);
        }
        self.check_peer_is_known(requester);
        let (standing, applied) = self.shared.standing_of(requester);
        let is_missing = standing == Standing::Unknown && Mutation::OnePeerRemoves.is_on();
        let sender_is_member = standing != Standing::Removed && !is_missing;
        Pong { wall: self.clock.wall(), applied, sender_is_member, checks: self.divergence.own_checks() }
            .encode()
    }

    /// Returns the report for a peer, which has more than the public one.
    pub(crate) fn peer_report(&self) -> PeerReport {
        PeerReport {
            node: self.status.report(),
            leader_priority: self.config.settings.leader_priority,
            is_paused: self.status.is_held_up(),
            is_unsteady: self.status.is_unsteady(),
            is_leaderless: self.status.is_leaderless(),
            disk: self.peers.disks.own(),
            unreachable_voters: self.cluster.get().map_or(0, |cluster| cluster.unreachable_voters()),
            snapshot_ticket: self.replication.get().and_then(|running| running.raft().snapshot_ticket()),
            site: self.config.site.clone(),
            copy_ages_ms: self.telemetry.ages_as_leader().map(Vec::from_iter),
        }
    }
}

impl LocalMember for Member {
    fn is_ready(&self) -> bool {
        self.status.health().is_ok()
    }

    fn is_blank(&self) -> bool {
        self.lifecycle.stage() == Stage::Blank
    }

    fn has_log(&self) -> Option<bool> {
        self.replication.get().map(|_| self.storage.has_log())
    }

    fn cluster(&self) -> Option<&Cluster> {
        self.cluster.get().map(Arc::as_ref)
    }
}
