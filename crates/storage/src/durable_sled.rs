//! A wrapper that makes sled commits durable. No other module opens or writes a sled database.
//!
//! On Linux, sled 0.34's `flush` only calls `sync_file_range`, which flushes neither the device nor the metadata.
//! Values above a few kilobytes go to blob files that sled never fsyncs. In most measured power cuts it lost
//! everything. These steps survived every cut:
//!
//! 1. Use no background flusher and no compression.
//! 2. After opening, fsync `conf`, `db`, `blobs/`, the directory and its parent.
//! 3. To commit, apply the batch, `flush`, then `fdatasync` our own handle of `db`.
//! 4. Split values above [`VALUE_BYTES_MAX`] over several keys, so that there are no blob files.
//! 5. Keep a sentinel key and catch panics: a corrupt database may open *empty and without an error*, or panic.
//!
//! Callers must still tolerate losing the database. Catching panics needs `panic = "unwind"`.

use std::{
    fs, io,
    os::unix::fs::MetadataExt,
    panic::{AssertUnwindSafe, catch_unwind},
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    time::{Duration, Instant},
};

use crate::{disk, error::Error, panics};

/// Larger values would end up in blob files, which sled never syncs.
pub(crate) const VALUE_BYTES_MAX: usize = 4000;
const CACHE_BYTES: u64 = 8 << 20;
/// Bytes of one commit of a copy.
const COPY_BYTES_MAX: usize = 8 << 20;
const LOCK_TIMEOUT: Duration = Duration::from_secs(5);
const SENTINEL_KEY: &[u8] = b"\0sentinel";
const SENTINEL_VALUE: &[u8] = b"quorate sled store 1";

/// Whether opening a database created it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Opened {
    New,
    Existing,
}

/// An open database. Every commit is durable when it returns.
#[derive(Debug)]
pub(crate) struct DurableSled {
    db: Database,
    dir: PathBuf,
    /// Our own handle of sled's `db` file, for the fsyncs that sled omits.
    file: fs::File,
    syncs: AtomicU64,
    has_sync_failed: AtomicBool,
}

/// sled's handle. Dropping that panics if its last fsync fails, so every drop goes through [`guard`].
#[derive(Debug)]
struct Database(Option<sled::Db>);

impl Database {
    fn call<T>(&self, call: impl FnOnce(&sled::Db) -> Result<T, sled::Error>) -> Result<T, Error> {
        let db = self.0.as_ref().ok_or(Error::Closed)?;
        guard(|| call(db))
    }
}

impl Drop for Database {
    fn drop(&mut self) {
        // Every commit has had its own fsync, so a failure here loses nothing.
        let _ = guard(|| {
            drop(self.0.take());
            Ok(())
        });
    }
}

/// Changes to be committed together.
#[derive(Debug, Default)]
pub(crate) struct Changes {
    batch: sled::Batch,
    is_empty: bool,
}

impl Changes {
    pub(crate) fn new() -> Self {
        Self { batch: sled::Batch::default(), is_empty: true }
    }

    /// Sets a key; the value must have at most [`VALUE_BYTES_MAX`] bytes.
    pub(crate) fn set(&mut self, key: &[u8], value: &[u8]) {
        debug_assert!(value.len() <= VALUE_BYTES_MAX);
        self.batch.insert(key, value);
        self.is_empty = false;
    }

    /// Sets a value of any size, split over the keys `key` + chunk number (4 bytes, big-endian).
    pub(crate) fn set_split(&mut self, key: &[u8], value: &[u8]) {
        let pieces = value.chunks(VALUE_BYTES_MAX).chain(value.is_empty().then_some(value));
        for (number, piece) in pieces.enumerate() {
            let mut key = key.to_vec();
            key.extend_from_slice(&(number as u32).to_be_bytes());
            self.set(&key, piece);
        }
    }

    pub(crate) fn remove(&mut self, key: &[u8]) {
        self.batch.remove(key);
        self.is_empty = false;
    }
}

