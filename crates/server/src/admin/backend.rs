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
use quorate_engine::admin::{
    Backup, Call, ClusterStatus, Done, Durability, NodeReport, Refusal, RefusalKind,
};
use quorate_engine::cluster_log::LogRange;
use quorate_engine::metrics::SlowRequests;
use quorate_recovery::undo::{KeyRestore, RestoreOutcome};

use crate::inspect::bug_report::BugReport;
use crate::inspect::clients::{ClientFilter, ClientList};
use crate::inspect::commands::CommandTable;
use crate::inspect::history::History;
use crate::inspect::hot_keys::ClusterHotKeys;
use crate::inspect::keys::KeyBrowser;
use crate::inspect::stats::ClusterStats;

use crate::archiver::ArchiveStatus;
use crate::doctor::{self, Report};

/// The node operations that the admin API calls.
pub trait AdminBackend: Send + Sync + 'static {
    /// Returns the cluster status, including the reports of the peers that respond in time.
    fn status(&self) -> BoxFuture<'_, ClusterStatus>;

    /// Returns the last reported `leader-priority` of each member that has one above 0, by id.
    fn leader_priorities(&self) -> BTreeMap<u64, u64> {
        BTreeMap::new()
    }

    /// Returns the durability of acknowledged writes as this node sees it, if the backend knows it.
    fn durability(&self) -> Option<Durability> {
        None
    }

    /// Returns the number in `voters-file`, if the node has that setting.
    fn voters_wanted(&self) -> Option<u64> {
        None
    }

    /// See [`quorate_engine::Node::accept_loss`].
    ///
    /// # Errors
    /// The node does not know yet whether it is in doubt.
    fn accept_loss(&self) -> Result<bool, Refusal> {
        Ok(false)
    }

    /// Diagnoses the cluster. The default uses only [`Self::status`], and lists every member as unchecked.
    fn doctor(&self) -> BoxFuture<'_, Report> {
        Box::pin(async { doctor::examine_status(&self.status().await) })
    }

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
    fn stream_backup(&self) -> BoxFuture<'_, Result<BoxStream<'static, io::Result<Bytes>>, Refusal>> {
        Box::pin(async { Err(no_log()) })
    }

    /// Streams a backup file from `offset`.
    ///
    /// # Errors
    /// No node has such a backup.
    fn read_backup(&self, id: String, offset: u64) -> BoxFuture<'_, Result<BackupPart, Refusal>>;

    /// Returns the part of the log that the nodes still have, and the snapshots from which it can be replayed.
    ///
    /// # Errors
    /// [`Unavailable`](RefusalKind::Unavailable) without a quorum.
    fn log_range(&self) -> BoxFuture<'_, Result<LogRange, Refusal>> {
        Box::pin(async { Err(no_log()) })
    }

    /// Returns encoded, committed log entries from the index `from` on.
    ///
    /// # Errors
    /// [`NotFound`](RefusalKind::NotFound) if all nodes have purged that entry.
    fn log_entries(&self, _from: u64) -> BoxFuture<'_, Result<Bytes, Refusal>> {
        Box::pin(async { Err(no_log()) })
    }

    /// Restores each key whose condition holds.
    ///
    /// # Errors
    /// Some of the keys may have been restored.
    fn restore_keys(&self, _keys: Vec<KeyRestore>) -> BoxFuture<'_, Result<RestoreOutcome, Refusal>> {
        Box::pin(async { Err(no_log()) })
    }

    /// Returns this node's own status, without contacting peers.
    fn report(&self) -> BoxFuture<'_, NodeReport>;

    /// Returns the recent slow requests of the nodes that respond in time.
    fn slow_requests(&self) -> BoxFuture<'_, SlowRequests>;

    /// Returns the status of continuous backup. The default reports that it is off.
    fn archive(&self) -> BoxFuture<'_, ArchiveStatus> {
        Box::pin(async { ArchiveStatus::default() })
    }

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
    fn reset_default_user(&self, _password: PasswordHash) -> BoxFuture<'_, Result<Done, Refusal>> {
        Box::pin(async { Err(no_log()) })
    }

    /// The statistics of the nodes that respond in time.
    ///
    /// # Errors
    /// [`Unavailable`](RefusalKind::Unavailable) if the backend collects none.
    fn stats(&self) -> BoxFuture<'_, Result<ClusterStats, Refusal>> {
        let detail = "this node collects no statistics".to_owned();
        Box::pin(async { Err(Refusal { kind: RefusalKind::Unavailable, detail }) })
    }

    /// The clients of the nodes that respond in time.
    ///
    /// # Errors
    /// [`Unavailable`](RefusalKind::Unavailable) if the backend cannot list clients.
    fn clients(&self, _filter: ClientFilter) -> BoxFuture<'_, Result<ClientList, Refusal>> {
        let detail = "this node cannot list clients".to_owned();
        Box::pin(async { Err(Refusal { kind: RefusalKind::Unavailable, detail }) })
    }

    /// The commands and errors of the nodes that respond in time. The default is empty, like the next three.
    fn commands(&self) -> BoxFuture<'_, CommandTable> {
        Box::pin(async { CommandTable::default() })
    }

    /// The most requested keys of the nodes that respond in time.
    fn hot_keys(&self) -> BoxFuture<'_, ClusterHotKeys> {
        Box::pin(async { ClusterHotKeys::default() })
    }

    /// The main series of the nodes that respond in time, optionally only for the last seconds.
    fn history(&self, _seconds: Option<u16>) -> BoxFuture<'_, History> {
        Box::pin(async { History::default() })
    }

    /// Collects a bug report from the nodes that respond in time.
    fn bug_report(&self) -> BoxFuture<'_, BugReport> {
        Box::pin(async { BugReport::default() })
    }

    /// Read-only access to this node's keys, if the backend has any.
    fn key_browser(&self) -> Option<&KeyBrowser> {
        None
    }

    /// The cluster's Redis users, which decide who may use the API without a token.
    ///
    /// # Errors
    /// [`Unavailable`](RefusalKind::Unavailable) if this node cannot rule out a password that it has not seen yet.
    fn users(&self) -> BoxFuture<'_, Result<Users, Refusal>> {
        let detail = "this node does not know the cluster's users".to_owned();
        Box::pin(async { Err(Refusal { kind: RefusalKind::Unavailable, detail }) })
    }
}

fn no_log() -> Refusal {
    Refusal { kind: RefusalKind::Unavailable, detail: "this node has no log".to_owned() }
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
