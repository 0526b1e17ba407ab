//! The server side: accepts connections, performs the handshake, and dispatches requests by channel.
//!
//! Each connection has a reader task and a writer task. Each running request holds a permit. Without a free permit the
//! connection is not read, so neither requests nor responses pile up.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures_util::{
    FutureExt, StreamExt,
    future::{self, BoxFuture},
    stream::BoxStream,
};
use quorate_settings::ClusterId;
use quorate_storage::NodeId;
use tokio::{
    io::AsyncRead,
    sync::{OwnedSemaphorePermit, Semaphore, mpsc},
    time::{Instant, sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{
    Channel, Connection, Inner, Listener, Peer, USER_KIND_MIN, frame_writer::FrameWriter, net::is_own_user,
    secure, visits,
};
use crate::wire::{
    frame::{Class, Frame, FrameReader, Received},
    handshake::{self, HandshakeError, Hello, HelloError},
    message,
};

/// Keeps the loop from spinning when `accept` fails.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);
/// Append messages of one stream that wait for Raft.
const APPEND_QUEUE_MAX: usize = 64;
/// The same in bytes, unless a single message is larger. A follower that takes no entries leaves them in the socket.
const APPEND_QUEUE_BYTES_MAX: u32 = 1 << 20;

/// An append message with its id, and its share of [`APPEND_QUEUE_BYTES_MAX`].
type QueuedAppend = (u64, Bytes, OwnedSemaphorePermit);

/// The error of a request from a peer. Its text is sent back, and arrives as [`super::CallError::Remote`].
pub type ServiceError = Box<dyn std::error::Error + Send + Sync>;

/// Why a request from a peer cannot be handled.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RequestError {
    #[error("this node is starting")]
    Starting,
    #[error("unknown Raft message kind {0}")]
    UnknownKind(u8),
    #[error("unknown snapshot message kind {0}")]
    UnknownSnapshotKind(u8),
    #[error("no snapshot transfer from this sender is in progress")]
    NoTransfer,
    #[error("this node has the entries of the snapshot, and is waiting for its disk")]
    UnwrittenEntries,
}

/// Handles Raft's own messages, which are opaque to the transport.
pub(crate) trait RaftService: Send + Sync + 'static {
    /// A request on [`Channel::Control`].
    fn control(self: Arc<Self>, kind: u8, body: Bytes) -> BoxFuture<'static, Result<Bytes, ServiceError>>;
    /// Responds in order to a stream of AppendEntries messages. Returns whether it ended because one was rejected.
    fn append(
        self: Arc<Self>,
        messages: BoxStream<'static, (u64, Bytes)>,
        writer: AppendResponder,
    ) -> BoxFuture<'static, bool>;
    /// A step of a snapshot transfer; one at a time per connection.
    fn snapshot(
        self: Arc<Self>,
        from: NodeId,
        kind: u8,
        body: Bytes,
    ) -> BoxFuture<'static, Result<Bytes, ServiceError>>;
}

/// Responds to a forwarded batch. Dropping it unused closes the connection, so that the origin resends.
#[derive(Debug)]
pub struct ForwardResponder {
    id: u64,
    writer: Option<FrameWriter>,
    broken: CancellationToken,
    _permit: OwnedSemaphorePermit,
}

impl ForwardResponder {
    /// Sends the response without blocking.
    pub fn send(mut self, body: Bytes) {
        if let Some(writer) = self.writer.take() {
            writer.respond(Frame::new(Class::Response, 0, self.id, body));
        }
    }

    /// Sends no response, and keeps the connection open.
    pub fn omit(mut self) {
        self.writer = None;
    }
}

impl Drop for ForwardResponder {
    fn drop(&mut self) {
        if self.writer.is_some() {
            self.broken.cancel();
        }
    }
}

