//! Three or more nodes in one process: real peers over loopback, simulated disks, and a machine that counts.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_raft::{
    Capture, Committed, Components, Error, Executor, Fault, LeaderRejection, Leadership, Log, LogId, Members,
    Metrics, Net, NodeId, NodeInfo, Payload, PeerIdentity, Raft, RaftOptions, Role, SnapshotStore,
    StateMachine, TcpNet, Transport, TransportOptions,
};
use quorate_settings::ClusterId;
use quorate_storage::{LogEngineKind, LogOptions, WhenFull, disk::sim::SimDisk};
use tokio::sync::oneshot;

/// Longest wait for a condition before a test fails.
pub(crate) const TEST_TIMEOUT: Duration = Duration::from_secs(60);

/// The state of the counting state machine.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Seen {
    pub(crate) count: u64,
    /// Depends on the content and the order of all data.
    pub(crate) digest: u64,
    pub(crate) last: Option<LogId>,
    pub(crate) installs: u64,
    pub(crate) members: Members,
}

#[derive(Clone, Default)]
pub(crate) struct Counter {
    pub(crate) seen: Arc<Mutex<Seen>>,
    /// Bytes that each snapshot is made larger by.
    pub(crate) ballast_bytes: Arc<AtomicU64>,
    /// Apply waits while this is locked.
    pub(crate) pause: Arc<tokio::sync::Mutex<()>>,
    /// The next snapshot that is written or installed waits here.
    checkpoint: Arc<Mutex<Option<Checkpoint>>>,
}

impl Counter {
    /// Stops the next snapshot that is written or installed. Once it has stopped, the future returns a guard whose drop
    /// resumes it.
    pub(crate) fn stop_next_snapshot(&self) -> impl Future<Output = impl Sized + use<>> + use<> {
        let (sender, reached) = oneshot::channel();
        *self.checkpoint.lock() = Some(sender);
        async { tokio::time::timeout(TEST_TIMEOUT, reached).await.expect("a snapshot").expect("a guard") }
    }
}

type Checkpoint = oneshot::Sender<std::sync::mpsc::Sender<()>>;

fn wait_at(checkpoint: Option<Checkpoint>) {
    if let Some(reached) = checkpoint {
        let (guard, dropped) = std::sync::mpsc::channel();
        drop(reached.send(guard));
        let _ = dropped.recv();
    }
}

const BLOCK_BYTES: u64 = 1 << 20;

struct Blocks(VecDeque<Bytes>, Option<Checkpoint>);

impl Capture for Blocks {
    fn next_block(&mut self) -> Option<Bytes> {
        wait_at(self.1.take());
        self.0.pop_front()
    }
}

impl StateMachine for Counter {
    fn apply(&mut self, entries: Vec<Committed>) -> Result<(), Fault> {
        if self.pause.try_lock().is_err() {
            tokio::task::block_in_place(|| drop(self.pause.blocking_lock()));
        }
        let mut seen = self.seen.lock();
        for entry in entries {
            if seen.last.is_some_and(|last| last.index + 1 != entry.id.index) {
                return Err(Fault::new(format!("{} follows {:?}", entry.id, seen.last)));
            }
            seen.last = Some(entry.id);
            match entry.payload {
                Payload::Blank => {}
                Payload::Members(members) => seen.members = members,
                Payload::Data(bytes) => {
                    seen.count += 1;
                    for byte in bytes {
                        seen.digest = (seen.digest ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
                    }
                }
            }
        }
        Ok(())
    }

    fn capture(&mut self) -> Box<dyn Capture> {
        let seen = self.seen.lock();
        let mut head = seen.count.to_le_bytes().to_vec();
        head.extend_from_slice(&seen.digest.to_le_bytes());
        let ballast = self.ballast_bytes.load(Ordering::Relaxed) / BLOCK_BYTES;
        let block = Bytes::from(vec![0x5a; BLOCK_BYTES as usize]);
        let blocks = std::iter::once(head.into()).chain((0..ballast).map(|_| block.clone()));
        Box::new(Blocks(blocks.collect(), self.checkpoint.lock().take()))
    }

    fn install(
        &mut self,
        last: LogId,
        members: &Members,
        blocks: &mut dyn Iterator<Item = Result<Bytes, Fault>>,
    ) -> Result<(), Fault> {
        let checkpoint = self.checkpoint.lock().take();
        wait_at(checkpoint);
        let head = blocks.next().ok_or_else(|| Fault::new("no block"))??;
        for block in blocks {
            block?;
        }
        let mut seen = self.seen.lock();
        seen.count = u64::from_le_bytes(head[..8].try_into().map_err(Fault::new)?);
        seen.digest = u64::from_le_bytes(head[8..16].try_into().map_err(Fault::new)?);
        seen.last = Some(last);
        seen.installs += 1;
        seen.members = members.clone();
        Ok(())
    }
}

/// A running node.
pub(crate) struct Node {
    pub(crate) id: NodeId,
    pub(crate) raft: Raft,
    pub(crate) transport: Transport,
    pub(crate) log: Log,
    pub(crate) snapshots: SnapshotStore,
    pub(crate) counter: Counter,
}

impl Node {
    pub(crate) fn seen(&self) -> Seen {
        self.counter.seen.lock().clone()
    }

