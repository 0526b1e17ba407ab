//! Admin operations: membership changes, leadership transfer, draining and cluster status, on any node.
//!
//! A call is forwarded to the leader, which checks it against [`crate::membership::rules`] and makes one membership
//! change at a time (joint consensus is in `quorate_raft`). Automatic changes are in [`reconciler`].
//!
//! Invariant: every step is derived from the replicated membership alone, so a new leader continues where the old one
//! stopped.

mod growth;
mod next_leader;
mod reconciler;
mod sites;
mod snapshots;
mod status;
mod voters;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all};
use quorate_raft::{CallError, LeaderRejection, Members, NodeId, NodeInfo, PeerIdentity, Raft};
use quorate_settings::ClusterId;

pub(crate) use self::sites::Switchover;
use crate::apply::shared::SharedState;
use crate::membership::admin::{Addresses, Call, Done, NodeReport, Refusal, RefusalKind};
use crate::membership::rules::{self, LeaderView, reject};
use crate::replication::leader::Leader;
use crate::replication::peers::{JOIN, Join, Joined, Peers};
use crate::requests::batcher::Batcher;

/// How long a call waits for a leader, and for the change to commit.
const CALL_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a leader may take to apply all committed entries before it admits a node.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause after a leader failed to confirm its leadership.
const RETRY_BACKOFF: Duration = Duration::from_millis(10);
/// How often the target of a leadership transfer is checked for liveness.
const SUCCESSOR_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long to wait for a new entry timestamp, such as the next leader's first.
const TIMESTAMP_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a status waits for another node's report.
const REPORT_TIMEOUT: Duration = Duration::from_millis(700);

/// The facts and controls of the local node that admin operations need.
pub(crate) trait LocalNode: Send + Sync + 'static {
    /// Returns this node's status report.
    fn report(&self) -> NodeReport;
    /// By how many milliseconds each voter's wall clock is ahead of the cluster time, as far as this node knows.
    fn clocks_ahead(&self) -> BTreeMap<u64, i64>;
    /// Returns whether apply is paused at the memory limit, or the node has announced an outage.
    fn is_held_up(&self) -> bool;
    /// Starts or ends draining. Returns `false` if nothing changed.
    fn drain(&self, on: bool) -> bool;
    /// Returns the addresses that this node advertises.
    fn announced(&self) -> &Addresses;
    /// Returns the numbers in this node's setting `peers`, unless its membership is managed.
    fn listed_peers(&self) -> BTreeSet<u32>;
    /// Returns this node's setting `site`.
    fn site(&self) -> &str;
    /// Returns the highest feature level that this node supports.
    fn feature_level(&self) -> u32;
}

/// The cluster's administration on one node.
pub(crate) struct Cluster {
    pub(super) me: NodeId,
    cluster_id: ClusterId,
    pub(super) raft: Raft,
    shared: Arc<SharedState>,
    pub(super) peers: Peers,
    pub(super) local: Arc<dyn LocalNode>,
    leader: Arc<Leader>,
    batcher: Arc<Batcher>,
    /// This node's `leader-priority`.
    priority: u64,
    /// Serialises membership changes.
    change_lock: tokio::sync::Mutex<()>,
}

impl Cluster {
    /// The transport must already have this node's identity.
    pub(crate) fn new(
        raft: Raft,
        batcher: Arc<Batcher>,
        leader: Arc<Leader>,
        shared: Arc<SharedState>,
        peers: Peers,
        local: Arc<dyn LocalNode>,
        priority: u64,
    ) -> Cluster {
        let PeerIdentity { node: me, cluster: cluster_id, .. } = peers.transport().identity();
        let change_lock = tokio::sync::Mutex::new(());
        Cluster { me, cluster_id, raft, shared, peers, local, leader, batcher, priority, change_lock }
    }

