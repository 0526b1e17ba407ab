//! The transport between nodes: framed RPCs and streams over TCP or TLS.
//!
//! Each node has one peer port. Each pair of nodes has one connection per direction and [`Channel`], opened on first
//! use and reopened with a bounded backoff. Raft and the node's [`PeerService`] interpret the messages; `wire` has the
//! formats.
//!
//! Invariants:
//! - Channels do not delay each other: heartbeats have their own connection.
//! - Requests on one channel are sent in order, and on [`Channel::Forward`] also delivered in order.
//! - Queues are bounded by count; a full one makes its caller wait or fail.
//! - A connection that receives nothing for [`TransportOptions::idle_timeout`] is closed, and its pending calls fail.
//!
//! The transport works before Raft starts, so that new nodes can find each other. Any task may call it.

use std::{collections::BTreeMap, io, net::SocketAddr, sync::Arc, time::Duration};

use bytes::{Bytes, BytesMut};
use futures_util::{
    FutureExt,
    future::{BoxFuture, Shared},
};
use parking_lot::{Mutex, RwLock};
use quorate_settings::ClusterId;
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
    listener::{ForwardResponder, ServiceError},
    net::{Connection, Listener, Net, TcpNet},
    secrets::Secrets,
    visits::Visit,
};
pub(crate) use self::{
    link::Link,
    listener::{AppendResponder, RaftService, RequestError},
    probe::Path,
};

/// The purpose of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[repr(u8)]
pub enum Channel {
    /// Log replication. Reserved for Raft.
    Append = 1,
    /// Small, urgent calls: heartbeats, votes, read index. Kinds from [`USER_KIND_MIN`] on belong to the node.
    Control = 2,
    /// Snapshot transfer. Reserved for Raft.
    Snapshot = 3,
    /// Batches that the node forwards to the leader, in order.
    Forward = 4,
    /// Joins and forwarded admin calls. The only channel open to peers without a node id or cluster id.
    Admin = 5,
}

/// The node's own message kinds start here; below are Raft's.
pub const USER_KIND_MIN: u8 = 64;

/// Limits and timeouts of the transport.
#[derive(Clone, Debug)]
pub struct TransportOptions {
    /// The shared secrets that authenticate peers.
    pub secrets: Secrets,
    /// Mutual TLS, if enabled.
    pub tls: Option<Arc<Peers>>,
    /// Local address of outgoing connections.
    pub connect_from: Option<std::net::IpAddr>,
    /// How long connecting and the handshake may take. The first lookup of a name may take as long again.
    pub connect_timeout: Duration,
    /// The longest backoff between connection attempts.
    pub backoff_max: Duration,
    /// A connection that receives nothing for this long is closed. Keepalives are sent at a third of it.
    pub idle_timeout: Duration,
    /// Requests that wait to be sent on one connection.
    pub queue_frames_max: usize,
    /// Requests in flight on one connection.
    pub inflight_max: usize,
    /// Bytes of one message.
    pub frame_bytes_max: usize,
    /// Incoming connections, all channels together.
    pub connections_max: usize,
    /// Supervises the listener's task and Raft's tasks.
    pub critical_tasks: CriticalTasks,
}

impl TransportOptions {
    /// Returns whether every peer must know a secret or present a certificate.
    #[must_use]
    pub fn authenticates_peers(&self) -> bool {
        !self.secrets.current().is_empty() || self.tls.as_ref().is_some_and(|tls| !tls.takes_plain())
    }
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

/// The identity that a node presents in every handshake.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PeerIdentity {
    /// `NONE` while the cluster is not formed, or not joined.
    pub cluster: ClusterId,
    /// 0 until the node has an id.
    pub node: NodeId,
    /// Counts the starts of the node.
    pub incarnation: u64,
}

/// The other end of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Peer {
    /// The identity that it presented.
    pub identity: PeerIdentity,
    /// Its source address.
    pub addr: SocketAddr,
    /// The negotiated protocol version.
    pub version: u16,
}

