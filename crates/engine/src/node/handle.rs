//! The [`Node`] handle: startup, status and shutdown.
//!
//! ```text
//! start ─► peer port ─► identity (formation) ─► data directory ─► raft ─► serving ─► stop
//!          └── the handle exists from here on; until "serving", clients wait or get -LOADING
//! ```
//!
//! The data directory stays locked until the log is closed. Any failure after startup stops the node and shows in
//! [`Node::phase`]. A failed fsync is never retried.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::BoxFuture;
use quorate_raft::{CriticalTasks, LogId, NodeId};
use tokio::sync::watch;

use crate::cluster::LocalNode;
use crate::membership::admin::{Call, ClusterStatus, Done, NodeReport, Refusal};
use crate::membership::rules::unavailable;
use crate::membership::validation::with_valid_addresses;
use crate::node::inner::Inner;
use crate::parts::{Departure, Error, NOT_STARTED, NodeConfig, Phase, REMOVED, Stage};
use crate::requests::batcher::Gauges;

/// Statistics of the Raft log since the node started.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LogStats {
    /// Number of fsyncs.
    pub syncs: u64,
    /// Number of group commits.
    pub groups: u64,
}

/// A handle to a running cluster member. Clones are cheap and refer to the same node.
#[derive(Clone)]
pub struct Node {
    pub(crate) inner: Arc<Inner>,
}