/// Accepts connections until the transport is closed.
pub(super) async fn listen(inner: Arc<Inner>, mut listener: Box<dyn Listener>) {
    loop {
        let accepted = tokio::select! {
            () = inner.closed.cancelled() => return,
            accepted = listener.accept() => accepted,
        };
        let connection = match accepted {
            Ok(connection) => connection,
            Err(error) => {
                tracing::warn!(%error, "cannot accept a peer connection");
                sleep(ACCEPT_BACKOFF).await;
                continue;
            }
        };
        let Ok(permit) = Arc::clone(&inner.connections).try_acquire_owned() else {
            tracing::warn!(peer = %connection.peer, "too many peer connections; closing the new one");
            continue;
        };
        let inner = Arc::clone(&inner);
        tokio::spawn(async move {
            let peer = connection.peer;
            if let Err(error) = serve(&inner, connection).await {
                tracing::debug!(%peer, %error, "peer connection closed");
            }
            drop(permit);
        });
    }
}

async fn serve(inner: &Arc<Inner>, connection: Connection) -> io::Result<()> {
    let options = &inner.options;
    // A change of identity closes the connections that were accepted under the old one.
    let broken = inner.epoch().child_token();
    let _guard = broken.clone().drop_guard();
    let me = inner.identity();
    let (addr, number) = (connection.peer, inner.forward_fence.next_connection());
    let handshake = async {
        let (connection, certificate) = secure::accept(options.tls.as_deref(), connection).await?;
        let secrets = options.secrets.current();
        let is_admitted = !secrets.is_empty() || is_own_user(connection.socket.as_ref()).await;
        let mut stream = tokio::io::join(connection.reader, connection.writer);
        let check = |hello: &Hello| {
            if !is_admitted {
                return Err(HelloError::OtherUser);
            }
            secure::check(inner, certificate.as_ref(), hello.from.node)?;
            check_hello(&me, hello)
        };
        let accepted = handshake::accept(&mut stream, me, &secrets, check).await?;
        Ok((stream, accepted))
    };
    let (stream, (hello, channel, version)) = match timeout(options.connect_timeout, handshake).await {
        Ok(Ok(accepted)) => accepted,
        Ok(Err(HandshakeError::Io(error))) => return Err(error),
        Ok(Err(HandshakeError::Rejected(reason))) => {
            if inner.inbound_rejections.should_log(&reason, Instant::now()) {
                tracing::info!(peer = %addr, %reason, "rejected a peer connection");
            }
            return Ok(());
        }
        Err(_) => return Err(io::ErrorKind::TimedOut.into()),
    };
    if visits::is_visit(&me, &hello) {
        inner.visits.record(&hello);
        return Ok(());
    }
    let peer = Peer { identity: hello.from, addr, version };
    let _connected = inner.incarnations.connected(hello.from, addr.ip());
    let (reader, writer) = stream.into_inner();
    // Capacity for a response to every running request, so that responding never waits.
    let writer = FrameWriter::new(writer, 2 * options.inflight_max, broken.clone());
    tokio::spawn(writer.clone().run(inner.ticker, options.idle_timeout));
    let requests = Requests {
        inner: Arc::clone(inner),
        peer,
        number,
        writer,
        permits: Arc::new(Semaphore::new(options.inflight_max)),
        broken: broken.clone(),
        append: None,
        append_bytes: Arc::new(Semaphore::new(APPEND_QUEUE_BYTES_MAX as usize)),
    };
    let reader = FrameReader::new(reader, options.frame_bytes_max, options.idle_timeout);
    let ended = tokio::select! {
        () = broken.cancelled() => Ok(()),
        ended = requests.run(reader, channel) => ended,
    };
    if channel == Channel::Forward && matches!(&ended, Err(error) if error.kind() == io::ErrorKind::TimedOut)
    {
        inner.forward_timeouts.send_replace(());
    }
    ended
}

