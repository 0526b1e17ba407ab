//! The interface between the admin HTTP API and the node. Tests implement it with a fake.
//!
//! Invariant: the API drops a future that exceeds its timeout, so every future of this trait must be cancel-safe.
//! Dropping one never undoes a change in progress.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use quorate_commands::{PasswordHash, Users};
use quorate_engine::NotReady;
use quorate_engine::admin::{Backup, Call, Done, NodeReport, Refusal};
use quorate_engine::cluster_log::LogRange;
use quorate_engine::metrics::SlowRequests;
use quorate_recovery::undo::{KeyRestore, RestoreOutcome};

use super::{
    BugReport, ClientFilter, ClientList, ClusterHotKeys, ClusterStats, CommandTable, History, KeyBrowser,
    StatusResponse,
};
use crate::archiver::ArchiveStatus;
use crate::doctor::Report;

/// The node operations that the admin API calls. No method has a default, so that a forgotten one does not compile.
pub trait AdminBackend: Send + Sync + 'static {
    /// Returns the cluster status, including the reports of the peers that respond in time.
    fn status(&self) -> BoxFuture<'_, StatusResponse>;

    /// See [`quorate_engine::Node::accept_loss`].
    ///
    /// # Errors
    /// The node does not know yet whether it is in doubt.
    fn accept_loss(&self) -> Result<bool, Refusal>;

    /// Diagnoses the cluster.
    fn doctor(&self) -> BoxFuture<'_, Report>;

    /// Runs an operation, on this node or on the leader.
    ///
    /// # Errors
    /// Nothing changed, except after [`Timeout`](quorate_engine::admin::RefusalKind::Timeout), when the outcome is unknown.
    fn call(&self, call: Call) -> BoxFuture<'_, Result<Done, Refusal>>;

    /// Creates a backup on this node that includes every write acknowledged before the call.
    ///
    /// # Errors
    /// As for [`Self::call`].
    fn backup(&self) -> BoxFuture<'_, Result<Backup, Refusal>>;

    /// Streams a new backup from memory. It needs no disk space, and its length is unknown.
    ///
    /// # Errors
    /// As for [`Self::call`].
    fn stream_backup(&self) -> BoxFuture<'_, Result<BoxStream<'static, io::Result<Bytes>>, Refusal>>;

    /// Streams a backup file from `offset`.
    ///
    /// # Errors
    /// No node has such a backup.
    fn read_backup(&self, id: String, offset: u64) -> BoxFuture<'_, Result<BackupPart, Refusal>>;

    /// Returns the part of the log that the nodes still have, and the snapshots from which it can be replayed.
    ///
    /// # Errors
    /// [`Unavailable`](quorate_engine::admin::RefusalKind::Unavailable) without a quorum.
    fn log_range(&self) -> BoxFuture<'_, Result<LogRange, Refusal>>;

    /// Returns encoded, committed log entries from the index `from` on.
    ///
    /// # Errors
    /// [`NotFound`](quorate_engine::admin::RefusalKind::NotFound) if all nodes have purged that entry.
    fn log_entries(&self, from: u64) -> BoxFuture<'_, Result<Bytes, Refusal>>;

    /// Restores each key whose condition holds.
    ///
    /// # Errors
    /// Some of the keys may have been restored.
    fn restore_keys(&self, keys: Vec<KeyRestore>) -> BoxFuture<'_, Result<RestoreOutcome, Refusal>>;

    /// Returns this node's own status, without contacting peers.
    fn report(&self) -> BoxFuture<'_, NodeReport>;

    /// Returns the recent slow requests of the nodes that respond in time.
    fn slow_requests(&self) -> BoxFuture<'_, SlowRequests>;

    /// Returns the status of continuous backup.
    fn archive(&self) -> BoxFuture<'_, ArchiveStatus>;

    /// The metrics of this node in the OpenMetrics text format.
    fn metrics_text(&self) -> String;

    /// Liveness: `false` asks the supervisor for a restart. Must not depend on other nodes, or a partition would
    /// restart healthy ones.
    fn live(&self) -> bool;

    /// Readiness: whether the node serves clients.
    ///
    /// # Errors
    /// The reason why it does not.
    fn ready(&self) -> Result<(), NotReady>;

    /// The replicated settings by name, as `CONFIG GET *` shows them; secrets are masked.
    ///
    /// # Errors
    /// [`Unavailable`](quorate_engine::admin::RefusalKind::Unavailable) while they cannot be read.
    fn settings(&self) -> BoxFuture<'_, Result<BTreeMap<String, String>, Refusal>>;

    /// Changes replicated settings, all or none.
    ///
    /// # Errors
    /// [`Invalid`](quorate_engine::admin::RefusalKind::Invalid) for an unknown name or a wrong value, and as
    /// for [`Self::call`].
    fn set_settings(&self, changes: BTreeMap<String, String>) -> BoxFuture<'_, Result<Done, Refusal>>;

    /// Enables the user `default` with all permissions, and with this password only.
    ///
    /// # Errors
    /// As for [`Self::call`].
    fn reset_default_user(&self, password: PasswordHash) -> BoxFuture<'_, Result<Done, Refusal>>;

    /// The statistics of the nodes that respond in time.
    fn stats(&self) -> BoxFuture<'_, ClusterStats>;

    /// The clients of the nodes that respond in time.
    fn clients(&self, filter: ClientFilter) -> BoxFuture<'_, ClientList>;

    /// The commands and errors of the nodes that respond in time.
    fn commands(&self) -> BoxFuture<'_, CommandTable>;

    /// The most requested keys of the nodes that respond in time.
    fn hot_keys(&self) -> BoxFuture<'_, ClusterHotKeys>;

    /// The main series of the nodes that respond in time, optionally only for the last seconds.
    fn history(&self, seconds: Option<u16>) -> BoxFuture<'_, History>;

    /// Collects a bug report from the nodes that respond in time.
    fn bug_report(&self) -> BoxFuture<'_, BugReport>;

    /// Read-only access to this node's keys.
    fn key_browser(&self) -> &KeyBrowser;

    /// The cluster's Redis users, which decide who may use the API without a token.
    ///
    /// # Errors
    /// [`Unavailable`](quorate_engine::admin::RefusalKind::Unavailable) if this node cannot rule out a password that it has not seen yet.
    fn users(&self) -> BoxFuture<'_, Result<Users, Refusal>>;
}

/// A backup file from an offset to its end.
pub struct BackupPart {
    /// The remaining length.
    pub bytes: u64,
    /// The content, read lazily from disk.
    pub chunks: BoxStream<'static, io::Result<Bytes>>,
}

/// The backend as the router shares it.
pub type SharedBackend = Arc<dyn AdminBackend>;