impl Node {
    /// Starts a node and returns once its peer port is bound. The node then forms or joins its cluster in the
    /// background; use [`Node::serving`] to wait for that.
    ///
    /// # Errors
    /// The peer port cannot be bound, or the data directory cannot be opened.
    ///
    /// The future is boxed, so that the whole node, Raft included, is compiled in this crate. The body of an `async fn`
    /// is compiled again by every crate that awaits it.
    pub fn start(config: NodeConfig) -> BoxFuture<'static, Result<Node, Error>> {
        Box::pin(async move { Inner::start(Arc::new(config)).await.map(|inner| Node { inner }) })
    }

    /// Returns the address of the peer port, with the port number that was actually bound.
    pub fn peer_addr(&self) -> SocketAddr {
        self.inner.common.peers.transport().local_addr()
    }

    /// Returns a receiver for the node's current [`Phase`] and its changes.
    pub fn phase(&self) -> watch::Receiver<Phase> {
        self.inner.lifecycle.subscribe()
    }

    /// Returns the node's current [`Stage`], which is more detailed than its phase.
    pub fn stage(&self) -> Stage {
        self.inner.lifecycle.stage()
    }

    /// Waits until the node serves clients.
    ///
    /// # Errors
    /// The node failed, or was stopped. A stop is reported as [`Error::System`] with the kind `Interrupted`.
    pub async fn serving(&self) -> Result<(), Error> {
        let mut phase = self.phase();
        let settled = phase.wait_for(|phase| !matches!(phase, Phase::Starting(_))).await;
        match settled.as_deref() {
            Ok(Phase::Serving) => Ok(()),
            Ok(Phase::Failed(error)) => Err(error.clone()),
            _ => Err(Error::system("the node was stopped", std::io::ErrorKind::Interrupted)),
        }
    }

    /// Returns this node's ID, or `None` until it has formed or joined a cluster.
    pub fn id(&self) -> Option<NodeId> {
        self.inner.replication.get().map(|replication| replication.identity().node)
    }

    /// Returns whether the node is draining for a graceful shutdown.
    pub fn draining(&self) -> bool {
        self.inner.lifecycle.departure() == Departure::Draining
    }

    /// Returns this node's status report.
    pub fn report(&self) -> NodeReport {
        self.inner.status.report()
    }

    /// Returns the cluster status as seen by this node.
    pub async fn status(&self) -> ClusterStatus {
        match self.inner.cluster.get() {
            Some(cluster) if self.inner.lifecycle.is_removed() => cluster.removed_status(),
            Some(cluster) => cluster.status().await,
            None => ClusterStatus {
                cluster: String::new(),
                answered_by: 0,
                term: 0,
                leader: None,
                committed: 0,
                quorum: false,
                joint: false,
                feature_level: 0,
                nodes: BTreeMap::new(),
            },
        }
    }

    /// Executes an admin request, forwarding it to the leader or the target node if necessary.
    ///
    /// # Errors
    /// See [`Refusal`].
    pub async fn admin(&self, call: Call) -> Result<Done, Refusal> {
        match self.inner.cluster.get() {
            Some(_) if self.inner.lifecycle.is_removed() => Err(unavailable(REMOVED)),
            Some(cluster) => cluster.call(with_valid_addresses(call)?).await,
            None => Err(unavailable(NOT_STARTED)),
        }
    }

    /// Like [`admin`](Node::admin), but runs to completion even if the returned future is dropped.
    ///
    /// # Errors
    /// See [`Refusal`].
    pub async fn admin_detached(&self, call: Call) -> Result<Done, Refusal> {
        let node = self.clone();
        let task = self.inner.tasks.spawn_detached(async move { node.admin(call).await });
        task.await.map_err(|_| unavailable("the node is stopping"))?
    }

    /// Returns the numbers of queued and in-flight writes on this node.
    pub fn pipeline_gauges(&self) -> Gauges {
        self.inner.replication.get().map(|replication| replication.write_gauges()).unwrap_or_default()
    }

    /// Returns statistics of the Raft log since the node started.
    pub fn log_stats(&self) -> LogStats {
        self.inner.storage.if_open(|open| open.log.metrics()).map_or_else(LogStats::default, |metrics| {
            LogStats {
                syncs: metrics.syncs.load(Ordering::Relaxed),
                groups: metrics.commit_groups.load(Ordering::Relaxed),
            }
        })
    }

    /// Returns the number of write commands applied since the node started, from the clients of all nodes.
    pub fn applied_writes(&self) -> u64 {
        self.inner.common.shared.writes()
    }

    /// Returns the last applied log index and a digest of the state, or `None` before there is a state. The digest
    /// is equal on all nodes that have applied the same log, and computing it scans the whole state. While entries
    /// are being applied, the state may be ahead of the index; between two steps of a simulation it never is.
    pub fn digest(&self) -> Option<(u64, u64)> {
        self.inner.replication.get()?;
        let shared = &self.inner.common.shared;
        Some(shared.read(|replicated| (shared.applied(), replicated.state.digest())))
    }

    /// Returns the index of the last applied entry. Much cheaper than [`Node::report`].
    pub fn applied(&self) -> u64 {
        self.inner.common.shared.applied()
    }

    /// Returns the last applied entry and the leader that proposed it, as last reported by Raft, or `None` before
    /// the first entry. It is never ahead of [`Node::digest`]. An index has the same leader on every node.
    pub fn last_applied(&self) -> Option<LogId> {
        self.inner.replication.get()?.raft().metrics().applied
    }

    /// Returns the last entry that this node knows to be committed, on disk or in memory.
    pub fn last_committed(&self) -> Option<LogId> {
        self.inner.replication.get()?.raft().committed()
    }

    /// Lets a majority of voters elect a leader although all of them are in doubt. Acknowledged writes that only an
    /// absent voter has are then lost. The decision lasts until this node stops or is no longer in doubt.
    ///
    /// Returns `false`, and does nothing, unless this node has loaded its data, is in doubt and has no leader.
    pub fn accept_loss(&self) -> bool {
        self.inner.replication.get().is_some_and(|replication| replication.accept_loss())
    }

    /// Makes the node report that it is draining, while it still accepts and serves clients.
    pub fn announce_shutdown(&self) {
        self.inner.lifecycle.announce_departure();
    }

    /// Notifies the other members that this node is about to stop gracefully.
    pub async fn notify_peers_of_shutdown(&self) {
        self.inner.telemetry.notify_peers_of_shutdown().await;
    }

    /// Begins a graceful shutdown: transfers leadership, and refuses new connections even if no other node could
    /// take over.
    pub async fn drain(&self) {
        self.inner.supervisor.drain().await;
    }

    /// Shuts the node down gracefully: transfers leadership, waits up to `drain-max` for open
    /// requests, and closes the log.
    pub async fn stop(&self) {
        self.stop_after_waiting(Duration::ZERO).await;
    }

    /// Like [`Node::stop`], for a caller that has already `waited` a part of `drain-max` for its connections.
    pub async fn stop_after_waiting(&self, waited: Duration) {
        /// The time that remains for committing the delivery acknowledgements of the last connections.
        const LAST_ACKS_TIMEOUT: Duration = Duration::from_secs(1);
        let drain_max = self.inner.common.config.drain_max;
        let rest = drain_max.saturating_sub(waited).max(LAST_ACKS_TIMEOUT);
        self.inner.supervisor.stop(rest.min(drain_max)).await;
    }

    /// Returns the spawner for critical tasks, such as listeners. If a critical task exits before the node
    /// stops, the node fails and [`Node::phase`] reports the cause.
    pub fn critical_tasks(&self) -> &CriticalTasks {
        self.inner.tasks.critical()
    }

    /// Waits until all nodes in `peers` have joined and caught up, and makes them voters.
    ///
    /// # Errors
    /// See [`Refusal`].
    pub async fn promote_peers(&self) -> Result<Done, Refusal> {
        self.serving().await.map_err(|error| unavailable(error.to_string()))?;
        let cluster = self.inner.cluster.get().ok_or_else(|| unavailable("the node is not running"))?;
        let promoted =
            self.inner.tasks.stop_signal().run_until_cancelled_owned(cluster.promote_peers()).await;
        promoted.unwrap_or_else(|| Err(unavailable("the node has stopped")))
    }

    /// For tests: stops the node immediately, like a crash, except that its files are closed.
    pub async fn kill(&self) {
        self.inner.supervisor.shut_down().await;
    }

    /// For tests: returns a reference that has an owner until this node's copy of the data is freed.
    pub fn data_liveness(&self) -> Weak<impl Send + Sync + use<>> {
        Arc::downgrade(&self.inner.common.shared)
    }

    /// Quarantines the data of a node that was removed and has been stopped, so that its next start joins the cluster as
    /// a new member. Blocks.
    ///
    /// # Errors
    /// The data directory cannot be changed.
    pub fn retire_data(&self) -> Result<(), Error> {
        self.inner.storage.retire_data()
    }
}
