//! The accept loops and admission control of the client ports.
//!
//! Invariants: a rejected client gets Redis' error message. A failed accept is retried, with a backoff if the system is
//! out of resources.

use std::io;
use std::mem::MaybeUninit;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsRawFd;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use quorate_connection::{self as connection, Stop};
use quorate_engine::CriticalTasks;
use quorate_engine::metrics::Outcomes;
use quorate_engine::session::{Admission, Backend, ClientOrigin, PROTECTED, ServerContext, Session};
use quorate_tls::{Server, Stream};
use socket2::SockRef;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream, UnixStream};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::tls::TlsAcceptor;
use super::unix::UnixSocket;
use crate::descriptors::{ConnectionLimit, ConnectionPermit};
use crate::multi_listener::{ACCEPT_BACKOFF, BACKLOG, MultiListener};
use crate::socket_options;

/// How long a shutdown waits for cancelled connections. One that runs a read-only script cannot be interrupted.
const DISCONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// How often settings are refreshed and rates sampled.
const REFRESH_INTERVAL: Duration = Duration::from_millis(100);
/// The same without traffic.
const IDLE_REFRESH_INTERVAL: Duration = Duration::from_secs(1);

/// Time allowed for writing the rejection to a TLS client.
const REJECTION_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) const TOO_MANY: &str = "-ERR max number of clients reached\r\n";

/// Why a new client gets no session. The text is its reply.
#[derive(Debug, thiserror::Error)]
enum Rejection {
    #[error("{TOO_MANY}")]
    TooMany,
    #[error("-ERR this node is draining, connect to another node\r\n")]
    Draining,
    #[error("-{PROTECTED}\r\n")]
    Protected,
}

/// The node-local options of a listener.
#[derive(Debug, Clone)]
pub(crate) struct ListenerOptions {
    /// Whether to reject remote clients while no password is set. The cluster setting `protected-mode` must be on too.
    pub(crate) protected_mode: bool,
    /// How long a graceful shutdown waits for in-flight requests.
    pub(crate) drain_max: Duration,
    /// The connection limit, shared with other ports.
    pub(crate) connection_limit: ConnectionLimit,
    /// False for an embedded node, which delivers push messages itself. Two tasks could reorder them.
    pub(crate) delivers_pushes: bool,
}

/// Bound sockets for clients.
#[derive(Debug)]
pub(crate) struct Listener {
    pub(crate) plain: MultiListener,
    pub(crate) tls: Option<(MultiListener, Arc<Server>)>,
    pub(crate) unix: Option<UnixSocket>,
    pub(crate) options: ListenerOptions,
    /// When the sockets began to queue connections.
    pub(crate) bound: Instant,
}

impl Listener {
    /// Serves clients until `shutdown`, then waits a bounded time for in-flight requests. The accept loops run as
    /// critical `tasks`.
    pub(crate) async fn serve<B: Backend>(
        self,
        backend: Arc<B>,
        tasks: CriticalTasks,
        shutdown: CancellationToken,
    ) {
        let Listener { plain, tls, unix, options, bound } = self;
        let connections = TaskTracker::new();
        let now = CancellationToken::new();
        let shared = Arc::new(Shared {
            backend: Arc::clone(&backend),
            connections: connections.clone(),
            stop: Stop { drain: shutdown.clone(), now: now.clone() },
            protected_mode: options.protected_mode,
            connection_limit: options.connection_limit,
        });
        let running = TaskTracker::new();
        let loops = tasks.until(&shutdown, &running);
        for socket in plain.into_sockets() {
            shared.accept_backlog(&socket, bound);
            loops.spawn("client port", accept_tcp(socket, shared.clone(), None));
        }
        if let Some((sockets, server)) = tls {
            let acceptor = TlsAcceptor::new(server, "clients");
            for socket in sockets.into_sockets() {
                loops.spawn("client TLS port", accept_tcp(socket, shared.clone(), Some(acceptor.clone())));
            }
        }
        if let Some(socket) = unix {
            loops.spawn("client socket", accept_unix(socket, shared.clone()));
        }
        if options.delivers_pushes {
            loops.spawn("messages", deliver_messages(shared.clone()));
        }
        loops.spawn("connection threads", watch_threads(shared.clone()));
        loops.spawn("client settings", tick(shared));
        running.close();
        connections.close();
        running.wait().await;
        let open = backend.finish_connections(&connections, options.drain_max).await;
        if open > 0 {
            tracing::warn!(open, "drain-max expired; disconnecting clients with unfinished requests");
            now.cancel();
            // A connection that runs a script may not end in time.
            let _ = tokio::time::timeout(DISCONNECT_TIMEOUT, connections.wait()).await;
        }
    }
}

