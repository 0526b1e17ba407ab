//! The client side of one connection: a [`FrameWriter`], and a task that reads responses.
//!
//! A link breaks permanently when the connection fails or times out, the peer violates the protocol, or the last handle
//! is dropped. All pending calls then fail.

use std::{
    collections::BTreeMap,
    io,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_settings::ClusterId;
use quorate_storage::NodeId;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    sync::{mpsc, oneshot},
    time::timeout,
};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::{CallError, Channel, Inner, PeerIdentity, frame_writer::FrameWriter, secure};
use crate::wire::{
    frame::{Class, Frame, FrameReader, Received},
    handshake::{self, HandshakeError, HelloError},
};

type Response = Result<Bytes, CallError>;

/// The pending calls by id; `None` once the link broke.
type Pending = Arc<Mutex<Option<BTreeMap<u64, oneshot::Sender<Response>>>>>;

/// The destination of a link's responses.
enum Sink {
    /// Each goes to its caller.
    Calls(Pending),
    /// All to one receiver, in order of arrival.
    Stream(mpsc::Sender<Received>),
}

/// A connection to a peer. Clones share it.
#[derive(Clone)]
pub(crate) struct Link {
    frames: FrameWriter,
    shared: Arc<Shared>,
}

struct Shared {
    peer: String,
    address: String,
    broken: CancellationToken,
    pending: Pending,
    next_id: AtomicU64,
    inflight_max: usize,
    frame_bytes_max: usize,
    /// Ends the tasks with the last handle.
    _guard: DropGuard,
}

/// The peer to connect to, and the identity to present.
pub(crate) struct Target {
    /// Addresses, tried in order.
    pub(crate) addresses: Vec<String>,
    pub(crate) node: NodeId,
    pub(crate) channel: Channel,
    pub(crate) from: PeerIdentity,
}

impl Target {
    fn name(&self, address: &str) -> String {
        if self.node.0 == 0 { address.to_owned() } else { format!("node {} at {address}", self.node) }
    }

    /// Verifies the peer's identity: the address may belong to another node by now.
    fn check(&self, responder: PeerIdentity) -> Result<(), HandshakeError> {
        if self.node.0 == 0 || (responder.cluster, responder.node) == (self.from.cluster, self.node) {
            return Ok(());
        }
        if responder.cluster == ClusterId::NONE {
            return Err(HandshakeError::Rejected(
                "the node at this address is starting, or has lost its data".to_owned(),
            ));
        }
        let other = if responder.cluster == self.from.cluster { "" } else { " of another cluster" };
        Err(HandshakeError::Rejected(format!("this address belongs to node {}{other}", responder.node)))
    }
}

/// The halves of an established connection.
type Halves = (Box<dyn AsyncRead + Send + Unpin>, Box<dyn AsyncWrite + Send + Unpin>);

/// Connects to one address of the target and performs the handshake.
async fn dial(port: &Inner, target: &Target, address: &str) -> Result<Halves, CallError> {
    let options = &port.options;
    let peer = || target.name(address);
    let unreachable = |reason: String| CallError::Unreachable { peer: peer(), reason };
    let resolved = port.dialer.resolve(address, options.connect_timeout).await;
    let resolved = resolved.map_err(|error| unreachable(error.to_string()))?;
    let mut is_connected = false;
    let connecting = async {
        let connection = secure::connect(port, address, &resolved).await?;
        is_connected = true;
        let mut stream = tokio::io::join(connection.reader, connection.writer);
        let secrets = options.secrets.current();
        let (responder, _version) =
            handshake::connect(&mut stream, target.from, target.node, target.channel, &secrets).await?;
        // Another user can take the port of a node that is down. The socket has its owner once it is accepted.
        if secrets.is_empty() && !super::net::is_own_user(connection.socket.as_ref()).await {
            return Err(HandshakeError::Rejected(HelloError::OtherUser.to_string()));
        }
        target.check(responder)?;
        Ok(stream.into_inner())
    };
    let connected = timeout(options.connect_timeout, connecting).await;
    match connected {
        Ok(Ok(halves)) => Ok(halves),
        // A peer's rejection of our certificate arrives only after the TLS handshake.
        Ok(Err(HandshakeError::Io(error))) if quorate_tls::is_rejection(&error) => {
            let reason = format!("{} {}", secure::TLS, quorate_tls::explain(&error));
            Err(CallError::Rejected { peer: peer(), reason })
        }
        Ok(Err(HandshakeError::Io(error))) => Err(unreachable(error.to_string())),
        Ok(Err(HandshakeError::Rejected(reason))) => Err(CallError::Rejected { peer: peer(), reason }),
        Err(_) if is_connected => Err(unreachable(format!(
            "connected, but the handshake timed out after {:?}; check that this is the node's peer port",
            options.connect_timeout
        ))),
        Err(_) => Err(unreachable(format!("connection timed out after {:?}", options.connect_timeout))),
    }
}

