//! Temporary nodes for an application's tests. Requires the feature `testing`.
//!
//! ```
//! use std::time::Duration;
//!
//! # #[tokio::main]
//! # async fn main() -> Result<(), quorate::CallError> {
//! let cluster = quorate::testing::cluster(3).await;
//! let client = cluster.node().client();
//! let () = client.call(("SET", "session", "ada", "EX", 3600)).await?;
//!
//! cluster.crash_leader().await;
//! assert!(client.call::<bool>(("EXISTS", "session")).await?);
//!
//! cluster.advance(Duration::from_secs(3600)).await;
//! assert!(!client.call::<bool>(("EXISTS", "session")).await?);
//! # Ok(()) }
//! ```
//!
//! Nodes run on their own threads, so `tokio::time::pause` does not affect them. But a paused runtime skips ahead whenever it
//! waits for a node, which fires the test's own timeouts at once.

use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_engine::NodeConfig;
use quorate_engine::clock::{SystemClock, WallClock};
use quorate_keyspace::Millis;
use tokio::net::TcpSocket;

use crate::admin::Call;
use crate::open::{SEGMENT_BYTES, random_secret};
use crate::{Components, Error, Membership, Node, NodeBuilder, Phase};

/// A wait of a healthy cluster ends long before this, even on a busy machine.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// Another process can take a free port before its node has bound it.
const START_ATTEMPTS_MAX: u32 = 5;

/// Starts a cluster of this many nodes on loopback, in a temporary directory, and waits until all are ready. One node is the
/// fastest, and three survive [`Cluster::crash_leader`].
///
/// # Panics
/// If `nodes` is even, or the nodes cannot be started.
pub async fn cluster(nodes: u32) -> Cluster {
    assert!(nodes % 2 == 1, "invalid number of nodes {nodes}: expected an odd number, such as 1 or 3");
    let mut attempt = 1;
    let cluster = loop {
        match Cluster::start(nodes).await {
            Ok(cluster) => break cluster,
            Err(_) if attempt < START_ATTEMPTS_MAX => attempt += 1,
            Err(error) => panic!("cannot start a test cluster: {error:?}"),
        }
    };
    cluster.leader().await;
    cluster
}

/// The nodes of [`cluster`]. Dropping it stops them, and deletes their data.
#[must_use = "dropping a cluster stops its nodes"]
pub struct Cluster {
    nodes: Vec<Node>,
    /// Keeps other processes from taking the port of a crashed node, by its index.
    ports: Mutex<BTreeMap<usize, TcpSocket>>,
    peers: BTreeMap<u32, String>,
    secret: [u8; 32],
    clock: Clock,
    directory: PathBuf,
}

impl Cluster {
    /// Returns the first node. [`Cluster::crash_leader`] never stops it, so its clients last for the whole test.
    pub fn node(&self) -> &Node {
        &self.nodes[0]
    }

    /// Returns all nodes, including those that have crashed. [`Cluster::crash`] and [`Cluster::restart`] take an index into
    /// them.
    pub fn nodes(&self) -> &[Node] {
        &self.nodes
    }

    /// Lets time pass for the nodes, as if their hosts had slept. Keys expire, and blocked commands time out. A held
    /// [`Lock`](crate::Lock) is lost if that is most of its TTL, so a task of [`Client::lead`](crate::Client::lead) starts
    /// again, and the waiters for an expired lock wake up. The application's own timers do not move.
    ///
    /// # Panics
    /// If the cluster has no quorum.
    pub async fn advance(&self, duration: Duration) {
        assert!(self.has_majority(), "cannot advance the time: no majority of the nodes is running");
        let before = self.log_time(self.leader().await).await;
        self.clock.0.fetch_add(u64::try_from(duration.as_micros()).expect("less than 500,000 years"), SeqCst);
        let due = before + duration.as_millis() as i64;
        for node in self.running() {
            self.until("the time has advanced", async || (self.log_time(node).await >= due).then_some(()))
                .await;
        }
    }

    /// Stops the leader without a graceful shutdown, and waits until the others have elected a new one. Returns the crashed
    /// node. If [`Cluster::node`] leads, another node takes over first.
    ///
    /// # Panics
    /// If the other nodes would be no majority.
    pub async fn crash_leader(&self) -> &Node {
        let (running, all) = (self.running().count(), self.nodes.len());
        assert!(
            running - 1 > all / 2,
            "cannot crash the leader: {} of {all} nodes would be no majority",
            running - 1
        );
        let other = async || match self.leader().await {
            first if std::ptr::eq(first, self.node()) => {
                first.admin(Call::Transfer { to: None }).await.ok().and(None)
            }
            other => Some(other),
        };
        let leader = self.until("another node leads", other).await;
        self.crash(self.nodes.element_offset(leader).expect("it is one of the nodes")).await;
        leader
    }

    /// Stops the node at this index of [`Cluster::nodes`] without a graceful shutdown. If a majority is left, waits until it
    /// has a leader.
    ///
    /// # Panics
    /// If there is no such node.
    pub async fn crash(&self, index: usize) {
        let node = &self.nodes[index];
        node.engine.run_detached(|node| async move { node.kill().await }).await;
        self.ports.lock().extend(reserve(node.peer_addr()).ok().map(|socket| (index, socket)));
        self.settle().await;
    }

