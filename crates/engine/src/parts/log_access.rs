//! Access to the log and the snapshots, for backups, the archive and undo.

pub mod backup;
pub mod cluster_log;
pub mod retained;

use std::sync::Arc;

use self::cluster_log::RelayedFiles;
use super::{Lifecycle, REMOVED, Replication, ReplicationCell, Storage, Tasks};
use crate::membership::admin::Refusal;
use crate::membership::rules::unavailable;
use crate::replication::peers::Peers;
use crate::requests::group::Failure;

/// Reads this node's log and snapshots, and those of its peers ([`cluster_log`]). [`Node`](crate::Node) has
/// the documentation of each method.
pub(crate) struct LogAccess {
    pub(crate) relayed_files: RelayedFiles,
    pub(crate) peers: Peers,
    pub(crate) lifecycle: Arc<Lifecycle>,
    pub(crate) storage: Arc<Storage>,
    pub(crate) replication: ReplicationCell,
    pub(crate) tasks: Tasks,
}

impl LogAccess {
    /// Waits until this node has applied every write that was acknowledged before the call.
    async fn apply_acknowledged(&self) -> Result<&Arc<Replication>, Refusal> {
        let replication = self.replication.get().ok_or_else(|| unavailable("the node is starting"))?;
        if self.lifecycle.is_removed() {
            return Err(unavailable(REMOVED));
        }
        replication.read_index.wait(false).await.map_err(|failure| match failure {
            Failure::Refused(text) => unavailable(text),
            Failure::Unknown => unavailable("the node is stopping"),
        })?;
        Ok(replication)
    }
}