impl Link {
    /// Connects for concurrent calls.
    pub(super) async fn calls(port: &Inner, target: Target) -> Result<Self, CallError> {
        let pending = Arc::new(Mutex::new(Some(BTreeMap::new())));
        let sink = Sink::Calls(Arc::clone(&pending));
        Self::open(port, target, sink, pending).await
    }

    /// Connects for a stream, whose responses arrive in order on the receiver.
    pub(super) async fn stream(
        port: &Inner,
        target: Target,
    ) -> Result<(Self, mpsc::Receiver<Received>), CallError> {
        let (sink, responses) = mpsc::channel(port.options.queue_frames_max);
        let link = Self::open(port, target, Sink::Stream(sink), Arc::new(Mutex::new(None))).await?;
        Ok((link, responses))
    }

    async fn open(port: &Inner, target: Target, sink: Sink, pending: Pending) -> Result<Self, CallError> {
        let mut failure = None;
        for address in &target.addresses {
            match dial(port, &target, address).await {
                Ok(halves) => return Ok(Self::run(halves, &target, address, port, sink, pending)),
                // The error of the best address is the most informative.
                Err(error) => failure = failure.or(Some(error)),
            }
        }
        if let Some(host) = port.incarnations.source(target.node) {
            target.addresses.iter().for_each(|address| port.dialer.assume(address, host));
        }
        Err(failure.unwrap_or(CallError::NoAddress(target.node)))
    }

    fn run(
        (reader, writer): Halves,
        target: &Target,
        address: &str,
        port: &Inner,
        sink: Sink,
        pending: Pending,
    ) -> Self {
        let options = &port.options;
        let peer = target.name(address);
        let broken = CancellationToken::new();
        let frames = FrameWriter::new(writer, options.queue_frames_max, broken.clone());
        let reader = FrameReader::new(reader, options.frame_bytes_max, options.idle_timeout);
        tokio::spawn(read(reader, sink, Arc::clone(&pending), broken.clone(), peer.clone()));
        tokio::spawn(frames.clone().run(port.ticker, options.idle_timeout));
        let shared = Shared {
            peer,
            address: address.to_owned(),
            pending,
            next_id: AtomicU64::new(1),
            inflight_max: options.inflight_max,
            frame_bytes_max: options.frame_bytes_max,
            _guard: broken.clone().drop_guard(),
            broken,
        };
        Self { frames, shared: Arc::new(shared) }
    }

    /// The address at which the peer was reached.
    pub(crate) fn address(&self) -> &str {
        &self.shared.address
    }

    /// A token that closes the connection when it is cancelled, and does not keep it open.
    pub(crate) fn closer(&self) -> CancellationToken {
        self.shared.broken.clone()
    }

    pub(crate) fn is_broken(&self) -> bool {
        self.shared.broken.is_cancelled()
    }

    fn error(&self) -> CallError {
        CallError::Broken(self.shared.peer.clone())
    }

