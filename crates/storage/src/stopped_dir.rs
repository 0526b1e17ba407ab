//! Read-only access to the data directory of a stopped node, or to a quarantine, for `quorate recover`.
//!
//! Invariants: no byte and no name in the directory changes; no node can open it meanwhile. sled writes to every database
//! that it opens, so its directories are copied first.

use std::{
    fs,
    io::{self, Read},
    ops::Range,
    path::{Path, PathBuf},
    sync::Arc,
};

use quorate_settings::ClusterId;

use crate::{
    apply_trace::{self, Crash},
    corrupt_tail::CorruptTail,
    data_dir::LOCK_PATH,
    disk::{Disk, File, LockGuard, RealDisk, RealLock},
    error::Error,
    id::{Entry, LogId},
    identity::{IDENTITY_PATH, Identity},
    ledger::Ledger,
    log::{SLED_DIR, inspection::Inspection},
    quarantine::REASON,
    snapshot::SnapshotReader,
};

/// The data directory of a stopped node.
pub struct StoppedDir {
    /// The last entry of the log that is known to be committed.
    pub committed: Option<LogId>,
    /// The step in which the node last died, if it recorded one.
    pub crash: Option<Crash>,
    /// A corrupt last commit group that is not part of the log.
    pub corrupt_tail: Option<CorruptTail>,
    /// Corruption before the last commit group. The log is read up to it.
    pub corruption: Option<Error>,
    log: Inspection,
    disk: ReadOnlyDisk,
    _lock: Option<RealLock>,
}

