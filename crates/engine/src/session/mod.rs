//! Sessions: the state of one client connection, and the execution of its requests.
//!
//! ```text
//!  requests ──► Session::execute ──► resolve ──┬─ reads ──────► read index, then the state  ─┐
//!                   (in order)                 ├─ writes ─────► groups ──► Backend::submit   ├──► replies
//!                                              └─ session commands: HELLO, CLIENT, INFO, …  ─┘   (in order)
//! ```
//!
//! Simple reads that need no wait take the shortcut in `direct`.
//!
//! A session does no I/O. Its caller is a connection task of `quorate-server`, or the in-process client.
//!
//! Each part of a [`Session`] has a module, and only that module changes the part's fields. The session orders the
//! parts' work, and passes them the client and the node as arguments.
//!
//! Invariants:
//! - Replies are in request order, one per request unless the client has turned them off.
//! - A request never sees an older state than an earlier request of its connection saw or wrote.
//! - Once [`Session::execute`] returns [`Flow::Continue`], no request is in progress.
//! - Memory is bounded: a group by [`GROUP_REQUESTS_MAX`], [`GROUP_READS_MAX`] and [`GROUP_BYTES_MAX`], a transaction
//!   by [`TRANSACTION_BYTES_MAX`], read replies by [`OUTPUT_BYTES_PAUSE`] plus one reply, and pushes by
//!   [`PUSH_BYTES_MAX`]. The bounds on replies shrink with the clients' share of memory (`crate::clients::memory`), and so
//!   do those on the submitted groups (`writes`).

mod acl;
mod admit;
mod backend;
mod blocking;
mod cached_tunables;
mod call_meter;
mod catch_up;
mod client;
mod cluster;
mod connection;
mod debug;
mod deliveries;
mod diagnosis;
mod direct;
mod execute;
mod expiry_check;
mod grouping;
pub mod hello;
mod idle_times;
mod in_memory;
mod in_process;
mod info;
mod kill;
mod log_level;
mod login;
mod migrate;
mod monitor;
mod multi;
mod no_ops;
mod outage;
mod output;
mod pending;
mod psync;
mod pushes;
mod reads;
pub(crate) mod remote_clients;
mod replica_feed;
mod replies;
mod roles;
mod save;
mod server;
mod submitted;
mod subscribe;
#[cfg(test)]
mod tests;
mod tracking;
mod transaction;
mod unavailable;
mod writes;

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use quorate_keyspace::DbIndex;
use quorate_resp::{Limits, Protocol};

pub use self::backend::{
    Admission, Backend, Caller, MemberFacts, NodeFacts, PeerReplies, ReadMode, ReadTimes, StartWait,
};
use self::cached_tunables::CachedTunables;
use self::call_meter::CallMeter;
use self::catch_up::CatchUp;
use self::deliveries::Deliveries;
pub use self::direct::DirectProgress;
pub use self::execute::{GROUP_BYTES_MAX, GROUP_READS_MAX, GROUP_REQUESTS_MAX, OUTPUT_BYTES_PAUSE};
pub use self::grouping::is_plain_read;
use self::idle_times::IdleQueries;
pub use self::in_memory::InMemoryBackend;
pub use self::in_process::Profile;
use self::login::Login;
use self::monitor::MonitorGuard;
use self::multi::Multi;
pub use self::multi::TRANSACTION_BYTES_MAX;
use self::output::Output;
use self::pending::Pending;
use self::psync::Handshake;
use self::submitted::Submitted;
use self::subscribe::Subscriptions;
use self::tracking::Tracking;
pub use crate::apply::summary::DataSummary;
pub use crate::clients::blocked::Reader;
pub use crate::clients::context::{ServerContext, Tunables};
pub use crate::clients::host_hooks::{Answers, ClusterEmulation, Log, Lost, Target, Targets};
pub use crate::clients::identity::Identity;
pub use crate::clients::latency::LatencyMonitor;
pub use crate::clients::memory::{BufferUsage, COUNTED_CHUNK_BYTES_MIN, ClientAccount};
pub use crate::clients::pause::{Pause, PauseScope};
pub use crate::clients::push_queue::{OUTPUT_BYTES_UNCOUNTED, OutputLimits, PUSH_BYTES_MAX};
pub use crate::clients::registry::{ClientOrigin, ClientRegistry, ConnectedClient, Names, Registration};
pub use crate::clients::slowlog::{SlowEntry, Slowlog};
pub use crate::clients::stats::{CommandStats, HISTOGRAM_BUCKETS, Rate, Stats, StatsIndex};
use crate::clients::{acl_log, call_stats, context, latency, pause, registry, stats};
use crate::host::process;
use crate::requests::group::{RequestGroup, Slot, Style};