    /// Executes a call, here or on the responsible node. Boxed, because the future contains every admin operation.
    pub(crate) fn call(&self, call: Call) -> BoxFuture<'_, Result<Done, Refusal>> {
        self.dispatch(call).boxed()
    }

    async fn dispatch(&self, call: Call) -> Result<Done, Refusal> {
        match call {
            Call::Drain { node, on } if node == self.me.0 => self.drain(on).await,
            Call::Drain { node, .. } => self.forward_to(NodeId(node), &call).await,
            Call::Snapshot { node: Some(node) } if node == self.me.0 => self.snapshot().await,
            Call::Snapshot { node: Some(node) } => self.forward_to(NodeId(node), &call).await,
            Call::Snapshot { node: None } => self.snapshot_all().await,
            call => self.on_leader(call).await,
        }
    }

    async fn forward_to(&self, node: NodeId, call: &Call) -> Result<Done, Refusal> {
        if !self.raft.members().nodes.contains_key(&node) {
            return Err(not_a_member(node));
        }
        self.peers.call(node, call, CALL_TIMEOUT).await
    }

    /// Runs a call on the leader. A leader that would lose its vote transfers leadership and rejects the call, which is
    /// then retried on its successor.
    async fn on_leader(&self, call: Call) -> Result<Done, Refusal> {
        for _ in 0..TRANSFERS_MAX {
            let Some(leader) = self.leader_other_than(None, CALL_TIMEOUT).await else {
                return Err(rules::without_quorum("no leader is known"));
            };
            let outcome = if leader == self.me {
                self.change(call.clone()).await
            } else {
                self.peers.call(leader, &call, CALL_TIMEOUT).await
            };
            let is_busy = matches!(&outcome, Err(refusal) if refusal.kind == RefusalKind::Busy);
            if !is_busy || !call.ends_vote_of(leader.0) {
                return outcome;
            }
            if self.leader_other_than(Some(leader), NEW_LEADER_TIMEOUT).await.is_none() {
                return outcome;
            }
        }
        Err(reject(RefusalKind::Busy, "the leader changed repeatedly during the request; try again later"))
    }

    /// Waits for a leader other than `old`.
    async fn leader_other_than(&self, old: Option<NodeId>, within: Duration) -> Option<NodeId> {
        let mut leadership = self.raft.leadership();
        let view = leadership.wait_for(|now| now.leader.is_some() && now.leader != old);
        tokio::time::timeout(within, view).await.ok()?.ok()?.leader
    }

    /// Executes a change. Runs on the leader.
    pub(crate) async fn change(&self, call: Call) -> Result<Done, Refusal> {
        let changed = async {
            let _guard = self.change_lock.lock().await;
            self.change_locked(call).await
        };
        tokio::time::timeout(CALL_TIMEOUT, changed).await.unwrap_or_else(|_| {
            Err(reject(
                RefusalKind::Timeout,
                "the change did not commit in time and may still take effect; check the cluster status",
            ))
        })
    }

    async fn change_locked(&self, call: Call) -> Result<Done, Refusal> {
        let members = self.raft.members();
        let view = self.leader_view().await;
        let ids = |nodes: &[u64]| nodes.iter().map(|id| NodeId(*id)).collect::<Vec<_>>();
        match call {
            Call::Add { number, addresses } => {
                self.catch_up().await?;
                self.add(number, addresses, false).await.map(|(_, done)| done)
            }
            Call::Promote { nodes, force } => {
                let target = rules::promote(&members, &view, &ids(&nodes), force)?;
                let Some(target) = target else {
                    return Ok(unchanged("the nodes are already voters", nodes));
                };
                self.raft.change_voters(target, true).await.map_err(failed)?;
                Ok(done(format!("promoted to voter: {}", list(&nodes)), nodes))
            }
            Call::Demote { nodes, force } => {
                let target = rules::without(&members, &view, &ids(&nodes), force)?;
                let Some(target) = target else { return Ok(unchanged("the nodes are not voters", nodes)) };
                self.transfer_if_leaving(&ids(&nodes)).await?;
                self.raft.change_voters(target, true).await.map_err(failed)?;
                Ok(done(format!("demoted to learner: {}", list(&nodes)), nodes))
            }
            Call::Remove { nodes, force } => self.remove(&members, &view, nodes, force).await,
            Call::Replace { old, new, force } => {
                let target = rules::replace(&members, &view, NodeId(old), NodeId(new), force)?;
                let Some(target) = target else {
                    return Ok(unchanged("the node has already been replaced", vec![new]));
                };
                self.transfer_if_leaving(&[NodeId(old)]).await?;
                self.raft.change_voters(target, true).await.map_err(failed)?;
                self.raft.remove_nodes([NodeId(old)].into()).await.map_err(failed)?;
                Ok(done(format!("node {new} replaced node {old}"), vec![old, new]))
            }
            Call::SetAddresses { node, addresses } => {
                self.set_addresses(&members, NodeId(node), addresses).await
            }
            Call::Transfer { to } => {
                let moved = self.transfer(&members, &view, to.map(NodeId)).await?;
                match to.filter(|to| !moved.nodes.contains(to)) {
                    Some(to) => Err(reject(
                        RefusalKind::Timeout,
                        format!("leadership transfer to node {to} timed out; {}", moved.message),
                    )),
                    None => Ok(moved),
                }
            }
            Call::Snapshot { .. } | Call::Drain { .. } => Err(reject(
                RefusalKind::Internal,
                "this request must be sent to a specific node, not to the leader",
            )),
        }
    }

    /// Admits a node without an identity, through the leader. A number that was in use gets a new id.
    pub(crate) async fn admit(&self, join: Join) -> Result<NodeId, Refusal> {
        let leader = self.raft.leadership().borrow().leader;
        if let Some(leader) = leader.filter(|leader| *leader != self.me) {
            let peer = self.peers.transport().address_of(leader).unwrap_or_default();
            let unreachable =
                |error: CallError| rules::without_quorum(&format!("cannot reach the leader ({error})"));
            let joined =
                self.peers.call_address::<Result<Joined, Refusal>>(&peer, JOIN, &join, CALL_TIMEOUT).await;
            return Ok(NodeId(joined.map_err(unreachable)??.node));
        }
        // Raising the feature level holds this lock too, so no node is admitted against the old level.
        let _guard = self.change_lock.lock().await;
        self.catch_up().await?;
        let level = self.shared.level();
        if join.feature_level < level {
            let detail = format!(
                "the cluster has feature level {level}, but the joining node supports only up to {}; \
                 upgrade that node",
                join.feature_level
            );
            return Err(reject(RefusalKind::Invalid, detail));
        }
        self.add(join.number, join.addresses, true).await.map(|(id, _)| id)
    }

    /// Waits until this node has applied the entries of earlier leaders, which may have raised the level or assigned
    /// ids.
    async fn catch_up(&self) -> Result<(), Refusal> {
        let deadline = tokio::time::Instant::now() + CATCH_UP_TIMEOUT;
        let confirmed = async {
            loop {
                match self.raft.read_index().await {
                    Ok(index) => return Ok(index),
                    Err(LeaderRejection::Retry(_)) => tokio::time::sleep(RETRY_BACKOFF).await,
                    Err(LeaderRejection::NotLeader { leader: None }) => {
                        return Err(rules::without_quorum("no leader is known"));
                    }
                    Err(refused) => return Err(reject(RefusalKind::Unavailable, refused.to_string())),
                }
            }
        };
        let unconfirmed = |_| rules::without_quorum("no quorum confirms the leader");
        let index = tokio::time::timeout_at(deadline, confirmed).await.map_err(unconfirmed)??;
        let late = |_| reject(RefusalKind::Unavailable, "the leader has not caught up yet; try again later");
        tokio::time::timeout_at(deadline, self.shared.wait_applied(index)).await.map_err(late)
    }

    /// Adds a learner and returns its id. `disk_lost`: the node had this number before and lost its disk.
    async fn add(
        &self,
        number: Option<u32>,
        addresses: Addresses,
        disk_lost: bool,
    ) -> Result<(NodeId, Done), Refusal> {
        let members = self.raft.members();
        let mut view = self.leader_view().await;
        for (id, _) in members.nodes.iter().filter(|(_, info)| disk_lost && info.peer == addresses.peer) {
            if !self.is_reachable_now(*id).await {
                view.lag.remove(id);
            }
        }
        let (id, present) = rules::admit(&members, &view, number, &addresses.peer, disk_lost)?;
        if present {
            return Ok((id, unchanged("the node is already a member", vec![id.0])));
        }
        let info = rules::admitted(&members, id, info(&addresses));
        self.raft.add_learner(id, info).await.map_err(failed)?;
        // The next change must see the new member. The watch fails only if consensus has stopped.
        let _ = self.raft.members_watch().wait_for(|now| now.nodes.contains_key(&id)).await;
        tracing::info!(node = id.0, peer = addresses.peer, "node added as a learner");
        Ok((
            id,
            done(format!("node {} added as a learner; promote it when it has caught up", id.0), vec![id.0]),
        ))
    }

    /// Whether a member is running at this moment. One that has just lost its disk still counts as alive.
    async fn is_reachable_now(&self, node: NodeId) -> bool {
        node == self.me || (self.peers.is_alive(node) && self.peers.ping(node, REPORT_TIMEOUT).await.is_ok())
    }

    async fn remove(
        &self,
        members: &Members,
        view: &LeaderView,
        nodes: Vec<u64>,
        force: bool,
    ) -> Result<Done, Refusal> {
        let present: Vec<_> =
            nodes.iter().map(|id| NodeId(*id)).filter(|id| members.nodes.contains_key(id)).collect();
        if present.is_empty() {
            return Ok(unchanged("the nodes are not members", nodes));
        }
        let target = rules::without(members, view, &present, force)?;
        self.transfer_if_leaving(&present).await?;
        if let Some(target) = target {
            self.raft.change_voters(target, true).await.map_err(failed)?;
        }
        self.raft.remove_nodes(present.into_iter().collect()).await.map_err(failed)?;
        Ok(done(format!("removed: {}", list(&nodes)), nodes))
    }

    /// Transfers leadership if this leader is among `leaving`. The caller's node then retries on the new leader.
    async fn transfer_if_leaving(&self, leaving: &[NodeId]) -> Result<(), Refusal> {
        if !leaving.contains(&self.me) {
            return Ok(());
        }
        let successor =
            self.pick_next_leader(&self.raft.members(), &self.leader_view().await, leaving).await?;
        self.transfer_to(successor).await?;
        // The new leader makes the change.
        Err(reject(RefusalKind::Busy, "leadership has been transferred first; repeat the request"))
    }

    /// Resolves when a node reports that it is draining, or stops accepting connections.
    async fn until_leaving(&self, node: NodeId) {
        loop {
            let report = self.peers.report(node, REPORT_TIMEOUT).await;
            let is_gone = || self.peers.transport().connect_error(node).is_some();
            if report.map_or_else(is_gone, |report| report.draining) {
                return;
            }
            tokio::time::sleep(SUCCESSOR_POLL_INTERVAL).await;
        }
    }

    /// Returns the new leader. If `successor` is slow, another voter can win the election.
    async fn transfer_to(&self, successor: NodeId) -> Result<NodeId, Refusal> {
        self.raft.transfer_leader(successor).await.map_err(failed)?;
        let mut leadership = self.raft.leadership();
        let moved =
            async { leadership.wait_for(|now| now.leader.is_some() && !now.leader_is_me).await.ok()?.leader };
        match tokio::time::timeout(Duration::from_secs(5), moved).await {
            Ok(Some(leader)) => {
                self.await_successor_timestamp().await;
                Ok(leader)
            }
            _ => Err(reject(
                RefusalKind::Timeout,
                format!("leadership transfer to node {} timed out", successor.0),
            )),
        }
    }

    /// Waits for another leader's first timestamp. Until then that leader needs the cluster time from this node, which
    /// may be about to stop.
    async fn await_successor_timestamp(&self) {
        let mut applied = self.shared.applied.subscribe();
        let by_another = |_: &u64| self.shared.proposers().timestamped.node != self.me.0;
        let has_resumed = async { applied.wait_for(by_another).await.is_ok() };
        // Without this node's reply the new leader only waits briefly.
        let _ = tokio::time::timeout(TIMESTAMP_TIMEOUT, has_resumed).await;
    }

    async fn transfer(
        &self,
        members: &Members,
        view: &LeaderView,
        to: Option<NodeId>,
    ) -> Result<Done, Refusal> {
        let voters = rules::voters(members);
        let successor = match to {
            Some(to) if to == self.me => return Ok(unchanged("the node is already the leader", vec![to.0])),
            Some(to) if !members.nodes.contains_key(&to) => {
                return Err(not_a_member(to));
            }
            Some(to) if !voters.contains(&to) => {
                return Err(reject(
                    RefusalKind::Invalid,
                    format!("node {} is a learner and cannot become the leader; promote it first", to.0),
                ));
            }
            Some(to) => to,
            None => self.pick_next_leader(members, view, &[self.me]).await?,
        };
        // A target that lags, or is dead, would cost a whole election.
        if view.lag.get(&successor).is_none_or(|lag| *lag > rules::LAG_ENTRIES_MAX) {
            return Err(reject(
                RefusalKind::Busy,
                format!(
                    "cannot transfer leadership: node {} is unreachable or has not caught up",
                    successor.0
                ),
            ));
        }
        let NodeId(leader) = self.transfer_to(successor).await?;
        Ok(done(format!("node {leader} is now the leader"), vec![leader]))
    }

    async fn set_addresses(&self, members: &Members, node: NodeId, new: Addresses) -> Result<Done, Refusal> {
        let old = members.nodes.get(&node).ok_or_else(|| not_a_member(node))?;
        let keep = |new: String, old: &str| if new.is_empty() { old.to_owned() } else { new };
        let info = NodeInfo {
            peer: keep(new.peer, &old.peer),
            resp: keep(new.resp, &old.resp),
            admin: keep(new.admin, &old.admin),
            sentinel: keep(new.sentinel, &old.sentinel),
            ..old.clone()
        };
        if info == *old {
            return Ok(unchanged("the node already has these addresses", vec![node.0]));
        }
        self.raft.set_node_info(node, info).await.map_err(failed)?;
        Ok(done(format!("updated the addresses of node {}", node.0), vec![node.0]))
    }

    /// Starts or ends draining this node: transfers leadership first, then refuses new connections.
    async fn drain(&self, on: bool) -> Result<Done, Refusal> {
        let leads = self.raft.leadership().borrow().leader_is_me;
        if on && leads {
            let members = self.raft.members();
            if rules::voters(&members).len() > 1 {
                self.transfer_to_any(&members).await?;
            }
        }
        let nodes = vec![self.me.0];
        match (self.local.drain(on), on) {
            (false, _) => Ok(unchanged(
                if on { "the node is already draining" } else { "the node is not draining" },
                nodes,
            )),
            (true, true) => Ok(done("the node is draining: new connections are refused".into(), nodes)),
            (true, false) => Ok(done("the node accepts connections again".into(), nodes)),
        }
    }

    /// Transfers leadership to any voter that stays. If all nodes stop together, it gives up instead of waiting for an
    /// election that cannot succeed.
    async fn transfer_to_any(&self, members: &Members) -> Result<(), Refusal> {
        let mut left = Vec::new();
        loop {
            let view = self.leader_view().await;
            let successor = self.pick_next_leader(members, &view, &[&[self.me], &left[..]].concat()).await?;
            tokio::select! {
                biased;
                moved = self.transfer(members, &view, Some(successor)) => return moved.map(drop),
                () = self.until_leaving(successor) => left.push(successor),
            }
        }
    }

    /// Returns the leader's view of the members: which are alive, and their lag.
    async fn leader_view(&self) -> LeaderView {
        let metrics = self.raft.metrics();
        let last = metrics.last_log.unwrap_or(0);
        let others = metrics.replication.iter().filter(|(node, _)| **node != self.me);
        let queries = others.map(|(node, matched)| async move {
            // A new or freshly started leader has had no reply from some members yet.
            let is_alive = self.peers.is_alive(*node) || self.peers.ping(*node, REPORT_TIMEOUT).await.is_ok();
            is_alive.then(|| (*node, last.saturating_sub(matched.map_or(0, |id| id.index))))
        });
        let mut lag: BTreeMap<_, _> = join_all(queries).await.into_iter().flatten().collect();
        lag.insert(self.me, 0);
        let highest_ids = self.shared.read_async(|replicated| replicated.highest_ids.clone()).await;
        LeaderView { lag, highest_ids }
    }
}