impl DurableSled {
    /// Opens or creates the database in `dir`.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if it fails to open, panics, or has lost its content. [`Error::DiskFull`] does not imply
    /// corruption.
    pub(crate) fn open(dir: &Path) -> Result<(Self, Opened), Error> {
        let name = dir.file_name().map_or_else(String::new, |name| name.to_string_lossy().into_owned());
        let existed = dir.join("db").exists();
        // sled creates files with the umask, so the directory must be private before it does. sled reports a failure.
        let _ = disk::make_dir(dir);
        let config = sled::Config::default()
            .path(dir)
            .mode(sled::Mode::HighThroughput)
            .cache_capacity(CACHE_BYTES)
            .flush_every_ms(None);
        let db = open_when_unlocked(&config).map_err(|error| match error {
            Error::DiskFull { .. } => error,
            error => Error::corrupt(name.as_str(), 0, error.to_string()),
        })?;
        let db = Database(Some(db));
        let io = |error| Error::io("open", name.as_str(), error);
        let file = fs::OpenOptions::new().read(true).write(true).open(dir.join("db")).map_err(io)?;
        sync_tree(dir).map_err(|error| Error::io("sync", name.as_str(), error))?;
        let store = Self {
            db,
            dir: dir.to_owned(),
            file,
            syncs: AtomicU64::new(0),
            has_sync_failed: AtomicBool::new(false),
        };
        let sentinel = store.get(SENTINEL_KEY)?;
        match (existed, sentinel.as_deref() == Some(SENTINEL_VALUE)) {
            (_, true) => Ok((store, Opened::Existing)),
            (true, false) if !store.is_empty()? => {
                Err(Error::corrupt(name, 0, "the database's marker key is missing"))
            }
            // A crash before the first commit leaves a database without content; one that had content had a sentinel.
            (true, false) if store.db.call(|db| Ok(db.was_recovered()))? => {
                Err(Error::corrupt(name, 0, "the database's contents are missing"))
            }
            (_, false) => {
                let mut changes = Changes::new();
                changes.set(SENTINEL_KEY, SENTINEL_VALUE);
                store.commit(changes)?;
                sync_tree(dir).map_err(|error| Error::io("sync", name.as_str(), error))?;
                Ok((store, Opened::New))
            }
        }
    }

    /// Makes the changes durable, all or none.
    pub(crate) fn commit(&self, changes: Changes) -> Result<(), Error> {
        if changes.is_empty {
            return Ok(());
        }
        self.db.call(|db| {
            db.apply_batch(changes.batch)?;
            db.flush()
        })?;
        self.file.sync_data().map_err(|error| {
            self.has_sync_failed.store(true, Relaxed);
            Error::io("sync", "db", error)
        })?;
        self.syncs.fetch_add(1, Relaxed);
        Ok(())
    }

    /// A handle of the data file that has seen every writeback error since the open; `None` if it has reported one.
    pub(crate) fn trusted_file(&self) -> Option<fs::File> {
        self.file.try_clone().ok().filter(|_| !self.has_sync_failed.load(Relaxed))
    }

    /// Returns whether the data file was deleted, moved or replaced.
    pub(crate) fn is_unlinked(&self) -> bool {
        disk::names_other_file(
            fs::metadata(self.dir.join("db")).map(|named| named.ino()),
            self.file.metadata().map(|open| open.ino()),
        )
    }

    /// Closes a database that was deleted, and frees its space even if sled's threads keep the file open.
    pub(crate) fn discard(self) {
        let file = self.file.try_clone();
        drop(self);
        if let Err(error) = file.and_then(|file| file.set_len(0)) {
            tracing::debug!(%error, "cannot truncate a replaced database");
        }
    }

    /// Makes every later fsync of a commit fail.
    #[cfg(test)]
    pub(crate) fn fail_syncs(&mut self) {
        self.file = std::os::fd::OwnedFd::from(io::pipe().unwrap().0).into();
    }

    pub(crate) fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        Ok(self.db.call(|db| db.get(key))?.map(|value| value.to_vec()))
    }

    /// Calls `take` for each pair in `start..end`, in order, until it returns false.
    pub(crate) fn for_each(
        &self,
        start: &[u8],
        end: &[u8],
        mut take: impl FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<(), Error> {
        self.db.call(|db| {
            for pair in db.range(start..end) {
                let (key, value) = pair?;
                if !take(&key, &value) {
                    break;
                }
            }
            Ok(())
        })
    }

    /// Bytes of the database's file, which never shrinks by itself.
    pub(crate) fn file_bytes(&self) -> Result<u64, Error> {
        Ok(self.file.metadata().map_err(|error| Error::io("measure", "db", error))?.len())
    }

    /// Copies the pairs in `start..end` into another database.
    pub(crate) fn copy_to(&self, copy: &Self, start: &[u8], end: &[u8]) -> Result<(), Error> {
        let mut next = Some(start.to_vec());
        while let Some(start) = next.take().filter(|start| start.as_slice() < end) {
            let (mut changes, mut bytes) = (Changes::new(), 0);
            self.for_each(&start, end, |key, value| {
                if bytes >= COPY_BYTES_MAX {
                    next = Some(key.to_vec());
                    return false;
                }
                changes.set(key, value);
                bytes += key.len() + value.len();
                true
            })?;
            copy.commit(changes)?;
        }
        Ok(())
    }

    fn is_empty(&self) -> Result<bool, Error> {
        self.db.call(|db| Ok(db.is_empty()))
    }
}

