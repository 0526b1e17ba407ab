//! Makes a backup from the data directory of a stopped node: loads a snapshot, and [replays](crate::replay) the log
//! after it.
//!
//! Entries beyond the known commit index are applied too. The commit index reaches the disk late, so they usually hold the
//! last acknowledged writes.
//!
//! Invariant: the data directory is only read. Called by: the command line (`recover`, `install`), which runs no node, and a
//! node that has not opened its directory yet.

use std::path::{Path, PathBuf};

use quorate_machine::log::batch::EntryData;
use quorate_machine::state::machine::decode_head;
use quorate_storage::{LogId, SnapshotReader, Step, StoppedDir};

use crate::backup::Contents;
use crate::replay::{READ_BYTES_MAX, Replay, ReplayError, entry_data};

/// Why no backup can be made from a data directory.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RecoverError {
    /// A node runs on the directory.
    #[error("{0}; stop the node first")]
    Running(quorate_storage::Error),
    /// The directory has no identity file.
    #[error("not a data directory: it has no file named identity")]
    NotDataDirectory,
    /// The directory cannot be read, or the backup cannot be written.
    #[error(transparent)]
    Storage(quorate_storage::Error),
    /// The log is corrupt before the requested entry.
    #[error(
        "{damage}; use another node's directory, or recover the entries before the corruption with --before {end}"
    )]
    CorruptLog {
        /// Where it is corrupt.
        damage: quorate_storage::Error,
        /// The first entry that cannot be read.
        end: u64,
    },
    /// The entries that are needed were purged, and no snapshot can replace them.
    #[error(
        "the log begins at entry {first}, and no intact snapshot both reaches that entry and ends before \
         entry {before}; use a later --before, or another node's directory"
    )]
    NoSnapshot {
        /// The first entry of the log.
        first: u64,
        /// The first entry that was to be left out.
        before: u64,
    },
    /// There is no entry to recover.
    #[error("the data directory holds no entry before entry {0}")]
    Empty(u64),
    /// The state machine rejects the snapshot or an entry.
    #[error("cannot rebuild the data: {0}")]
    State(#[source] Box<dyn std::error::Error + Send + Sync>),
}

impl RecoverError {
    fn storage(error: quorate_storage::Error) -> Self {
        match error {
            quorate_storage::Error::Locked { .. } => Self::Running(error),
            quorate_storage::Error::Foreign { .. } => Self::NotDataDirectory,
            error => Self::Storage(error),
        }
    }

    fn replay(error: ReplayError) -> Self {
        match error {
            ReplayError::Storage(error) => Self::storage(error),
            error => Self::State(Box::new(error)),
        }
    }
}

/// A backup that was made from a data directory.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Recovered {
    /// The file, in the scratch directory.
    pub file: PathBuf,
    /// A summary of its contents.
    pub contents: Contents,
    /// The last entry that the node knew to be committed.
    pub committed: u64,
    /// The last entry that could be read from the directory.
    pub last: u64,
    /// Whether a corrupt record follows that entry.
    pub has_corrupt_end: bool,
}

/// The data directory of a stopped node, locked against a start.
pub struct Recovery {
    directory: StoppedDir,
    scratch: PathBuf,
}

impl Recovery {
    /// Opens `data_dir`. `scratch` is an empty directory outside it, which the caller removes afterwards.
    ///
    /// # Errors
    /// A node runs on the directory, or it cannot be read.
    pub fn open(data_dir: &Path, scratch: &Path) -> Result<Recovery, RecoverError> {
        let directory = StoppedDir::open(data_dir, scratch).map_err(RecoverError::storage)?;
        Ok(Recovery { directory, scratch: scratch.to_owned() })
    }

    /// The entry that the node was applying when it last died, if it recorded one.
    #[must_use]
    pub fn died_at(&self) -> Option<u64> {
        match self.directory.crash?.step {
            Step::Entry(index) => Some(index),
            Step::Snapshot(_) => None,
        }
    }

