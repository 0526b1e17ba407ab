//! A node's data directory. Its parts are opened in this order:
//!
//! ```text
//! lock          held while a process has the directory open; contains its process id
//! identity      cluster id, node id and incarnation
//! lineage       the origin of a restored cluster
//! log/          segments of the Raft log (or log-sled/)
//! snapshots/    snapshots of the state machine
//! ledger/       a second record of votes and positions, to detect a rolled-back log
//! applying      exists while a node runs, and after a crash
//! archived      the directory in which the cluster has started an archive
//! restore/      a restored state, until its cluster has formed
//! take-over     the node's part in take-overs
//! ```
//!
//! A node opens it once, at startup. Invariant: nothing is read or written before the lock is held.

use std::{io, sync::Arc};

use quorate_settings::ClusterId;

use crate::{
    archive_marker::ArchiveMarker,
    corrupt_tail::CorruptTail,
    disk::{Disk, LockGuard},
    error::Error,
    id::{LogId, NodeId},
    identity::Identity,
    ledger::{Ledger, LedgerCheck},
    log::{Executor, Log, LogEngineKind, LogOptions, Recovered},
    snapshot::SnapshotStore,
    unsynced_marker::UnsyncedMarker,
};

pub(crate) const LOCK_PATH: &str = "lock";

/// How to open a data directory.
#[derive(Clone, Debug)]
pub struct DataDirOptions {
    /// The node that must own the directory.
    pub node_id: NodeId,
    /// The log's sizes and limits.
    pub log: LogOptions,
    /// The log's format.
    pub engine: LogEngineKind,
    /// Where log writes run.
    pub executor: Executor,
    /// Whether to keep the ledger. It is always off on a simulated disk.
    pub ledger: bool,
}

impl DataDirOptions {
    /// Returns the production options for `node_id`.
    #[must_use]
    pub fn new(node_id: NodeId) -> Self {
        Self {
            node_id,
            log: LogOptions::default(),
            engine: LogEngineKind::default(),
            executor: Executor::default(),
            ledger: true,
        }
    }
}

/// An open data directory. Keep it while its parts are in use: it holds the lock.
pub struct DataDir {
    /// The node's identity, with an incarnation that is already durable.
    pub identity: Identity,
    /// The log.
    pub log: Log,
    /// The result of log recovery.
    pub recovered: Recovered,
    /// The snapshots.
    pub snapshots: SnapshotStore,
    /// The ledger.
    pub ledger: Ledger,
    /// The result of comparing the log with the ledger. It decides whether the node may vote.
    pub verdict: LedgerCheck,
    /// A corrupt last commit group whose entries or vote the log still lacks.
    pub corrupt_tail: Option<CorruptTail>,
    /// Shows whether the last run may have lost entries that it had acknowledged from memory.
    pub marker: UnsyncedMarker,
    disk: Arc<dyn Disk>,
    // Declared last, so that it is released after everything else is closed.
    _lock: DirLock,
}

/// The lock of a data directory, held until its last clone is dropped.
#[derive(Clone)]
pub struct DirLock {
    _guard: Arc<dyn LockGuard>,
}

impl DirLock {
    /// Takes the lock.
    ///
    /// # Errors
    /// [`Error::Locked`] if another process holds it.
    pub fn take(disk: &dyn Disk) -> Result<Self, Error> {
        take_lock(disk).map(|guard| Self { _guard: guard.into() })
    }
}

impl std::fmt::Debug for DataDir {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("DataDir")
            .field("identity", &self.identity)
            .field("recovered", &self.recovered)
            .field("verdict", &self.verdict)
            .finish_non_exhaustive()
    }
}

impl DataDir {
    /// Takes the lock, increments the incarnation, and recovers the log, snapshots and ledger.
    ///
    /// # Errors
    /// [`Error::Locked`] if another process has the directory open, [`Error::Identity`] if it belongs to another node,
    /// [`Error::Corrupt`] if the identity or the log is corrupt.
    pub fn open(disk: Arc<dyn Disk>, options: DataDirOptions) -> Result<Self, Error> {
        let lock = DirLock::take(disk.as_ref())?;
        Self::open_locked(disk, options, lock)
    }