/// The version of Redis whose behaviour clients may rely on in every cluster. A cluster whose nodes all support a later
/// version reports that one.
pub const REDIS_VERSION: &str = quorate_commands::REDIS_VERSION;

/// The reply while the node does not serve yet. Clients know it from Redis.
pub(crate) const LOADING: &str = "LOADING Redis is loading the dataset in memory";
/// The reply of a removed node, except to commands about the node itself.
pub const REMOVED: &str = "CLUSTERDOWN This node has been removed from its cluster; connect to another one";

/// The reply to a remote client of a cluster without a password, as in Redis.
pub const PROTECTED: &str = "DENIED Redis is running in protected mode because protected mode is enabled and no \
    password is set for the default user. In this mode connections are only accepted from the loopback interface. \
    If you want to connect from external computers to Redis you may adopt one of the following solutions: 1) Just \
    disable protected mode sending the command 'CONFIG SET protected-mode no' from the loopback interface by \
    connecting to Redis from the same host the server is running, however MAKE SURE Redis is not publicly accessible \
    from internet if you do so. Use CONFIG REWRITE to make this change permanent. 2) Alternatively you can just \
    disable the protected mode by editing the Redis configuration file, and setting the protected mode option to \
    'no', and then restarting the server. 3) If you started the server manually just for testing, restart it with \
    the '--protected-mode no' option. 4) Setup a an authentication password for the default user. NOTE: You only \
    need to do one of the above things in order for the server to start accepting connections from the outside.";

/// The next action for the owner of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[must_use = "a connection that must be closed cannot be served further"]
pub enum Flow {
    /// All requests were executed: write the replies and continue.
    Continue,
    /// The output is large: write it, then call [`Session::execute`] again.
    More,
    /// Write the replies and close the connection. The remaining requests are dropped.
    Close,
}

/// One connection.
#[derive(Debug)]
pub struct Session<B: Backend> {
    backend: Arc<B>,
    client: Registration,
    db: DbIndex,
    login: Login,
    catch_up: CatchUp,
    multi: Multi,
    /// Declared after `client`, which must be dropped first so that a closed client is not registered again.
    subscriptions: Subscriptions,
    tracking: Tracking,
    monitor: Option<MonitorGuard>,
    handshake: Handshake,
    deliveries: Deliveries<B>,
    read_mode: ReadMode,
    tunables: CachedTunables,
    pending: Pending,
    idle_queries: Option<Box<IdleQueries>>,
    submitted: Submitted,
    output: Output,
    /// Seeds reads with random results.
    seed: u64,
    meter: CallMeter,
}

impl<B: Backend> Session<B> {
    /// Opens a session.
    pub fn new(backend: Arc<B>, origin: ClientOrigin) -> Session<B> {
        // Check this before loading the users, which are current once the node has caught up.
        let awaits_startup = backend.admission().is_unsettled();
        backend.refresh_context();
        let context = backend.context();
        let tunables = CachedTunables::new(context);
        let client = context.clients.register(origin);
        let login = Login::new(&client, &tunables, awaits_startup);
        // Differs between connections and processes, and cannot be guessed.
        let seed = RandomState::new().hash_one(client.id);
        Session {
            client,
            db: DbIndex::default(),
            login,
            catch_up: CatchUp::NotTried,
            multi: Multi::default(),
            subscriptions: Subscriptions::default(),
            tracking: Tracking::default(),
            monitor: None,
            handshake: Handshake::default(),
            deliveries: Deliveries::new(),
            read_mode: backend.read_mode(),
            tunables,
            pending: Pending::new(),
            idle_queries: None,
            submitted: Submitted::default(),
            output: Output::new(),
            seed,
            meter: CallMeter::new(),
            backend,
        }
    }

    /// Grants all permissions. For in-process callers, which own the node anyway.
    pub fn trust(&mut self) {
        self.login.trust(&self.client, login::Trust::Caller);
    }

    /// Subjects a remote client to `protected-mode` once the node knows its password. For a client that the listener
    /// has accepted before that.
    pub fn defer_protected_mode(&mut self) {
        self.login.defer_protected_mode(&self.tunables);
    }

    /// Sets the consistency of this connection's reads.
    pub fn set_read_mode(&mut self, mode: ReadMode) {
        self.read_mode = mode;
    }

    /// The connection's entry in the registry.
    pub fn client(&self) -> &ConnectedClient {
        &self.client
    }