/// The node's handler for requests from peers.
pub trait PeerService: Send + Sync + 'static {
    /// A request on [`Channel::Admin`], or on [`Channel::Control`] with a kind from [`USER_KIND_MIN`] on.
    /// Requests run concurrently, at most [`TransportOptions::inflight_max`] a connection.
    fn call(
        &self,
        from: Peer,
        channel: Channel,
        kind: u8,
        body: Bytes,
    ) -> BoxFuture<'static, Result<Bytes, ServiceError>>;

    /// Handles a forwarded batch. It runs in arrival order on the connection's task, so it must be fast. Responses may
    /// be sent later, from any thread, in any order.
    fn forward(&self, from: Peer, body: BytesMut, reply: ForwardResponder);
}

/// Why a call to a peer failed.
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
        /// The cause.
        reason: String,
    },
    /// The handshake was rejected. The request was not sent.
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
    /// The call timed out. Whether the peer acted on the request is unknown.
    #[error("no response from {peer} within {timeout:?}")]
    Timeout {
        /// Node or address.
        peer: String,
        /// The timeout.
        timeout: Duration,
    },
    /// The peer's service responded with an error.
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
    links: Mutex<BTreeMap<(NodeId, Channel), Arc<SharedLink>>>,
    incarnations: incarnations::Incarnations,
    visits: visits::Visits,
    /// Notified when an incoming [`Channel::Forward`] connection times out.
    forward_timeouts: watch::Sender<()>,
    forward_fence: forward::Fence,
    /// Permits for incoming connections.
    connections: Arc<Semaphore>,
    closed: CancellationToken,
    /// Cancelled once all listeners are closed and the port is free.
    listeners_closed: CancellationToken,
    /// Log rate limits for incoming and for outgoing connections.
    inbound_rejections: logged_reasons::LoggedReasons,
    outbound_rejections: logged_reasons::LoggedReasons,
    recurring_rejections: logged_reasons::RecurringReasons,
}

#[derive(Default)]
struct State {
    identity: PeerIdentity,
    /// Cancelled when the identity changes; a child of `closed`.
    epoch: CancellationToken,
    addresses: addresses::Addresses,
    /// The last connection error of each node that is currently unreachable.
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

    /// Records the result of a connection attempt. Logs rejections; the node reports unreachable peers itself.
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
        let has_lasted = is_refusal && self.recurring_rejections.has_lasted(&reason, Instant::now());
        if has_lasted && self.outbound_rejections.should_log(&reason, Instant::now()) {
            tracing::warn!("peer connection failed: {reason}");
        }
        self.state.write().connect_errors.insert(to, reason);
    }
}

/// A shared connection for calls, opened on first use and reopened when it breaks.
#[derive(Default)]
struct SharedLink {
    state: Mutex<SharedLinkState>,
}

type Connecting = Shared<BoxFuture<'static, Result<Link, CallError>>>;

#[derive(Default)]
struct SharedLinkState {
    link: Option<Link>,
    connecting: Option<Connecting>,
    failures: u32,
    /// The end of the backoff.
    not_before: Option<Instant>,
    last_error: Option<CallError>,
}