    /// Waits until the metrics fulfil the condition.
    pub(crate) async fn until(&self, what: &str, mut condition: impl FnMut(&Metrics) -> bool) -> Metrics {
        let mut watch = self.raft.metrics_watch();
        let met = tokio::time::timeout(TEST_TIMEOUT, watch.wait_for(|now| condition(now))).await;
        if let Ok(Ok(metrics)) = met {
            return metrics.clone();
        }
        panic!("node {}: {what} did not come about: {:?}", self.id, self.raft.metrics())
    }

    /// Waits until this many proposals are applied.
    pub(crate) async fn until_count(&self, count: u64) {
        let counter = self.counter.clone();
        self.until(&format!("count {count}"), |_| counter.seen.lock().count >= count).await;
        assert_eq!(self.seen().count, count);
    }

    /// Proposes as [`Node::propose`] does after `from` earlier proposals, and waits until this node has applied all.
    pub(crate) async fn commit(&self, from: u64, count: u64) {
        self.propose(from, count).await;
        self.until_count(from + count).await;
    }

    /// Proposes numbered data on a leader that is expected to stay.
    pub(crate) async fn propose(&self, from: u64, count: u64) {
        for number in from..from + count {
            self.raft.propose(data(number), |_| {}).await.expect("Raft runs");
        }
    }
}

/// Proposes to the current leader until the proposal is applied, retrying after definite rejections.
pub(crate) async fn propose_until_applied(cluster: &Cluster, number: u64) {
    let deadline = tokio::time::Instant::now() + TEST_TIMEOUT;
    loop {
        let leader = cluster.leader().await;
        let before = leader.seen().count;
        let (rejected, on_rejection) = rejections();
        leader.raft.propose(data(number), on_rejection()).await.expect("Raft runs");
        leader.until("an outcome", |_| leader.seen().count > before || !rejected.lock().is_empty()).await;
        if rejected.lock().is_empty() {
            return;
        }
        assert!(rejected.lock().iter().all(is_certain), "{:?}", rejected.lock());
        assert!(tokio::time::Instant::now() < deadline, "{:?}", rejected.lock());
    }
}

/// Returns whether the rejected call certainly put nothing into any log.
pub(crate) fn is_certain(rejection: &LeaderRejection) -> bool {
    matches!(rejection, LeaderRejection::NotLeader { .. } | LeaderRejection::Retry(_))
}

pub(crate) fn data(number: u64) -> Bytes {
    format!("proposal {number} {}", "x".repeat(100)).into()
}

/// Nodes with their disks and addresses, running or not. Index 0 is node 1.
pub(crate) struct Cluster {
    pub(crate) options: RaftOptions,
    pub(crate) disks: Vec<SimDisk>,
    /// Bound without listening, so that no other socket is given the port of a node that is stopped.
    ports: Vec<tokio::net::TcpSocket>,
    pub(crate) nodes: Vec<Option<Node>>,
    pub(crate) ballast_bytes: u64,
    /// `Components::peer_committed` for nodes that start.
    pub(crate) peer_committed: Option<LogId>,
    /// The log executor for nodes that start.
    pub(crate) log_executor: Executor,
    /// `Components::acknowledges_memory` for nodes that start.
    pub(crate) acknowledges_memory: bool,
}

pub(crate) fn test_options() -> RaftOptions {
    RaftOptions {
        // Slower than in production: the tests share two cores with others.
        heartbeat: Duration::from_millis(150),
        election_min: Duration::from_millis(1000),
        election_max: Duration::from_millis(2000),
        policy_interval: Duration::from_millis(50),
        ..RaftOptions::default()
    }
}

impl Cluster {
    /// Starts nodes without forming a cluster.
    pub(crate) async fn start(count: usize, options: RaftOptions) -> Self {
        let (disks, ports, nodes) = (Vec::new(), Vec::new(), Vec::new());
        let mut cluster = Self {
            options,
            disks,
            ports,
            nodes,
            ballast_bytes: 0,
            peer_committed: None,
            log_executor: Executor::Thread,
            acknowledges_memory: false,
        };
        for _ in 0..count {
            cluster.add().await;
        }
        cluster
    }

