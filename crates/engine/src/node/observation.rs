//! The observations with which the simulation tells which entries were committed, and which were lost.

use quorate_raft::{LogId, Payload};

use crate::node::Node;

/// For simulations; not part of the library's API.
impl Node {
    /// Calls `observe` before each entry is applied here, with the ids of the voters if it is a membership entry. Only
    /// the first observer is kept.
    pub fn observe_entries(&self, observe: impl Fn(LogId, Option<Vec<u64>>) + Send + Sync + 'static) {
        let observer = move |id: LogId, payload: &Payload| match payload {
            Payload::Members(members) => {
                observe(id, Some(members.voter_ids().into_iter().map(|voter| voter.0).collect()));
            }
            Payload::Blank | Payload::Data(_) => observe(id, None),
        };
        self.inner.shared.entry_observer.get_or_init(|| Box::new(observer));
    }

    /// Returns the last entry that this node knows to be committed, on disk or in memory.
    pub fn last_committed(&self) -> Option<LogId> {
        self.inner.replication.get()?.raft.committed()
    }
}
