//! The library's handle of a node.
//!
//! The application's runtime may have a paused clock, or stop polling a future. So the methods read the node's own clock, and
//! run their work on its runtime.

use std::fmt;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use quorate_engine::NodeConfig;
use tokio::sync::watch;

use crate::admin::{Backup, Call, ClusterStatus, Done, Durability, NodeReport, Refusal};
use crate::backup::{BackupFile, BackupStream};
use crate::client::LockQueues;
use crate::connection::{Connection, Streams};
use crate::owner::{self, Owner};
use crate::{Client, Components, Error, NodeId, NodeOptions, NotReady, Phase};

/// A handle to a running cluster member. Clones are cheap and refer to the same node.
///
/// The node stops gracefully in the background once its handles, clients, locks, watches, subscriptions and connections
/// are all dropped. A new node in the same directory waits for that, but the end of the process does not: call
/// [`Node::stop`] before it. A stopped node's threads and memory are freed with its last handle or client.
///
/// # Cancellation
/// The node runs on its own threads. After its first poll, a call continues there even if it is not polled again. Dropping
/// its future cancels it and changes nothing, unless the method says otherwise.
///
/// ```no_run
/// # use quorate::{Components, Node, NodeOptions, Phase};
/// # async fn run(options: NodeOptions) -> Result<(), Box<dyn std::error::Error>> {
/// let node = Node::start(options, Components::real()).await?;
/// node.serving().await?;
/// if let Phase::Failed(error) = &*node.phase().wait_for(|phase| !matches!(phase, Phase::Serving)).await? {
///     eprintln!("the node has failed: {error}");
/// }
/// node.stop().await;
/// # Ok(()) }
/// ```
#[derive(Clone)]
#[must_use = "dropping a node stops it"]
pub struct Node {
    pub(crate) engine: quorate_engine::Node,
    pub(crate) frontends: Arc<Frontends>,
    pub(crate) owner: Owner,
}

/// What the library runs around the engine's node.
#[derive(Default)]
pub(crate) struct Frontends {
    pub(crate) streams: Streams,
    pub(crate) lock_queues: Arc<LockQueues>,
    #[cfg(feature = "server")]
    pub(crate) server: Option<crate::server::Control>,
}

impl Frontends {
    /// Stops the node gracefully, with its server if it has one.
    pub(crate) async fn stop(&self, engine: &quorate_engine::Node) {
        #[cfg(feature = "server")]
        if let Some(server) = &self.server {
            // `Server::stopped` reports a failure.
            return drop(server.stop().await);
        }
        self.streams.stop_with(engine).await;
    }

    /// Waits until the node has released its data directory.
    pub(crate) async fn stopped(&self, engine: &quorate_engine::Node) {
        #[cfg(feature = "server")]
        if let Some(server) = &self.server {
            return drop(server.stopped().await);
        }
        // The sender lives as long as the node.
        let _ = engine.phase().wait_for(|phase| matches!(phase, Phase::Stopped)).await;
    }
}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (id, peer_addr, phase) = (self.id(), self.peer_addr(), self.phase().borrow().clone());
        f.debug_struct("Node")
            .field("id", &id)
            .field("peer_addr", &peer_addr)
            .field("phase", &phase)
            .finish_non_exhaustive()
    }
}

impl Node {
    pub(crate) fn new(engine: quorate_engine::Node, frontends: Frontends, data_dir: &Path) -> Node {
        let frontends = Arc::new(frontends);
        Node { owner: Owner::new(&engine, &frontends, data_dir), engine, frontends }
    }

    pub(crate) async fn start_with(config: NodeConfig) -> Result<Node, Error> {
        let data_dir = config.data_dir.clone();
        owner::until_released(&data_dir).await;
        Ok(Node::new(quorate_engine::Node::start(config).await?, Frontends::default(), &data_dir))
    }

    /// Starts a node and returns once its peer port is bound. The node then forms or joins its cluster in the
    /// background; use [`Node::serving`] to wait for that.
    ///
    /// # Errors
    /// The peer port cannot be bound, or the data directory cannot be opened. A secret is shorter than 16 bytes, or other
    /// hosts can reach the peer port and there is neither a secret nor peer TLS.
    pub async fn start(options: NodeOptions, components: Components) -> Result<Node, Error> {
        Node::start_with(options.into_config(components)?).await
    }

    /// Waits until the node serves clients: it is [ready](Node::readiness), apart from a full disk, and has just reached a
    /// quorum. Without a quorum, it waits until enough other nodes have started. To limit that, put a timeout around the
    /// call; [`Node::readiness`] then has the cause.
    ///
    /// # Errors
    /// The node failed, or was stopped, removed or fenced. A stop is reported as [`Error::System`] with the kind `Interrupted`.
    pub async fn serving(&self) -> Result<(), Error> {
        let serving = self.engine.run_attached(|node| async move { node.until_usable().await }).await;
        // A server stops its failed node, whose phase then no longer has the cause.
        #[cfg(feature = "server")]
        if let Some(server) =
            self.frontends.server.as_ref().filter(|_| matches!(*self.phase().borrow(), Phase::Stopped))
        {
            server.stopped().await.map_err(crate::ServeError::into_node_error)?;
        }
        serving
    }

    /// Opens an in-memory connection, for a Redis client library. If the node has stopped, it is already closed.
    pub fn connect(&self) -> Connection {
        Connection::new(self.frontends.streams.open(&self.engine), self.owner.clone())
    }

    /// Returns an in-process client of this node.
    pub fn client(&self) -> Client {
        Client::new(self)
    }