/// How many leadership transfers a call follows.
const TRANSFERS_MAX: usize = 3;
/// How long after the old leader a node learns of the new one, at most.
const NEW_LEADER_TIMEOUT: Duration = Duration::from_secs(1);

fn done(message: String, nodes: Vec<u64>) -> Done {
    Done { changed: true, message, nodes }
}

fn unchanged(message: &str, nodes: Vec<u64>) -> Done {
    Done { changed: false, message: message.into(), nodes }
}

fn not_a_member(node: NodeId) -> Refusal {
    reject(RefusalKind::NotFound, format!("node {} is not a member of the cluster", node.0))
}

fn list(nodes: &[u64]) -> String {
    nodes.iter().map(u64::to_string).collect::<Vec<_>>().join(", ")
}

fn failed(error: quorate_raft::Error) -> Refusal {
    use quorate_raft::Error;
    let kind = match &error {
        Error::NotLeader { .. } | Error::Unavailable(_) | Error::Stopped(_) => RefusalKind::Unavailable,
        Error::InProgress => RefusalKind::Busy,
        Error::Unsafe(_) => RefusalKind::Unsafe,
        Error::Timeout(_) => RefusalKind::Timeout,
        _ => RefusalKind::Internal,
    };
    reject(kind, error.to_string())
}

/// Builds a member's info from advertised addresses. The caller sets its number.
pub(crate) fn info(addresses: &Addresses) -> NodeInfo {
    NodeInfo {
        peer: addresses.peer.clone(),
        resp: addresses.resp.clone(),
        admin: addresses.admin.clone(),
        sentinel: addresses.sentinel.clone(),
        ..NodeInfo::default()
    }
}

/// The addresses in a member's info.
pub(crate) fn addresses(info: &NodeInfo) -> Addresses {
    Addresses {
        peer: info.peer.clone(),
        resp: info.resp.clone(),
        admin: info.admin.clone(),
        sentinel: info.sentinel.clone(),
    }
}
