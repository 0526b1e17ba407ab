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
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::BoxFuture;
use quorate_raft::{CriticalTasks, NodeId, Transport, TransportOptions};
use quorate_storage::Executor;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinError;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::apply::memory_gate::MemoryGate;
use crate::apply::shared::SharedState;
use crate::host::clock::SharedClock;
use crate::membership::admin::{Call, ClusterStatus, Done, NodeReport, Refusal, RefusalKind};
use crate::membership::validation::with_valid_addresses;
use crate::node::binding::{self, Unbound};
use crate::node::error::Error;
use crate::node::inner::Inner;
use crate::node::lifecycle::{Departure, Lifecycle, Phase, Stage, Transition};
use crate::node::options::{Components, Extensions, NodeOptions};
use crate::node::runtime::RaftRuntime;
use crate::node::service::Service;
use crate::node::start::Startup;
use crate::node::telemetry::Telemetry;
use crate::replication::peers::Peers;
use crate::replication::progress::Progress;
use crate::requests::batcher::Gauges;
use crate::session::ServerContext;

/// The allowance in a peer message beyond the largest request group, for other entries and headers.
const FRAME_OVERHEAD_BYTES: usize = 16 << 20;

/// The status message of a removed node.
pub(crate) const REMOVED: &str = "this node has been removed from its cluster; stop it. To use this host again, check that \
     quorate doctor on a member shows a quorum, move this node's data directory away, and add the host as a new node \
     with an unused number";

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
        let own_runtime = match components.executor {
            Executor::Thread => Some(RaftRuntime::new()?),
            Executor::Inline | Executor::Later(_) => None,
        };
        let handle = own_runtime.as_ref().map_or_else(Handle::current, RaftRuntime::handle);
        let (listen, net, secrets) =
            (options.peer_bind.clone(), components.net.clone(), options.all_secrets());
        let tls = components.tls.clone();
        let connect_from = options.bind_outgoing;
        let (stop, tasks) = (CancellationToken::new(), TaskTracker::new());
        let critical_tasks = CriticalTasks::default().until(&stop, &tasks);
        let transport_tasks = critical_tasks.clone();
        let frame_bytes_max = options.limits.group_bytes_max + FRAME_OVERHEAD_BYTES;
        let bound = handle.spawn(async move {
            let listeners = binding::for_peers(&net, &listen).await?;
            let transport = TransportOptions {
                critical_tasks: transport_tasks,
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
        let seeds = &components.seeds;
        let run_id = format!("{:016x}{:016x}{:08x}", seeds(), seeds(), seeds() as u32);
        let context =
            Arc::new(ServerContext::new(options.settings.clone()).with_rdb_file(options.rdb_file.clone()));
        if let Some(allocator) = extensions.allocator {
            context.memory.allocator.get_or_init(|| allocator);
            context.set_memory_release(allocator.release);
        }
        let shared = SharedState::new();
        let inner = Arc::new(Inner {
            clock: Arc::new(SharedClock::new(components.clock)),
            peers: Peers::new(
                transport.clone(),
                crate::cluster::addresses::advertised(&options.announce.peer),
            ),
            last_copy: Default::default(),
            memory_gate: MemoryGate::new(context.clone()),
            data_bytes_max: watch::Sender::new(None),
            context,
            lifecycle: Lifecycle::new(shared.clone()),
            shared,
            blocked_clients: Arc::default(),
            divergence: Arc::default(),
            progress: Progress::default(),
            telemetry: Telemetry::default(),
            relayed_files: Default::default(),
            run_id,
            disk: OnceLock::new(),
            running: OnceLock::new(),
            form,
            last_leader: AtomicU64::new(0),
            is_simulated: matches!(components.executor, Executor::Later(_)),
            allocated_bytes: OnceLock::new(),
            handle: handle.clone(),
            started: Instant::now(),
            stop,
            tasks,
            critical_tasks,
            _runtime: own_runtime,
            options,
            extensions,
        });
        transport.set_service(Arc::new(Service::new(&inner)));
        let startup = Startup {
            inner: inner.clone(),
            disk: components.disk,
            executor: components.executor,
            seeds: components.seeds,
            formed,
        };
        let _inside = handle.enter();
        inner.tasks.spawn(crate::node::supervision::stop_on_task_exit(inner.clone()));
        if !inner.is_simulated {
            inner.critical_tasks.spawn("memory", crate::node::memory_monitor::run(inner.clone()));
        }
        inner.critical_tasks.spawn("stalls", crate::node::stalls::watch(inner.clone()));
        inner.critical_tasks.spawn_once("start", startup.run());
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
        self.inner.running.get().map(|running| running.identity.node)
    }

    /// Sets the callback that reports the allocator's allocated bytes for `INFO memory`.
    pub fn measure_memory_by(&self, measure: impl Fn() -> Option<u64> + Send + Sync + 'static) {
        // Keep the first callback: a process has one allocator.
        let _second = self.inner.allocated_bytes.set(Box::new(measure));
    }

    /// Returns whether the node is draining for a graceful shutdown.
    pub fn draining(&self) -> bool {
        self.inner.lifecycle.departure() == Departure::Draining
    }

    /// Returns this node's status report.
    pub fn report(&self) -> NodeReport {
        self.inner.report()
    }

    /// Returns the cluster status as seen by this node.
    pub async fn status(&self) -> ClusterStatus {
        match self.inner.running.get() {
            Some(running) if self.inner.is_removed() => running.cluster.removed_status(),
            Some(running) => running.cluster.status().await,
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
        match self.inner.running.get() {
            Some(_) if self.inner.is_removed() => {
                Err(Refusal { kind: RefusalKind::Unavailable, detail: REMOVED.into() })
            }
            Some(running) => running.cluster.call(with_valid_addresses(call)?).await,
            None => Err(Refusal { kind: RefusalKind::Unavailable, detail: "the node is starting".into() }),
        }
    }

    /// Like [`admin`](Node::admin), but runs to completion even if the returned future is dropped.
    ///
    /// # Errors
    /// See [`Refusal`].
    pub async fn admin_detached(&self, call: Call) -> Result<Done, Refusal> {
        let node = self.clone();
        let task = self.inner.handle.spawn(async move { node.admin(call).await });
        let stopped = |_| Refusal { kind: RefusalKind::Unavailable, detail: "the node is stopping".into() };
        task.await.map_err(stopped)?
    }

    /// Returns the numbers of queued and in-flight writes on this node.
    pub fn pipeline_gauges(&self) -> Gauges {
        self.inner.running.get().map(|running| running.batcher.gauges()).unwrap_or_default()
    }

    /// Returns statistics of the Raft log since the node started.
    pub fn log_stats(&self) -> LogStats {
        self.inner.log_metrics().map_or_else(LogStats::default, |metrics| LogStats {
            syncs: metrics.syncs.load(Ordering::Relaxed),
            groups: metrics.groups.load(Ordering::Relaxed),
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
        let running = self.inner.running.get()?;
        Some(running.shared.read(|replicated| (running.shared.applied(), replicated.state.digest())))
    }

    /// Returns the index of the last applied entry. Much cheaper than [`Node::report`].
    pub fn applied(&self) -> u64 {
        self.inner.shared.applied()
    }

    /// Returns the last applied entry and the leader that proposed it, as last reported by Raft, or `None` before
    /// the first entry. It is never ahead of [`Node::digest`]. An index has the same leader on every node.
    pub fn last_applied(&self) -> Option<quorate_raft::LogId> {
        self.inner.running.get()?.raft.metrics().applied
    }

    /// For simulations: calls `observe` for each batch applied here, with the log index, the ID and incarnation of
    /// the originating node, and the batch's sequence number. Only the first observer is kept.
    pub fn observe_batches(&self, observe: impl Fn(u64, (u64, u64), u64) + Send + Sync + 'static) {
        self.inner.shared.batch_observer.get_or_init(|| {
            Box::new(move |index, origin, number| observe(index, (origin.node.0, origin.incarnation), number))
        });
    }

    /// Begins a graceful shutdown: transfers leadership, and refuses new connections even if no other node could
    /// take over.
    pub async fn drain(&self) {
        if let Some(running) = self.inner.running.get() {
            // Without a successor, the other nodes elect a leader, which only takes longer.
            let drain = Call::Drain { node: running.identity.node.0, on: true };
            let _no_successor = running.cluster.call(drain).await;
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
        if let Some(running) = inner.running.get() {
            // A starting node has only its own requests, which may be waiting for a quorum.
            let is_starting = matches!(*inner.lifecycle.phase(), Phase::Starting(_));
            let deadline =
                Instant::now() + if is_starting { Duration::ZERO } else { inner.options.drain_max };
            // Disconnect blocked clients, so that no more elements are popped for them.
            inner.blocked_clients.dismiss();
            while !(inner.blocked_clients.is_empty() && running.batcher.is_drained())
                && Instant::now() < deadline
            {
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
            running.batcher.close();
        }
        inner.blocked_clients.close();
        self.shut_down().await;
        inner.lifecycle.advance(Transition::Stopped);
    }

    /// Returns the spawner for critical tasks, such as listeners. If a critical task exits before it is told to
    /// stop, the node fails and [`Node::phase`] reports the cause.
    pub fn critical_tasks(&self) -> &CriticalTasks {
        &self.inner.critical_tasks
    }

    /// For tests: stops the node immediately, like a crash, except that its files are closed.
    pub async fn kill(&self) {
        if let Some(running) = self.inner.running.get() {
            running.batcher.close();
        }
        self.inner.blocked_clients.close();
        self.shut_down().await;
        self.inner.lifecycle.advance(Transition::Stopped);
    }

    async fn shut_down(&self) {
        let inner = self.inner.clone();
        inner.stop.cancel();
        if let Some(running) = inner.running.get() {
            running.shut_down_raft().await;
        }
        super::last_copy::notify_peers_of_loss(&inner).await;
        inner.peers.transport().shutdown().await;
        inner.tasks.close();
        inner.tasks.wait().await;
        let directory = inner.running.get().and_then(|running| running.directory.lock().take());
        if let Some(directory) = directory
            && let Err(error) = directory.log.close()
        {
            tracing::warn!(%error, "the log was not closed cleanly");
        }
    }
}
