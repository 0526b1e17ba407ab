//! In-memory RESP connections.
//!
//! They have a runtime of their own, from the first connection until the node stops. On the application's runtime, a
//! blocked thread would delay other clients. On Raft's, a long read would delay heartbeats.

use std::io;
use std::mem::DropGuard;
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex, PoisonError, mpsc};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use futures_util::task::AtomicWaker;
use quorate_connection::{RUNTIME_SHUTDOWN_TIMEOUT, serve_session};
use quorate_engine::{Node, Phase};
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream, ReadBuf};
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::owner::Owner;

/// The buffer of each direction, in place of a socket's.
const BUFFER_BYTES_MAX: usize = 64 << 10;
/// How long the application may take, after its node has stopped, to read the replies that do not fit into the buffer.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// An in-memory connection from [`Node::connect`](crate::Node::connect). It speaks RESP, like a socket of the Redis port.
///
/// ```no_run
/// use redis::aio::MultiplexedConnection;
/// use redis::{AsyncConnectionConfig, AsyncTypedCommands};
///
/// # async fn run(node: quorate::Node) -> redis::RedisResult<()> {
/// // The default timeout is shorter than a failover.
/// let config = AsyncConnectionConfig::new().set_response_timeout(None);
/// let (mut redis, driver) =
///     MultiplexedConnection::new_with_config(&Default::default(), node.connect(), config).await?;
/// tokio::spawn(driver);
/// redis.zadd("scores", "ada", 7).await?;
/// # Ok(()) }
/// ```
///
/// Like a [`Client`](crate::Client), it has all permissions until it sends `AUTH`, and neither protected mode nor
/// `maxclients` rejects it. Like a socket, it is closed by `CLIENT KILL`, by the setting `timeout`, at the buffer limits,
/// when the outcome of a write is unknown, and when the node stops. It keeps no stopped node in memory.
///
/// # Cancellation
/// Dropping it disconnects. Each request that was written runs once or not at all. A connection that is not polled delays
/// no other client, and its replies are buffered.
///
/// # Errors
/// Reads and writes fail if the node's threads for connections could not be started.
#[derive(Debug)]
pub struct Connection {
    stream: io::Result<DuplexStream>,
    _owner: Owner,
}

impl Connection {
    pub(crate) fn new(stream: io::Result<DuplexStream>, owner: Owner) -> Connection {
        Connection { stream, _owner: owner }
    }

    fn stream(&mut self) -> io::Result<Pin<&mut DuplexStream>> {
        match &mut self.stream {
            Ok(stream) => Ok(Pin::new(stream)),
            Err(error) => Err(io::Error::new(error.kind(), format!("cannot start a thread: {error}"))),
        }
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.stream()?.poll_read(cx, buffer)
    }
}

impl AsyncWrite for Connection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.stream()?.poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream()?.poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream()?.poll_shutdown(cx)
    }
}

/// The node's ends of its connections.
#[derive(Default)]
pub(crate) struct Streams {
    /// The setting `threads`.
    threads: u64,
    drain: CancellationToken,
    tasks: TaskTracker,
    /// Whether the server's listener already monitors the node's clients.
    has_listener: bool,
    runtime: Mutex<Option<Handle>>,
}

impl Streams {
    #[cfg(feature = "server")]
    pub(crate) fn new(
        threads: u64,
        drain: CancellationToken,
        tasks: TaskTracker,
        has_listener: bool,
    ) -> Streams {
        Streams { threads, drain, tasks, has_listener, runtime: Mutex::default() }
    }

    pub(crate) fn open(&self, node: &Node) -> io::Result<DuplexStream> {
        let (client, server) = tokio::io::duplex(BUFFER_BYTES_MAX);
        if self.drain.is_cancelled() || has_ended(&node.phase().borrow()) {
            return Ok(client);
        }
        self.runtime(node).map(|runtime| {
            self.tasks.spawn_on(serve(node.clone(), server, self.drain.clone()), &runtime);
            client
        })
    }

    /// Lets all connections finish the requests that they have received, and then stops their node.
    pub(crate) async fn stop_with(&self, node: &Node) {
        self.drain.cancel();
        let runtime = self.runtime.lock().unwrap_or_else(PoisonError::into_inner).clone();
        if let Some(runtime) =
            runtime.filter(|_| !self.tasks.is_empty() && !has_ended(&node.phase().borrow()))
        {
            let (node, tasks) = (node.clone(), self.tasks.clone());
            // A task completes even if this future is dropped. It is cancelled if the node ends first.
            let stopping = runtime.spawn(async move {
                node.finish_streams(&tasks).await;
                stop(&node).await;
            });
            if stopping.await.is_ok() {
                return;
            }
        }
        stop(node).await;
    }

    fn runtime(&self, node: &Node) -> io::Result<Handle> {
        match &mut *self.runtime.lock().unwrap_or_else(PoisonError::into_inner) {
            Some(runtime) => Ok(runtime.clone()),
            empty => Ok(empty.insert(self.start_runtime(node)?).clone()),
        }
    }

    /// Starts a runtime, with a thread that shuts it down after the node. That drops the remaining connections.
    fn start_runtime(&self, node: &Node) -> io::Result<Handle> {
        let (mut phase, drain, tasks) = (node.phase(), self.drain.clone(), self.tasks.clone());
        let until_closed = async move {
            let _ = phase.wait_for(has_ended).await;
            drain.cancel();
            tasks.close();
            let _ = tokio::time::timeout(CLOSE_TIMEOUT, tasks.wait()).await;
        };
        // The thread starts first: if that failed, the runtime would be dropped in async code, which panics.
        let (sender, receiver) = mpsc::channel::<tokio::runtime::Runtime>();
        std::thread::Builder::new().name("quorate-streams".into()).spawn(move || {
            if let Ok(runtime) = receiver.recv() {
                runtime.block_on(until_closed);
                runtime.shutdown_timeout(RUNTIME_SHUTDOWN_TIMEOUT);
            }
        })?;
        let runtime = quorate_connection::runtime(self.threads)?;
        let handle = runtime.handle().clone();
        if !self.has_listener {
            let node = node.clone();
            handle.spawn(async move { node.monitor_streams().await });
        }
        sender.send(runtime).expect("the thread waits for its runtime");
        Ok(handle)
    }
}

/// Completes on the node's runtime, even if the future is dropped.
async fn stop(node: &Node) {
    node.run_detached(|node| async move { node.stop().await }).await;
}

async fn serve(node: Node, stream: DuplexStream, drain: CancellationToken) {
    let (reader, writer) = tokio::io::split(stream);
    let mut serving = pin!(serve_session(node.stream_session(), reader, writer, drain));
    let relay = DropGuard::new(Arc::new(WakerRelay::default()), |relay| drop(relay.0.take()));
    let waker = Waker::from(Arc::clone(&*relay));
    std::future::poll_fn(|context| {
        relay.0.register(context.waker());
        serving.as_mut().poll(&mut Context::from_waker(&waker))
    })
    .await;
}

/// Wakes a connection's task until that ends. The stream keeps its last waker for as long as the application has its end,
/// and the task's own waker would keep the runtime's descriptors open.
#[derive(Default)]
struct WakerRelay(AtomicWaker);

impl Wake for WakerRelay {
    fn wake(self: Arc<Self>) {
        self.0.wake();
    }
}

fn has_ended(phase: &Phase) -> bool {
    matches!(phase, Phase::Stopped | Phase::Failed(_))
}
