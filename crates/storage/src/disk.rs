//! The file system abstraction: [`Disk`] and [`File`].
//!
//! [`RealDisk`] is a real directory. [`sim::SimDisk`] is in memory, and loses data that was not fsynced. Paths are
//! relative to the data directory and separated by `/`. Directories are created with their first file.
//!
//! Durability:
//! - A file's bytes and length are durable after [`File::sync_data`], appended bytes after [`File::append_durably`].
//! - A create, rename or remove is durable after [`Disk::sync_dir`] of its directory.
//! - Any other bytes may be lost or kept, sector by sector and in any order.
//!
//! Never retry a failed fsync or durable append: the kernel may have dropped the dirty pages. Callers poison
//! themselves.

use std::{
    io::{self, IoSlice},
    path::Path,
    sync::Arc,
};

mod access;
mod direct;
#[cfg_attr(not(target_os = "macos"), path = "disk/linux.rs")]
#[cfg_attr(target_os = "macos", path = "disk/portable.rs")]
mod platform;
pub(crate) mod private;
mod real;
pub mod sim;

pub use access::{Unwritable, check_writable};
pub use real::RealDisk;
pub(crate) use real::{RealLock, free_bytes_at, make_dir};

/// A directory that holds a node's data. Calls block; they come from the log's threads, snapshot tasks and startup.
pub trait Disk: Send + Sync + 'static {
    /// Creates an empty file and its parent directories, replacing any file of that name.
    fn create(&self, path: &str) -> io::Result<Arc<dyn File>>;
    /// Opens an existing file for reading and writing.
    fn open(&self, path: &str) -> io::Result<Arc<dyn File>>;
    /// Returns the [inode](File::inode) that has this name.
    fn inode(&self, path: &str) -> io::Result<u64> {
        self.open(path)?.inode()
    }
    /// Renames a file, replacing any file named `to`. Atomic, even across a crash.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    /// Unlinks a file.
    fn remove(&self, path: &str) -> io::Result<()>;
    /// Lists the regular files in a directory, sorted. A missing directory is empty.
    fn list(&self, dir: &str) -> io::Result<Vec<String>>;
    /// Fsyncs a directory's entries and the directory itself. `""` is the data directory.
    fn sync_dir(&self, dir: &str) -> io::Result<()>;
    /// Takes the file's exclusive lock until the guard is dropped, or fails with [`io::ErrorKind::WouldBlock`]. Creates
    /// the file if needed, and writes `content` to it once the lock is held.
    fn lock(&self, path: &str, content: &[u8]) -> io::Result<Box<dyn LockGuard>>;
    /// Returns the free space available to this data directory, in bytes.
    fn free_bytes(&self) -> io::Result<u64>;
    /// Returns the real directory behind this disk, if any. sled needs one.
    fn folder(&self) -> Option<&Path>;
}

/// Holds an exclusive lock until it is dropped.
pub trait LockGuard: Send + Sync {}

/// An open file with positional I/O, shared between threads.
pub trait File: Send + Sync {
    /// Writes all the slices one after the other at `offset`, extending the file if needed.
    fn write_at(&self, offset: u64, slices: &[IoSlice<'_>]) -> io::Result<()>;
    /// Reads up to `buffer.len()` bytes at `offset`; fewer only at the end of the file.
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize>;
    /// Fsyncs (`fdatasync`) all bytes written before the call, and the length.
    fn sync_data(&self) -> io::Result<()>;
    /// Like [`File::write_at`], but returns only once these bytes are durable. Earlier plain writes need their own
    /// fsync. For append-only files: the rest of the last device block may be zeroed.
    fn append_durably(&self, offset: u64, slices: &[IoSlice<'_>]) -> io::Result<()> {
        self.write_at(offset, slices)?;
        self.sync_data()
    }
    /// Releases the resources kept for the next durable append.
    fn end_appends(&self) {}
    /// Returns a number that tells this file from the others of its disk, while it is open.
    fn inode(&self) -> io::Result<u64> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Length in bytes.
    fn len(&self) -> io::Result<u64>;
    /// Whether the file is empty.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }
    /// Truncates the file, or extends it with zeros that may be sparse.
    fn set_len(&self, bytes: u64) -> io::Result<()>;
    /// Physically writes zeros to `offset..offset + bytes`, so that later writes there need no metadata update. Fails
    /// with [`io::ErrorKind::StorageFull`] before writing if the space is known to be missing.
    fn zero_fill(&self, offset: u64, bytes: u64) -> io::Result<()>;
}

/// Reads exactly `bytes` bytes at `offset`.
pub(crate) fn read_exact_at(file: &dyn File, offset: u64, bytes: usize) -> io::Result<Vec<u8>> {
    let mut buffer = vec![0; bytes];
    let read = file.read_at(offset, &mut buffer)?;
    if read < bytes {
        return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the file is shorter than expected"));
    }
    Ok(buffer)
}

/// The whole content of a file.
pub(crate) fn read_all(file: &dyn File) -> io::Result<Vec<u8>> {
    let bytes = usize::try_from(file.len()?).map_err(|_| io::Error::from(io::ErrorKind::FileTooLarge))?;
    read_exact_at(file, 0, bytes)
}

/// The whole content of the file at `path`.
pub(crate) fn read(disk: &dyn Disk, path: &str) -> io::Result<Vec<u8>> {
    read_all(disk.open(path)?.as_ref())
}

/// As [`read`], for a file that may not exist.
pub(crate) fn read_if_exists(disk: &dyn Disk, path: &str) -> Result<Option<Vec<u8>>, crate::Error> {
    match read(disk, path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some).map_err(|error| crate::Error::io("read", path, error)),
    }
}

/// Atomically replaces a file: after a crash it holds the old or the new content, never a mixture.
pub(crate) fn replace(disk: &dyn Disk, path: &str, content: &[u8]) -> io::Result<()> {
    let temporary = format!("{path}.tmp");
    let file = disk.create(&temporary)?;
    file.write_at(0, &[IoSlice::new(content)])?;
    file.sync_data()?;
    disk.rename(&temporary, path)?;
    disk.sync_dir(parent_dir(path))
}

/// Unlinks a file, unless something else has done so.
pub(crate) fn remove_if_exists(disk: &dyn Disk, path: &str) -> io::Result<()> {
    disk.remove(path).or_else(|error| if is_missing(&error) { Ok(()) } else { Err(error) })
}

/// Returns whether an error says that a path leads nowhere.
pub(crate) fn is_missing(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory)
}

/// Compares the inode of a name with that of an open file. An I/O error is no evidence of a deletion.
pub(crate) fn names_other_file(named: io::Result<u64>, open: io::Result<u64>) -> bool {
    named.map_or_else(|error| is_missing(&error), |named| open.is_ok_and(|open| open != named))
}

/// Deletes a directory with its contents, and returns whether it existed. Subdirectories of a simulated disk stay.
pub(crate) fn remove_tree(disk: &dyn Disk, dir: &str) -> io::Result<bool> {
    let Some(root) = disk.folder() else {
        let names = disk.list(dir)?;
        names.iter().try_for_each(|name| disk.remove(&format!("{dir}/{name}")))?;
        return Ok(!names.is_empty());
    };
    match std::fs::remove_dir_all(root.join(dir)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        removed => removed.map(|()| true),
    }
}

pub(crate) fn parent_dir(path: &str) -> &str {
    path.rsplit_once('/').map_or("", |(dir, _)| dir)
}
