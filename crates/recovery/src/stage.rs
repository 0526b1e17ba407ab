//! Staging: puts a state into an empty data directory, from which the node forms a new cluster at its next start.
//!
//! A staged state names no cluster id and no members, so the same command works on every node. Formation supplies both.
//!
//! Called by: the command line, for `quorate restore` and as the [`RestoreSource`] of a starting node.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_keyspace::Seed;
use quorate_storage::{DirLock, Disk, RealDisk, SnapshotReader, Staged, Staging};

use crate::Lineage;
use crate::backup::{BackupError, Contents, contents, verify};

/// Receives the progress of a restore at startup, as text for the log and the readiness probe.
pub type RestoreReport = Arc<dyn Fn(String) + Send + Sync>;

/// Stages the state that a blank cluster starts from, and returns its lineage. It returns `None` only if the source is
/// known to be empty. It runs on a thread of its own, and is called again after an error.
pub type RestoreSource = Arc<
    dyn Fn(&Stage, RestoreReport) -> Result<Option<Lineage>, Box<dyn std::error::Error + Send + Sync>>
        + Send
        + Sync,
>;

/// The staging area of a locked, empty data directory.
#[derive(Clone)]
pub struct Stage {
    /// Whether to restore users and passwords.
    pub users: bool,
    /// Whether to restore cluster settings.
    pub settings: bool,
    staging: Staging,
    _lock: DirLock,
}

impl Stage {
    /// Wraps the staging area of a starting node.
    pub fn new(staging: Staging, lock: DirLock) -> Stage {
        Stage { users: true, settings: true, staging, _lock: lock }
    }

    /// Begins or resumes a restore. From now on, the node does not start until a state is staged.
    ///
    /// # Errors
    /// The directory is in use, holds other data, or cannot be written.
    pub fn open(data_dir: &Path) -> Result<Stage, BackupError> {
        let io = |source| quorate_storage::Error::Io {
            action: "make",
            path: data_dir.display().to_string(),
            source,
        };
        let disk: Arc<dyn Disk> = Arc::new(RealDisk::new(data_dir).map_err(io)?);
        let staging = Staging::of(&disk);
        let check_blank = || match staging.is_otherwise_blank()? {
            true => Ok(()),
            false => Err(BackupError::NotEmpty(data_dir.to_owned())),
        };
        // The first check keeps the lock file out of a foreign directory, and the second one counts.
        check_blank()?;
        let lock = DirLock::take(disk.as_ref())?;
        check_blank()?;
        staging.request()?;
        Ok(Stage::new(staging, lock))
    }

    /// Returns a private directory for downloads and checkpoints. It is kept until a state is staged.
    ///
    /// # Errors
    /// It cannot be created.
    pub fn work_dir(&self) -> Result<PathBuf, BackupError> {
        Ok(self.staging.work_dir()?)
    }

    /// Verifies a backup file, and stages a copy.
    ///
    /// # Errors
    /// The file is corrupt, or the copy cannot be written.
    pub fn stage_backup(&self, file: &Path) -> Result<(Lineage, Contents), BackupError> {
        let found = verify(file, false)?;
        let mut backup = File::open(file).map_err(|source| quorate_storage::Error::Io {
            action: "copy",
            path: file.display().to_string(),
            source,
        })?;
        Ok((self.stage_copy(&mut backup, None)?, found))
    }

    /// Stages a copy of a backup, which holds a state of the cluster `parent` if that is known.
    ///
    /// # Errors
    /// The backup is corrupt, or the copy cannot be written.
    pub fn stage_copy(&self, backup: &mut dyn Read, parent: Option<u128>) -> Result<Lineage, BackupError> {
        let copy = self.staging.copy_in(backup)?;
        copy.verify()?;
        let Contents { id, index, time_ms, .. } = contents(copy.info(), None);
        self.commit(None, &id, parent, index, time_ms)
    }

    /// Stages a backup file in the work directory that holds the replayed state of the cluster `parent`. `requests` is
    /// set if the state includes only that many requests of its last entry.
    ///
    /// # Errors
    /// The file cannot be read or moved.
    pub fn stage_replayed(
        &self,
        file: &Path,
        parent: u128,
        requests: Option<u32>,
    ) -> Result<Lineage, BackupError> {
        let Contents { index, time_ms, .. } = contents(SnapshotReader::open_file(file)?.info(), None);
        let position = format!("{parent:032x} {index} {requests:?}");
        let branch = index.saturating_sub(u64::from(requests.is_some()));
        self.commit(Some(file), &position, Some(parent), branch, time_ms)
    }

    /// `name` identifies the state.
    fn commit(
        &self,
        file: Option<&Path>,
        name: &str,
        parent: Option<u128>,
        index: u64,
        time_ms: u64,
    ) -> Result<Lineage, BackupError> {
        let Stage { users, settings, .. } = *self;
        // Any fixed seed will do: this is a checksum, not a hash table.
        let fingerprint = Seed(*b"quorate restored").hash(format!("{name} {users} {settings}").as_bytes());
        let lineage = Lineage { parent, index, time_ms, fingerprint };
        self.staging.commit(file, Staged { lineage: lineage.into(), users, settings })?;
        Ok(lineage)
    }
}