    /// Returns this node's ID, or `None` until it has formed or joined a cluster.
    pub fn id(&self) -> Option<NodeId> {
        self.engine.on_own_clock(|| self.engine.id())
    }

    /// Returns the address of the peer port, with the port number that was actually bound.
    pub fn peer_addr(&self) -> SocketAddr {
        self.engine.on_own_clock(|| self.engine.peer_addr())
    }

    /// Returns a receiver for the node's current [`Phase`] and its changes.
    pub fn phase(&self) -> watch::Receiver<Phase> {
        self.engine.on_own_clock(|| self.engine.phase())
    }

    /// Whether this node can serve reads and writes now. `/readyz` reports this result.
    ///
    /// The readiness timeout is the smaller of `staleness_max` and `limits.hold`, but at least two seconds and four
    /// election timeouts: five seconds by default. A node that stays ready serves a request within three such timeouts.
    ///
    /// # Errors
    /// The reason why it cannot.
    pub fn readiness(&self) -> Result<(), NotReady> {
        self.engine.on_own_clock(|| self.engine.readiness())
    }

    /// Returns this node's status report.
    pub fn report(&self) -> NodeReport {
        self.engine.on_own_clock(|| self.engine.report())
    }

    /// Returns the index of the last applied entry. Much cheaper than [`Node::report`].
    pub fn applied(&self) -> u64 {
        self.engine.on_own_clock(|| self.engine.applied())
    }

    /// Opens a backup's file. It stays readable while it is open.
    ///
    /// # Errors
    /// The backup does not exist, or no longer does.
    pub fn open_backup(&self, id: &str) -> Result<BackupFile, Refusal> {
        self.engine.on_own_clock(|| self.engine.open_backup(id))
    }

    /// Returns the setting `acknowledge`, whether this node is in doubt, and the cluster's latest loss report.
    pub fn durability(&self) -> Durability {
        self.engine.on_own_clock(|| self.engine.durability())
    }

    /// Lets a majority of voters elect a leader although all of them are in doubt. Acknowledged writes that only an
    /// absent voter has are then lost. The decision lasts until this node stops or is no longer in doubt.
    ///
    /// Returns `false`, and does nothing, unless this node is in doubt and has no leader.
    pub fn accept_loss(&self) -> bool {
        self.engine.on_own_clock(|| self.engine.accept_loss())
    }

    /// Returns whether the node is draining for a graceful shutdown.
    pub fn draining(&self) -> bool {
        self.engine.on_own_clock(|| self.engine.draining())
    }

    /// Returns the cluster status as seen by this node.
    pub async fn status(&self) -> ClusterStatus {
        self.engine.run_attached(|node| async move { node.status().await }).await
    }

    /// Executes an admin request, forwarding it to the leader or the target node if necessary. If the future is dropped,
    /// the change may or may not take effect.
    ///
    /// # Errors
    /// See [`Refusal`].
    pub async fn admin(&self, call: Call) -> Result<Done, Refusal> {
        self.engine.run_attached(|node| async move { node.admin(call).await }).await
    }

    /// Like [`admin`](Node::admin), but runs to completion even if the returned future is dropped.
    ///
    /// # Errors
    /// See [`Refusal`].
    pub async fn admin_detached(&self, call: Call) -> Result<Done, Refusal> {
        self.engine.admin_detached(call).await
    }

    /// Takes a snapshot of this node that includes every write acknowledged by any node before the call.
    /// [`Node::open_backup`] can open its file until two newer snapshots exist. If the future is dropped, the snapshot
    /// may still be written.
    ///
    /// # Errors
    /// There is no leader, the node is not running, or the snapshot does not fit: then use [`Node::stream_backup`].
    pub async fn backup(&self) -> Result<Backup, Refusal> {
        self.engine.run_attached(|node| async move { node.backup().await }).await
    }

    /// Like [`Node::backup`], but needs no disk space. The length is not known in advance, and the stream cannot be
    /// resumed. A node streams one backup at a time.
    ///
    /// # Errors
    /// There is no leader, another backup is being streamed, or the node is not running.
    pub async fn stream_backup(&self) -> Result<BackupStream, Refusal> {
        self.engine.run_attached(|node| async move { node.stream_backup().await }).await
    }

    /// Begins a graceful shutdown: transfers leadership, and refuses new connections even if no other node could
    /// take over. It completes even if the future is dropped.
    pub async fn drain(&self) {
        self.engine.run_detached(|node| async move { node.drain().await }).await;
    }

    /// Waits until all nodes in this node's `peers` have joined and caught up, and makes them voters.
    ///
    /// Nodes that join an existing cluster are learners, which do not help it to survive a failure. So call this on any node
    /// after you have added some to `peers`. It changes nothing if all of them vote. If the future is dropped, the change may
    /// or may not take effect.
    ///
    /// # Errors
    /// The number of voters would be even, or the cluster has no quorum.
    pub async fn promote_peers(&self) -> Result<Done, Refusal> {
        self.engine.run_attached(|node| async move { node.promote_peers().await }).await
    }

    /// Shuts the node down gracefully: transfers leadership, waits up to [`NodeOptions::drain_max`] for open
    /// requests, and closes the log. Writes that are submitted by then get up to 5 s more, and later ones are rejected.
    /// A node of `serve` stops with its whole server. It completes even if the future is dropped.
    ///
    /// Once it returns, the data directory can be opened again. It cancels the tasks of [`Client::lead`], and releases their
    /// locks. Drop other locks first, or they stay held for their TTL.
    pub async fn stop(&self) {
        self.frontends.stop(&self.engine).await;
    }
}