    /// Returns a shared handle to that entry.
    pub fn client_handle(&self) -> Arc<ConnectedClient> {
        self.client.handle()
    }

    /// Returns the node.
    pub fn backend(&self) -> &Arc<B> {
        &self.backend
    }

    /// Returns the session's copy of the settings.
    pub fn tunables(&self) -> &Tunables {
        &self.tunables
    }

    /// Returns the negotiated protocol version.
    pub fn protocol(&self) -> Protocol {
        self.output.reply.protocol()
    }

    /// Returns the current limits for decoding. While the client is unauthenticated, decode one request at a time.
    pub fn limits(&self) -> Limits {
        Limits {
            bulk_bytes_max: self.tunables.bulk_bytes_max,
            request_bytes_max: self
                .tunables
                .request_bytes_max
                .min(self.backend.context().memory.request_bytes_max()),
            unauthenticated: self.must_authenticate(),
            ..Limits::default()
        }
    }

    /// Whether only `AUTH`, `HELLO` and the like are served.
    pub fn must_authenticate(&self) -> bool {
        self.login.must_authenticate(&self.tunables)
    }

    /// Replies to malformed input. The caller must then close the connection.
    pub fn protocol_error(&mut self, error: &quorate_resp::ProtocolError) {
        self.finish_pushes();
        if *error == quorate_resp::ProtocolError::RequestTooBig {
            self.client.note_input_limit_exceeded();
        } else {
            self.output.protocol_error(error);
        }
        self.backend.context().stats.error(b"ERR");
    }

    /// Picks up changed settings. Cheap if there are none.
    pub fn refresh(&mut self) {
        let has_caught_up = self.login.awaits_startup() && !self.backend.admission().is_unsettled();
        if self.tunables.refresh(self.backend.context()) {
            self.refresh_user();
        }
        if has_caught_up {
            self.login.finish_startup(&self.tunables);
        }
    }

    #[cold]
    fn refresh_user(&mut self) {
        let has_pending_requests = !self.pending.is_empty();
        self.login.refresh_user(&self.client, &self.tunables.users, has_pending_requests);
        if has_pending_requests {
            self.tunables.invalidate();
        }
    }

    /// Bytes of replies that have not been taken.
    pub fn output_bytes(&self) -> usize {
        self.output.bytes()
    }

    /// Whether those replies report a request that the node could not serve. If they are lost, no later request may run.
    pub fn has_unavailable_error(&self) -> bool {
        self.output.has_unavailable_error
    }

    /// Whether those replies report a write that an outage has kept from running. Input that was sent before them must not
    /// run without it.
    pub fn has_dropped_write(&self) -> bool {
        self.output.has_dropped_write
    }

    /// Takes the output in order, in as few chunks as possible without copying large ones. Call
    /// [`ConnectedClient::note_written`] once all of it is written; otherwise, popped elements are put back.
    pub fn take_output(&mut self) -> Vec<Bytes> {
        let chunks = self.output.take(&self.client, self.backend.context());
        self.deliveries.mark_writing();
        chunks
    }

    /// Frees spare buffer capacity. For idle and paused connections.
    pub fn release(&mut self) {
        self.output.release();
        self.pending.release();
        self.submitted.release();
    }

    /// Returns the capacity of the request and reply buffers, and the memory of the requests that wait for the log.
    pub fn room_bytes(&self) -> usize {
        let waiting =
            if self.submitted.is_empty() { 0 } else { self.submitted.held_bytes() + self.pending.bytes() };
        self.output.reply.capacity()
            + self.pending.capacity_bytes()
            + self.submitted.capacity_bytes()
            + waiting
    }

    /// Makes a group of this connection's requests.
    fn group(&self, slots: Vec<Slot>) -> RequestGroup {
        RequestGroup { client: Some(self.client.handle()), identity: self.login.identity().cloned(), slots }
    }

    fn style(&self, silent: bool) -> Style {
        Style { protocol: self.output.reply.protocol(), silent }
    }

    fn set_protocol(&mut self, protocol: Protocol) {
        self.output.reply.set_protocol(protocol);
        self.client.resp.store(if protocol == Protocol::Resp3 { 3 } else { 2 }, Relaxed);
    }

    fn set_db(&mut self, db: DbIndex) {
        self.db = db;
        self.client.db.store(db.as_u8(), Relaxed);
    }
}

/// Converts an unsigned number to a RESP integer, saturating.
fn signed(number: impl TryInto<i64>) -> i64 {
    number.try_into().unwrap_or(i64::MAX)
}
