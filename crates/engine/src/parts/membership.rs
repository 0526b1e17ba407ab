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

use super::{NodeConfig, Replication, Status, Supervisor, Tasks, Telemetry};
use crate::apply::divergence::Divergence;
use crate::apply::shared::{SharedState, Standing};
use crate::cluster::{Cluster, addresses};
use crate::host::clock::SharedClock;
use crate::replication::peers::{Peers, Pong};
use crate::services::discovery::Discovery;
use crate::services::managed;

/// How often each peer is pinged, to check that it is reachable and to sample its clock.
pub(super) const PING_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct Member {
    /// The state digests that pings exchange.
    pub(crate) divergence: Arc<Divergence>,
    pub(crate) config: Arc<NodeConfig>,
    pub(crate) clock: Arc<SharedClock>,
    pub(crate) shared: Arc<SharedState>,
    pub(crate) peers: Peers,
    pub(crate) status: Arc<Status>,
    pub(crate) telemetry: Arc<Telemetry>,
    pub(crate) supervisor: Arc<Supervisor>,
    pub(crate) tasks: Tasks,
}

impl Member {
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
        let Tasks { critical, stop, .. } = &self.tasks;
        critical.spawn("cluster", cluster.clone().run_reconciler(stop.clone()));
        critical.spawn("leader priority", cluster.clone().follow_priorities(stop.clone()));
        if let Some(options) = self.config.managed.clone() {
            self.tasks.spawn_service("voters", move || managed::reconcile(options.clone(), cluster.clone()));
        }
    }

    pub(crate) fn start_monitor(self: &Arc<Self>, replication: &Arc<Replication>) {
        let Tasks { critical, tracker, stop, .. } = &self.tasks;
        critical.spawn_once("members", monitor::run(self.clone(), replication.clone()));
        tracker.spawn(monitor::log_leader_changes(replication.raft.clone(), stop.clone()));
    }

    /// Finds out which nodes are at the join addresses, until this node has caught up with a leader.
    pub(crate) fn start_address_search(&self) {
        let lifecycle = self.status.lifecycle.clone();
        let is_settled = move || lifecycle.has_caught_up();
        self.tasks.spawn(addresses::discover_peers(
            self.config.options.membership.clone(),
            self.peers.clone(),
            is_settled,
        ));
    }

    /// Returns peer discovery, if the membership is managed.
    pub(crate) fn discovery(&self) -> Option<Discovery<'_>> {
        Some(Discovery {
            managed: self.config.managed.as_deref()?,
            peers: &self.peers,
            membership: &self.config.options.membership,
            address: &self.config.options.announce.peer,
            node: &*self.status,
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
}
