//! The calls of [`Raft`] that a node needs on a full disk: to free data, and to save it elsewhere.

use std::sync::{Arc, atomic::Ordering::Relaxed};

use futures_util::future::BoxFuture;

use super::Raft;
use crate::{CapturedSnapshot, Error, FullDisk};

impl Raft {
    /// Returns the space that is left for entries that free data, while this node's disk is full.
    #[must_use]
    pub fn full_disk(&self) -> Option<FullDisk> {
        *self.raft.storage.space.lending.full_disk.lock()
    }

    /// Lets the log of a full disk use the snapshot reserve. Allow it only while no member proposes entries that add
    /// data: they would take the space that deletions need.
    pub fn allow_lending(&self, is_allowed: bool) {
        let space = &self.raft.storage.space;
        if space.lending.is_allowed.swap(is_allowed, Relaxed) != is_allowed {
            space.wake.notify_one();
        }
    }

    /// Reports the size of the data. A node that is out of space tries another snapshot when it shrinks.
    pub fn set_data_bytes(&self, bytes: u64) {
        self.raft.storage.space.lending.data_bytes.store(bytes, Relaxed);
    }

    /// Captures everything applied so far, as a snapshot file that is never stored.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if nothing is applied yet, or another such capture exists; [`Error::Stopped`].
    pub fn capture_snapshot(&self) -> BoxFuture<'_, Result<CapturedSnapshot, Error>> {
        Box::pin(async move {
            let busy = |_| Error::Unavailable("another backup is being streamed from this node".to_owned());
            let permit =
                Arc::clone(&self.raft.storage.streamed_snapshots).try_acquire_owned().map_err(busy)?;
            let captured = self.raft.with_state_machine(move |machine| {
                let captured = machine.capture_snapshot(permit);
                Box::pin(async move { captured })
            });
            let captured = captured.await.map_err(|fatal| self.stopped(&fatal))?;
            captured.ok_or_else(|| Error::Unavailable("no entry has been applied yet".to_owned()))
        })
    }
}