    /// Starts nodes, forms a cluster of them, and waits for a leader.
    pub(crate) async fn formed(count: usize, options: RaftOptions) -> Self {
        let cluster = Self::start(count, options).await;
        cluster.initialize().await;
        cluster.leader().await;
        // A node without the first entry follows the leader, but could not elect another.
        for node in cluster.running() {
            node.until("it votes", |now| now.role != Role::Learner).await;
        }
        cluster
    }

    /// Forms a cluster of three nodes, all of which have applied `count` proposals.
    pub(crate) async fn with_proposals(count: u64) -> Self {
        let cluster = Self::formed(3, test_options()).await;
        cluster.leader().await.propose(0, count).await;
        cluster.agree(count).await;
        cluster
    }

    /// Makes all nodes voters, through node 1.
    pub(crate) async fn initialize(&self) {
        self.node(1).raft.initialize(self.infos()).await.expect("a fresh node can be initialized");
    }

    /// Transfers leadership from whichever node leads.
    pub(crate) async fn transfer_to(&self, to: NodeId) {
        retry("the transfer", || async { self.leader().await.raft.transfer_leader(to).await }).await;
    }

    pub(crate) fn disk(&self, id: u64) -> &SimDisk {
        &self.disks[id as usize - 1]
    }

    pub(crate) fn set_capacities(&self, bytes: Option<u64>) {
        self.disks.iter().for_each(|disk| disk.set_capacity(bytes));
    }

    /// Starts one more node, which is not a member.
    pub(crate) async fn add(&mut self) -> u64 {
        let id = self.disks.len() as u64 + 1;
        self.disks.push(SimDisk::new(id));
        let port = tokio::net::TcpSocket::new_v4().expect("a socket");
        port.set_reuseaddr(true).expect("the node can bind it too");
        port.bind(SocketAddr::from(([127, 0, 0, 1], 0))).expect("a free port");
        self.ports.push(port);
        self.nodes.push(None);
        self.boot(id).await;
        id
    }

    pub(crate) fn node(&self, id: u64) -> &Node {
        self.nodes[id as usize - 1].as_ref().expect("the node runs")
    }

    pub(crate) fn running(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().flatten()
    }

    pub(crate) fn info(&self, id: u64) -> NodeInfo {
        let peer = self.ports[id as usize - 1].local_addr().expect("it is bound").to_string();
        NodeInfo { number: id as u32, peer, ..NodeInfo::default() }
    }

    pub(crate) fn infos(&self) -> BTreeMap<NodeId, NodeInfo> {
        (1..=self.disks.len() as u64).map(|id| (NodeId(id), self.info(id))).collect()
    }

    /// Starts a node on its disk, at its old address.
    pub(crate) async fn boot(&mut self, id: u64) {
        self.boot_with(id, Counter::default()).await;
    }

    pub(crate) async fn boot_with(&mut self, id: u64, counter: Counter) {
        let at = id as usize - 1;
        assert!(self.nodes[at].is_none());
        let disk: Arc<SimDisk> = Arc::new(self.disks[at].clone());
        let options =
            LogOptions { segment_bytes: 1 << 20, when_full: WhenFull::Wait, ..LogOptions::default() };
        let (log, _) = Log::open(disk.clone(), options, LogEngineKind::Segments, self.log_executor)
            .expect("the log opens");
        let snapshots = SnapshotStore::open(disk.clone()).expect("the snapshots open");
        let listen = self.ports[at].local_addr().expect("it is bound");
        let listener = TcpNet.bind(listen, false).await.expect("the port is free");
        let transport = Transport::serve(Arc::new(TcpNet), vec![listener], TransportOptions::default())
            .expect("it is bound");
        transport.set_identity(PeerIdentity { cluster: ClusterId(1), node: NodeId(id), incarnation: 1 });
        counter.ballast_bytes.store(self.ballast_bytes, Ordering::Relaxed);
        let components = Components {
            log: log.clone(),
            snapshots: snapshots.clone(),
            machine: counter.clone(),
            transport: transport.clone(),
            executor: Executor::Thread,
            peer_committed: self.peer_committed,
            missing: None,
            marker: quorate_storage::UnsyncedMarker::open(disk).expect("the disk is readable"),
            acknowledges_memory: Arc::new(self.acknowledges_memory.into()),
        };
        let raft = Raft::start(NodeId(id), self.options.clone(), components).await.expect("Raft starts");
        self.nodes[at] = Some(Node { id: NodeId(id), raft, transport, log, snapshots, counter });
    }

