//! The peer protocol: how nodes reach each other, and what each kind of message may do to the others.
//!
//! One listening port per node; for each pair of nodes, direction and [`Channel`] one connection, made when it is first
//! needed and made again, with a bounded backoff, when it broke. What messages mean is left to Raft and to the node's
//! [`PeerService`]. The bytes on the wire are in `wire`.
//!
//! Invariants:
//! - channels do not delay each other: heartbeats have their own connection;
//! - on one channel requests are sent, and for [`Channel::Forward`] delivered, in order;
//! - queues are bounded by count; a full one makes its caller wait or fail, never grow;
//! - a connection over which nothing is heard for [`TransportOptions::idle_timeout`] is closed, and everything that waited
//!   on it fails.
//!
//! A transport works before Raft is started, so that fresh nodes find each other. Any task may call it.

use std::{collections::BTreeMap, io, net::SocketAddr, sync::Arc, time::Duration};

use bytes::{Bytes, BytesMut};
use futures_util::{
    FutureExt,
    future::{BoxFuture, Shared},
};
use parking_lot::{Mutex, RwLock};
use quorate_storage::NodeId;
use quorate_tls::Peers;
use tokio::{
    sync::{Semaphore, mpsc, watch},
    time::{Instant, timeout_at},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use self::link::Target;
use crate::{AlignedTicker, CriticalTasks, wire::frame::Received};

mod addresses;
mod dialer;
mod forward;
mod frame_writer;
mod incarnations;
mod link;
mod listener;
mod logged_reasons;
mod net;
mod probe;
mod secrets;
mod secure;
mod visits;

pub use self::{
    forward::{ForwardResponses, ForwardSender},
    listener::ForwardResponder,
    net::{Connection, Listener, Net, TcpNet},
    secrets::Secrets,
    visits::Visit,
};
pub(crate) use self::{
    link::Link,
    listener::{AppendResponder, RaftService},
    probe::Path,
};

/// What a connection is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[repr(u8)]
pub enum Channel {
    /// Log replication in bulk. Raft's own.
    Append = 1,
    /// Small and urgent: heartbeats, votes, read barriers. Kinds from [`USER_KIND_MIN`] on are the node's.
    Control = 2,
    /// Snapshots. Raft's own.
    Snapshot = 3,
    /// The node's batches on their way to the leader, in order.
    Forward = 4,
    /// Joins, forwarded admin calls; the only one that nodes without a name or a cluster may use.
    Admin = 5,
}

/// The node's own message kinds start here; below are Raft's.
pub const USER_KIND_MIN: u8 = 64;

/// Limits and times of the peer protocol.
#[derive(Clone, Debug)]
pub struct TransportOptions {
    /// By which peers know each other.
    pub secrets: Secrets,
    /// Secures connections, and shows each end who the other is.
    pub tls: Option<Arc<Peers>>,
    /// Local address of outgoing connections.
    pub connect_from: Option<std::net::IpAddr>,
    /// How long connecting and the handshake may take. The first lookup of a name may take as long again.
    pub connect_timeout: Duration,
    /// Longest pause between two attempts to connect.
    pub backoff_max: Duration,
    /// A connection over which nothing was heard for this long is closed. Idle ones are pinged at a third of it.
    pub idle_timeout: Duration,
    /// Requests that wait to be sent on one connection.
    pub queue_frames_max: usize,
    /// Requests that wait for their answer on one connection.
    pub inflight_max: usize,
    /// Bytes of one message.
    pub frame_bytes_max: usize,
    /// Incoming connections, all channels together.
    pub connections_max: usize,
    /// Where the task belongs that takes connections, and those of consensus over this port.
    pub critical_tasks: CriticalTasks,
}

impl Default for TransportOptions {
    fn default() -> Self {
        Self {
            secrets: Secrets::default(),
            tls: None,
            connect_from: None,
            connect_timeout: Duration::from_secs(2),
            backoff_max: Duration::from_millis(500),
            idle_timeout: Duration::from_secs(3),
            queue_frames_max: 256,
            inflight_max: 4096,
            frame_bytes_max: 64 << 20,
            connections_max: 4096,
            critical_tasks: CriticalTasks::default(),
        }
    }
}

/// Who we are, as told in every handshake.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PeerIdentity {
    /// 0 while the cluster is not formed, or not joined.
    pub cluster: u128,
    /// 0 while unnamed.
    pub node: NodeId,
    /// Counts the starts of the node.
    pub incarnation: u64,
}

/// The other end of a connection, as its handshake told.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Peer {
    /// What it says of itself.
    pub identity: PeerIdentity,
    /// Where it comes from.
    pub addr: SocketAddr,
    /// Protocol version spoken with it.
    pub version: u16,
}

