//! The node's view of `acknowledge = memory`: the durable commit index, and doubt after a crash.

use quorate_storage::{LeaderId, LogId};

use super::Raft;
use crate::protocol::doubt::Doubt;

impl Raft {
    /// Suspends the delay of this node's fsyncs for a short time, because a client waits for its disk.
    pub fn expedite_fsyncs(&self) {
        self.raft.storage.log.expedite();
    }

    /// Returns the last entry that is known to be committed and on a majority of disks. Unlike [`Raft::committed`], it
    /// survives a crash of all voters.
    #[must_use]
    pub fn durable_commit(&self) -> Option<LogId> {
        self.raft.replication.durability.durable_part(&self.raft.storage.log, self.committed()?)
    }

    /// Waits until an applied entry is on a majority of disks; false if Raft has stopped. A follower learns of that with
    /// the next entry or heartbeat.
    pub async fn wait_durable_commit(&self, index: u64) -> bool {
        self.stopped.run_until_cancelled(self.raft.replication.durability.wait_durable(index)).await.is_some()
    }

    /// Returns whether this node may have lost entries that it acknowledged from memory before a crash. An election then
    /// needs the vote of a node that is not in doubt, or of all voters.
    #[must_use]
    pub fn is_in_doubt(&self) -> bool {
        self.raft.replication.durability.doubt() != Doubt::Sure
    }

    /// Ends this node's doubt. Call it once the node has applied a proposal that it made after this start.
    pub fn end_doubt(&self) {
        self.raft.replication.durability.end_doubt();
    }

    /// Lets a majority that includes this node elect a leader, although all of them are in doubt. Returns false if this
    /// node is not in doubt.
    pub fn accept_loss(&self) -> bool {
        self.raft.replication.durability.marker.lock().accept_loss()
    }

    /// On the leader of `term`: returns the candidate of an election that may have lost entries which were committed in
    /// memory. That is this leader, if only nodes in doubt have elected it, or a forced election that a voter named.
    #[must_use]
    pub fn unvouched_election(&self, term: u64) -> Option<LeaderId> {
        self.raft.elections.unvouched(term)
    }
}
