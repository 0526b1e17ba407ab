//! Reading and verifying a backup: an immutable snapshot file with a checksum per block.

use std::path::{Path, PathBuf};

use quorate_commands::{State, StateDecoder};
use quorate_machine::state::machine::{self, Replicated};
use quorate_storage::{LogId, SnapshotInfo, SnapshotReader};

/// A summary of a backup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Contents {
    /// Its id, made of its log position and checksums.
    pub id: String,
    /// The last entry of the log that it includes.
    pub index: u64,
    /// The cluster time of that entry, in milliseconds since the Unix epoch.
    pub time_ms: u64,
    /// Bytes of the file.
    pub bytes: u64,
    /// The counts of keys and users, if the values were decoded.
    pub state: Option<Counts>,
}

/// The numbers of keys and users in a backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Counts {
    /// Keys of all databases, expired ones included.
    pub keys: u64,
    /// Users, `default` included.
    pub users: u64,
}

impl Counts {
    pub(crate) fn of(state: &State) -> Counts {
        Counts { keys: state.capture().len() as u64, users: state.users.len() as u64 }
    }
}

/// Why a backup cannot be read or restored.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The file is unreadable or corrupt (the error gives the offset), or the new directory cannot be written.
    #[error(transparent)]
    Storage(#[from] quorate_storage::Error),
    /// The checksums are valid, but a value cannot be decoded: its version is unknown, or there is a bug.
    #[error("{file}: cannot read the snapshot: {reason}")]
    State {
        /// The file.
        file: String,
        /// The decoding error.
        reason: String,
    },
    /// The data directory is not empty. A restore never modifies an existing node.
    #[error("{0} is not empty: restore the backup into a new or empty directory")]
    NotEmpty(PathBuf),
    /// The node's number is not among its peers.
    #[error("node {0} is not listed in peers")]
    NotAPeer(u32),
    /// The given cluster was restored from another backup, or with other options.
    #[error(
        "cluster {given} was restored from another backup, or with different peers or flags; use the same \
         backup, peers and flags on all nodes"
    )]
    OtherCluster {
        /// The id that was given.
        given: String,
    },
}

impl BackupError {
    /// Returns whether the file is not a backup at all, as opposed to a corrupt one.
    #[must_use]
    pub fn is_other_file(&self) -> bool {
        matches!(self, Self::Storage(quorate_storage::Error::Foreign { .. }))
    }
}

/// Returns whether the cause of an error is that another process has locked the data directory.
#[must_use]
pub fn is_in_use(error: &BackupError) -> bool {
    matches!(error, BackupError::Storage(quorate_storage::Error::Locked { .. }))
}

/// Summarises a snapshot, with the counts of its `state` if that was decoded.
pub fn contents(info: &SnapshotInfo, state: Option<&State>) -> Contents {
    Contents {
        id: info.id.to_string(),
        index: info.manifest.last_log_id.map_or(0, |last| last.index),
        time_ms: info.manifest.created_ms,
        bytes: info.file_bytes,
        state: state.map(Counts::of),
    }
}

/// Verifies every checksum of a backup, and decodes every value. Decoding needs as much memory as a node needs for the
/// data; `checksums_only` skips it.
///
/// # Errors
/// The first defect found, with its offset.
pub fn verify(file: &Path, checksums_only: bool) -> Result<Contents, BackupError> {
    let mut reader = SnapshotReader::open_file(file)?;
    reader.verify()?;
    if checksums_only {
        return Ok(contents(reader.info(), None));
    }
    let replicated = read(file, &mut reader)?;
    Ok(contents(reader.info(), Some(&replicated.state)))
}

/// Returns the id of the last entry that a backup includes.
///
/// # Errors
/// The file is unreadable or corrupt.
pub fn last_entry(file: &Path) -> Result<Option<LogId>, BackupError> {
    Ok(SnapshotReader::open_file(file)?.info().manifest.last_log_id)
}

/// Decodes a backup's state, without the parts that belong to the old cluster's connections.
pub(crate) fn read(file: &Path, reader: &mut SnapshotReader) -> Result<Replicated, BackupError> {
    let invalid = |reason: String| BackupError::State { file: file.display().to_string(), reason };
    let head = reader.next_block()?.ok_or_else(|| invalid("the snapshot is empty".to_owned()))?;
    let mut replicated = machine::decode_head(&head).map_err(|error| invalid(error.to_string()))?;
    let mut decoder = StateDecoder::new();
    while let Some(block) = reader.next_block()? {
        decoder.push(&block).map_err(|error| invalid(error.to_string()))?;
    }
    replicated.state = decoder.finish_without_connections().map_err(|error| invalid(error.to_string()))?;
    Ok(replicated)
}