    /// Starts the node at this index again with its data, after a graceful stop if it still runs. If a majority runs then,
    /// waits until all running nodes are ready. Returns the new node: the handles and clients of the old one stay stopped.
    ///
    /// # Panics
    /// If there is no such node, or it cannot be started.
    pub async fn restart(&mut self, index: usize) -> &Node {
        self.nodes[index].stop().await;
        self.ports.lock().remove(&index);
        let started = async { Node::start_with(self.config(index)?).await }.await;
        self.nodes[index] = started.unwrap_or_else(|error| panic!("cannot restart a test node: {error:?}"));
        self.settle().await;
        &self.nodes[index]
    }

    async fn start(count: u32) -> Result<Cluster, Error> {
        let failed = |error: io::Error| Error::System {
            what: "cannot prepare a test cluster",
            source: Arc::new(error),
        };
        let name = format!("quorate-test-{:016x}", u64::from_le_bytes(random_secret()?));
        let directory = std::env::temp_dir().join(name);
        let sockets: io::Result<Vec<_>> = (0..count).map(|_| TcpListener::bind("127.0.0.1:0")).collect();
        let sockets = sockets.map_err(failed)?;
        let address = |(number, socket): (u32, &TcpListener)| Ok((number, socket.local_addr()?.to_string()));
        let peers = (1..).zip(&sockets).map(address).collect::<io::Result<_>>().map_err(failed)?;
        let (secret, (nodes, ports, clock)) = (random_secret()?, Default::default());
        std::fs::create_dir(&directory).map_err(failed)?;
        let mut cluster = Cluster { nodes, ports, peers, secret, clock, directory };
        for (index, socket) in sockets.into_iter().enumerate() {
            let config = cluster.config(index)?;
            drop(socket);
            cluster.nodes.push(Node::start_with(config).await?);
        }
        for node in &cluster.nodes {
            node.serving().await?;
        }
        Ok(cluster)
    }

    fn config(&self, index: usize) -> Result<NodeConfig, Error> {
        let (&number, address) = self.peers.iter().nth(index).expect("each node is a peer");
        let membership = Membership::Static { number, peers: self.peers.clone() };
        let builder = NodeBuilder::new(self.directory.join(number.to_string()), membership, address);
        let mut config =
            builder.secret(self.secret).segment_bytes(SEGMENT_BYTES).into_config(Components::real())?;
        config.clock = Arc::new(self.clock.clone());
        Ok(config)
    }

    fn running(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(|node| matches!(*node.phase().borrow(), Phase::Starting(_) | Phase::Serving))
    }

    fn has_majority(&self) -> bool {
        self.running().count() > self.nodes.len() / 2
    }

    async fn settle(&self) {
        if self.has_majority() {
            self.leader().await;
        }
    }

    /// Waits until all running nodes are ready, and follow one of them.
    async fn leader(&self) -> &Node {
        let leads = |leader: &&Node| {
            let id = leader.id().map(|id| id.0);
            self.running().all(|node| node.readiness().is_ok() && node.report().leader == id)
        };
        self.until("the nodes have a leader", async || self.running().find(leads)).await
    }

    async fn log_time(&self, node: &Node) -> i64 {
        node.engine.run_attached(|node| async move { node.log_time().await }).await
    }

    /// Waits on the nodes' runtime, because the test's may be paused.
    async fn until<T, F: Future<Output = Option<T>>>(&self, what: &str, condition: impl Fn() -> F) -> T {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        loop {
            if let Some(found) = condition().await {
                return found;
            }
            assert!(Instant::now() < deadline, "timed out after {WAIT_TIMEOUT:?} before {what}");
            self.node().engine.run_attached(|_| async { tokio::time::sleep(POLL_INTERVAL).await }).await;
        }
    }
}

/// Omits the secret.
impl std::fmt::Debug for Cluster {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Cluster")
            .field("nodes", &self.nodes)
            .field("directory", &self.directory)
            .finish_non_exhaustive()
    }
}

/// Binds a port without listening, so that connections to it are refused.
fn reserve(address: SocketAddr) -> io::Result<TcpSocket> {
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    Ok(socket)
}

impl Drop for Cluster {
    fn drop(&mut self) {
        let (stopping, stopped) = mpsc::channel::<()>();
        for node in &self.nodes {
            let stopping = stopping.clone();
            drop(node.engine.run_detached(|node| async move {
                node.kill().await;
                drop(stopping);
            }));
        }
        drop(stopping);
        // The nodes have their own threads, so blocking this one cannot hold them up.
        let _ = stopped.recv_timeout(WAIT_TIMEOUT);
        let _ = std::fs::remove_dir_all(&self.directory);
    }
}

/// The system's clock, on a host that has slept for this many microseconds.
#[derive(Debug, Clone, Default)]
struct Clock(Arc<AtomicU64>);

impl WallClock for Clock {
    fn now(&self) -> Millis {
        Millis(self.now_micros() / 1000)
    }

    fn now_micros(&self) -> i64 {
        SystemClock.now_micros().saturating_add_unsigned(self.0.load(SeqCst))
    }

    fn suspended(&self) -> Duration {
        SystemClock.suspended() + Duration::from_micros(self.0.load(SeqCst))
    }
}