impl StoppedDir {
    /// Locks and reads the directory `root`. `scratch` is an empty directory outside it, for copies.
    ///
    /// # Errors
    /// [`Error::Locked`] if a node runs on it, [`Error::Foreign`] if it is not a data directory.
    pub fn open(root: &Path, scratch: &Path) -> Result<Self, Error> {
        let disk = ReadOnlyDisk(root.to_owned());
        let lock = lock(root)?;
        match disk.open(IDENTITY_PATH) {
            Ok(_) => {}
            Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
                return Err(Error::Foreign { file: root.display().to_string(), expected: "data directory" });
            }
            Err(error) => return Err(Error::io("open", IDENTITY_PATH, error)),
        }
        let copy = |name: &str| copy_tree(&root.join(name), &scratch.join(name));
        let mut log = if root.join(SLED_DIR).exists() {
            copy(SLED_DIR).map_err(|error| Error::io("copy", SLED_DIR, error))?;
            Inspection::of_sled(scratch)?
        } else {
            Inspection::of_segments(&disk)?
        };
        // The log saves its committed position only with the next commit group, so the ledger often knows a later one.
        let checkpoint = copy("ledger").ok().and_then(|()| Ledger::open(scratch).0.position().ok().flatten());
        let known = [log.recovery.committed, checkpoint].into_iter().flatten();
        let committed = known.filter(|id| log.recovery.view.has(*id)).max();
        let corrupt_tail = log.corrupt_tail.take().or_else(|| CorruptTail::load(&disk).ok().flatten());
        let corrupt_tail = corrupt_tail.filter(|tail| tail.last > log.recovery.view.last());
        let (crash, corruption) = (apply_trace::last_crash(&disk), log.corruption.take());
        Ok(Self { committed, crash, corrupt_tail, corruption, log, disk, _lock: lock })
    }

    /// The node's cluster, unless it has none or its identity file is corrupt.
    #[must_use]
    pub fn cluster(&self) -> Option<ClusterId> {
        Identity::load(&self.disk).ok()??.cluster_id
    }

    /// The indexes of the entries in the log.
    #[must_use]
    pub fn indexes(&self) -> Range<u64> {
        self.log.recovery.view.indexes()
    }

    /// The log id at `index`, also that of the last purged entry.
    #[must_use]
    pub fn log_id_at(&self, index: u64) -> Option<LogId> {
        self.log.recovery.view.log_id_at(index)
    }

    /// The first entries of `range`: at least one, and no more once `bytes_max` is reached.
    ///
    /// # Errors
    /// The disk fails, or does not return what was read at the open.
    pub fn read(&self, range: Range<u64>, bytes_max: usize) -> Result<Vec<Entry>, Error> {
        self.log.reader.read(range, bytes_max)
    }

    /// The snapshots whose header and manifest can be read, newest first. Their blocks are not verified yet.
    ///
    /// # Errors
    /// The directory cannot be listed, or a snapshot is of a newer version.
    pub fn snapshots(&self) -> Result<Vec<SnapshotReader>, Error> {
        let names = self.disk.list("snapshots").map_err(|error| Error::io("list", "snapshots", error))?;
        let mut found = Vec::new();
        for name in names.iter().filter(|name| name.ends_with(".snap")) {
            match SnapshotReader::open_file(&self.disk.path(&format!("snapshots/{name}"))) {
                Ok(reader) => found.push(reader),
                Err(Error::Corrupt { .. } | Error::Foreign { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        found.sort_by_key(|reader| std::cmp::Reverse(reader.info().manifest.last_log_id.map(|id| id.index)));
        Ok(found)
    }
}

/// Takes a shared lock, which keeps a node out, without writing to the file. A copy of a directory may lack the file.
fn lock(root: &Path) -> Result<Option<RealLock>, Error> {
    let mut file = match fs::File::open(root.join(LOCK_PATH)) {
        Ok(file) => file,
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
            return Ok(None);
        }
        Err(error) => return Err(Error::io("open", LOCK_PATH, error)),
    };
    match file.try_lock_shared() {
        Ok(()) => Ok(Some(RealLock(file))),
        Err(fs::TryLockError::WouldBlock) => {
            let mut holder = String::new();
            let holder = file.read_to_string(&mut holder).ok().and_then(|_| holder.trim().parse().ok());
            Err(Error::Locked { holder })
        }
        Err(fs::TryLockError::Error(error)) => Err(Error::io("lock", LOCK_PATH, error)),
    }
}

fn copy_tree(from: &Path, to: &Path) -> io::Result<()> {
    let entries = fs::read_dir(from)?;
    crate::disk::private::create_dir(to)?;
    for entry in entries {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy_tree(&entry.path(), &target)?;
        } else {
            // Not `fs::copy`: the copy of a read-only file must be writable.
            io::copy(&mut fs::File::open(entry.path())?, &mut crate::disk::private::create_file(&target)?)?;
        }
    }
    Ok(())
}

/// A directory in which every change fails.
struct ReadOnlyDisk(PathBuf);

impl ReadOnlyDisk {
    /// Whether this is a quarantine, which holds the file `dir/name` as `dir-name`.
    fn is_flattened(&self, dir: &str) -> bool {
        self.0.join(REASON).exists() && !self.0.join(dir).exists()
    }

    fn path(&self, path: &str) -> PathBuf {
        match path.split_once('/') {
            Some((dir, name)) if self.is_flattened(dir) => self.0.join(format!("{dir}-{name}")),
            _ => self.0.join(path),
        }
    }
}

fn read_only<T>() -> io::Result<T> {
    Err(io::ErrorKind::ReadOnlyFilesystem.into())
}

impl Disk for ReadOnlyDisk {
    fn open(&self, path: &str) -> io::Result<Arc<dyn File>> {
        RealDisk::open_read_only(&self.path(path))
    }

    fn list(&self, dir: &str) -> io::Result<Vec<String>> {
        // The directory exists, so this creates nothing.
        let disk = RealDisk::new(&self.0)?;
        if !self.is_flattened(dir) {
            return disk.list(dir);
        }
        let prefix = format!("{dir}-");
        Ok(disk.list("")?.iter().filter_map(|name| name.strip_prefix(&prefix)).map(str::to_owned).collect())
    }

    fn create(&self, _path: &str) -> io::Result<Arc<dyn File>> {
        read_only()
    }

    fn rename(&self, _from: &str, _to: &str) -> io::Result<()> {
        read_only()
    }

    fn remove(&self, _path: &str) -> io::Result<()> {
        read_only()
    }

    fn sync_dir(&self, _dir: &str) -> io::Result<()> {
        read_only()
    }

    fn lock(&self, _path: &str, _content: &[u8]) -> io::Result<Box<dyn LockGuard>> {
        read_only()
    }

    fn free_bytes(&self) -> io::Result<u64> {
        Ok(0)
    }

    fn folder(&self) -> Option<&Path> {
        None
    }
}
