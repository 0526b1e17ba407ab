//! Backups of a running node: a snapshot that includes every acknowledged write, and its file.

use bytes::Bytes;
use quorate_recovery::backup::{Contents, contents};
use quorate_storage::{SnapshotId, SnapshotReader};

use super::LogAccess;
use crate::membership::admin::{Backup, Refusal, RefusalKind};
use crate::membership::rules::{reject, unavailable};

mod stream;

pub use self::stream::BackupStream;

/// An open backup file.
pub struct BackupFile(SnapshotReader);

impl std::fmt::Debug for BackupFile {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("BackupFile").finish_non_exhaustive()
    }
}

/// Verifies every checksum of a file. Blocks on the disk.
///
/// # Errors
/// The file is corrupt, or cannot be read.
pub fn verify(file: &BackupFile) -> std::io::Result<()> {
    file.0.verify().map_err(std::io::Error::other)
}

impl BackupFile {
    /// Returns the file's length.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.0.info().file_bytes
    }

    /// Reads up to `bytes_max` bytes at an offset; none beyond the end. Blocks on the disk.
    ///
    /// # Errors
    /// The operating system's error.
    pub fn read_at(&self, offset: u64, bytes_max: usize) -> std::io::Result<Bytes> {
        self.0.read_at(offset, bytes_max).map_err(std::io::Error::other)
    }
}

impl LogAccess {
    pub(crate) async fn backup(&self) -> Result<Backup, Refusal> {
        self.apply_acknowledged().await?;
        let taken = self.cluster()?.take_snapshot().await.map_err(|error| unavailable(error.to_string()))?;
        let snapshots = self.storage.if_open(|open| open.snapshots.clone());
        let snapshots = snapshots.ok_or_else(|| unavailable("the node is stopping"))?;
        let newest = snapshots.list().into_iter().next();
        let info =
            newest.filter(|info| info.manifest.last_log_id.is_some_and(|last| last.index >= taken.index));
        let info = info.ok_or_else(|| {
            reject(RefusalKind::Internal, "the snapshot was deleted before it could be read; try again")
        })?;
        let Contents { id, index, time_ms, bytes, .. } = contents(&info, None);
        Ok(Backup { id, index, time_ms, bytes })
    }

    pub(crate) fn open_backup(&self, id: &str) -> Result<BackupFile, Refusal> {
        let missing = |error: quorate_storage::Error| reject(RefusalKind::NotFound, error.to_string());
        let snapshots = self.storage.if_open(|open| open.snapshots.clone());
        let snapshots = snapshots.ok_or_else(|| unavailable("the node is not running"))?;
        let id = SnapshotId::parse(id).map_err(missing)?;
        snapshots.open_snapshot(&id).map(BackupFile).map_err(missing)
    }
}
