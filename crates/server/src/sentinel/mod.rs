//! Sentinel emulation: a port on which a node acts as a Redis Sentinel for its own cluster.
//!
//! ```text
//!  node facts ──► view ──┬──► subcommands, info ──► replies of SENTINEL, INFO, ROLE
//!   (every 100 ms)       └──► events ─────────────► subscribers of +switch-master etc.
//! ```
//!
//! Invariants:
//! - Every configured master name refers to this one cluster. Other names are unknown.
//! - With [`Roles::Any`] the master is this node while it serves. With [`Roles::Leader`] it is the leader, and `ROLE`,
//!   `INFO` and `HELLO` on the Redis port agree.
//! - The port names a master or closes the connection. That alone makes every library try the next Sentinel.
//! - The number of clients and their buffers are bounded. No client can stall the node.

mod client;
mod connection;
mod events;
mod info;
mod subcommands;
#[cfg(test)]
mod tests;
pub(crate) mod view;

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::os::fd::AsRawFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use parking_lot::{Mutex, RwLock};
use quorate_engine::metrics::Outcomes;
use quorate_engine::session::{Backend, Names};
use quorate_tls::Server;
use tokio::net::TcpStream;
use tokio::sync::{Semaphore, broadcast};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use self::events::Event;
use self::view::View;
use crate::Roles;
use crate::descriptors::ConnectionLimit;
use crate::multi_listener::{ACCEPT_BACKOFF, MultiListener};
use crate::resp::TOO_MANY;
use crate::resp::tls::TlsAcceptor;

const CLIENTS_MAX: usize = 4096;
/// Messages that a subscriber may be behind.
const EVENTS_MAX: usize = 1024;
/// Limit on the reply bytes in flight beyond each client's own allowance, across all clients.
const LONG_REPLIES_BYTES_MAX: usize = 64 * 1024 * 1024;
/// How often the view is refreshed.
const REFRESH_INTERVAL: Duration = Duration::from_millis(100);
/// The same while no client is connected.
const IDLE_REFRESH_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Clone)]
pub(crate) struct SentinelOptions {
    /// The master names.
    pub(crate) names: Vec<String>,
    /// Which node is the master.
    pub(crate) roles: Roles,
    /// Whether clients must send the cluster's password, if one is set.
    pub(crate) requires_password: bool,
    /// The connection limit, shared with other ports.
    pub(crate) connection_limit: ConnectionLimit,
}

/// The Sentinel sockets. At least one of the two is bound.
#[derive(Debug, Default)]
pub(crate) struct Sockets {
    pub(crate) plain: MultiListener,
    pub(crate) tls: Option<(MultiListener, Arc<Server>)>,
}

/// The Sentinel emulation of one node.
pub(crate) struct Sentinel<B> {
    backend: Arc<B>,
    shared: Arc<Shared>,
    roles: Roles,
    connection_limit: ConnectionLimit,
    /// The remaining budget of [`LONG_REPLIES_BYTES_MAX`].
    long_replies: Semaphore,
    /// Starts a leadership transfer in the background.
    failover: Box<dyn Fn() + Send + Sync>,
}

/// The state that all clients share.
struct Shared {
    names: Vec<String>,
    requires_password: bool,
    view: RwLock<Arc<View>>,
    events: broadcast::Sender<Event>,
    clients: Mutex<BTreeMap<u64, Arc<ClientInfo>>>,
    connections: AtomicU64,
    started: Instant,
}

/// A client's entry in `CLIENT LIST`.
struct ClientInfo {
    id: u64,
    addr: String,
    laddr: String,
    fd: i32,
    resp: AtomicU8,
    created: Instant,
    last: Mutex<(&'static str, Instant)>,
    names: Mutex<Names>,
}

impl<B: Backend> Sentinel<B> {
    pub(crate) fn new(
        backend: Arc<B>,
        options: SentinelOptions,
        failover: impl Fn() + Send + Sync + 'static,
    ) -> Arc<Sentinel<B>> {
        let shared = Shared {
            names: options.names,
            requires_password: options.requires_password,
            view: RwLock::default(),
            events: broadcast::Sender::new(EVENTS_MAX),
            clients: Mutex::default(),
            connections: AtomicU64::new(0),
            started: Instant::now(),
        };
        let sentinel = Sentinel {
            backend,
            shared: Arc::new(shared),
            roles: options.roles,
            connection_limit: options.connection_limit,
            long_replies: Semaphore::new(LONG_REPLIES_BYTES_MAX),
            failover: Box::new(failover),
        };
        sentinel.refresh();
        Arc::new(sentinel)
    }