    /// Cuts the power of a node: what was not synced may be gone.
    pub(crate) async fn kill(&mut self, id: u64) {
        let at = id as usize - 1;
        self.disks[at].cut_power();
        self.end(at).await;
        self.disks[at].restart();
    }

    /// Shuts a node down gracefully.
    pub(crate) async fn stop(&mut self, id: u64) {
        self.end(id as usize - 1).await;
    }

    pub(crate) async fn boot_all(&mut self, ids: impl IntoIterator<Item = u64>) {
        for id in ids {
            self.boot(id).await;
        }
    }

    pub(crate) async fn kill_all(&mut self, ids: impl IntoIterator<Item = u64>) {
        for id in ids {
            self.kill(id).await;
        }
    }

    pub(crate) async fn stop_all(&mut self, ids: impl IntoIterator<Item = u64>) {
        for id in ids {
            self.stop(id).await;
        }
    }

    async fn end(&mut self, at: usize) {
        let node = self.nodes[at].take().expect("the node runs");
        node.transport.shutdown().await;
        node.raft.shutdown().await;
        // Fails where the power is off.
        let _ = node.log.close();
        self.disks[at].restart_process();
    }

    /// Waits until a running node leads that a majority of the running nodes follows in its term.
    pub(crate) async fn leader(&self) -> &Node {
        self.leader_but(None).await
    }

    pub(crate) async fn leader_but(&self, not: Option<u64>) -> &Node {
        let deadline = tokio::time::Instant::now() + TEST_TIMEOUT;
        loop {
            for node in self.running().filter(|node| Some(node.id.0) != not) {
                let Leadership { term, leader_is_me, .. } = *node.raft.leadership().borrow();
                let follows = |other: &&Node| {
                    let theirs = *other.raft.leadership().borrow();
                    theirs.term == term && theirs.leader == Some(node.id)
                };
                if leader_is_me && self.running().filter(follows).count() > self.running().count() / 2 {
                    return node;
                }
            }
            assert!(tokio::time::Instant::now() < deadline, "no leader: {:?}", self.metrics());
            // The condition spans many watches, so poll it.
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    pub(crate) fn metrics(&self) -> Vec<Metrics> {
        self.running().map(|node| node.raft.metrics()).collect()
    }

    /// Waits until all running nodes have applied this many proposals, and checks that they are the same ones.
    pub(crate) async fn agree(&self, count: u64) {
        let mut digests = BTreeSet::new();
        for node in self.running() {
            node.until_count(count).await;
            digests.insert(node.seen().digest);
        }
        assert_eq!(digests.len(), 1, "the nodes applied different things");
    }

    pub(crate) async fn shutdown(mut self) {
        for at in 0..self.nodes.len() {
            if self.nodes[at].is_some() {
                self.end(at).await;
            }
        }
    }
}

/// Tries an operation on the current leader until it succeeds; errors that ask for a retry are not a failure.
pub(crate) async fn retry<T, F: Future<Output = Result<T, Error>>>(
    what: &str,
    mut operation: impl FnMut() -> F,
) -> T {
    let deadline = tokio::time::Instant::now() + TEST_TIMEOUT;
    loop {
        match operation().await {
            Ok(value) => return value,
            Err(error) => assert!(tokio::time::Instant::now() < deadline, "{what}: {error}"),
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// The rejection callback of a proposal.
pub(crate) type Callback = Box<dyn FnOnce(LeaderRejection) + Send>;

/// Returns the recorded rejections, and a factory of callbacks that record them.
pub(crate) fn rejections() -> (Arc<Mutex<Vec<LeaderRejection>>>, impl Fn() -> Callback) {
    let rejected = Arc::new(Mutex::new(Vec::new()));
    let shared = Arc::clone(&rejected);
    let callback = move || {
        let rejected = Arc::clone(&shared);
        Box::new(move |why| rejected.lock().push(why)) as Callback
    };
    (rejected, callback)
}