/// Checks that a peer may open the channel that it requests.
fn check_hello(me: &super::PeerIdentity, hello: &Hello) -> Result<Channel, HelloError> {
    let channel = Channel::from_byte(hello.channel).ok_or(HelloError::UnknownChannel(hello.channel))?;
    if visits::is_visit(me, hello) {
        // The connection is closed right after the handshake.
        return Ok(channel);
    }
    if hello.to.0 != 0 && hello.to != me.node {
        return Err(HelloError::WrongNode(me.node, hello.to));
    }
    let formed = me.cluster != ClusterId::NONE && hello.from.cluster != ClusterId::NONE;
    if formed && me.cluster != hello.from.cluster {
        return Err(HelloError::OtherCluster);
    }
    if channel != Channel::Admin && !(formed && hello.from.node.0 != 0) {
        return Err(HelloError::NotAMember);
    }
    if formed && hello.from.node == me.node {
        return Err(HelloError::SameId(me.node));
    }
    Ok(channel)
}

/// Dispatches the requests of one connection.
struct Requests {
    inner: Arc<Inner>,
    peer: Peer,
    /// The connection's position among all incoming ones.
    number: u64,
    writer: FrameWriter,
    permits: Arc<Semaphore>,
    broken: CancellationToken,
    /// The current append stream and where its messages go.
    append: Option<(u32, mpsc::Sender<QueuedAppend>)>,
    append_bytes: Arc<Semaphore>,
}

impl Requests {
    async fn run<R: AsyncRead + Unpin>(
        mut self,
        mut reader: FrameReader<R>,
        channel: Channel,
    ) -> io::Result<()> {
        while let Some(received) = reader.next().await? {
            if received.class != Class::Request {
                continue;
            }
            match channel {
                Channel::Append => self.append(received).await,
                Channel::Snapshot => self.snapshot(received).await,
                Channel::Forward => self.forward(received).await,
                Channel::Control | Channel::Admin => self.call(received, channel).await,
            }
        }
        Ok(())
    }

    async fn permit(&self) -> OwnedSemaphorePermit {
        Arc::clone(&self.permits).acquire_owned().await.expect("the semaphore is never closed")
    }

    async fn call(&self, received: Received, channel: Channel) {
        let permit = self.permit().await;
        let Received { kind, id, body, .. } = received;
        let body = body.freeze();
        let result = if channel == Channel::Control && kind < USER_KIND_MIN {
            self.inner.raft().map(|raft| raft.control(kind, body))
        } else {
            self.inner.service().map(|service| service.call(self.peer, channel, kind, body))
        };
        let mut responding =
            result.unwrap_or_else(|| future::ready(Err(RequestError::Starting.into())).boxed());
        // Most responses are ready immediately and need no task.
        if let Some(response) = (&mut responding).now_or_never() {
            self.writer.respond(response_frame(id, response));
            return;
        }
        let (writer, broken) = (self.writer.clone(), self.broken.clone());
        tokio::spawn(async move {
            tokio::select! {
                () = broken.cancelled() => {}
                response = responding => writer.respond(response_frame(id, response)),
            }
            drop(permit);
        });
    }

    async fn snapshot(&self, received: Received) {
        let Received { kind, id, body, .. } = received;
        let response = match self.inner.raft() {
            Some(raft) => raft.snapshot(self.peer.identity.node, kind, body.freeze()).await,
            None => Err(RequestError::Starting.into()),
        };
        self.writer.send(response_frame(id, response)).await;
    }

    async fn forward(&self, received: Received) {
        let permit = self.permit().await;
        let response = ForwardResponder {
            id: received.id,
            writer: Some(self.writer.clone()),
            broken: self.broken.clone(),
            _permit: permit,
        };
        // Dropping the responder closes the connection, and the origin retries.
        let Some(service) = self.inner.service() else { return };
        let deliver = || service.forward(self.peer, received.body, response);
        self.inner.forward_fence.pass(self.peer.identity.node, self.number, deliver);
    }

