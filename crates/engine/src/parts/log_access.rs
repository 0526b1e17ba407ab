//! Access to the log and the snapshots, for backups, the archive and undo.

pub mod backup;
pub mod cluster_log;
pub mod retained;

use std::sync::Arc;

use self::cluster_log::RelayedFiles;
use super::{
    ClusterCell, Common, Lifecycle, NOT_STARTED, REMOVED, Replication, ReplicationCell, Storage, Tasks,
};
use crate::apply::shared::SharedState;
use crate::clients::outage::Caller;
use crate::cluster::Cluster;
use crate::membership::admin::Refusal;
use crate::membership::rules::unavailable;
use crate::replication::peers::Peers;
use crate::requests::group::Failure;
use crate::session::ServerContext;

/// Reads this node's log and snapshots, and those of its peers ([`cluster_log`]). [`Node`](crate::Node) has
/// the documentation of each method.
pub(crate) struct LogAccess {
    relayed_files: RelayedFiles,
    context: Arc<ServerContext>,
    shared: Arc<SharedState>,
    peers: Peers,
    tasks: Tasks,
    lifecycle: Arc<Lifecycle>,
    storage: Arc<Storage>,
    replication: ReplicationCell,
    cluster: ClusterCell,
}

impl LogAccess {
    pub(crate) fn new(
        common: &Common,
        tasks: &Tasks,
        lifecycle: &Arc<Lifecycle>,
        storage: &Arc<Storage>,
        replication: &ReplicationCell,
        cluster: &ClusterCell,
    ) -> LogAccess {
        LogAccess {
            relayed_files: RelayedFiles::default(),
            context: common.context.clone(),
            shared: common.shared.clone(),
            peers: common.peers.clone(),
            tasks: tasks.clone(),
            lifecycle: lifecycle.clone(),
            storage: storage.clone(),
            replication: replication.clone(),
            cluster: cluster.clone(),
        }
    }

    /// Waits until this node has applied every write that was acknowledged before the call.
    async fn apply_acknowledged(&self) -> Result<&Arc<Replication>, Refusal> {
        let replication = self.replication.get().ok_or_else(|| unavailable(NOT_STARTED))?;
        if self.lifecycle.is_removed() {
            return Err(unavailable(REMOVED));
        }
        replication.wait_read_index(Caller::Remote).await.map_err(|failure| match failure {
            Failure::Refused(text) => unavailable(text),
            Failure::Unknown => unavailable("the node is stopping"),
        })?;
        Ok(replication)
    }

    fn cluster(&self) -> Result<&Arc<Cluster>, Refusal> {
        self.cluster.get().ok_or_else(|| unavailable(NOT_STARTED))
    }
}
