//! The running openraft node, together with the state of its adapters.

use std::{collections::BTreeSet, ops::Deref, sync::Arc};

use openraft::{
    Instant as _, ServerState,
    async_runtime::WatchReceiver as _,
    errors::{Fatal, RaftError},
    raft::{
        AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
        VoteRequest, VoteResponse,
    },
};
use quorate_storage::NodeId;
use tokio::sync::OwnedSemaphorePermit;

use super::{
    Elections, Replication, Storage,
    completions::Delivered,
    machine::{MachineStore, OSnapshot},
    network::Network,
    now,
};
use crate::{
    Error, Fault, Members, Metrics, RaftOptions, Role,
    types::{self, OVote, TypeConfig as C},
};

type ORaft = openraft::Raft<C, MachineStore>;
type VoteResult = Result<VoteResponse<C>, RaftError<C>>;

/// Dereferences to openraft's handle, but shadows each RPC in which openraft waits until its log is durable. A deferred
/// [completion](super::completions) would stall those, so they deliver it themselves, or demand proof that it was.
pub(crate) struct Consensus {
    raft: ORaft,
    pub(crate) node: NodeId,
    pub(crate) options: RaftOptions,
    pub(crate) storage: Arc<Storage>,
    pub(crate) elections: Arc<Elections>,
    pub(crate) replication: Arc<Replication>,
}

impl Deref for Consensus {
    type Target = ORaft;

    fn deref(&self) -> &ORaft {
        &self.raft
    }
}

impl Consensus {
    /// Starts openraft on the parts that `network` holds.
    pub(crate) async fn start(
        node: NodeId,
        config: openraft::Config,
        network: Network,
        machine: MachineStore,
    ) -> Result<Self, Error> {
        let Network { options, storage, elections, replication, .. } = network.clone();
        let log = super::log::LogStore {
            storage: Arc::clone(&storage),
            elections: Arc::clone(&elections),
            replication: Arc::clone(&replication),
        };
        let raft = ORaft::new(node.0, Arc::new(config), network, log, machine).await;
        let raft = raft.map_err(|error| match error {
            RaftError::Fatal(fatal) => Error::Stopped(storage.cause_of(&fatal)),
            RaftError::APIError(error) => Error::Option { name: "times", reason: error.to_string() },
        })?;
        elections.observe(raft.server_metrics());
        Ok(Self { raft, node, options, storage, elections, replication })
    }

    pub(super) async fn vote(&self, _: Delivered, request: VoteRequest<C>) -> VoteResult {
        self.elections.embargo_over().await;
        self.raft.vote(request).await
    }

    pub(super) async fn pre_vote(&self, _: Delivered, request: VoteRequest<C>) -> VoteResult {
        self.raft.pre_vote(request).await
    }

    pub(super) async fn install_full_snapshot(
        &self,
        _: Delivered,
        vote: OVote,
        snapshot: OSnapshot,
    ) -> Result<SnapshotResponse<C>, Fatal<C>> {
        self.raft.install_full_snapshot(vote, snapshot).await
    }

    pub(super) async fn handle_transfer_leader(
        &self,
        request: TransferLeaderRequest<C>,
    ) -> Result<TransferLeaderResponse<C>, Fatal<C>> {
        self.elections.embargo_over().await;
        self.replication.completions.deliver_eagerly();
        self.raft.handle_transfer_leader(request).await
    }

    pub(super) async fn append_entries(
        &self,
        request: AppendEntriesRequest<C>,
    ) -> Result<AppendResult<C>, RaftError<C>> {
        self.replication.completions.deliver_eagerly();
        self.raft.append_entries(request).await
    }

    /// Passes on a heartbeat that already has its response, and holds `permit` until openraft has handled it.
    pub(super) fn spawn_heartbeat(&self, request: AppendEntriesRequest<C>, permit: OwnedSemaphorePermit) {
        let raft = self.raft.clone();
        tokio::spawn(async move {
            let _ = raft.append_entries(request).await;
            drop(permit);
        });
    }

    /// Stops Raft because of a fault that openraft cannot see.
    pub(super) fn abort(&self, fault: Fault) {
        self.storage.fail(fault);
        let raft = self.raft.clone();
        tokio::spawn(async move { raft.shutdown().await });
    }

