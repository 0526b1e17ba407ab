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
    fs,
    io::{self, IoSlice, Read},
    path::{Path, PathBuf},
    sync::Arc,
};

use crate::{
    codec::{self, Kind},
    data_dir::LOCK_PATH,
    disk::{self, Disk, make_dir},
    error::Error,
    lineage::{Lineage, LineageV1},
    snapshot::SnapshotReader,
};

const DIR: &str = "restore";
const REQUESTED: &str = "restore/requested";
const WORK: &str = "restore/work";
const COPY: &str = "restore/work/copy";
const STATE: &str = "restore/state";
const STAGED: &str = "restore/staged";
const KIND: Kind = Kind { magic: b"QRSTAGED", version: 1 };
const COPY_BUFFER_BYTES: usize = 256 << 10;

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
}

impl Staging {
    /// Returns the staging area, without creating it.
    #[must_use]
    pub fn of(disk: &Arc<dyn Disk>) -> Self {
        Self { disk: Arc::clone(disk) }
    }

    /// Returns the real data directory, which only the command line needs.
    fn root(&self) -> Result<&Path, Error> {
        self.disk.folder().ok_or_else(|| Error::io("open", DIR, io::ErrorKind::Unsupported.into()))
    }

    /// Returns whether the data directory holds nothing but the staging area and the lock.
    ///
    /// # Errors
    /// The directory cannot be listed.
    pub fn is_otherwise_blank(&self) -> Result<bool, Error> {
        let root = self.root()?;
        let failed = |error| Error::io("list", root.display().to_string(), error);
        for entry in fs::read_dir(root).map_err(failed)? {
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
        Ok(self.read(REQUESTED)?.is_some())
    }

    /// Returns the directory for the caller's own files, and creates it if it is missing.
    ///
    /// # Errors
    /// It cannot be created.
    pub fn work_dir(&self) -> Result<PathBuf, Error> {
        let dir = self.root()?.join(WORK);
        make_dir(&self.root()?.join(DIR))
            .and_then(|()| make_dir(&dir))
            .map_err(|error| Error::io("create", WORK, error))?;
        Ok(dir)
    }

    /// Copies a backup into the work directory, and opens the copy.
    ///
    /// # Errors
    /// The backup cannot be read or is not a snapshot, or the copy cannot be written.
    pub fn copy_in(&self, backup: &mut dyn Read) -> Result<SnapshotReader, Error> {
        let mut copy = || {
            let (file, mut buffer, mut offset) = (self.disk.create(COPY)?, Vec::new(), 0);
            while (&mut *backup).take(COPY_BUFFER_BYTES as u64).read_to_end(&mut buffer)? > 0 {
                file.write_at(offset, &[IoSlice::new(&buffer)])?;
                offset += buffer.len() as u64;
                buffer.clear();
            }
            Ok(file)
        };
        SnapshotReader::of_file(copy().map_err(|error| Error::io("write", COPY, error))?, COPY.to_owned())
    }

    /// Makes a file of the work directory the staged state, in place of an earlier one, and deletes the work directory.
    /// The default is the file of [`Staging::copy_in`].
    ///
    /// # Errors
    /// A file cannot be written. The earlier state or none is staged then.
    pub fn commit(&self, file: Option<&Path>, staged: Staged) -> Result<(), Error> {
        let record = codec::encode(KIND, &(staged.lineage.to_v1(), staged.users, staged.settings))?;
        let file = match file {
            Some(file) => file.strip_prefix(self.root()?).ok().and_then(Path::to_str),
            None => Some(COPY),
        };
        let commit = || {
            let file = file.ok_or(io::ErrorKind::InvalidInput)?;
            self.disk.open(file)?.sync_data()?;
            self.unstage()?;
            self.disk.rename(file, STATE)?;
            self.disk.sync_dir(disk::parent_dir(file))?;
            self.disk.sync_dir(DIR)?;
            disk::replace(self.disk.as_ref(), STAGED, &record)?;
            disk::remove_tree(self.disk.as_ref(), WORK).map(drop)
        };
        commit().map_err(|error| Error::io("write", STATE, error))
    }

    /// Returns the description of the staged state, if there is one.
    ///
    /// # Errors
    /// The description is unreadable or corrupt.
    pub fn staged(&self) -> Result<Option<Staged>, Error> {
        let Some(bytes) = self.read(STAGED)? else { return Ok(None) };
        let (lineage, users, settings): (LineageV1, bool, bool) = codec::decode(KIND, &bytes, STAGED)?;
        Ok(Some(Staged { lineage: Lineage::from_v1(lineage), users, settings }))
    }

    /// Opens the staged state.
    ///
    /// # Errors
    /// It is missing or corrupt.
    pub fn open_state(&self) -> Result<SnapshotReader, Error> {
        let file = self.disk.open(STATE).map_err(|error| Error::io("open", STATE, error))?;
        SnapshotReader::of_file(file, STATE.to_owned())
    }

    /// Deletes the staging area, if there is one.
    ///
    /// # Errors
    /// A file cannot be removed. Calling it again continues.
    pub fn discard(&self) -> Result<(), Error> {
        let discard = || {
            self.unstage()?;
            let has_existed =
                disk::remove_tree(self.disk.as_ref(), WORK)? | disk::remove_tree(self.disk.as_ref(), DIR)?;
            if has_existed { self.disk.sync_dir("") } else { Ok(()) }
        };
        discard().map_err(|error| Error::io("remove", DIR, error))
    }

    fn read(&self, path: &str) -> Result<Option<Vec<u8>>, Error> {
        disk::read_if_exists(self.disk.as_ref(), path)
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
    use crate::{RealDisk, SnapshotStore, disk::sim::SimDisk};

    fn backup(block: u8) -> Vec<u8> {
        let disk = SimDisk::new(1);
        let mut writer = SnapshotStore::open(Arc::new(disk.clone())).unwrap().create().unwrap();
        writer.write_block(&[block]).unwrap();
        let info = writer.finish(None, Default::default(), 0).unwrap();
        disk.content(&format!("snapshots/{}.snap", info.id)).unwrap()
    }

    fn stage_twice(staging: &Staging) {
        assert_eq!((staging.is_requested().unwrap(), staging.staged().unwrap()), (false, None));
        staging.request().unwrap();
        for fingerprint in [1, 2] {
            let lineage = Lineage { parent: None, index: 3, time_ms: 4, fingerprint: fingerprint.into() };
            let staged = Staged { lineage, users: true, settings: false };
            staging.copy_in(&mut backup(fingerprint).as_slice()).unwrap();
            staging.commit(None, staged).unwrap();
            assert_eq!(staging.staged().unwrap(), Some(staged));
            assert_eq!(staging.open_state().unwrap().next_block().unwrap().unwrap(), [fingerprint][..]);
        }
        assert!(staging.is_requested().unwrap());
    }

    #[test]
    fn a_state_is_staged_replaced_and_discarded() {
        let root = tempfile::tempdir().unwrap();
        let disk: Arc<dyn Disk> = Arc::new(RealDisk::new(root.path()).unwrap());
        let staging = Staging::of(&disk);
        stage_twice(&staging);
        assert!(staging.is_otherwise_blank().unwrap() && !RealDisk::is_blank(root.path()).unwrap());
        staging.discard().unwrap();
        assert!(RealDisk::is_blank(root.path()).unwrap());
        disk.create("identity").unwrap();
        assert!(!staging.is_otherwise_blank().unwrap());
    }

    #[test]
    fn a_simulated_disk_has_a_staging_area_too() {
        let disk = SimDisk::new(1);
        let staging = Staging::of(&(Arc::new(disk.clone()) as Arc<dyn Disk>));
        stage_twice(&staging);
        staging.discard().unwrap();
        assert!(disk.image().is_empty());
    }
}
