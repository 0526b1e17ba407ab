//! The calls of [`Raft`] through which nodes exchange their [tickets for snapshots](crate::protocol::snapshot_turns).

use tokio::time::Instant;

use super::Raft;
use crate::{NodeId, protocol::snapshot_turns::WRITING};

impl Raft {
    /// Returns what to report to peers: a ticket while this node writes a snapshot, or waits for its turn.
    #[must_use]
    pub fn snapshot_ticket(&self) -> Option<u64> {
        let storage = &self.raft.storage;
        if storage.is_snapshot_running() { Some(WRITING) } else { storage.snapshot_turns.lock().ticket() }
    }

    /// Records a peer's [`Raft::snapshot_ticket`], from a report that was `requested` then.
    pub fn record_snapshot_ticket(&self, peer: NodeId, ticket: Option<u64>, requested: Instant) {
        self.raft.storage.snapshot_turns.lock().record(peer, ticket, requested.into_std());
    }
}