struct Shared<B> {
    backend: Arc<B>,
    connections: TaskTracker,
    stop: Stop,
    protected_mode: bool,
    connection_limit: ConnectionLimit,
}

impl<B: Backend> Shared<B> {
    /// Takes a connection permit, or counts a rejection.
    fn acquire_permit(&self) -> Option<ConnectionPermit> {
        let permit = self.connection_limit.try_acquire();
        if permit.is_none() {
            self.backend.context().note_connection_limit("the limit on open files");
        }
        permit
    }

    /// Opens a session for a client.
    fn admit(&self, origin: ClientOrigin, is_tls: bool) -> Result<Session<B>, Rejection> {
        // In this order: once the node has caught up, its settings are current.
        let (admission, context) = (self.backend.admission(), self.backend.context());
        let tunables = context.tunables();
        let limit = if context.clients.len() >= context.clients_max(&tunables) {
            Some("maxclients")
        } else {
            (!context.fits_connection(connection::fixed_bytes(is_tls)))
                .then_some("the clients' share of the memory")
        };
        if let Some(limit) = limit {
            context.note_connection_limit(limit);
            return Err(Rejection::TooMany);
        }
        let is_protected = self.protected_mode && !origin.local;
        let rejection = if admission == Admission::Draining {
            Some(Rejection::Draining)
        } else if is_protected && !admission.is_unsettled() && tunables.rejects_remote_clients() {
            let host = origin.addr.rsplit_once(':').unwrap_or_default().0;
            context.note_failed_connection(Outcomes::PROTECTED, host);
            Some(Rejection::Protected)
        } else {
            None
        };
        if let Some(reason) = rejection {
            context.stats.connections_rejected.fetch_add(1, Relaxed);
            return Err(reason);
        }
        context.stats.connections.fetch_add(1, Relaxed);
        let mut session = Session::new(Arc::clone(&self.backend), origin);
        if is_protected && admission.is_unsettled() {
            session.defer_protected_mode();
        }
        Ok(session)
    }

    /// Accepts the connections that have queued up since `bound`. Their clients may have timed out already.
    fn accept_backlog(&self, socket: &TcpListener, bound: Instant) {
        for (stream, peer) in (0..BACKLOG).map_while(|_| SockRef::from(socket).accept().ok()) {
            let stream = stream.set_nonblocking(true).and_then(|()| TcpStream::from_std(stream.into()));
            let (Ok(stream), Some(peer)) = (stream, peer.as_socket()) else { continue };
            let has_sent = SockRef::from(&stream).peek(&mut [MaybeUninit::uninit()]).is_ok();
            self.spawn_tcp(stream, peer, if has_sent { bound.elapsed() } else { Duration::ZERO });
        }
    }

    /// Spawns a connection, whose first request may have been waiting for `wait_max`.
    fn spawn_tcp(&self, mut stream: TcpStream, peer: SocketAddr, wait_max: Duration) {
        let Some(permit) = self.acquire_permit() else {
            let _ = stream.try_write(TOO_MANY.as_bytes());
            return;
        };
        let session = match self.admit(origin(&stream, peer), false) {
            Ok(session) => session,
            // The write is best effort.
            Err(reason) => return drop(stream.try_write(reason.to_string().as_bytes())),
        };
        session.client().presence.note_listen_backlog(wait_max);
        socket_options::configure(&stream, session.tunables());
        let stop = self.stop.clone();
        self.connections.spawn(async move {
            let (reader, writer) = stream.split();
            connection::serve(session, reader, writer, stop).await;
            drop(permit);
        });
    }

    /// Spawns a TLS connection. The handshake runs in its task, so it does not delay accepting.
    fn spawn_tls(self: &Arc<Self>, stream: TcpStream, peer: SocketAddr, acceptor: &TlsAcceptor) {
        let Some(permit) = self.acquire_permit() else { return };
        let Some(handshake) = acceptor.permit() else {
            self.backend.context().note_connection_limit("the limit on TLS handshakes");
            return;
        };
        let (shared, acceptor) = (self.clone(), acceptor.clone());
        self.connections.spawn(async move {
            let on_rejection = |reason: &str| {
                let cause = format!("{} ({reason})", Outcomes::TLS_FAILED);
                shared.backend.context().note_failed_connection(&cause, &peer.ip().to_string());
            };
            let entered = tokio::select! {
                accepted = acceptor.accept(stream, peer, handshake, on_rejection) => accepted,
                () = shared.stop.drain.cancelled() => None,
            };
            if let Some(stream) = entered {
                shared.serve_tls(stream, peer).await;
            }
            drop(permit);
        });
    }

