//! Membership changes and leadership transfer, on the leader.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::BoxFuture;
use openraft::{
    ChangeMembers, EntryPayload,
    async_runtime::WatchReceiver as _,
    errors::{ChangeMembershipError, ClientWriteError, RaftError},
    raft::Precondition,
};
use quorate_storage::NodeId;
use tokio::time::timeout;

use super::Raft;
use crate::{
    Error, Fault, LeaderRejection, Metrics, NodeInfo, Role,
    types::{self, TypeConfig},
};

type Change = ChangeMembers<u64, types::ONode>;
type WriteError = RaftError<TypeConfig, ClientWriteError<TypeConfig>>;

/// A leadership transfer times out after this many election timeouts.
const TRANSFER_TIMEOUT_FACTOR: u32 = 4;

fn ids(nodes: impl IntoIterator<Item = NodeId>) -> BTreeSet<u64> {
    nodes.into_iter().map(|node| node.0).collect()
}

impl Raft {
    /// Adds a learner, or updates the info of an existing member. Does not wait for it to catch up.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn add_learner(&self, id: NodeId, info: NodeInfo) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            if self.members.borrow().nodes.contains_key(&id) {
                return self.set_node_info(id, info).await;
            }
            self.transport.set_member(id, &info);
            self.change(ChangeMembers::AddNodes(BTreeMap::from([(id.0, info.into())])), true).await
        })
    }

    /// Makes exactly these members the voters, in one joint change. Other voters become learners or are removed. A
    /// leader that is left out transfers leadership.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn change_voters(
        &self,
        voters: BTreeSet<NodeId>,
        retain_old_as_learners: bool,
    ) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            if voters.is_empty() {
                return Err(Error::Unsafe("a cluster needs at least one voter".to_owned()));
            }
            let stays = voters.contains(&self.raft.node);
            self.change(ChangeMembers::ReplaceAllVoters(ids(voters)), retain_old_as_learners).await?;
            if !stays {
                // openraft would let it lead as a learner. If no node can take over now, the policy task retries.
                self.raft.transfer_to_best_voter(0).await;
            }
            Ok(())
        })
    }

    /// Removes learners.
    ///
    /// # Errors
    /// [`Error::Unsafe`] for a voter; operation errors.
    pub fn remove_nodes(&self, nodes: BTreeSet<NodeId>) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let members = self.members();
            if let Some(voter) = nodes.iter().find(|node| members.is_voter(**node)) {
                return Err(Error::Unsafe(format!("node {voter} is a voter; demote it first")));
            }
            if nodes.iter().all(|node| !members.nodes.contains_key(node)) {
                return Ok(());
            }
            self.change(ChangeMembers::RemoveNodes(ids(nodes)), true).await
        })
    }

    /// Replaces a member's info.
    ///
    /// # Errors
    /// [`Error::Unsafe`] if it is not a member; see [`Error`].
    pub fn set_node_info(&self, id: NodeId, info: NodeInfo) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let known = self.members.borrow().nodes.get(&id).cloned();
            match known {
                None => Err(Error::Unsafe(format!("node {id} is not a member"))),
                Some(known) if known == info => Ok(()),
                Some(_) => {
                    self.change(ChangeMembers::SetNodes(BTreeMap::from([(id.0, info.into())])), true).await
                }
            }
        })
    }

    async fn change(&self, change: Change, retain: bool) -> Result<(), Error> {
        // openraft also rejects membership changes until a new leader is confirmed.
        self.wait_until_confirmed().await;
        let changes_quorum = !matches!(change, ChangeMembers::AddNodes(_) | ChangeMembers::SetNodes(_));
        let change = async {
            let _suspension =
                if changes_quorum { Some(self.raft.replication.suspend_leases().await) } else { None };
            if let ChangeMembers::ReplaceAllVoters(voters) = &change {
                self.enter_joint_configuration(voters).await?;
            }
            self.raft.change_membership(change, retain).await.map_err(|error| self.write_error(error))
        };
        let limit = self.raft.options.operation_timeout;
        timeout(limit, change).await.map_err(|_| Error::Timeout(limit))?.map(drop)
    }

    /// openraft would add or remove a single voter in one step. The safety arguments of [`crate::protocol`] assume that
    /// every change of voters passes through a joint configuration, in which their fast paths are off.
    async fn enter_joint_configuration(&self, voters: &BTreeSet<u64>) -> Result<(), Error> {
        let current = self.raft.server_metrics().borrow_watched().membership_config.clone();
        let mut joint = types::members(current.membership());
        let target: BTreeSet<NodeId> = voters.iter().copied().map(NodeId).collect();
        if joint.voters.last().is_none_or(|last| *last == target) {
            return Ok(());
        }
        if let Some(node) = target.iter().find(|node| !joint.nodes.contains_key(node)) {
            return Err(Error::Unsafe(format!("node {node} is not a member")));
        }
        if joint.voters.len() > 1 {
            return Err(Error::InProgress);
        }
        joint.voters.push(target);
        let unchanged = Precondition::LastMembershipLogId { last_membership_log_id: *current.log_id() };
        let appended =
            self.raft.append_membership(types::o_membership(&joint)?, EntryPayload::Blank, [unchanged]);
        appended.await.map(drop).map_err(|error| self.write_error(error))
    }

    fn write_error(&self, error: WriteError) -> Error {
        let error = match error {
            RaftError::Fatal(fatal) => return self.stopped(&fatal),
            RaftError::APIError(error) => error,
        };
        match error {
            ClientWriteError::ForwardToLeader(forward) => match types::rejection(&forward) {
                LeaderRejection::NotLeader { leader } => Error::NotLeader { leader },
                other => Error::Unavailable(other.to_string()),
            },
            ClientWriteError::ChangeMembershipError(ChangeMembershipError::InProgress(_)) => {
                Error::InProgress
            }
            ClientWriteError::ChangeMembershipError(
                error @ ChangeMembershipError::UncommittedLeaderLog(_),
            ) => Error::Unavailable(error.to_string()),
            ClientWriteError::ChangeMembershipError(error) => Error::Unsafe(error.to_string()),
            ClientWriteError::PreconditionFailed(_) => Error::InProgress,
            ClientWriteError::LogEntryDiscarded(_) => {
                Error::Unavailable("the leader changed during the request; the outcome is unknown".to_owned())
            }
        }
    }

    /// Transfers leadership to a voter that has caught up, and waits until another leader is known.
    ///
    /// During a transfer the old leader accepts no proposals. If the target is unresponsive, only an election ends that
    /// state, so the target is checked first.
    ///
    /// # Errors
    /// [`Error::Unsafe`] if the target lags, is unresponsive, has a full disk or is not a voter; [`Error::NotLeader`];
    /// [`Error::Timeout`].
    pub fn transfer_leader(&self, to: NodeId) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let metrics = self.metrics();
            if metrics.role != Role::Leader {
                return Err(Error::NotLeader {
                    leader: metrics.leader.filter(|leader| *leader != self.raft.node),
                });
            }
            if to == self.raft.node {
                return Ok(());
            }
            if !self.members.borrow().is_voter(to) {
                return Err(Error::Unsafe(format!("node {to} is not a voter")));
            }
            self.check_target(&metrics, to)?;
            let mut leadership = self.leadership();
            self.raft.start_transfer(metrics.term, to).await.map_err(|fatal| self.stopped(&fatal))?;
            let limit = self.raft.options.election_max * TRANSFER_TIMEOUT_FACTOR;
            let moved = leadership.wait_for(|now| !now.leader_is_me && now.leader.is_some());
            match timeout(limit, moved).await {
                Ok(Ok(_)) => Ok(()),
                Ok(Err(_)) => Err(Error::Stopped(Fault::new("Raft has stopped"))),
                Err(_) => Err(Error::Timeout(limit)),
            }
        })
    }

    fn check_target(&self, metrics: &Metrics, to: NodeId) -> Result<(), Error> {
        let options = &self.raft.options;
        let matched = metrics.matched(to).map_or(0, |id| id.index);
        let lag = metrics.last_log.unwrap_or_default().saturating_sub(matched);
        if lag > options.transfer_lag_max {
            return Err(Error::Unsafe(format!("node {to} lags by {lag} entries")));
        }
        if metrics.full_peers.contains(&to) {
            return Err(Error::Unsafe(format!("the disk of node {to} is full")));
        }
        match metrics.responded(to) {
            Some(since) if since <= options.election_max => Ok(()),
            Some(since) => Err(Error::Unsafe(format!("node {to} has not responded for {since:?}"))),
            None => Err(Error::Unsafe(format!("node {to} has not responded yet"))),
        }
    }
}