    /// Ends all replication streams.
    pub(crate) fn close_streams(&self) {
        self.replication.traffic.close_streams(|_| true);
    }

    /// Returns the membership in effect.
    pub(crate) fn members(&self) -> Members {
        types::members(self.server_metrics().borrow_watched().membership_config.membership())
    }

    /// Returns the current metrics.
    pub(crate) fn current_metrics(&self) -> Metrics {
        let report = self.metrics();
        let report = report.borrow_watched();
        let (storage, log) = (&self.storage, self.storage.log.state());
        let role = match (&report.running_state, report.state) {
            (Err(_), _) | (_, ServerState::Shutdown) => Role::Stopped,
            (_, ServerState::Learner) => Role::Learner,
            (_, ServerState::Follower) => Role::Follower,
            (_, ServerState::Candidate) => Role::Candidate,
            (_, ServerState::Leader) => Role::Leader,
        };
        let position = |id: &Option<types::OLogId>| id.as_ref().map(types::log_id);
        let replication = report.replication.iter().flatten();
        let leader = types::vote(&report.vote).leader;
        let on_disk = |node, id| self.replication.durability.on_disk(leader, NodeId(node), position(id));
        let responses = report.heartbeat.iter().flatten();
        Metrics {
            node: self.node,
            term: report.current_term,
            vote: types::vote(&report.vote),
            durable_vote: self.elections.votes.lock().durable(),
            role,
            leader: report.current_leader.map(NodeId),
            last_log: report.last_log_index,
            committed: position(&report.local_committed),
            applied: position(&report.last_applied)
                .max(position(&report.local_committed).min(*storage.applied.lock())),
            durable: log.durable,
            snapshot: position(&report.snapshot),
            snapshots: storage.snapshot_stats(),
            purged: position(&report.purged),
            replication: replication.map(|(node, id)| (NodeId(*node), on_disk(*node, id))).collect(),
            since_response: responses.map(|(node, at)| (NodeId(*node), at.map(|at| at.elapsed()))).collect(),
            since_quorum_ack: report.last_quorum_acked.map(|at| at.elapsed()),
            log_bytes: log.bytes,
            disk_full: storage.space.is_full(),
            entry_bytes_max: storage.space.entry_bytes_max(),
            // Only a leader receives these reports, so a former leader's are stale.
            full_peers: if role == Role::Leader {
                self.replication.full_peers.lock().clone()
            } else {
                BTreeSet::new()
            },
            error: report.running_state.as_ref().err().map(|fatal| storage.cause_of(fatal)),
        }
    }

    /// Transfers leadership to the responsive voter with free disk space and the longest log, if it has the entry at
    /// `written`. Returns false if there is none, or this node is not the leader.
    pub(crate) async fn transfer_to_best_voter(&self, written: u64) -> bool {
        let metrics = self.current_metrics();
        let voters: BTreeSet<u64> = self.voter_ids().collect();
        let is_able = |node: NodeId| {
            node != self.node
                && voters.contains(&node.0)
                && !metrics.full_peers.contains(&node)
                && metrics.responded(node).is_some_and(|since| since <= self.options.election_max)
        };
        let able = metrics.replication.iter().filter(|(node, _)| is_able(**node));
        let Some((to, matched)) = able.max_by_key(|(_, matched)| **matched) else { return false };
        let matched = matched.map_or(0, |id| id.index);
        let lag = metrics.last_log.unwrap_or_default().saturating_sub(matched);
        if metrics.role != Role::Leader || matched < written || lag > self.options.transfer_lag_max {
            return false;
        }
        tracing::info!(%to, "transferring leadership");
        self.start_transfer(metrics.term, *to).await.is_ok()
    }

    /// Starts a leadership transfer in `term`, and with it this node's [election backoff](crate::protocol::election_backoff).
    pub(crate) async fn start_transfer(&self, term: u64, to: NodeId) -> Result<(), Fatal<C>> {
        self.elections.backoff.lock().transferring(term, now(), &self.options);
        self.trigger().transfer_leader(to.0).await
    }
}