    /// Like [`DataDir::open`], for a caller that already holds the lock.
    ///
    /// # Errors
    /// As for [`DataDir::open`].
    pub fn open_locked(disk: Arc<dyn Disk>, options: DataDirOptions, lock: DirLock) -> Result<Self, Error> {
        let mut identity = Identity::open(disk.as_ref(), options.node_id)?;
        let (log, recovered) = Log::open(Arc::clone(&disk), options.log, options.engine, options.executor)?;
        let snapshots = SnapshotStore::open(Arc::clone(&disk))?;
        let (ledger, opened) = match disk.folder().filter(|_| options.ledger) {
            Some(dir) => Ledger::open(dir),
            None => (Ledger::off(), None),
        };
        let snapshot = snapshots.list().first().and_then(|info| info.manifest.last_log_id);
        let corrupt_tail = CorruptTail::load(disk.as_ref())?;
        // A log that lacks only its corrupt last commit group was not rolled back: consensus fetches those entries
        // again.
        let mut reached = recovered.clone();
        if let Some(tail) = &corrupt_tail {
            reached.state.last = reached.state.last.max(tail.last);
            reached.state.vote = reached.state.vote.max(tail.vote);
        }
        let verdict = match ledger.check(&reached, snapshot)? {
            LedgerCheck::Consistent => missing_snapshot(&recovered, snapshot)
                .or(opened.filter(|_| !recovered.is_new).map(LedgerCheck::Rebuilt))
                .unwrap_or(LedgerCheck::Consistent),
            verdict => verdict,
        };
        // A rolled-back identity file must not reuse an incarnation: new batches would be dropped as duplicates.
        let remembered = ledger.identity()?.map_or(0, |identity| identity.incarnation);
        if remembered >= identity.incarnation {
            identity.incarnation = remembered.saturating_add(1);
            identity.save(disk.as_ref())?;
        }
        ledger.record_identity(&identity)?;
        // The log saves its committed position only with the next commit group, so the ledger may have a later one.
        if let Some(position) = ledger.position()?
            && Some(position) > recovered.state.committed
            && log.log_id_at(position.index) == Some(position)
        {
            log.save_committed(position);
        }
        let marker = UnsyncedMarker::open(Arc::clone(&disk))?;
        Ok(Self {
            identity,
            log,
            recovered,
            snapshots,
            ledger,
            verdict,
            corrupt_tail,
            marker,
            disk,
            _lock: lock,
        })
    }

    /// Returns access to the file `archived`.
    #[must_use]
    pub fn archive_marker(&self) -> ArchiveMarker {
        ArchiveMarker { disk: Arc::clone(&self.disk), _lock: self._lock.clone() }
    }

    /// Durably stores the cluster id after forming or joining a cluster. Idempotent.
    ///
    /// # Errors
    /// [`Error::Identity`] if the directory belongs to another cluster.
    pub fn set_cluster_id(&mut self, cluster_id: ClusterId) -> Result<(), Error> {
        match self.identity.cluster_id {
            Some(found) if found == cluster_id => return Ok(()),
            Some(found) => {
                let (expected, found) = (format!("cluster {cluster_id}"), format!("cluster {found}"));
                return Err(Error::Identity { expected, found });
            }
            None => {}
        }
        let identity = Identity { cluster_id: Some(cluster_id), ..self.identity };
        identity.save(self.disk.as_ref())?;
        self.identity = identity;
        self.ledger.record_identity(&identity)
    }
}

fn take_lock(disk: &dyn Disk) -> Result<Box<dyn LockGuard>, Error> {
    disk.lock(LOCK_PATH, format!("{}\n", std::process::id()).as_bytes()).map_err(|error| match error.kind() {
        io::ErrorKind::WouldBlock => Error::Locked { holder: error.to_string().parse().ok() },
        _ => Error::io("lock", LOCK_PATH, error),
    })
}

/// Detects purged entries that no snapshot covers. This node has lost them.
fn missing_snapshot(recovered: &Recovered, snapshot: Option<LogId>) -> Option<LedgerCheck> {
    let purged = recovered.state.purged?;
    let is_covered = snapshot.is_some_and(|snapshot| snapshot.index >= purged.index);
    (!is_covered).then_some(LedgerCheck::SnapshotLost { purged, snapshot })
}