    /// Serves clients until `stop`; then their connections are closed.
    pub(crate) async fn serve(self: Arc<Self>, sockets: Sockets, stop: CancellationToken) {
        let (connections, end) = (TaskTracker::new(), CancellationToken::new());
        let mut refreshed = tokio::time::Instant::now();
        self.refresh();
        let (tls, acceptor) =
            sockets.tls.map(|(port, server)| (port, TlsAcceptor::new(server, "sentinel"))).unzip();
        let tls = tls.unwrap_or_default();
        loop {
            let pause = if connections.is_empty() { IDLE_REFRESH_INTERVAL } else { REFRESH_INTERVAL };
            let accepted = tokio::select! {
                biased;
                () = stop.cancelled() => break,
                () = tokio::time::sleep_until(refreshed + pause) => None,
                accepted = sockets.plain.accept() => Some((accepted, None)),
                accepted = tls.accept() => Some((accepted, acceptor.clone())),
            };
            // Refresh after an idle period, before a new client can see a stale view.
            if refreshed.elapsed() >= REFRESH_INTERVAL {
                refreshed = tokio::time::Instant::now();
                self.refresh();
            }
            let Some((accepted, acceptor)) = accepted else { continue };
            match accepted {
                Ok((stream, from)) => self.spawn_connection(stream, from, acceptor, &connections, &end),
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a connection on the Sentinel port");
                    tokio::time::sleep(ACCEPT_BACKOFF).await;
                }
            }
        }
        // Publish the drain that led to this shutdown.
        self.refresh();
        end.cancel();
        connections.close();
        connections.wait().await;
    }

    /// Refreshes the view, and publishes the changes to subscribers.
    fn refresh(&self) {
        self.backend.refresh_context();
        let (facts, old) = (self.backend.facts(), self.shared.view());
        let new = View::of(&facts, self.backend.admission(), self.backend.is_out(), self.roles, old.master);
        if new == *old {
            return;
        }
        let new = Arc::new(new);
        *self.shared.view.write() = new.clone();
        for event in events::between(&old, &new, &self.shared.names) {
            // There may be no receivers.
            let _ = self.shared.events.send(event);
        }
    }

    fn spawn_connection(
        self: &Arc<Self>,
        stream: TcpStream,
        from: SocketAddr,
        acceptor: Option<TlsAcceptor>,
        connections: &TaskTracker,
        stop: &CancellationToken,
    ) {
        let is_full = self.shared.clients.lock().len() >= CLIENTS_MAX;
        let Some(connection_permit) = self.connection_limit.try_acquire().filter(|_| !is_full) else {
            // The write is best effort.
            let _ = stream.try_write(TOO_MANY.as_bytes());
            return;
        };
        crate::socket_options::configure(&stream, &self.backend.context().tunables());
        let peer = self.shared.register(&stream);
        let (facade, stop) = (self.clone(), stop.clone());
        connections.spawn(async move {
            let id = peer.id;
            let shared = facade.shared.clone();
            match acceptor {
                None => connection::serve(facade, stream, peer, stop).await,
                Some(acceptor) => {
                    let on_rejection = |reason: &str| {
                        let cause = format!("{} on the Sentinel port ({reason})", Outcomes::TLS_FAILED);
                        facade.backend.context().note_failed_connection(&cause, &from.ip().to_string());
                    };
                    if let Some(stream) = acceptor.try_accept(stream, from, &stop, on_rejection).await {
                        connection::serve(facade, stream, peer, stop).await;
                    }
                }
            }
            shared.clients.lock().remove(&id);
            drop(connection_permit);
        });
    }
}

impl Shared {
    fn view(&self) -> Arc<View> {
        self.view.read().clone()
    }

    fn names(&self) -> &[String] {
        &self.names
    }

    fn find_master_name(&self, name: &[u8]) -> Option<&String> {
        self.names.iter().find(|known| known.as_bytes() == name)
    }

    fn connections(&self) -> u64 {
        self.connections.load(Relaxed)
    }

    fn clients(&self) -> Vec<Arc<ClientInfo>> {
        self.clients.lock().values().cloned().collect()
    }

    fn register(&self, stream: &TcpStream) -> Arc<ClientInfo> {
        let id = self.connections.fetch_add(1, Relaxed) + 1;
        let shown =
            |address: io::Result<SocketAddr>| address.map(|address| address.to_string()).unwrap_or_default();
        let now = Instant::now();
        let peer = Arc::new(ClientInfo {
            id,
            addr: shown(stream.peer_addr()),
            laddr: shown(stream.local_addr()),
            fd: stream.as_raw_fd(),
            resp: AtomicU8::new(2),
            created: now,
            last: Mutex::new(("NULL", now)),
            names: Mutex::default(),
        });
        self.clients.lock().insert(id, peer.clone());
        peer
    }
}

impl ClientInfo {
    fn record_command(&self, command: &'static str) {
        *self.last.lock() = (command, Instant::now());
    }

    fn reply_id(&self) -> i64 {
        i64::try_from(self.id).unwrap_or(i64::MAX)
    }

    fn name(&self) -> String {
        self.names.lock().name.clone()
    }

    fn set_names(&self, change: impl FnOnce(&mut Names)) {
        change(&mut self.names.lock());
    }

    /// Its line in `CLIENT LIST`.
    fn line(&self) -> String {
        let names = self.names.lock().clone();
        let (command, used) = *self.last.lock();
        format!(
            "id={} addr={} laddr={} fd={} name={} age={} idle={} flags=N db=0 sub=0 psub=0 ssub=0 multi=-1 events=r \
             cmd={command} user=default redir=-1 resp={} lib-name={} lib-ver={}",
            self.id,
            self.addr,
            self.laddr,
            self.fd,
            names.name,
            self.created.elapsed().as_secs(),
            used.elapsed().as_secs(),
            self.resp.load(Relaxed),
            names.lib_name,
            names.lib_ver
        )
    }
}
