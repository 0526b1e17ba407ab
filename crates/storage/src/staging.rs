//! The directory `restore/`: a state that waits for the formation of a new cluster.
//!
//! ```text
//! restore/requested   `quorate restore` has run here, whether or not it finished
//! restore/work/       the caller's downloads and checkpoints, kept so that a restore can resume
//! restore/state       the state, as a backup file
//! restore/staged      its lineage and the options of the restore; a frame with magic `QRSTAGED`
//! ```
//!
//! Invariant: while `staged` exists, `state` is complete, durable, and the state that it describes. Callers hold the lock
//! of the data directory.

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
};

use crate::{
    codec::{self, Kind},
    data_dir::LOCK_PATH,
    disk::{self, Disk, make_dir, private},
    error::Error,
    lineage::{Lineage, LineageV1},
};

const DIR: &str = "restore";
const REQUESTED: &str = "restore/requested";
const WORK: &str = "restore/work";
const STATE: &str = "restore/state";
const STAGED: &str = "restore/staged";
const KIND: Kind = Kind { magic: b"QRSTAGED", version: 1 };

/// The description of a staged state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Staged {
    /// The lineage of the cluster that starts from it.
    pub lineage: Lineage,
    /// Whether that cluster keeps the users and passwords.
    pub users: bool,
    /// Whether it keeps the cluster settings.
    pub settings: bool,
}

/// The staging area of a data directory. Every call blocks.
#[derive(Clone)]
pub struct Staging {
    disk: Arc<dyn Disk>,
    root: PathBuf,
}

impl Staging {
    /// Returns the staging area, without creating it. A simulated disk has none.
    #[must_use]
    pub fn of(disk: &Arc<dyn Disk>) -> Option<Self> {
        Some(Self { root: disk.folder()?.to_owned(), disk: Arc::clone(disk) })
    }

    /// Returns whether the data directory holds nothing but the staging area and the lock.
    ///
    /// # Errors
    /// The directory cannot be listed.
    pub fn is_otherwise_blank(&self) -> Result<bool, Error> {
        let failed = |error| Error::io("list", self.root.display().to_string(), error);
        for entry in fs::read_dir(&self.root).map_err(failed)? {
            let name = entry.map_err(failed)?.file_name();
            if ![DIR, LOCK_PATH, "lost+found"].iter().any(|allowed| name == *allowed) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Durably records that an operator has requested a restore.
    ///
    /// # Errors
    /// The marker cannot be written.
    pub fn request(&self) -> Result<(), Error> {
        let created = self.disk.create(REQUESTED).and_then(|_| self.disk.sync_dir(DIR));
        created.map_err(|error| Error::io("create", REQUESTED, error))
    }

    /// Returns whether an operator has requested a restore.
    ///
    /// # Errors
    /// The directory cannot be read.
    pub fn is_requested(&self) -> Result<bool, Error> {
        self.root.join(REQUESTED).try_exists().map_err(|error| Error::io("read", REQUESTED, error))
    }

    /// Returns the directory for the caller's own files, and creates it if it is missing.
    ///
    /// # Errors
    /// It cannot be created.
    pub fn work_dir(&self) -> Result<PathBuf, Error> {
        let dir = self.root.join(WORK);
        make_dir(&self.root.join(DIR))
            .and_then(|()| make_dir(&dir))
            .map_err(|error| Error::io("create", WORK, error))?;
        Ok(dir)
    }

    /// Copies a file into the work directory, and returns the copy.
    ///
    /// # Errors
    /// The file cannot be read, or the copy cannot be written.
    pub fn copy_in(&self, file: &Path) -> Result<PathBuf, Error> {
        let copy = self.work_dir()?.join("copy");
        fs::File::open(file)
            .and_then(|mut from| io::copy(&mut from, &mut private::create_file(&copy)?))
            .map_err(|error| Error::io("copy", file.display().to_string(), error))?;
        Ok(copy)
    }

    /// Makes a file of the work directory the staged state, in place of an earlier one, and deletes the work directory.
    ///
    /// # Errors
    /// A file cannot be written. The earlier state or none is staged then.
    pub fn commit(&self, file: &Path, staged: Staged) -> Result<(), Error> {
        let record = codec::encode(KIND, &(staged.lineage.to_v1(), staged.users, staged.settings))?;
        let commit = || {
            fs::File::open(file)?.sync_all()?;
            self.unstage()?;
            fs::rename(file, self.state_file())?;
            self.disk.sync_dir(DIR)?;
            disk::replace(self.disk.as_ref(), STAGED, &record)?;
            fs::remove_dir_all(self.root.join(WORK))
        };
        commit().map_err(|error| Error::io("write", STATE, error))
    }

    /// Returns the description of the staged state, if there is one.
    ///
    /// # Errors
    /// The description is unreadable or corrupt.
    pub fn staged(&self) -> Result<Option<Staged>, Error> {
        let bytes = match fs::read(self.root.join(STAGED)) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(Error::io("read", STAGED, error)),
        };
        let (lineage, users, settings): (LineageV1, bool, bool) = codec::decode(KIND, &bytes, STAGED)?;
        Ok(Some(Staged { lineage: Lineage::from_v1(lineage), users, settings }))
    }

    /// Returns the path of the staged state.
    #[must_use]
    pub fn state_file(&self) -> PathBuf {
        self.root.join(STATE)
    }

    /// Deletes the staging area, if there is one.
    ///
    /// # Errors
    /// A file cannot be removed. Calling it again continues.
    pub fn discard(&self) -> Result<(), Error> {
        let dir = self.root.join(DIR);
        if !dir.exists() {
            return Ok(());
        }
        let removed = self.unstage().and_then(|()| fs::remove_dir_all(dir));
        removed.and_then(|()| self.disk.sync_dir("")).map_err(|error| Error::io("remove", DIR, error))
    }

    fn unstage(&self) -> io::Result<()> {
        match self.disk.remove(STAGED) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed.and_then(|()| self.disk.sync_dir(DIR)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::RealDisk;

    #[test]
    fn a_state_is_staged_replaced_and_discarded() {
        let (root, outside) = (tempfile::tempdir().unwrap(), tempfile::NamedTempFile::new().unwrap());
        let disk: Arc<dyn Disk> = Arc::new(RealDisk::new(root.path()).unwrap());
        let staging = Staging::of(&disk).unwrap();
        assert_eq!((staging.is_requested().unwrap(), staging.staged().unwrap()), (false, None));
        staging.request().unwrap();
        for fingerprint in [1, 2] {
            fs::write(outside.path(), [fingerprint]).unwrap();
            let lineage = Lineage { parent: None, index: 3, time_ms: 4, fingerprint: fingerprint.into() };
            let staged = Staged { lineage, users: true, settings: false };
            staging.commit(&staging.copy_in(outside.path()).unwrap(), staged).unwrap();
            assert_eq!(staging.staged().unwrap(), Some(staged));
            assert_eq!(fs::read(staging.state_file()).unwrap(), [fingerprint]);
        }
        assert!(staging.is_requested().unwrap() && staging.is_otherwise_blank().unwrap());
        assert!(!RealDisk::is_blank(root.path()).unwrap());
        staging.discard().unwrap();
        assert!(RealDisk::is_blank(root.path()).unwrap());
        disk.create("identity").unwrap();
        assert!(!staging.is_otherwise_blank().unwrap());
    }
}