    async fn serve_tls(&self, mut stream: Stream<TcpStream>, peer: SocketAddr) {
        let session = match self.admit(origin(stream.get_ref().0, peer), true) {
            Ok(session) => session,
            Err(reason) => {
                let reject = async {
                    stream.write_all(reason.to_string().as_bytes()).await?;
                    stream.shutdown().await
                };
                // The write is best effort.
                return drop(tokio::time::timeout(REJECTION_TIMEOUT, reject).await);
            }
        };
        socket_options::configure(stream.get_ref().0, session.tunables());
        let (reader, writer) = tokio::io::split(stream);
        connection::serve(session, reader, writer, self.stop.clone()).await;
    }

    fn spawn_unix(&self, mut stream: UnixStream, path: &Path) {
        let Some(permit) = self.acquire_permit() else {
            let _ = stream.try_write(TOO_MANY.as_bytes());
            return;
        };
        let addr = format!("{}:0", path.display());
        let origin =
            ClientOrigin { laddr: addr.clone(), addr, fd: stream.as_raw_fd(), unix: true, local: true };
        let session = match self.admit(origin, false) {
            Ok(session) => session,
            Err(reason) => return drop(stream.try_write(reason.to_string().as_bytes())),
        };
        let stop = self.stop.clone();
        self.connections.spawn(async move {
            let (reader, writer) = stream.split();
            connection::serve(session, reader, writer, stop).await;
            drop(permit);
        });
    }
}

async fn accept_tcp<B: Backend>(socket: TcpListener, shared: Arc<Shared<B>>, acceptor: Option<TlsAcceptor>) {
    loop {
        let accepted = tokio::select! {
            biased;
            () = shared.stop.drain.cancelled() => return,
            accepted = socket.accept() => accepted,
        };
        match (accepted, &acceptor) {
            (Ok((stream, peer)), None) => shared.spawn_tcp(stream, peer, Duration::ZERO),
            (Ok((stream, peer)), Some(acceptor)) => shared.spawn_tls(stream, peer, acceptor),
            (Err(error), _) => back_off(shared.backend.context(), &error).await,
        }
    }
}

async fn accept_unix<B: Backend>(socket: UnixSocket, shared: Arc<Shared<B>>) {
    loop {
        let accepted = tokio::select! {
            biased;
            () = shared.stop.drain.cancelled() => return,
            accepted = socket.accept() => accepted,
        };
        match accepted {
            Ok(stream) => shared.spawn_unix(stream, socket.path()),
            Err(error) => back_off(shared.backend.context(), &error).await,
        }
    }
}

/// The cause of connections that the node cannot accept on any port.
pub(crate) const SYSTEM_LIMIT: &str = "a limit of the operating system";

/// Backs off unless the client aborted: other errors mean a resource shortage, which an immediate retry would worsen.
async fn back_off(context: &ServerContext, error: &io::Error) {
    if error.kind() != io::ErrorKind::ConnectionAborted {
        tracing::warn!(%error, "cannot accept a client connection");
        context.note_connection_limit(SYSTEM_LIMIT);
        tokio::time::sleep(ACCEPT_BACKOFF).await;
    }
}

/// Delivers Pub/Sub messages to clients, off the consensus runtime.
async fn deliver_messages<B: Backend>(shared: Arc<Shared<B>>) {
    tokio::select! {
        () = shared.stop.drain.cancelled() => {}
        () = shared.backend.context().deliver_pushes() => {}
    }
}

/// Lets the node notice when long reads keep it from reading its sockets.
async fn watch_threads<B: Backend>(shared: Arc<Shared<B>>) {
    let watch = shared.backend.context().clients.stalls.watch_connection_threads();
    shared.stop.drain.run_until_cancelled(watch).await;
}

/// Refreshes changed settings and samples rates.
async fn tick<B: Backend>(shared: Arc<Shared<B>>) {
    let context = shared.backend.context();
    let mut pause = REFRESH_INTERVAL;
    loop {
        tokio::select! {
            () = shared.stop.drain.cancelled() => return,
            () = tokio::time::sleep(pause) => {}
        }
        shared.backend.refresh_context();
        context.tick(Instant::now());
        let rate = context.stats.rate();
        pause = if rate.commands + rate.input_kib + rate.output_kib > 0.0 {
            REFRESH_INTERVAL
        } else {
            IDLE_REFRESH_INTERVAL
        };
    }
}

fn origin(stream: &TcpStream, peer: SocketAddr) -> ClientOrigin {
    let laddr = stream.local_addr().map(format_address).unwrap_or_default();
    ClientOrigin {
        addr: format_address(peer),
        laddr,
        fd: stream.as_raw_fd(),
        unix: false,
        local: is_local(peer.ip()),
    }
}

fn is_local(address: IpAddr) -> bool {
    address.to_canonical().is_loopback()
}

/// Formats an address as Redis does: IPv6 in brackets.
fn format_address(address: SocketAddr) -> String {
    SocketAddr::new(address.ip().to_canonical(), address.port()).to_string()
}