    /// Sends a frame, and waits if the queue is full.
    pub(crate) async fn send(&self, frame: Frame) -> Result<(), CallError> {
        self.check(&frame)?;
        self.frames.send(frame).await;
        if self.is_broken() { Err(self.error()) } else { Ok(()) }
    }

    /// Sends a frame, or returns it if the queue is full.
    pub(crate) fn try_send(&self, frame: Frame) -> Result<Result<(), Frame>, CallError> {
        self.check(&frame)?;
        Ok(self.frames.push(frame))
    }

    /// Fails if the frame is too large or the link is broken.
    fn check(&self, frame: &Frame) -> Result<(), CallError> {
        let bytes = frame.body_bytes();
        if bytes > self.shared.frame_bytes_max {
            return Err(CallError::TooLarge { bytes, bytes_max: self.shared.frame_bytes_max });
        }
        if self.is_broken() { Err(self.error()) } else { Ok(()) }
    }

    /// Sends a request and waits for its response.
    pub(crate) async fn call(&self, kind: u8, body: Vec<Bytes>, limit: Duration) -> Response {
        let id = self.shared.next_id.fetch_add(1, Ordering::Relaxed);
        let (sender, response) = oneshot::channel();
        {
            let mut pending = self.shared.pending.lock();
            let pending = pending.as_mut().ok_or_else(|| self.error())?;
            if pending.len() >= self.shared.inflight_max {
                return Err(self.error());
            }
            pending.insert(id, sender);
        }
        // Unregisters the call however it ends, including cancellation.
        let _guard = PendingCall { link: self, id };
        let exchange = async {
            self.send(Frame { class: Class::Request, kind, id, body }).await?;
            response.await.unwrap_or_else(|_| Err(self.error()))
        };
        let late = |_| CallError::Timeout { peer: self.shared.peer.clone(), timeout: limit };
        timeout(limit, exchange).await.map_err(late)?
    }
}

struct PendingCall<'a> {
    link: &'a Link,
    id: u64,
}

impl Drop for PendingCall<'_> {
    fn drop(&mut self) {
        if let Some(pending) = self.link.shared.pending.lock().as_mut() {
            pending.remove(&self.id);
        }
    }
}

async fn read<R: AsyncRead + Unpin>(
    mut reader: FrameReader<R>,
    sink: Sink,
    pending: Pending,
    broken: CancellationToken,
    peer: String,
) {
    let _guard = broken.clone().drop_guard();
    let mut ended = pin!(broken.cancelled());
    loop {
        let next = tokio::select! {
            biased;
            () = ended.as_mut() => break,
            next = reader.next() => next,
        };
        let received = match next {
            Ok(Some(received)) => received,
            Ok(None) => break,
            Err(error) if error.kind() == io::ErrorKind::TimedOut => {
                tracing::info!(%peer, "peer unresponsive; closing its connection");
                break;
            }
            Err(error) => {
                tracing::debug!(%peer, %error, "the connection to a peer failed");
                break;
            }
        };
        if received.class == Class::Keepalive {
            continue;
        }
        match &sink {
            Sink::Calls(pending) => {
                let waiting = pending.lock().as_mut().and_then(|pending| pending.remove(&received.id));
                if let Some(waiting) = waiting {
                    // The caller may have given up meanwhile.
                    let _ = waiting.send(response_of(received));
                }
            }
            Sink::Stream(sink) => {
                tokio::select! {
                    biased;
                    () = ended.as_mut() => break,
                    sent = sink.send(received) => if sent.is_err() { break },
                }
            }
        }
    }
    // Dropping the senders fails the pending calls, and `None` rejects new ones.
    pending.lock().take();
}

fn response_of(received: Received) -> Response {
    match received.class {
        Class::Response => Ok(received.body.freeze()),
        _ => Err(CallError::Remote(String::from_utf8_lossy(&received.body).into_owned())),
    }
}
