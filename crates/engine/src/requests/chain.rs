//! The chain of one connection's groups that are submitted before the outcome of the earlier ones is known.
//!
//! Invariant: once a group is rejected or dropped, no later group of its chain is sent to a leader. They get the same
//! error, as if they were one group. The session reports it, and starts a new chain.

use std::sync::Arc;

use parking_lot::Mutex;
use quorate_mutations::Mutation;

/// A group's position in its chain. The default is the start of a new chain.
#[derive(Debug, Clone, Default)]
pub struct ChainLink {
    position: u64,
    /// The group is predicted to change nothing, and is logged only to keep its order.
    pub(crate) is_no_op: bool,
    /// The position of the first group that was given up, and its error reply.
    broken: Arc<Mutex<Option<(u64, &'static str)>>>,
}

impl ChainLink {
    /// Returns this link, and moves on to the next.
    pub(crate) fn advance(&mut self) -> ChainLink {
        let link = self.clone();
        self.position += 1;
        link
    }

    /// Records that this group may never run.
    pub(crate) fn give_up(&self, why: &'static str) {
        let mut broken = self.broken.lock();
        if broken.is_none_or(|(first, _)| self.position < first) && !Mutation::RunBehindDroppedGroup.is_on() {
            *broken = Some((self.position, why));
        }
    }

    /// Returns the error reply of an earlier group that was given up.
    pub(crate) fn earlier_error(&self) -> Option<&'static str> {
        self.broken.lock().filter(|(first, _)| *first < self.position).map(|(_, why)| why)
    }

    pub(crate) fn is_in_chain_of(&self, other: &ChainLink) -> bool {
        Arc::ptr_eq(&self.broken, &other.broken)
    }
}