    /// Passes the message on to its stream. A stream that ended takes no more, until the sender starts a new one.
    async fn append(&mut self, received: Received) {
        // The upper half of the id is the stream, see `wire::message`.
        let stream = (received.id >> 32) as u32;
        if self.append.as_ref().is_none_or(|(current, _)| *current != stream) {
            let Some(raft) = self.inner.raft() else {
                self.broken.cancel();
                return;
            };
            let (sender, receiver) = mpsc::channel(APPEND_QUEUE_MAX);
            let responding = serve_appends(raft, receiver, self.writer.clone(), self.broken.clone());
            // If the task panics, close the connection so that the leader stops waiting.
            let guard = self.broken.clone().drop_guard();
            tokio::spawn(async move {
                responding.await;
                guard.disarm();
            });
            self.append = Some((stream, sender));
        }
        if let Some((_, messages)) = &self.append {
            let bytes = u32::try_from(received.body.len()).unwrap_or(u32::MAX).min(APPEND_QUEUE_BYTES_MAX);
            let share = Arc::clone(&self.append_bytes).acquire_many_owned(bytes).await;
            let share = share.expect("the semaphore is never closed");
            // Fails if the stream has ended: messages after a rejected one are stale.
            let _ = messages.send((received.id, received.body.freeze(), share)).await;
        }
    }
}

fn response_frame(id: u64, response: Result<Bytes, ServiceError>) -> Frame {
    match response {
        Ok(body) => Frame::new(Class::Response, 0, id, body),
        Err(error) => Frame::new(Class::Error, 0, id, error.to_string().into()),
    }
}

/// Sends the responses of an AppendEntries stream, from any thread.
pub(crate) struct AppendResponder(FrameWriter);

impl AppendResponder {
    #[cfg(test)]
    pub(crate) fn to(writer: Box<dyn tokio::io::AsyncWrite + Send + Unpin>) -> Self {
        Self(FrameWriter::new(writer, 100, CancellationToken::new()))
    }

    /// Responds to the message with this id, without blocking.
    pub(crate) fn send(&self, id: u64, body: Bytes) {
        self.0.respond(Frame::new(Class::Response, 0, id, body));
    }

    /// Sends a receipt for the message with this id, without blocking.
    pub(crate) fn send_receipt(&self, id: u64, body: Bytes) {
        self.0.respond(Frame::new(Class::Response, message::RECEIPT, id, body));
    }

    /// Defers a response until the next one, or until [`Self::flush`].
    pub(crate) fn send_later(&self, id: u64, body: Bytes) {
        self.0.respond_later(Frame::new(Class::Response, 0, id, body));
    }

    /// Sends the deferred response.
    pub(crate) fn flush(&self) {
        self.0.flush();
    }
}

/// Passes one stream to Raft. If Raft stops responding without a rejection, it has failed, and the connection is
/// closed.
async fn serve_appends(
    raft: Arc<dyn RaftService>,
    messages: mpsc::Receiver<QueuedAppend>,
    writer: FrameWriter,
    broken: CancellationToken,
) {
    let replaced = Arc::new(AtomicBool::new(false));
    let ended = Arc::clone(&replaced);
    let messages = futures_util::stream::unfold((messages, ended), |(mut messages, ended)| async move {
        let message = messages.recv().await;
        if message.is_none() {
            ended.store(true, Ordering::Release);
        }
        message.map(|(id, body, _share)| ((id, body), (messages, ended)))
    });
    let responding = raft.append(messages.boxed(), AppendResponder(writer));
    let rejected = broken.run_until_cancelled(responding).await;
    if rejected == Some(false) && !replaced.load(Ordering::Acquire) {
        broken.cancel();
    }
}

impl Channel {
    fn from_byte(byte: u8) -> Option<Self> {
        Some(match byte {
            1 => Self::Append,
            2 => Self::Control,
            3 => Self::Snapshot,
            4 => Self::Forward,
            5 => Self::Admin,
            _ => return None,
        })
    }
}
