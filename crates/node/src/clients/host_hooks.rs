//! What clients ask of the program that a node runs in: connections to other servers, its log, and its allocator.
//!
//! For: the seam between sessions and what has sockets and a log. Leaves to others: both of them (`quorate-server`, the
//! program), and what is said over a connection (`session::migrate`).
//! Invariant: a node without either is whole, but for the commands that need them, which say so.

use std::fmt;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use quorate_commands::{Args, Error};
use quorate_resp::Reply;

use super::context::ServerContext;
use super::migrate_locks::MigrateLocks;
use super::registry::ClientOrigin;

/// What a node was given by the program that it runs in.
#[derive(Debug, Default)]
pub(crate) struct HostHooks {
    targets: OnceLock<Arc<dyn Targets>>,
    log: OnceLock<Arc<dyn Log>>,
    release_memory: OnceLock<fn()>,
    /// Weak, because the emulation holds the node.
    cluster: OnceLock<Weak<dyn ClusterEmulation>>,
    /// Keys on their way to other servers.
    pub(crate) migrate_locks: MigrateLocks,
}

/// Connections to other servers.
pub trait Targets: fmt::Debug + Send + Sync {
    /// Logs in, chooses the database, sends so many requests, encoded one behind the other, and gives their replies.
    ///
    /// May be dropped at any point; the server may have run any of the requests then.
    fn send<'a>(&'a self, target: &'a Target, requests: Bytes, count: usize) -> BoxFuture<'a, Answers>;

    /// Connections that are kept for the next time.
    fn idle(&self) -> usize;
}

/// A server to send requests to.
#[derive(Clone, PartialEq, Eq)]
pub struct Target {
    /// Its address or name.
    pub host: String,
    /// Its port.
    pub port: u16,
    /// What `AUTH` is given: nothing, a password, or a user and a password.
    pub credentials: Vec<Bytes>,
    /// The database, as the client has written it.
    pub db: i64,
    /// Most time for connecting, and for each step from there on.
    pub timeout: Duration,
}

impl fmt::Debug for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Target").field("host", &self.host).field("port", &self.port).finish_non_exhaustive()
    }
}

/// What a server has said to requests.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Answers {
    /// The replies that have come, in order: done, or the text of an error.
    pub replies: Vec<Result<(), String>>,
    /// Why there are no more.
    pub lost: Option<Lost>,
}

/// What did not work, or took too long.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lost {
    /// Connecting, or finding the server by its name.
    Connecting,
    /// Sending requests, or being let in.
    Writing,
    /// Reading replies.
    Reading,
}

/// The log of the program, as `CONFIG GET|SET loglevel` sees it. Levels are Redis' words.
pub trait Log: fmt::Debug + Send + Sync {
    /// The level of what is written now.
    fn level(&self) -> &'static str;

    /// Changes it, for this process.
    ///
    /// # Errors
    /// Why it cannot be changed.
    fn set_level(&self, level: &'static str) -> Result<(), String>;
}

/// The Redis Cluster emulation of `quorate-server`; not part of the library's API.
pub trait ClusterEmulation: Send + Sync {
    /// Replies to a `CLUSTER` command of this client.
    ///
    /// # Errors
    /// The error reply.
    fn answer(&self, client: &ClientOrigin, args: Args<'_>, reply: &mut Reply) -> Result<(), Error>;

    /// The TLS port that this node advertises, or 0.
    fn tls_port(&self) -> u16;
}

impl ServerContext {
    /// Makes the node report itself as part of a Redis Cluster while `emulation` exists. Only the first call counts.
    #[doc(hidden)]
    pub fn set_cluster_emulation(&self, emulation: &Arc<impl ClusterEmulation + 'static>) {
        let emulation = Arc::downgrade(emulation);
        let _already_set = self.hooks.cluster.set(emulation);
    }

    pub(crate) fn cluster_emulation(&self) -> Option<Arc<dyn ClusterEmulation>> {
        self.hooks.cluster.get()?.upgrade()
    }

    /// The mode that `INFO` and `HELLO` report.
    pub(crate) fn redis_mode(&self) -> &'static str {
        if self.cluster_emulation().is_some() { "cluster" } else { "standalone" }
    }

    /// Lets clients of this node move keys to other servers. Only the first call counts.
    pub fn set_migrate_targets(&self, targets: Arc<dyn Targets>) {
        let _already_set = self.hooks.targets.set(targets);
    }

    /// Lets clients of this node change what is logged. Only the first call counts.
    pub fn set_log(&self, log: Arc<dyn Log>) {
        let _already_set = self.hooks.log.set(log);
    }

    /// Tells the node how to make the allocator return freed memory to the system. The node calls `release` between
    /// dropping its data and loading a snapshot. Only the first call counts.
    pub fn set_memory_release(&self, release: fn()) {
        let _already_set = self.hooks.release_memory.set(release);
    }

    pub(crate) fn release_memory(&self) {
        self.hooks.release_memory.get().inspect(|release| release());
    }

    pub(crate) fn targets(&self) -> Option<&Arc<dyn Targets>> {
        self.hooks.targets.get()
    }

    pub(crate) fn log(&self) -> Option<&Arc<dyn Log>> {
        self.hooks.log.get()
    }
}
