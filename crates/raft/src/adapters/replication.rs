//! The state of log replication: the commit index, acknowledgements, and the traffic to each follower.

use std::collections::BTreeSet;

use parking_lot::Mutex;
use quorate_storage::{LogId, NodeId, Vote};
use tokio::{sync::Notify, time::sleep_until};

use super::{
    commit_notices::CommitNotices, completions::Completions, now, outflow::Outflow, standby::Standby,
};
use crate::protocol::lease_holders::LeaseHolders;

#[derive(Default)]
pub(crate) struct Replication {
    pub(crate) commit_notices: CommitNotices,
    pub(super) completions: Completions,
    pub(super) outflow: Outflow,
    pub(super) standby: Standby,
    /// Peers whose last response reported a full disk.
    pub(super) full_peers: Mutex<BTreeSet<NodeId>>,
    /// The last committed entry that was announced to a peer or applied here.
    committed: Mutex<Option<LogId>>,
    pub(crate) lease_holders: Mutex<LeaseHolders>,
    holder_acknowledged: Notify,
}

impl Replication {
    /// `last` is the last entry in the log.
    pub(crate) fn new(node: NodeId, last: Option<LogId>) -> Self {
        let commit_notices = CommitNotices::new(last.map_or(0, |last| last.index));
        Self { commit_notices, completions: Completions::new(node), ..Self::default() }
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
        let mut committed = self.committed.lock();
        *committed = id.max(*committed);
    }

    pub(crate) fn committed(&self) -> Option<LogId> {
        *self.committed.lock()
    }

    pub(crate) fn committed_index(&self) -> u64 {
        self.committed().map_or(0, |id| id.index)
    }

    /// Records an acknowledgement. Returns whether openraft may count it now; otherwise await [`Self::countable`].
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
