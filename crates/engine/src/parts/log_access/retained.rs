//! Read access to the committed entries and the snapshots that a node retains, for backups, archiving and undo.
//!
//! Invariant: only entries that are applied here and on a majority of disks are returned. No crash loses them, so
//! every node has the same ones.

use std::ops::Range;
use std::time::Duration;

pub use quorate_raft::{Entry, LeaderId, Leadership, LogId};
use quorate_raft::{Log, SnapshotStore};
use quorate_settings::ClusterId;
pub use quorate_storage::ArchiveMarker;
use quorate_storage::{EntryKind, SnapshotInfo};

use super::LogAccess;
use crate::membership::admin::{Refusal, RefusalKind};
use crate::membership::rules::{reject, unavailable};
use crate::parts::Replication;
use quorate_machine::log::batch::EntryData;

/// Why a node keeps entries and snapshots that it could delete. By default it keeps none.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Holds {
    /// Whether to keep entries until [`set_unarchived`](crate::Node::set_unarchived) releases them.
    pub is_archived: bool,
    /// How long to keep the state before a flush that removed keys restorable.
    pub flush: Duration,
}

/// The history that a node has on its disk.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Retained {
    /// The cluster's id.
    pub cluster: ClusterId,
    /// The applied entries that are on a majority of disks, and still in the log.
    pub entries: Range<u64>,
    /// The snapshots, newest first. The log continues those whose index is at least `entries.start - 1`.
    pub snapshots: Vec<StoredSnapshot>,
    /// The cluster time of the applied state, in milliseconds since the Unix epoch.
    pub time_ms: i64,
    /// Whether disk space is short. An open snapshot that is no longer listed still occupies it.
    pub is_space_short: bool,
}

/// A snapshot that [`open_backup`](crate::Node::open_backup) can open.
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

impl LogAccess {
    pub(crate) fn retained(&self) -> Result<Retained, Refusal> {
        let (replication, log, snapshots) = self.open_storage()?;
        let first = log.state().purged.map_or(0, |purged| purged.index + 1);
        Ok(Retained {
            cluster: replication.identity().cluster,
            entries: first..self.applied_end(replication, &log).max(first),
            snapshots: snapshots.list().iter().filter_map(stored).collect(),
            time_ms: self.shared.clock().0,
            is_space_short: replication.raft().is_space_short(),
        })
    }

    pub(crate) async fn sync_applied(&self) -> Result<(), Refusal> {
        let replication = self.apply_acknowledged().await?;
        if replication.wait_on_disks(self.shared.applied()).await {
            Ok(())
        } else {
            Err(unavailable("a majority of voters has not fsynced the latest writes in time"))
        }
    }

    pub(crate) fn read_log(&self, range: Range<u64>, bytes_max: usize) -> Result<Vec<Entry>, Refusal> {
        let (replication, log, _) = self.open_storage()?;
        let range = range.start..range.end.min(self.applied_end(replication, &log));
        let (first, me) = (range.start, replication.identity().node);
        let read = if range.is_empty() { Ok(Vec::new()) } else { log.read(range, bytes_max) };
        // A purge may also overtake the read, and make it fail.
        let is_purged = log.state().purged.is_some_and(|purged| purged.index >= first);
        match read {
            Ok(entries) if entries.first().is_some_and(|entry| entry.id.index == first) => Ok(entries),
            Ok(entries) if entries.is_empty() && !is_purged => Ok(entries),
            Err(error) if !is_purged => Err(reject(RefusalKind::Internal, error.to_string())),
            _ => Err(reject(
                RefusalKind::NotFound,
                format!("entry {first} is no longer in the log of node {me}"),
            )),
        }
    }

    fn open_storage(&self) -> Result<(&Replication, Log, SnapshotStore), Refusal> {
        let replication = self.replication.get().ok_or_else(|| unavailable("the node is starting"))?;
        let open = self.storage.if_open(|open| (&**replication, open.log.clone(), open.snapshots.clone()));
        open.ok_or_else(|| unavailable("the node is stopping"))
    }

    /// Returns the index after the last applied entry that is on a majority of disks.
    fn applied_end(&self, replication: &Replication, log: &Log) -> u64 {
        let applied = self.shared.applied();
        // The log stores only a durable commit index, and has it before Raft has contact with a leader.
        replication
            .raft()
            .durable_commit()
            .max(log.state().committed)
            .map_or(0, |id| id.index.min(applied) + 1)
    }
}

fn stored(info: &SnapshotInfo) -> Option<StoredSnapshot> {
    Some(StoredSnapshot {
        id: info.id.to_string(),
        index: info.manifest.last_log_id?.index,
        time_ms: i64::try_from(info.manifest.created_ms).unwrap_or(i64::MAX),
        bytes: info.file_bytes,
    })
}
