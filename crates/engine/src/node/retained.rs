//! Read access to the committed entries, snapshots and state digests that a node retains, for archiving and undo.
//!
//! Invariant: only entries that are applied here and on a majority of disks are returned. No crash loses them, so
//! every node has the same ones.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

pub use quorate_raft::{Entry, LeaderId, Leadership, LogId};
use quorate_raft::{Log, SnapshotStore};
pub use quorate_storage::ArchiveMarker;
use quorate_storage::{DataDir, EntryKind, SnapshotInfo};
use tokio::sync::watch;

use crate::membership::admin::{Refusal, RefusalKind};
use crate::node::Node;
use crate::parts::{REMOVED, Replication};
use crate::replication::leader::Proposal;
use crate::requests::group::Failure;
use quorate_machine::log::batch::{self, EntryData};

/// Why a node keeps entries and snapshots that it could delete. By default it keeps none.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Holds {
    /// Whether to keep entries until [`Node::set_unarchived`] releases them.
    pub is_archived: bool,
    /// How long to keep the state before a flush that removed keys restorable.
    pub flush: Duration,
}

/// The history that a node has on its disk.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Retained {
    /// The cluster's id.
    pub cluster: u128,
    /// The applied entries that are on a majority of disks, and still in the log.
    pub entries: Range<u64>,
    /// The snapshots, newest first. The log continues those whose index is at least `entries.start - 1`.
    pub snapshots: Vec<StoredSnapshot>,
    /// The cluster time of the applied state, in milliseconds since the Unix epoch.
    pub time_ms: i64,
    /// Whether disk space is short. An open snapshot that is no longer listed still occupies it.
    pub is_space_short: bool,
}

/// A snapshot that [`Node::open_backup`] can open.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoredSnapshot {
    /// Its id.
    pub id: String,
    /// The last entry that it includes.
    pub index: u64,
    /// The cluster time of its state, in milliseconds since the Unix epoch.
    pub time_ms: i64,
    /// The length of its file.
    pub bytes: u64,
}

/// Returns the cluster time of an entry, in milliseconds since the Unix epoch. Blank and membership entries have none.
#[must_use]
pub fn entry_time_ms(entry: &Entry) -> Option<i64> {
    if EntryKind::from_byte(entry.kind) != Some(EntryKind::Batch) {
        return None;
    }
    EntryData::decode(&entry.payload).ok().map(|data| data.timestamp().time.0)
}

impl Node {
    /// Returns the entries and snapshots that this node has now. Does no I/O.
    ///
    /// # Errors
    /// The node is not running.
    pub fn retained(&self) -> Result<Retained, Refusal> {
        let (replication, log, snapshots) = self.open_storage()?;
        let first = log.state().purged.map_or(0, |purged| purged.index + 1);
        Ok(Retained {
            cluster: replication.identity.cluster,
            entries: first..applied_end(replication, &log).max(first),
            snapshots: snapshots.list().iter().filter_map(stored).collect(),
            time_ms: replication.shared.clock().0,
            is_space_short: replication.raft.is_space_short(),
        })
    }

    /// Waits until this node has applied every write that was acknowledged before the call, and until those writes
    /// are on a majority of disks.
    ///
    /// # Errors
    /// There is no leader, or the node is not running.
    pub async fn sync_applied(&self) -> Result<(), Refusal> {
        let replication = self.apply_acknowledged().await?;
        if replication.wait_on_disks(replication.shared.applied(), self.inner.options.limits.hold).await {
            Ok(())
        } else {
            Err(unavailable("a majority of voters has not fsynced the latest writes in time"))
        }
    }

    /// Waits until this node has applied every write that was acknowledged before the call.
    pub(super) async fn apply_acknowledged(&self) -> Result<&Arc<Replication>, Refusal> {
        let replication = self.inner.replication.get().ok_or_else(|| unavailable("the node is starting"))?;
        if self.inner.lifecycle.is_removed() {
            return Err(unavailable(REMOVED));
        }
        replication.read_index.wait(false).await.map_err(|failure| match failure {
            Failure::Refused(text) => unavailable(&text),
            Failure::Unknown => unavailable("the node is stopping"),
        })?;
        Ok(replication)
    }

