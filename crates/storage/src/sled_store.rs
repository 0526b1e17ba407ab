//! A sled database that recovers from I/O errors and can return its space to the file system.
//!
//! After one failed write, sled fails every later call until it is reopened. [`SledStore::repair`] reopens it. A failed
//! fsync is never retried: the kernel may have marked the lost pages clean, so the file is first copied to a new one, and
//! the copy is fsynced.
//!
//! sled's file does not shrink. [`SledStore::rewrite`] replaces the database by a new one that holds only live data:
//!
//! ```text
//! fill NAME.new, fsync ─► rename NAME to NAME.old ─► rename NAME.new to NAME ─► fsync the parent ─► delete NAME.old
//! ```
//!
//! A crash between the two renames is completed at the next open. Callers: the ledger and the sled log engine.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use parking_lot::{Mutex, RwLock};

use crate::{
    durable_sled::{Changes, DurableSled, Opened},
    error::Error,
};

/// Free space that sled needs to open or create a database.
pub(crate) const OPEN_BYTES: u64 = 2 << 20;

/// A sled database in a directory. Any thread may read while another one commits.
#[derive(Debug)]
pub(crate) struct SledStore {
    dir: PathBuf,
    /// `None` after a repair that closed the database and could not open it again.
    db: RwLock<Option<DurableSled>>,
    /// Held during every change.
    health: Mutex<Health>,
}

#[derive(Debug)]
enum Health {
    Healthy,
    /// A write failed. An fsync of this handle of the data file reports whether writeback has lost pages.
    WriteFailed(fs::File),
    /// The page cache may hold data that is not on the disk and will never be written.
    SyncFailed,
}

impl SledStore {
    /// Opens or creates the database in `dir`.
    pub(crate) fn open(dir: &Path) -> Result<(Self, Opened), Error> {
        finish_rewrite(dir).map_err(|error| io_error("rename", dir, error))?;
        let (db, found) = DurableSled::open(dir)?;
        Ok((
            Self { dir: dir.to_owned(), db: RwLock::new(Some(db)), health: Mutex::new(Health::Healthy) },
            found,
        ))
    }

    /// Reads from the database.
    pub(crate) fn read<T>(&self, read: impl FnOnce(&DurableSled) -> Result<T, Error>) -> Result<T, Error> {
        let closed = || io::Error::other("the database could not be reopened after an I/O error");
        read(self.db.read().as_ref().ok_or_else(|| io_error("read", &self.dir, closed()))?)
    }

    /// Makes the changes durable, after a repair if one is due. After an error, all or none of them may be stored.
    pub(crate) fn commit(&self, changes: Changes) -> Result<(), Error> {
        let mut health = self.health.lock();
        self.restore(&mut health)?;
        self.read(|db| {
            db.commit(changes)
                .inspect_err(|_| *health = db.trusted_file().map_or(Health::SyncFailed, Health::WriteFailed))
        })
    }

    /// Returns whether the open data file was deleted, moved or replaced, other than by a rewrite or a repair.
    pub(crate) fn is_unlinked(&self) -> bool {
        let health = self.health.lock();
        matches!(*health, Health::Healthy) && self.db.read().as_ref().is_some_and(DurableSled::is_unlinked)
    }

    /// Reopens the database if a write has failed.
    ///
    /// # Errors
    /// [`Error::DiskFull`] if that needs more free space; the call can be repeated.
    pub(crate) fn repair(&self) -> Result<(), Error> {
        self.restore(&mut self.health.lock())
    }

    fn restore(&self, health: &mut Health) -> Result<(), Error> {
        match health {
            Health::Healthy => return Ok(()),
            Health::WriteFailed(_) => self.check_free(OPEN_BYTES)?,
            Health::SyncFailed => self.check_free(self.copy_bytes() + OPEN_BYTES)?,
        }
        let mut db = self.db.write();
        drop(db.take());
        let is_durable = matches!(health, Health::WriteFailed(file) if file.sync_data().is_ok());
        let reopened = match is_durable.then(|| DurableSled::open(&self.dir)) {
            Some(result @ (Ok(_) | Err(Error::DiskFull { .. }))) => result,
            // A copy also escapes a file lock that sled's threads still hold.
            Some(Err(_)) | None => {
                *health = Health::SyncFailed;
                finish_rewrite(&self.dir)
                    .and_then(|()| replace_by_copy(&self.dir))
                    .map_err(|error| io_error("copy", &self.dir, error))?;
                DurableSled::open(&self.dir)
            }
        };
        *db = Some(reopened?.0);
        *health = Health::Healthy;
        tracing::info!(database = %self.dir.display(), "database reopened after an I/O error");
        Ok(())
    }

    /// Replaces the database by a new one, atomically. `fill` gets the old and the new database.
    pub(crate) fn rewrite(
        &self,
        fill: impl FnOnce(&DurableSled, &DurableSled) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let mut health = self.health.lock();
        self.restore(&mut health)?;
        let (new, old) = (self.dir.with_extension("new"), self.dir.with_extension("old"));
        let io = |error| io_error("rewrite", &self.dir, error);
        finish_rewrite(&self.dir).map_err(io)?;
        let filled = DurableSled::open(&new).and_then(|(copy, _)| self.read(|db| fill(db, &copy)));
        if let Err(error) = filled {
            // If this fails as well, the next attempt deletes it.
            let _ = remove_dir_if_exists(&new);
            return Err(error);
        }
        // From here until the new database is open, the open one is not the one on disk.
        *health = Health::SyncFailed;
        fs::rename(&self.dir, &old).and_then(|()| finish_rewrite(&self.dir)).map_err(io)?;
        let (copy, _) = DurableSled::open(&self.dir)?;
        let replaced = self.db.write().replace(copy);
        *health = Health::Healthy;
        if let Some(replaced) = replaced {
            replaced.discard();
        }
        Ok(())
    }