impl Drop for DurableSled {
    fn drop(&mut self) {
        // Nothing is pending. This fails only if the directory was removed.
        if let Err(error) = sync_tree(&self.dir) {
            tracing::debug!(%error, "cannot fsync the database directory");
        }
    }
}

/// Opens the database, waiting for sled's file lock: its threads may hold the lock briefly after a database is dropped.
/// The data directory's lock excludes other processes.
fn open_when_unlocked(config: &sled::Config) -> Result<sled::Db, Error> {
    let deadline = Instant::now() + LOCK_TIMEOUT;
    loop {
        match guard(|| config.open()) {
            Err(Error::Sled(sled::Error::Io(error)))
                // sled reports a lock conflict with this kind, which no OS error has.
                if error.kind() == std::io::ErrorKind::Other && Instant::now() < deadline =>
            {
                std::thread::sleep(Duration::from_millis(5));
            }
            result => return result,
        }
    }
}

/// Calls into sled, converting panics to errors.
fn guard<T>(call: impl FnOnce() -> Result<T, sled::Error>) -> Result<T, Error> {
    match catch_unwind(AssertUnwindSafe(call)) {
        Ok(Err(sled::Error::Io(error)))
            if matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) =>
        {
            Err(Error::DiskFull { what: "a sled database", needed_bytes: 0 })
        }
        Ok(result) => Ok(result?),
        Err(panic) => {
            let text = panics::message(panic.as_ref());
            Err(Error::corrupt("sled", 0, format!("the database panicked: {text}")))
        }
    }
}

/// Fsyncs all of sled's files in a directory, the directory, and its parent.
fn sync_tree(dir: &Path) -> io::Result<()> {
    disk::private::restrict_tree(dir);
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            for blob in fs::read_dir(entry.path())? {
                fs::File::open(blob?.path())?.sync_all()?;
            }
        }
        fs::File::open(entry.path())?.sync_all()?;
    }
    fs::File::open(dir)?.sync_all()?;
    match dir.parent() {
        Some(parent) => fs::File::open(parent)?.sync_all(),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_commit_is_synced_once_and_makes_no_blob() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("db");
        let (store, found) = DurableSled::open(&path).unwrap();
        assert_eq!((found, store.syncs.load(Relaxed)), (Opened::New, 1));
        for number in 0..20_u8 {
            let mut changes = Changes::new();
            changes.set_split(&[b'x', number], &vec![number; 150_000]);
            changes.set_split(&[b'y', number], b"");
            store.commit(changes).unwrap();
        }
        assert_eq!(store.syncs.load(Relaxed), 21);
        store.commit(Changes::new()).unwrap();
        assert_eq!(store.syncs.load(Relaxed), 21, "nothing to commit, nothing to sync");
        drop(store);
        assert_eq!(fs::read_dir(path.join("blobs")).unwrap().count(), 0);
        let (store, found) = DurableSled::open(&path).unwrap();
        assert_eq!(found, Opened::Existing);
        let chunks = |start: &[u8], end: &[u8]| {
            let mut chunks = Vec::new();
            store
                .for_each(start, end, |_, chunk| {
                    chunks.push(chunk.to_vec());
                    true
                })
                .unwrap();
            chunks
        };
        assert_eq!(chunks(b"x\x07", b"x\x08").concat(), vec![7; 150_000]);
        assert_eq!(chunks(b"y\x07", b"y\x08"), [b""]);
    }

    #[test]
    fn a_database_that_lost_its_content_is_rejected() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("db");
        drop(DurableSled::open(&path).unwrap());
        let db = open_when_unlocked(&sled::Config::default().path(&path)).unwrap();
        db.remove(SENTINEL_KEY).unwrap();
        db.insert("other", "value").unwrap();
        db.flush().unwrap();
        drop(db);
        let refused = DurableSled::open(&path).expect_err("its sentinel is gone");
        assert!(refused.to_string().contains("marker key"), "{refused}");
    }
}
