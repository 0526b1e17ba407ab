//! A read sees every entry that any node had applied when it began, since that node's client may have been answered.
//!
//! Clients see a stale read only if they query the right key on the right node at the right moment. This check reads on
//! each node exactly when it is behind.

use std::sync::Arc;

use parking_lot::Mutex;
use quorate::Node;
use quorate::session::{Backend, ReadMode};

#[derive(Debug, Default)]
pub(crate) struct Reads {
    stale: Arc<Mutex<Option<String>>>,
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
        let stale = Arc::clone(&self.stale);
        async move {
            if node.barrier(mode).await.is_ok() && node.applied() < applied {
                let at = node.applied();
                *stale.lock() =
                    Some(format!("a stale read: node {number} reads at entry {at} of {applied} ({mode:?})"));
            }
        }
    }

    pub(crate) fn check(&self) -> Result<(), String> {
        self.stale.lock().take().map_or(Ok(()), Err)
    }
}