    /// Returns the size of the data file that a repair copies. After a failed rewrite, the open database is another and
    /// larger one, whose space only the repair frees.
    fn copy_bytes(&self) -> u64 {
        fs::metadata(self.dir.join("db")).map_or(0, |file| file.len())
    }

    fn check_free(&self, needed_bytes: u64) -> Result<(), Error> {
        let parent = self.dir.parent().unwrap_or(&self.dir);
        let free = crate::disk::free_bytes_at(parent).map_err(|error| io_error("measure", parent, error))?;
        if free < needed_bytes {
            return Err(Error::DiskFull { what: "reopening a database", needed_bytes });
        }
        Ok(())
    }
}

/// Completes a rewrite that stopped between its renames, and deletes what any rewrite left behind.
fn finish_rewrite(dir: &Path) -> io::Result<()> {
    let (new, old) = (dir.with_extension("new"), dir.with_extension("old"));
    if old.exists() {
        if new.exists() && !dir.exists() {
            fs::rename(&new, dir)?;
        }
        if let Some(parent) = dir.parent() {
            fs::File::open(parent)?.sync_all()?;
        }
        remove_dir_if_exists(&old)?;
    }
    remove_dir_if_exists(&new)
}

/// Replaces sled's data file by an fsynced copy of what the page cache shows of it.
fn replace_by_copy(dir: &Path) -> io::Result<()> {
    let (path, temporary) = (dir.join("db"), dir.join("db.copy"));
    let copied = crate::disk::private::create_file(&temporary).and_then(|copy| {
        // Not `fs::copy`: the kernel may share the disk's blocks with the copy instead of writing the cached pages.
        let (mut source, mut buffer) = (fs::File::open(&path)?, vec![0; 1 << 20]);
        loop {
            match io::Read::read(&mut source, &mut buffer)? {
                0 => return copy.sync_all(),
                read => io::Write::write_all(&mut &copy, buffer.get(..read).unwrap_or_default())?,
            }
        }
    });
    if let Err(error) = copied {
        // If this fails as well, the next attempt replaces the file.
        let _ = fs::remove_file(&temporary);
        return Err(error);
    }
    fs::rename(&temporary, &path)?;
    fs::File::open(dir)?.sync_all()
}

pub(crate) fn remove_dir_if_exists(dir: &Path) -> io::Result<()> {
    match fs::remove_dir_all(dir) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

fn io_error(action: &'static str, dir: &Path, error: io::Error) -> Error {
    Error::io(action, dir.file_name().unwrap_or_default().to_string_lossy(), error)
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::os::unix::fs::MetadataExt;

    use super::*;

    fn set(key: &[u8]) -> Changes {
        let mut changes = Changes::new();
        changes.set(key, b"value");
        changes
    }

    fn has(store: &SledStore, key: &[u8]) -> bool {
        store.read(|db| db.get(key)).unwrap().is_some()
    }

    #[test]
    fn after_a_failed_fsync_the_data_moves_to_a_new_file() {
        let parent = tempfile::tempdir().unwrap();
        let root = parent.path().join("store");
        let (store, _) = SledStore::open(&root).unwrap();
        store.commit(set(b"before")).unwrap();
        // Kept open, so that its inode number is not used again.
        let failed = fs::File::open(root.join("db")).unwrap();
        store.db.write().as_mut().unwrap().fail_syncs();
        assert!(store.commit(set(b"failed")).is_err());
        store.commit(set(b"after")).unwrap();
        assert_ne!(fs::metadata(root.join("db")).unwrap().ino(), failed.metadata().unwrap().ino());
        drop(store);
        let (store, found) = SledStore::open(&root).unwrap();
        assert_eq!((found, has(&store, b"before"), has(&store, b"after")), (Opened::Existing, true, true));
    }

    #[test]
    fn after_a_failed_rewrite_a_repair_needs_no_space_for_the_replaced_database() {
        let parent = tempfile::tempdir().unwrap();
        let root = parent.path().join("store");
        let (store, _) = SledStore::open(&root).unwrap();
        // A sparse file that exceeds the free space.
        let too_large = 2 * crate::disk::free_bytes_at(parent.path()).unwrap();
        fs::File::options().write(true).open(root.join("db")).unwrap().set_len(too_large).unwrap();
        // The state of a rewrite that has renamed the new database, and could not open it.
        DurableSled::open(&root.with_extension("new")).unwrap().0.commit(set(b"new")).unwrap();
        *store.health.lock() = Health::SyncFailed;
        assert_matches!(store.repair(), Err(Error::DiskFull { .. }));
        fs::rename(&root, root.with_extension("old")).and_then(|()| finish_rewrite(&root)).unwrap();
        store.repair().unwrap();
        assert!(has(&store, b"new"));
    }

    #[test]
    fn a_crash_during_a_rewrite_leaves_the_old_or_the_new_database() {
        // Directories with the old and the new content after each step, and the content that is found.
        let steps = [
            ("store", "store.new", b"old"),
            ("store.old", "store.new", b"new"),
            ("store.old", "store", b"new"),
        ];
        for (old, new, expected) in steps {
            let parent = tempfile::tempdir().unwrap();
            for (name, key) in [(old, b"old"), (new, b"new")] {
                DurableSled::open(&parent.path().join(name)).unwrap().0.commit(set(key)).unwrap();
            }
            let (store, _) = SledStore::open(&parent.path().join("store")).unwrap();
            assert!(has(&store, expected), "{old} and {new}");
            assert_eq!(fs::read_dir(parent.path()).unwrap().count(), 1);
        }
    }
}
