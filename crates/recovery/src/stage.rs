//! Staging: puts a state into an empty data directory, from which the node forms a new cluster at its next start.
//!
//! A staged state names no cluster id and no members, so the same command works on every node. Formation supplies both.
//!
//! Called by: the command line, for `quorate restore` and as the [`RestoreSource`] of a starting node.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_settings::ClusterId;
use quorate_storage::{DirLock, Disk, RealDisk, SnapshotReader, Staged, Staging};

use crate::backup::{BackupError, Contents, contents, verify};
use crate::lineage::{Lineage, fingerprint, parent_of};
use crate::replay::{Replay, ReplayError};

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
    reset_time_ms: Option<u64>,
    staging: Staging,
    _lock: DirLock,
}

impl Stage {
    /// Wraps the staging area of a starting node.
    pub fn new(staging: Staging, lock: DirLock) -> Stage {
        Stage { users: true, settings: true, reset_time_ms: None, staging, _lock: lock }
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

    /// Makes the new cluster start at this time, if the state's cluster time is later. Every TTL keeps its remaining
    /// length. It needs a real data directory.
    pub fn reset_time(&mut self, now_ms: u64) {
        self.reset_time_ms = Some(now_ms);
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

    /// Stages a copy of a backup, which holds a state of the cluster `parent`. The default is the cluster that the
    /// backup names, if any.
    ///
    /// # Errors
    /// The backup is corrupt, or the copy cannot be written.
    pub fn stage_copy(
        &self,
        backup: &mut dyn Read,
        parent: Option<ClusterId>,
    ) -> Result<Lineage, BackupError> {
        let copy = self.staging.copy_in(backup)?;
        copy.verify()?;
        let Contents { id, index, time_ms, .. } = contents(copy.info(), None);
        let parent = parent.or_else(|| parent_of(&copy.info().manifest));
        self.commit(self.rewound(copy)?.as_deref(), &id, parent, index, time_ms)
    }

    /// Stages a backup file in the work directory that holds the replayed state of the cluster `parent`. `requests` is
    /// set if the state includes only that many requests of its last entry.
    ///
    /// # Errors
    /// The file cannot be read or moved.
    pub fn stage_replayed(
        &self,
        file: &Path,
        parent: ClusterId,
        requests: Option<u32>,
    ) -> Result<Lineage, BackupError> {
        let replayed = SnapshotReader::open_file(file)?;
        let Contents { index, time_ms, .. } = contents(replayed.info(), None);
        let position = format!("{parent} {index} {requests:?}");
        let branch = index.saturating_sub(u64::from(requests.is_some()));
        let rewound = self.rewound(replayed)?;
        self.commit(rewound.as_deref().or(Some(file)), &position, Some(parent), branch, time_ms)
    }

    /// Writes a backup again with an earlier cluster time, if that was requested, and returns the new file.
    fn rewound(&self, backup: SnapshotReader) -> Result<Option<PathBuf>, BackupError> {
        let Some(now_ms) = self.reset_time_ms else { return Ok(None) };
        let failed = |error| match error {
            ReplayError::Storage(error) => BackupError::Storage(error),
            error => BackupError::State { file: "the restored state".to_owned(), reason: error.to_string() },
        };
        let mut state = Replay::from_file(backup).map_err(failed)?;
        state.rewind(now_ms);
        Ok(Some(state.save(&self.work_dir()?.join("rewound")).map_err(failed)?.0))
    }

    /// `name` identifies the state.
    fn commit(
        &self,
        file: Option<&Path>,
        name: &str,
        parent: Option<ClusterId>,
        index: u64,
        time_ms: u64,
    ) -> Result<Lineage, BackupError> {
        let Stage { users, settings, .. } = *self;
        // The hosts reset the time at different moments, but only one of their states is installed.
        let name = if self.reset_time_ms.is_some() { format!("{name} reset") } else { name.to_owned() };
        let lineage = Lineage { parent, index, time_ms, fingerprint: fingerprint(&name, users, settings) };
        self.staging.commit(file, Staged { lineage: lineage.into(), users, settings })?;
        Ok(lineage)
    }
}