    /// Writes a backup of all entries, or of those before the index `before`. It takes the memory that the data takes.
    ///
    /// # Errors
    /// See [`RecoverError`].
    pub fn write(mut self, before: Option<u64>) -> Result<Recovered, RecoverError> {
        let (log, before) = (self.directory.indexes(), before.unwrap_or(u64::MAX));
        let corruption = self.directory.corruption.take();
        let has_corrupt_end = corruption.is_some() || self.directory.corrupt_tail.is_some();
        let snapshots = self.directory.snapshots().map_err(RecoverError::storage)?;
        let newest = snapshots.first().and_then(position).map_or(0, |id| id.index);
        let readable = newest.max(log.end.saturating_sub(1));
        if let Some(damage) = corruption.filter(|_| before > readable + 1) {
            return Err(RecoverError::CorruptLog { damage, end: readable + 1 });
        }
        let is_usable = |snapshot: &SnapshotReader| {
            position(snapshot).is_some_and(|id| id.index < before && id.index + 1 >= log.start)
                && snapshot.verify().is_ok()
        };
        let snapshot = snapshots.into_iter().find(is_usable);
        if snapshot.is_none() && (log.start > 0 || (log.is_empty() && newest > 0)) {
            return Err(RecoverError::NoSnapshot { first: log.start, before });
        }

        let mut replay = snapshot
            .map_or_else(|| Ok(Replay::empty()), Replay::from_file)
            .map_err(|error| RecoverError::State(Box::new(error)))?;
        // A crash can leave a received snapshot next to a log of another leader, which was never committed.
        let continues = replay.last().is_none_or(|last| self.directory.log_id_at(last.index) == Some(last));
        let end = if continues { log.end.min(before) } else { 0 };
        let read = |range, bytes_max| self.directory.read(range, bytes_max);
        replay.apply_log(end, read, None).map_err(RecoverError::replay)?;
        let last = replay.last().ok_or(RecoverError::Empty(before.min(log.end)))?;
        if let Some(cluster) = self.directory.cluster() {
            replay.set_parent(cluster);
        }
        let (file, contents) = replay.save(&self.scratch).map_err(RecoverError::replay)?;
        Ok(Recovered {
            file,
            contents,
            committed: self.directory.committed.map_or(0, |id| id.index).max(newest),
            last: if continues { readable } else { last.index },
            has_corrupt_end,
        })
    }
}

/// Returns whether two directories belong to one cluster, and the log of `copy` ends before that of `original`.
#[must_use]
pub fn is_behind(copy: &Recovery, original: &Recovery) -> bool {
    let last = |dir: &StoppedDir| dir.log_id_at(dir.indexes().end.checked_sub(1)?);
    let (copy, original) = (&copy.directory, &original.directory);
    copy.cluster() == original.cluster() && last(copy) < last(original)
}

/// Returns the highest feature level in the snapshots and the log of a stopped node, without applying them.
///
/// # Errors
/// A node runs on the directory, it is no data directory, or it cannot be read.
pub fn stored_feature_level(data_dir: &Path) -> Result<u32, RecoverError> {
    let scratch = tempfile::tempdir().map_err(|error| RecoverError::State(Box::new(error)))?;
    let read = || {
        let (directory, mut highest) = (StoppedDir::open(data_dir, scratch.path())?, 0);
        for mut snapshot in directory.snapshots()? {
            let head = snapshot.next_block()?.and_then(|head| decode_head(&head).ok());
            highest = highest.max(head.map_or(0, |head| head.level));
        }
        let mut unread = directory.indexes();
        while !unread.is_empty() {
            for entry in directory.read(unread.clone(), READ_BYTES_MAX)? {
                if let Some(EntryData::Level(_, level)) = entry_data(&entry) {
                    highest = highest.max(level);
                }
                unread.start += 1;
            }
        }
        Ok(highest)
    };
    read().map_err(RecoverError::storage)
}

fn position(snapshot: &SnapshotReader) -> Option<LogId> {
    snapshot.info().manifest.last_log_id
}
