//! Hooks through which the host application provides connections to other servers (`MIGRATE`), its log level, its
//! allocator and the Redis Cluster emulation.
//!
//! All are optional. A command that needs a missing hook replies with an error.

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

/// The hooks that the host application has installed.
#[derive(Debug, Default)]
pub(crate) struct HostHooks {
    targets: OnceLock<Arc<dyn Targets>>,
    log: OnceLock<Arc<dyn Log>>,
    release_memory: OnceLock<fn()>,
    /// Weak, because the emulation holds the node.
    cluster: OnceLock<Weak<dyn ClusterEmulation>>,
    pub(crate) migrate_locks: MigrateLocks,
}

/// Connections to other servers.
pub trait Targets: fmt::Debug + Send + Sync {
    /// Authenticates, selects the database, sends `count` concatenated requests, and returns their replies.
    ///
    /// If the future is dropped, the server may have run any of the requests.
    fn send<'a>(&'a self, target: &'a Target, requests: Bytes, count: usize) -> BoxFuture<'a, Answers>;

    /// Returns the number of cached idle connections.
    fn idle(&self) -> usize;
}

/// A server to send requests to.
#[derive(Clone, PartialEq, Eq)]
pub struct Target {
    /// Its address or name.
    pub host: String,
    /// Its port.
    pub port: u16,
    /// The arguments of `AUTH`: none, a password, or a user and a password.
    pub credentials: Vec<Bytes>,
    /// The database, as the client gave it.
    pub db: i64,
    /// The timeout for connecting, and for each later step.
    pub timeout: Duration,
}

impl fmt::Debug for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Target").field("host", &self.host).field("port", &self.port).finish_non_exhaustive()
    }
}

/// The replies of a [`Target`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Answers {
    /// The replies received, in order: success, or the error text.
    pub replies: Vec<Result<(), String>>,
    /// Why the remaining replies are missing.
    pub lost: Option<Lost>,
}

/// The step that failed or timed out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lost {
    /// Resolving the name, or connecting.
    Connecting,
    /// Authenticating, or sending requests.
    Writing,
    /// Reading replies.
    Reading,
}

/// The host application's log, for `CONFIG GET|SET loglevel`. Levels have Redis' names.
pub trait Log: fmt::Debug + Send + Sync {
    /// Returns the current level.
    fn level(&self) -> &'static str;

    /// Sets the level of this process.
    ///
    /// # Errors
    /// The reason why the level cannot be changed.
    fn set_level(&self, level: &'static str) -> Result<(), String>;
}

/// The Redis Cluster emulation of `quorate-server`.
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
    pub fn set_cluster_emulation(&self, emulation: &Arc<impl ClusterEmulation + 'static>) {
        let emulation = Arc::downgrade(emulation);
        let _ = self.hooks.cluster.set(emulation);
    }

    pub(crate) fn cluster_emulation(&self) -> Option<Arc<dyn ClusterEmulation>> {
        self.hooks.cluster.get()?.upgrade()
    }

    /// The mode that `INFO` and `HELLO` report.
    pub(crate) fn redis_mode(&self) -> &'static str {
        if self.cluster_emulation().is_some() { "cluster" } else { "standalone" }
    }

    /// Enables `MIGRATE` through these connections. Only the first call counts.
    pub fn set_migrate_targets(&self, targets: Arc<dyn Targets>) {
        let _ = self.hooks.targets.set(targets);
    }

    /// Enables `CONFIG SET loglevel`. Only the first call counts.
    pub fn set_log(&self, log: Arc<dyn Log>) {
        let _ = self.hooks.log.set(log);
    }

    /// Sets the function that makes the allocator return freed memory to the system. The node calls it between
    /// dropping its data and loading a snapshot. Only the first call counts.
    pub fn set_memory_release(&self, release: fn()) {
        let _ = self.hooks.release_memory.set(release);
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
