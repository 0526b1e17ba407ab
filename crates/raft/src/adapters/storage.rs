//! The log and the snapshots of this node, with their free space, statistics and first fault.

use std::{
    fmt::Display,
    io,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU64},
    },
};

use parking_lot::Mutex;
use quorate_storage::{Executor, Log, LogId, SnapshotStore};
use tokio::sync::{Notify, Semaphore, watch};
use tokio_util::sync::CancellationToken;

use super::{backlog::Backlog, replay::ReplayTime, snapshot_stream::STREAMS_MAX, space::Space};
use crate::{Fault, Instruments, RaftOptions, SnapshotStats, protocol::snapshot_turns::Turns};

pub(crate) struct Storage {
    pub(crate) options: RaftOptions,
    pub(crate) log: Log,
    pub(crate) snapshots: SnapshotStore,
    pub(crate) executor: Executor,
    pub(crate) space: Space,
    pub(super) backlog: Backlog,
    pub(crate) instruments: Arc<Instruments>,
    /// The first entry that is not known to be archived.
    pub(crate) unarchived: AtomicU64,
    /// Notified when entries or a vote have become durable.
    pub(crate) written: Notify,
    /// Cancelled when Raft shuts down.
    pub(crate) stopped: CancellationToken,
    /// The number of snapshots that found no disk space or no directory, and the last error.
    pub(crate) snapshot_failed: watch::Sender<(u64, String)>,
    /// Limits the snapshots that are streamed from a capture.
    pub(crate) streamed_snapshots: Arc<Semaphore>,
    pub(crate) snapshot_turns: Mutex<Turns>,
    /// Whether the current snapshot is paced, unless it has waiters.
    pub(crate) is_snapshot_paced: AtomicBool,
    /// Each caller that needs a snapshot at full speed holds a receiver.
    pub(crate) snapshot_waiters: watch::Sender<()>,
    /// Snapshot statistics, except `newest_ms`, which comes from the store.
    pub(crate) snapshot_stats: Mutex<SnapshotStats>,
    pub(super) replay: Mutex<ReplayTime>,
    /// The last applied entry; openraft may learn of it later.
    pub(super) applied: Mutex<Option<LogId>>,
    /// The last entry that is committed here, if the leader's log has contradicted it.
    pub(crate) lost_entry: OnceLock<LogId>,
    /// The first fault of the log or the state machine; later ones follow from it.
    pub(super) fault: Mutex<Option<Fault>>,
}

impl Storage {
    pub(crate) fn new(options: RaftOptions, log: Log, snapshots: SnapshotStore, executor: Executor) -> Self {
        Self {
            options,
            log,
            snapshots,
            executor,
            space: Space::default(),
            backlog: Backlog::default(),
            instruments: Arc::default(),
            unarchived: AtomicU64::new(0),
            written: Notify::new(),
            stopped: CancellationToken::new(),
            snapshot_failed: watch::Sender::default(),
            streamed_snapshots: Arc::new(Semaphore::new(STREAMS_MAX)),
            snapshot_turns: Mutex::default(),
            is_snapshot_paced: AtomicBool::new(false),
            snapshot_waiters: watch::Sender::default(),
            snapshot_stats: Mutex::default(),
            replay: Mutex::default(),
            applied: Mutex::default(),
            lost_entry: OnceLock::new(),
            fault: Mutex::default(),
        }
    }

    /// Records a fault for the metrics, and wraps it for openraft.
    pub(super) fn fail(&self, fault: Fault) -> io::Error {
        self.fault.lock().get_or_insert_with(|| fault.clone());
        io::Error::other(fault)
    }

    /// Returns the fault behind an error of openraft, which keeps only the text.
    pub(crate) fn cause_of(&self, error: &impl Display) -> Fault {
        self.fault.lock().clone().unwrap_or_else(|| Fault::new(error.to_string()))
    }

    pub(crate) fn is_snapshot_running(&self) -> bool {
        self.snapshot_stats.lock().is_running
    }

    pub(super) fn snapshot_stats(&self) -> SnapshotStats {
        let newest_ms = self.snapshots.list().first().map_or(0, |newest| newest.manifest.created_ms);
        SnapshotStats { newest_ms, ..*self.snapshot_stats.lock() }
    }

    /// Returns whether the log has this entry, or had it before it was purged.
    pub(super) fn has_entry(&self, id: LogId) -> bool {
        self.log.log_id_at(id.index) == Some(id) || self.log.state().purged.is_some_and(|purged| purged >= id)
    }
}
