//! The node's interface to backups, the archive and undo: its committed log, snapshots and state digests.

use std::ops::Range;

use bytes::Bytes;
use quorate_storage::DataDir;
use tokio::sync::watch;

use crate::membership::admin::{Backup, Refusal};
use crate::node::Node;
use crate::parts::backup::{BackupFile, BackupStream};
use crate::parts::cluster_log::{LogRange, SnapshotFile};
use crate::parts::retained::{ArchiveMarker, Entry, Leadership, Retained};

impl Node {
    /// Returns the entries and snapshots that this node has now. Does no I/O.
    ///
    /// # Errors
    /// The node is not running.
    pub fn retained(&self) -> Result<Retained, Refusal> {
        self.inner.log_access.retained()
    }

    /// Waits until this node has applied every write that was acknowledged before the call, and until those writes
    /// are on a majority of disks.
    ///
    /// # Errors
    /// There is no leader, or the node is not running.
    pub async fn sync_applied(&self) -> Result<(), Refusal> {
        self.inner.log_access.sync_applied().await
    }

    /// Reads the applied entries of `range`, from its start on. Stops at `bytes_max`, but not before the first entry.
    /// Blocks on the disk.
    ///
    /// # Errors
    /// `NotFound` if the first entry was purged. Otherwise the node is not running, or the log is corrupt.
    pub fn read_log(&self, range: Range<u64>, bytes_max: usize) -> Result<Vec<Entry>, Refusal> {
        self.inner.log_access.read_log(range, bytes_max)
    }

    /// Takes a snapshot of this node that includes every write acknowledged by any node before the call.
    /// [`Node::open_backup`] can open its file until two newer snapshots exist.
    ///
    /// # Errors
    /// There is no leader, the node is not running, or the snapshot does not fit: then use [`Node::stream_backup`].
    pub async fn backup(&self) -> Result<Backup, Refusal> {
        self.inner.log_access.backup().await
    }

    /// Opens a backup's file. It stays readable while it is open.
    ///
    /// # Errors
    /// The backup does not exist, or no longer does.
    pub fn open_backup(&self, id: &str) -> Result<BackupFile, Refusal> {
        self.inner.log_access.open_backup(id)
    }

    /// Like [`Node::backup`], but needs no disk space. The length is not known in advance, and the stream cannot be
    /// resumed. A node streams one backup at a time.
    ///
    /// A node whose data files are missing needs no leader: its memory may be the only copy. Without a leader, the
    /// backup has only the writes that this node has applied.
    ///
    /// # Errors
    /// There is no leader, another backup is being streamed, or the node is not running.
    pub async fn stream_backup(&self) -> Result<BackupStream, Refusal> {
        self.inner.log_access.stream_backup().await
    }

    /// Returns what the nodes have between them, up to every write that was acknowledged before the call.
    ///
    /// # Errors
    /// There is no quorum, or the node is not running.
    pub async fn log_range(&self) -> Result<LogRange, Refusal> {
        self.inner.log_access.log_range().await
    }

    /// Returns [encoded](crate::cluster_log::decode_entries) entries from the index `from` on, or none if that entry is not
    /// committed.
    ///
    /// # Errors
    /// `NotFound` if every node has purged the entry.
    pub async fn log_entries(&self, from: u64) -> Result<Bytes, Refusal> {
        self.inner.log_access.log_entries(from).await
    }

    /// Opens a snapshot or a backup on whichever node has it.
    ///
    /// # Errors
    /// `NotFound` if no node has it.
    pub async fn find_snapshot(&self, id: String) -> Result<SnapshotFile, Refusal> {
        self.inner.log_access.find_snapshot(id).await
    }

    /// Returns the log index and the state digest of the last few state checks, oldest first.
    pub fn state_digests(&self) -> Vec<(u64, u64)> {
        self.inner.common.divergence.own_checks()
    }

    /// On the leader: proposes a state check now. Its digest appears in [`Node::state_digests`] on every node.
    pub fn request_state_check(&self) {
        if let Some(replication) = self.inner.replication.get() {
            replication.propose_state_check();
        }
    }

    /// Releases the entries before `index`, which the archive has. See [`Holds`](crate::retained::Holds).
    pub fn set_unarchived(&self, index: u64) {
        if let Some(replication) = self.inner.replication.get() {
            replication.raft().set_unarchived(index);
        }
    }

    /// Returns the record of where the cluster has archived, while the node runs. Its methods block on the disk.
    pub fn archive_marker(&self) -> Option<ArchiveMarker> {
        self.inner.storage.if_open(DataDir::archive_marker)
    }

    /// Returns the archiver's share of the memory limit. May read the limit from the cgroup's files.
    pub fn archiver_bytes_max(&self) -> usize {
        self.inner.memory.budget().archiver_bytes()
    }

    /// Counts `bytes` as the archiver's memory until the result is dropped.
    #[must_use]
    pub fn count_archiver_bytes(&self, bytes: usize) -> Box<dyn Send> {
        Box::new(self.inner.common.context.memory.archiver.count(bytes, ()))
    }

    /// Subscribes to leadership changes, once the node has an identity.
    pub fn leadership(&self) -> Option<watch::Receiver<Leadership>> {
        self.inner.replication.get().map(|replication| replication.raft().leadership())
    }

    /// Returns the current cluster time, or the wall clock until that is known, in milliseconds since the Unix epoch.
    pub fn cluster_time_ms(&self) -> i64 {
        self.inner.telemetry.time_ms()
    }
}