/// What the node does for its peers.
pub trait PeerService: Send + Sync + 'static {
    /// A request on [`Channel::Admin`], or on [`Channel::Control`] with a kind from [`USER_KIND_MIN`] on.
    /// Requests run concurrently, at most [`TransportOptions::inflight_max`] a connection.
    fn call(
        &self,
        from: Peer,
        channel: Channel,
        kind: u8,
        body: Bytes,
    ) -> BoxFuture<'static, Result<Bytes, String>>;

    /// A batch from a peer. Called in order of arrival on the connection's task, so it must be quick; the answer may be
    /// given later, from anywhere, in any order.
    fn forward(&self, from: Peer, body: BytesMut, answer: ForwardResponder);
}

/// Why a call to a peer has no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CallError {
    /// No address is known for the node.
    #[error("no address is known for node {0}")]
    NoAddress(NodeId),
    /// The connection could not be made. The request was not sent.
    #[error("cannot reach {peer}: {reason}")]
    Unreachable {
        /// Node or address.
        peer: String,
        /// What stopped it.
        reason: String,
    },
    /// The peer does not want this connection. The request was not sent.
    #[error("{peer} refused the connection: {reason}")]
    Rejected {
        /// Node or address.
        peer: String,
        /// Its reason.
        reason: String,
    },
    /// The connection broke, or too many requests wait. Whether the peer acted on the request is unknown.
    #[error("the connection to {0} was lost")]
    Broken(String),
    /// No answer in time. Whether the peer acted on the request is unknown.
    #[error("no response from {peer} within {timeout:?}")]
    Timeout {
        /// Node or address.
        peer: String,
        /// The time given.
        timeout: Duration,
    },
    /// The peer's service answered with an error.
    #[error("{0}")]
    Remote(String),
    /// The message is larger than the protocol allows.
    #[error("a message of {bytes} bytes exceeds the limit of {bytes_max} bytes")]
    TooLarge {
        /// Its size.
        bytes: usize,
        /// The limit.
        bytes_max: usize,
    },
    /// The transport was shut down.
    #[error("the transport is closed")]
    Closed,
}

/// Cheap handle to the node's peer port and its connections to others.
#[derive(Clone)]
pub struct Transport {
    inner: Arc<Inner>,
}

struct Inner {
    dialer: dialer::Dialer,
    options: TransportOptions,
    local_addr: SocketAddr,
    ticker: AlignedTicker,
    state: RwLock<State>,
    /// Ordered, so that a simulation closes connections in the same order each time.
    links: Mutex<BTreeMap<(NodeId, Channel), Arc<LinkSlot>>>,
    incarnations: incarnations::Incarnations,
    visits: visits::Visits,
    /// Notified when an incoming [`Channel::Forward`] connection times out.
    forward_timeouts: watch::Sender<()>,
    /// Room for incoming connections.
    connections: Arc<Semaphore>,
    closed: CancellationToken,
    /// Nobody listens any more, and the port is free.
    listeners_closed: CancellationToken,
    /// Refusals by the answering and by the connecting side.
    inbound_rejections: logged_reasons::LoggedReasons,
    outbound_rejections: logged_reasons::LoggedReasons,
}

#[derive(Default)]
struct State {
    identity: PeerIdentity,
    /// Ends with the identity: child of `closed`.
    epoch: CancellationToken,
    addresses: addresses::Addresses,
    /// Why the last attempt to connect failed; nothing of a node that was reached.
    connect_errors: BTreeMap<NodeId, String>,
    service: Option<Arc<dyn PeerService>>,
    raft: Option<Arc<dyn RaftService>>,
}

impl Inner {
    fn identity(&self) -> PeerIdentity {
        self.state.read().identity
    }

    fn epoch(&self) -> CancellationToken {
        self.state.read().epoch.clone()
    }

    fn service(&self) -> Option<Arc<dyn PeerService>> {
        self.state.read().service.clone()
    }

    fn raft(&self) -> Option<Arc<dyn RaftService>> {
        self.state.read().raft.clone()
    }

    /// Remembers what became of an attempt to connect. A peer that refuses, or is refused, is told in the log; one that
    /// is away is others' to notice.
    fn record_attempt(&self, to: NodeId, made: Result<&Link, &CallError>) {
        let error = match made {
            Ok(link) => {
                let mut state = self.state.write();
                state.connect_errors.remove(&to);
                state.addresses.reached(to, link.address());
                return;
            }
            Err(error) => error,
        };
        let reason = error.to_string();
        let is_refusal = matches!(error, CallError::Rejected { .. });
        if is_refusal && self.outbound_rejections.should_log(&reason, Instant::now()) {
            tracing::warn!("peer connection failed: {reason}");
        }
        self.state.write().connect_errors.insert(to, reason);
    }
}

