//! What the node, the snapshot writer and the policy task share about a full disk ([`super::tasks::policy`]).

use std::sync::atomic::{AtomicBool, AtomicU64};

use parking_lot::Mutex;

use crate::FullDisk;

/// The inputs and the result of lending the snapshot reserve to the log.
#[derive(Default)]
pub(crate) struct Lending {
    /// From the node: whether no member proposes entries that add data.
    pub(crate) is_allowed: AtomicBool,
    /// From the node: the size of the data, in any measure that shrinks with its snapshot.
    pub(crate) data_bytes: AtomicU64,
    /// From the writer: the size of the snapshot that is being written, if it was measured, or 0.
    pub(crate) snapshot_bytes: AtomicU64,
    /// From the policy: the next snapshot may not fit, so the writer measures it first.
    pub(crate) measures_snapshots: AtomicBool,
    /// From the policy, while the disk is full.
    pub(crate) full_disk: Mutex<Option<FullDisk>>,
}