    /// Reads the applied entries of `range`, from its start on. Stops at `bytes_max`, but not before the first entry.
    /// Blocks on the disk.
    ///
    /// # Errors
    /// [`RefusalKind::NotFound`] if the first entry was purged. Otherwise the node is not running, or the log is corrupt.
    pub fn read_log(&self, range: Range<u64>, bytes_max: usize) -> Result<Vec<Entry>, Refusal> {
        let (replication, log, _) = self.open_storage()?;
        let range = range.start..range.end.min(applied_end(replication, &log));
        let first = range.start;
        let read = if range.is_empty() { Ok(Vec::new()) } else { log.read(range, bytes_max) };
        // A purge may also overtake the read, and make it fail.
        let is_purged = log.state().purged.is_some_and(|purged| purged.index >= first);
        match read {
            Ok(entries) if entries.first().is_some_and(|entry| entry.id.index == first) => Ok(entries),
            Ok(entries) if entries.is_empty() && !is_purged => Ok(entries),
            Err(error) if !is_purged => {
                Err(Refusal { kind: RefusalKind::Internal, detail: error.to_string() })
            }
            _ => Err(Refusal {
                kind: RefusalKind::NotFound,
                detail: format!(
                    "entry {first} is no longer in the log of node {}",
                    replication.identity.node
                ),
            }),
        }
    }

    /// Returns the log index and the state digest of the last few state checks, oldest first.
    pub fn state_digests(&self) -> Vec<(u64, u64)> {
        self.inner.member.divergence.own_checks()
    }

    /// On the leader: proposes a state check now. Its digest appears in [`Node::state_digests`] on every node.
    pub fn request_state_check(&self) {
        if let Some(replication) = self.inner.replication.get() {
            // A periodic check follows a rejected one.
            replication
                .leader
                .propose(Proposal { data: batch::requested_check(), on_rejected: Box::new(|_| ()) });
        }
    }

    /// Releases the entries before `index`, which the archive has ([`Holds::is_archived`]).
    pub fn set_unarchived(&self, index: u64) {
        if let Some(replication) = self.inner.replication.get() {
            replication.raft.set_unarchived(index);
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
        Box::new(self.inner.context.memory.archiver.count(bytes, ()))
    }

    /// Subscribes to leadership changes, once the node has an identity.
    pub fn leadership(&self) -> Option<watch::Receiver<Leadership>> {
        self.inner.replication.get().map(|replication| replication.raft.leadership())
    }

    /// Returns the current cluster time, or the wall clock until that is known, in milliseconds since the Unix epoch.
    pub fn cluster_time_ms(&self) -> i64 {
        self.inner.telemetry.time_ms()
    }

    fn open_storage(&self) -> Result<(&Replication, Log, SnapshotStore), Refusal> {
        let replication = self.inner.replication.get().ok_or_else(|| unavailable("the node is starting"))?;
        let open =
            self.inner.storage.if_open(|open| (&**replication, open.log.clone(), open.snapshots.clone()));
        open.ok_or_else(|| unavailable("the node is stopping"))
    }
}

/// Returns the index after the last applied entry that is on a majority of disks.
fn applied_end(replication: &Replication, log: &Log) -> u64 {
    let applied = replication.shared.applied();
    // The log stores only a durable commit index, and has it before Raft has heard from a leader.
    replication.raft.durable_commit().max(log.state().committed).map_or(0, |id| id.index.min(applied) + 1)
}

fn stored(info: &SnapshotInfo) -> Option<StoredSnapshot> {
    Some(StoredSnapshot {
        id: info.id.to_string(),
        index: info.manifest.last_log_id?.index,
        time_ms: i64::try_from(info.manifest.created_ms).unwrap_or(i64::MAX),
        bytes: info.file_bytes,
    })
}

fn unavailable(detail: &str) -> Refusal {
    Refusal { kind: RefusalKind::Unavailable, detail: detail.to_owned() }
}