impl Transport {
    /// Serves peers on these listeners. Until [`Self::set_service`], every request fails with "this node is starting".
    ///
    /// # Errors
    /// If there is no listener, or the first one's address cannot be read.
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
            forward_fence: forward::Fence::default(),
            closed,
            listeners_closed: CancellationToken::new(),
            inbound_rejections: logged_reasons::LoggedReasons::default(),
            outbound_rejections: logged_reasons::LoggedReasons::default(),
            recurring_rejections: logged_reasons::RecurringReasons::default(),
        });
        let listening_guard = Arc::new(inner.listeners_closed.clone().drop_guard());
        let tasks = inner.options.critical_tasks.until(&inner.closed, &TaskTracker::new());
        for listener in listeners {
            let (listening, listening_guard) =
                (listener::listen(Arc::clone(&inner), listener), Arc::clone(&listening_guard));
            tasks.spawn("peer port", async move {
                listening.await;
                drop(listening_guard);
            });
        }
        Ok(Self { inner })
    }

    /// Returns the epoch of this node's periodic timers.
    #[must_use]
    pub fn ticker(&self) -> AlignedTicker {
        self.inner.ticker
    }

    pub(crate) fn critical_tasks(&self) -> &CriticalTasks {
        &self.inner.options.critical_tasks
    }

    /// Returns the first listener's address, with the actual port.
    #[must_use]
    pub fn local_addr(&self) -> SocketAddr {
        self.inner.local_addr
    }

    /// Sets the identity for handshakes. If it changes, existing connections are closed.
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

    /// Returns this node's identity.
    #[must_use]
    pub fn identity(&self) -> PeerIdentity {
        self.inner.identity()
    }

    /// Sets the handler for requests from peers.
    pub fn set_service(&self, service: Arc<dyn PeerService>) {
        self.inner.state.write().service = Some(service);
    }

    pub(crate) fn set_raft(&self, raft: Option<Arc<dyn RaftService>>) {
        self.inner.state.write().raft = raft;
    }

    /// Calls a node on [`Channel::Control`] or [`Channel::Admin`].
    ///
    /// # Errors
    /// [`CallError`] says whether the request may have been executed.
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

    /// Calls the node at `addr` on [`Channel::Admin`], over a new connection.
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
        self.call_addr_as(self.inner.identity(), addr.to_owned(), kind, body, timeout)
    }

    /// Like [`Self::call_addr`], but presents no identity, so that a node of another cluster responds too.
    ///
    /// # Errors
    /// See [`CallError`].
    pub fn call_anonymously(
        &self,
        addr: &str,
        kind: u8,
        body: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<Bytes, CallError>> {
        self.call_addr_as(PeerIdentity::default(), addr.to_owned(), kind, body, timeout)
    }

    fn call_addr_as(
        &self,
        from: PeerIdentity,
        addr: String,
        kind: u8,
        body: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<Bytes, CallError>> {
        Box::pin(async move {
            let target =
                Target { addresses: vec![addr.clone()], node: NodeId(0), channel: Channel::Admin, from };
            let exchange = async {
                let link = Link::calls(&self.inner, target).await?;
                link.call(kind, vec![body], timeout).await
            };
            let late = |_| CallError::Timeout { peer: addr, timeout };
            tokio::time::timeout(timeout, exchange).await.map_err(late)?
        })
    }

    /// Opens an ordered stream of batches to a node, on a new connection. Use one per node at a time.
    ///
    /// # Errors
    /// If the connection fails.
    pub fn forward(&self, to: NodeId) -> BoxFuture<'_, Result<(ForwardSender, ForwardResponses), CallError>> {
        Box::pin(async move {
            let (link, replies) = self.stream(to, Channel::Forward).await?;
            Ok(forward::stream(link, replies))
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
        let addresses = state.addresses.of(to);
        if addresses.is_empty() {
            return Err(CallError::NoAddress(to));
        }
        Ok(Target { addresses, node: to, channel, from: state.identity })
    }

    /// Opens a dedicated connection whose responses arrive in order.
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

    /// Returns the error of the last attempt to connect to a node, if it failed.
    #[must_use]
    pub fn connect_error(&self, node: NodeId) -> Option<String> {
        self.inner.state.read().connect_errors.get(&node).cloned()
    }

    /// Returns the shared connection for calls. An attempt continues if its caller gives up, so callers with short
    /// timeouts eventually succeed.
    pub(crate) async fn link(&self, to: NodeId, channel: Channel) -> Result<Link, CallError> {
        let shared = Arc::clone(self.inner.links.lock().entry((to, channel)).or_default());
        let connecting = {
            let mut state = shared.state.lock();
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
                    let connecting = self.connect(target, Arc::clone(&shared));
                    state.connecting = Some(connecting.clone());
                    tokio::spawn(connecting.clone());
                    connecting
                }
            }
        };
        connecting.await
    }

    fn connect(&self, target: Target, shared: Arc<SharedLink>) -> Connecting {
        let (inner, to) = (Arc::clone(&self.inner), target.node);
        async move {
            let options = &inner.options;
            let result = Link::calls(&inner, target).await;
            inner.record_attempt(to, result.as_ref());
            let mut state = shared.state.lock();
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

impl SharedLinkState {
    fn error_during_backoff(&self) -> Option<CallError> {
        let not_before = self.not_before?;
        (Instant::now() < not_before).then(|| self.last_error.clone()).flatten()
    }
}

/// The backoff after the first failed connection attempt; it doubles with each further one.
const BACKOFF_MIN: Duration = Duration::from_millis(10);

#[cfg(test)]
mod tests;
