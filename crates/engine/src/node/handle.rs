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
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::BoxFuture;
use quorate_raft::{CriticalTasks, NodeId, Transport, TransportOptions};
use quorate_storage::DataDir;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinError;
use tokio::time::Instant;

use crate::cluster::LocalNode;
use crate::membership::admin::{Call, ClusterStatus, Done, NodeReport, Refusal, RefusalKind};
use crate::membership::validation::with_valid_addresses;
use crate::node::binding::{self, Unbound};
use crate::node::inner::Inner;
use crate::node::options::{Components, Extensions, NodeOptions};
use crate::node::service::Service;
use crate::node::start::Startup;
use crate::parts::{Departure, Error, Phase, REMOVED, Stage, Tasks};
use crate::requests::batcher::Gauges;

/// The allowance in a peer message beyond the largest request group, for other entries and headers.
const FRAME_OVERHEAD_BYTES: usize = 16 << 20;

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
    pub async fn start(options: NodeOptions, components: Components) -> Result<Node, Error> {
        Node::start_with(options, components, Extensions::default()).await
    }

    /// [`Node::start`] with extensions. Boxed, so that the whole node, Raft included, is compiled in this crate. The
    /// body of an `async fn` is compiled again by every crate that awaits it.
    pub fn start_with(
        options: NodeOptions,
        components: Components,
        extensions: Extensions,
    ) -> BoxFuture<'static, Result<Node, Error>> {
        Box::pin(Node::start_unboxed(options, components, extensions))
    }

    async fn start_unboxed(
        options: NodeOptions,
        components: Components,
        extensions: Extensions,
    ) -> Result<Node, Error> {
        let tasks = Tasks::new(components.executor)?;
        let (listen, net, secrets) =
            (options.peer_bind.clone(), components.net.clone(), options.all_secrets());
        let tls = components.tls.clone();
        let connect_from = options.bind_outgoing;
        let critical_tasks = tasks.critical.clone();
        let frame_bytes_max = options.limits.group_bytes_max + FRAME_OVERHEAD_BYTES;
        let bound = tasks.handle.spawn(async move {
            let listeners = binding::for_peers(&net, &listen).await?;
            let transport = TransportOptions {
                critical_tasks,
                secrets,
                tls,
                connect_from,
                frame_bytes_max,
                ..TransportOptions::default()
            };
            Transport::serve(net, listeners, transport).map_err(|source| Unbound { address: listen, source })
        });
        let ended = |error: JoinError| Unbound { address: options.peer_bind.clone(), source: error.into() };
        let transport = bound.await.map_err(ended)??;

        let (form, formed) = mpsc::channel(4);
        let Components { clock, disk, executor, seeds, .. } = components;
        let run_id = format!("{:016x}{:016x}{:08x}", seeds(), seeds(), seeds() as u32);
        let inner = Arc::new(Inner::new(options, extensions, tasks, transport.clone(), clock, run_id));
        transport.set_service(Arc::new(Service::new(&inner, form)));
        inner.start(Startup { inner: inner.clone(), disk, executor, seeds, formed });
        Ok(Node { inner })
    }

    /// Returns the address of the peer port, with the port number that was actually bound.
    pub fn peer_addr(&self) -> SocketAddr {
        self.inner.peers.transport().local_addr()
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
            _ => Err(Error::System {
                what: "the node was stopped",
                source: Arc::new(std::io::ErrorKind::Interrupted.into()),
            }),
        }
    }

    /// Returns this node's ID, or `None` until it has formed or joined a cluster.
    pub fn id(&self) -> Option<NodeId> {
        self.inner.replication.get().map(|replication| replication.identity.node)
    }

    /// Sets the callback that reports the allocator's allocated bytes for `INFO memory`.
    pub fn measure_memory_by(&self, measure: impl Fn() -> Option<u64> + Send + Sync + 'static) {
        // Keep the first callback: a process has one allocator.
        let _ = self.inner.memory.allocated_bytes.set(Box::new(measure));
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
        match self.inner.replication.get() {
            Some(replication) if self.inner.lifecycle.is_removed() => replication.cluster.removed_status(),
            Some(replication) => replication.cluster.status().await,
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
        match self.inner.replication.get() {
            Some(_) if self.inner.lifecycle.is_removed() => {
                Err(Refusal { kind: RefusalKind::Unavailable, detail: REMOVED.into() })
            }
            Some(replication) => replication.cluster.call(with_valid_addresses(call)?).await,
            None => Err(Refusal { kind: RefusalKind::Unavailable, detail: "the node is starting".into() }),
        }
    }

    /// Like [`admin`](Node::admin), but runs to completion even if the returned future is dropped.
    ///
    /// # Errors
    /// See [`Refusal`].
    pub async fn admin_detached(&self, call: Call) -> Result<Done, Refusal> {
        let node = self.clone();
        let task = self.inner.tasks.handle.spawn(async move { node.admin(call).await });
        let stopped = |_| Refusal { kind: RefusalKind::Unavailable, detail: "the node is stopping".into() };
        task.await.map_err(stopped)?
    }

    /// Returns the numbers of queued and in-flight writes on this node.
    pub fn pipeline_gauges(&self) -> Gauges {
        self.inner.replication.get().map(|replication| replication.batcher.gauges()).unwrap_or_default()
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
        self.inner.shared.writes()
    }

    /// Returns the last applied log index and a digest of the state, or `None` before there is a state. The digest
    /// is equal on all nodes that have applied the same log, and computing it scans the whole state. While entries
    /// are being applied, the state may be ahead of the index; between two steps of a simulation it never is.
    pub fn digest(&self) -> Option<(u64, u64)> {
        let replication = self.inner.replication.get()?;
        Some(replication.shared.read(|replicated| (replication.shared.applied(), replicated.state.digest())))
    }

    /// Returns the index of the last applied entry. Much cheaper than [`Node::report`].
    pub fn applied(&self) -> u64 {
        self.inner.shared.applied()
    }

    /// Returns the last applied entry and the leader that proposed it, as last reported by Raft, or `None` before
    /// the first entry. It is never ahead of [`Node::digest`]. An index has the same leader on every node.
    pub fn last_applied(&self) -> Option<quorate_raft::LogId> {
        self.inner.replication.get()?.raft.metrics().applied
    }

    /// For simulations: calls `observe` for each batch applied here, with the log index, the ID and incarnation of
    /// the originating node, and the batch's sequence number. Only the first observer is kept.
    pub fn observe_batches(&self, observe: impl Fn(u64, (u64, u64), u64) + Send + Sync + 'static) {
        self.inner.shared.batch_observer.get_or_init(|| {
            Box::new(move |index, origin, number| observe(index, (origin.node.0, origin.incarnation), number))
        });
    }

    /// Lets a majority of voters elect a leader although all of them are in doubt. Acknowledged writes that only an
    /// absent voter has are then lost. The decision lasts until this node stops or is no longer in doubt.
    ///
    /// Returns `false`, and does nothing, unless this node has loaded its data, is in doubt and has no leader.
    pub fn accept_loss(&self) -> bool {
        let Some(replication) = self.inner.replication.get() else { return false };
        let is_accepted = replication.is_waiting_in_doubt() && replication.raft.accept_loss();
        if is_accepted {
            tracing::warn!(
                "an operator has accepted the loss of writes; a majority of voters may elect a leader"
            );
        }
        is_accepted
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
        if let Some(replication) = self.inner.replication.get() {
            // Without a successor, the other nodes elect a leader, which only takes longer.
            let drain = Call::Drain { node: replication.identity.node.0, on: true };
            let _ = replication.cluster.call(drain).await;
        }
        self.inner.lifecycle.set_draining(true);
    }

    /// Shuts the node down gracefully: transfers leadership, waits up to [`NodeOptions::drain_max`] for open
    /// requests, and closes the log.
    pub async fn stop(&self) {
        let inner = &self.inner;
        if matches!(*inner.lifecycle.phase(), Phase::Failed(_) | Phase::Removed { .. }) {
            // Its Raft has stopped, so it has no leadership to transfer and no requests to finish.
            return self.kill().await;
        }
        inner.lifecycle.set_draining(true);
        self.drain().await;
        if let Some(replication) = inner.replication.get() {
            // A starting node has only its own requests, which may be waiting for a quorum.
            let is_starting = matches!(*inner.lifecycle.phase(), Phase::Starting(_));
            let deadline =
                Instant::now() + if is_starting { Duration::ZERO } else { inner.options.drain_max };
            // Disconnect blocked clients, so that no more elements are popped for them.
            inner.clients.blocked.dismiss();
            while !(inner.clients.blocked.is_empty() && replication.batcher.is_drained())
                && Instant::now() < deadline
            {
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
        }
        self.kill().await;
    }

    /// Returns the spawner for critical tasks, such as listeners. If a critical task exits before the node
    /// stops, the node fails and [`Node::phase`] reports the cause.
    pub fn critical_tasks(&self) -> &CriticalTasks {
        &self.inner.tasks.critical
    }

    /// For tests: stops the node immediately, like a crash, except that its files are closed.
    pub async fn kill(&self) {
        self.inner.supervisor.shut_down().await;
    }

    /// Quarantines the data of a node that was removed and has been stopped, so that its next start joins the cluster as
    /// a new member. Blocks.
    ///
    /// # Errors
    /// The data directory cannot be changed.
    pub fn retire_data(&self) -> Result<(), Error> {
        let Some(disk) = self.inner.storage.disk.get() else { return Ok(()) };
        DataDir::retire(disk.as_ref()).map_err(|error| Error::Storage(Arc::new(error)))
    }
}
