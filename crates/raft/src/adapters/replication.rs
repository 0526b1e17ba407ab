//! The state of log replication: the commit index, acknowledgements, and the traffic to each follower.

use std::collections::BTreeSet;

use openraft::raft::AppendEntriesRequest;
use parking_lot::Mutex;
use quorate_mutations::Mutation;
use quorate_storage::{Log, LogId, NodeId, Vote};
use tokio::{sync::Notify, time::sleep_until};

use super::{
    Durability, commit_notices::CommitNotices, completions::Completions, now, peer_traffic::PeerTraffic,
    standby::Standby,
};
use crate::{
    protocol::{lease_holders::LeaseHolders, memory_rule::MemoryRule},
    types::{self, TypeConfig},
    wire::message::AppendOptions,
};

#[derive(Default)]
pub(crate) struct Replication {
    pub(super) node: NodeId,
    pub(crate) commit_notices: CommitNotices,
    pub(super) completions: Completions,
    pub(super) traffic: PeerTraffic,
    pub(super) standby: Standby,
    /// Peers whose last response reported a full disk.
    pub(super) full_peers: Mutex<BTreeSet<NodeId>>,
    pub(crate) durability: Durability,
    pub(crate) lease_holders: Mutex<LeaseHolders>,
    holder_acknowledged: Notify,
}

impl Replication {
    /// `last` is the last entry in the log.
    pub(crate) fn new(node: NodeId, last: Option<LogId>, durability: Durability) -> Self {
        let commit_notices = CommitNotices::new(last.map_or(0, |last| last.index));
        Self { node, commit_notices, completions: Completions::new(node), durability, ..Self::default() }
    }

    pub(super) fn record_peer_disk(&self, peer: NodeId, is_full: bool) {
        let mut full = self.full_peers.lock();
        if is_full {
            full.insert(peer);
        } else {
            full.remove(&peer);
        }
    }

    /// Records a committed entry. Must be called before a peer or client can learn of the commit from this node.
    pub(super) fn record_committed(&self, id: Option<LogId>) {
        self.durability.record_committed(id);
    }

    /// Returns the last committed entry that was announced to a peer or applied here.
    pub(crate) fn committed(&self) -> Option<LogId> {
        self.durability.committed()
    }

    pub(crate) fn committed_index(&self) -> u64 {
        self.committed().map_or(0, |id| id.index)
    }

    /// Stores the durable part of a commit index, so that a restart never applies an entry that the cluster has lost.
    pub(super) fn save_committed(&self, log: &Log, committed: Option<LogId>) {
        if let Some(durable) = committed.and_then(|id| self.durability.durable_part(log, id)) {
            log.save_committed(durable);
        }
    }

    /// Prepares a message to `target`. A learner receives only the durable commit index, because it may survive a
    /// crash of all voters.
    pub(super) fn prepare(
        &self,
        log: &Log,
        target: NodeId,
        request: &mut AppendEntriesRequest<TypeConfig>,
    ) -> AppendOptions {
        let (leader, now) = (types::vote(&request.vote).leader, now());
        let committed = request.leader_commit.as_ref().map(types::log_id);
        self.record_committed(committed);
        let rule = self.durability.rule.lock();
        let is_voter = rule.is_voter(leader, target);
        let wants_memory = is_voter && self.durability.is_enabled() && rule.is_wanted(leader, now);
        let is_lazy = wants_memory && self.may_delay_fsyncs(&rule);
        drop(rule);
        let mut durable_commit = None;
        if is_voter || Mutation::LearnerAhead.is_on() {
            let lagging =
                |id: LogId| Some(self.durability.durable_index(id.index)).filter(|index| *index < id.index);
            durable_commit = committed.and_then(lagging);
        } else {
            let durable = committed.and_then(|id| self.durability.durable_part(log, id));
            request.leader_commit = durable.map(types::o_log_id);
        }
        let wants_receipt = wants_memory || self.lease_holders.lock().is_holder(target, now);
        AppendOptions { wants_receipt, wants_memory, durable_commit, is_lazy }
    }

    /// On the leader: returns whether no client is expected to wait for an fsync. The clients of a learner do.
    pub(super) fn may_delay_fsyncs(&self, rule: &MemoryRule) -> bool {
        let is_learner = |node| !rule.is_voter(rule.leader(), node);
        rule.is_ahead_of_disks() && !self.commit_notices.has_eager_follower(is_learner)
    }

    /// Records a receipt or an acknowledgement. Returns whether openraft may count it now; otherwise await [`Self::countable`].
    pub(super) fn acknowledge(&self, vote: Vote, node: NodeId, index: u64) -> bool {
        let acknowledged = self.lease_holders.lock().acknowledge(vote, node, index, now());
        if acknowledged.is_from_holder {
            self.holder_acknowledged.notify_waiters();
        }
        acknowledged.may_count
    }

    /// Waits until every lease holder has this entry, or has lost its lease.
    pub(super) async fn countable(&self, index: u64) {
        loop {
            let acknowledged = self.holder_acknowledged.notified();
            let Err(expiry) = self.lease_holders.lock().count(index, now()) else { return };
            tokio::select! {
                () = acknowledged => {}
                () = sleep_until(expiry.into()) => {}
            }
        }
    }

    /// Stops granting leases until the guard is dropped, and waits for the granted ones to expire.
    pub(crate) async fn suspend_leases(&self) -> LeaseSuspension<'_> {
        let last_expiry = self.lease_holders.lock().suspend();
        let suspension = LeaseSuspension(self);
        if let Some(expiry) = last_expiry {
            sleep_until(expiry.into()).await;
        }
        suspension
    }
}

pub(crate) struct LeaseSuspension<'a>(&'a Replication);

impl Drop for LeaseSuspension<'_> {
    fn drop(&mut self) {
        self.0.lease_holders.lock().resume();
    }
}

#[cfg(test)]
mod tests {
    use quorate_storage::LeaderId;

    use super::*;
    use crate::protocol::memory_rule::Confirmation;

    #[tokio::test(start_paused = true)]
    async fn fsyncs_are_not_delayed_while_the_clients_of_a_learner_wait() {
        let (leader, voters) = (LeaderId { term: 2, node: 1 }, [1, 2, 3].map(NodeId));
        let (replication, mut rule) = (Replication::default(), MemoryRule::default());
        rule.set_voters(leader, 1, voters.to_vec(), now());
        for index in 1..100 {
            let what = if index == 1 { Confirmation::Durable } else { Confirmation::Held };
            for voter in voters {
                rule.confirm(leader, voter, LogId { leader, index }, what, now());
            }
        }
        replication.commit_notices.notify_eagerly(NodeId(3));
        assert!(replication.may_delay_fsyncs(&rule));
        replication.commit_notices.notify_eagerly(NodeId(4));
        assert!(!replication.may_delay_fsyncs(&rule));
    }
}
