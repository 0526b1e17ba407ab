//! A read sees every entry that any node had applied when it began, since that node's client may have been answered.
//!
//! Clients see a stale read only if they query the right key on the right node at the right moment. This check reads on
//! each node exactly when it is behind.

use std::sync::Arc;

use parking_lot::Mutex;
use quorate_engine::Node;
use quorate_engine::session::{Backend, Caller, ReadMode};

#[derive(Debug, Default)]
pub(crate) struct Reads {
    stale: Arc<Mutex<Vec<StaleRead>>>,
    /// The first index of each loss. A read need not see the entries that were lost while it waited.
    lost_from: Vec<u64>,
}

#[derive(Debug)]
struct StaleRead {
    number: u32,
    mode: ReadMode,
    /// The last entry that it saw, and the last that was applied when it began.
    at: u64,
    applied: u64,
    /// The number of losses before it began.
    losses: usize,
}

impl Reads {
    /// Returns a read to run on a node's host, now that some node has applied entry `applied`.
    pub(crate) fn read(
        &self,
        number: u32,
        node: Node,
        mode: ReadMode,
        applied: u64,
    ) -> impl Future<Output = ()> + use<> {
        let (stale, losses) = (Arc::clone(&self.stale), self.lost_from.len());
        async move {
            if node.confirm_read(mode, Caller::Remote).await.is_ok() && node.applied() < applied {
                stale.lock().push(StaleRead { number, mode, at: node.applied(), applied, losses });
            }
        }
    }

    pub(super) fn forget_from(&mut self, first: u64) {
        self.lost_from.push(first);
    }

    pub(crate) fn check(&self) -> Result<(), String> {
        for StaleRead { number, mode, at, applied, losses } in std::mem::take(&mut *self.stale.lock()) {
            if self.lost_from[losses..].iter().all(|first| at + 1 < *first) {
                return Err(format!(
                    "a stale read: node {number} reads at entry {at} of {applied} ({mode:?})"
                ));
            }
        }
        Ok(())
    }
}