/// A connection for calls that is made when it is first used, and made again when it broke.
#[derive(Default)]
struct LinkSlot {
    state: Mutex<SlotState>,
}

type Connecting = Shared<BoxFuture<'static, Result<Link, CallError>>>;

#[derive(Default)]
struct SlotState {
    link: Option<Link>,
    connecting: Option<Connecting>,
    failures: u32,
    /// No attempt before this.
    not_before: Option<Instant>,
    last_error: Option<CallError>,
}

impl Transport {
    /// As [`Self::serve`], at one address.
    ///
    /// # Errors
    /// What the operating system says, such as an address in use.
    pub fn bind(
        net: Arc<dyn Net>,
        listen: SocketAddr,
        options: TransportOptions,
    ) -> BoxFuture<'static, io::Result<Self>> {
        Box::pin(async move {
            let listener = net.bind(listen, false).await?;
            Self::serve(net, vec![listener], options)
        })
    }

    /// Serves peers that connect to any of these, which are one at least. Until [`Self::set_service`] every request is
    /// answered with an error that the node is starting.
    ///
    /// # Errors
    /// What the operating system says of the first one's address.
    pub fn serve(
        net: Arc<dyn Net>,
        listeners: Vec<Box<dyn Listener>>,
        options: TransportOptions,
    ) -> io::Result<Self> {
        let first = listeners.first().ok_or(io::ErrorKind::AddrNotAvailable)?;
        let local_addr = first.local_addr()?;
        let closed = CancellationToken::new();
        let state = State { epoch: closed.child_token(), ..State::default() };
        let inner = Arc::new(Inner {
            dialer: dialer::Dialer::new(net, options.connect_from),
            ticker: AlignedTicker::start(),
            connections: Arc::new(Semaphore::new(options.connections_max)),
            options,
            local_addr,
            state: RwLock::new(state),
            links: Mutex::default(),
            incarnations: incarnations::Incarnations::default(),
            visits: visits::Visits::default(),
            forward_timeouts: watch::Sender::default(),
            closed,
            listeners_closed: CancellationToken::new(),
            inbound_rejections: logged_reasons::LoggedReasons::default(),
            outbound_rejections: logged_reasons::LoggedReasons::default(),
        });
        let deaf = Arc::new(inner.listeners_closed.clone().drop_guard());
        let essential = inner.options.critical_tasks.until(&inner.closed, &TaskTracker::new());
        for listener in listeners {
            let (listening, deaf) = (listener::listen(Arc::clone(&inner), listener), Arc::clone(&deaf));
            essential.spawn("peer port", async move {
                listening.await;
                drop(deaf);
            });
        }
        Ok(Self { inner })
    }

    /// What the timers of this node go by.
    #[must_use]
    pub fn ticker(&self) -> AlignedTicker {
        self.inner.ticker
    }

    /// Where tasks belong without which this node is of no use to its peers.
    pub(crate) fn critical_tasks(&self) -> &CriticalTasks {
        &self.inner.options.critical_tasks
    }

    /// The first address that is listened on, with the real port.
    #[must_use]
    pub fn local_addr(&self) -> SocketAddr {
        self.inner.local_addr
    }

    /// Tells who we are; connections made from now on say so. Existing ones are closed if it differs from before.
    pub fn set_identity(&self, identity: PeerIdentity) {
        let ended = {
            let mut state = self.inner.state.write();
            if state.identity == identity {
                return;
            }
            state.identity = identity;
            std::mem::replace(&mut state.epoch, self.inner.closed.child_token())
        };
        ended.cancel();
        self.inner.links.lock().clear();
    }

    /// Who we are.
    #[must_use]
    pub fn identity(&self) -> PeerIdentity {
        self.inner.identity()
    }

    /// Gives the requests of peers to `service` from now on.
    pub fn set_service(&self, service: Arc<dyn PeerService>) {
        self.inner.state.write().service = Some(service);
    }

    pub(crate) fn set_raft(&self, raft: Option<Arc<dyn RaftService>>) {
        self.inner.state.write().raft = raft;
    }

    /// Asks a node, on [`Channel::Control`] or [`Channel::Admin`].
    ///
    /// # Errors
    /// See [`CallError`] for what each says about the request.
    pub fn call(
        &self,
        to: NodeId,
        channel: Channel,
        kind: u8,
        body: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<Bytes, CallError>> {
        Box::pin(async move {
            let deadline = Instant::now() + timeout;
            let late = |_| CallError::Timeout { peer: format!("node {to}"), timeout };
            let link = timeout_at(deadline, self.link(to, channel)).await.map_err(late)??;
            link.call(kind, vec![body], deadline.saturating_duration_since(Instant::now())).await
        })
    }

    /// Asks the node that listens at `addr`, on [`Channel::Admin`], over a connection of its own.
    ///
    /// # Errors
    /// See [`CallError`].
    pub fn call_addr(
        &self,
        addr: &str,
        kind: u8,
        body: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<Bytes, CallError>> {
        let addr = addr.to_owned();
        Box::pin(async move {
            let target = Target {
                addresses: vec![addr.clone()],
                node: NodeId(0),
                channel: Channel::Admin,
                from: self.inner.identity(),
            };
            let exchange = async {
                let link = Link::calls(&self.inner, target).await?;
                link.call(kind, vec![body], timeout).await
            };
            let late = |_| CallError::Timeout { peer: addr, timeout };
            tokio::time::timeout(timeout, exchange).await.map_err(late)?
        })
    }

    /// Opens an ordered stream of batches to a node. One at a time per node is meant; each is a new connection.
    ///
    /// # Errors
    /// If no connection comes about.
    pub fn forward(&self, to: NodeId) -> BoxFuture<'_, Result<(ForwardSender, ForwardResponses), CallError>> {
        Box::pin(async move {
            let (link, answers) = self.stream(to, Channel::Forward).await?;
            Ok(forward::stream(link, answers))
        })
    }

    /// Closes the port and all connections.
    pub fn shutdown(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.inner.closed.cancel();
            self.inner.links.lock().clear();
            {
                let mut state = self.inner.state.write();
                state.service = None;
                state.raft = None;
            }
            self.inner.listeners_closed.cancelled().await;
        })
    }

    fn target(&self, to: NodeId, channel: Channel) -> Result<Target, CallError> {
        if self.inner.closed.is_cancelled() {
            return Err(CallError::Closed);
        }
        let state = self.inner.state.read();
        let places = state.addresses.of(to);
        if places.is_empty() {
            return Err(CallError::NoAddress(to));
        }
        Ok(Target { addresses: places, node: to, channel, from: state.identity })
    }

    /// A connection of the caller's own, with its answers in order.
    pub(crate) async fn stream(
        &self,
        to: NodeId,
        channel: Channel,
    ) -> Result<(Link, mpsc::Receiver<Received>), CallError> {
        let target = self.target(to, channel)?;
        let made = Link::stream(&self.inner, target).await;
        self.inner.record_attempt(to, made.as_ref().map(|(link, _)| link));
        made
    }

    /// Why there is no connection to a node, if the last attempt to make one failed.
    #[must_use]
    pub fn connect_error(&self, node: NodeId) -> Option<String> {
        self.inner.state.read().connect_errors.get(&node).cloned()
    }

    /// The shared connection for calls. Waits for it to be made; an attempt goes on if the caller gives up, so that
    /// callers with little time get there in the end.
    pub(crate) async fn link(&self, to: NodeId, channel: Channel) -> Result<Link, CallError> {
        let slot = Arc::clone(self.inner.links.lock().entry((to, channel)).or_default());
        let connecting = {
            let mut state = slot.state.lock();
            if let Some(link) = state.link.as_ref().filter(|link| !link.is_broken()) {
                return Ok(link.clone());
            }
            match &state.connecting {
                Some(connecting) => connecting.clone(),
                None => {
                    if let Some(error) = state.error_during_backoff() {
                        return Err(error);
                    }
                    let target = self.target(to, channel)?;
                    let connecting = self.connect(target, Arc::clone(&slot));
                    state.connecting = Some(connecting.clone());
                    tokio::spawn(connecting.clone());
                    connecting
                }
            }
        };
        connecting.await
    }

    fn connect(&self, target: Target, slot: Arc<LinkSlot>) -> Connecting {
        let (inner, to) = (Arc::clone(&self.inner), target.node);
        async move {
            let options = &inner.options;
            let result = Link::calls(&inner, target).await;
            inner.record_attempt(to, result.as_ref());
            let mut state = slot.state.lock();
            state.connecting = None;
            match &result {
                Ok(link) => {
                    state.link = Some(link.clone());
                    state.failures = 0;
                    state.not_before = None;
                }
                Err(error) => {
                    let pause = BACKOFF_MIN * 2_u32.pow(state.failures.min(10));
                    state.failures += 1;
                    state.not_before = Some(Instant::now() + pause.min(options.backoff_max));
                    state.last_error = Some(error.clone());
                }
            }
            result
        }
        .boxed()
        .shared()
    }
}

impl SlotState {
    fn error_during_backoff(&self) -> Option<CallError> {
        let not_before = self.not_before?;
        (Instant::now() < not_before).then(|| self.last_error.clone()).flatten()
    }
}

/// Pause after the first failed attempt to connect; doubled with each further one.
const BACKOFF_MIN: Duration = Duration::from_millis(10);

#[cfg(test)]
mod tests;
