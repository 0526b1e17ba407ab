//! A real directory as a [`Disk`].
//!
//! Invariant: a successful write has passed all bytes to the kernel; short writes are continued here.

use std::{
    fs,
    io::{self, IoSlice, Read, Seek, SeekFrom, Write},
    os::unix::fs::{DirBuilderExt, FileExt, MetadataExt},
    path::{Path, PathBuf},
    sync::Arc,
};

use super::{
    Disk, File, LockGuard,
    direct::{CHUNK_BYTES, DirectIo, write_zeros},
    platform,
    private::{self, DIRECTORY_MODE},
};

/// Slices that one `pwritev` call takes at most (`IOV_MAX`).
const SLICES_MAX: usize = 1024;

/// A data directory on a real file system.
#[derive(Debug)]
pub struct RealDisk {
    root: PathBuf,
}

impl RealDisk {
    /// Uses `root`, which is created (and made durable in its parent) if it does not exist.
    pub fn new(root: impl Into<PathBuf>) -> io::Result<Self> {
        let root = root.into();
        make_dir(&root)?;
        Ok(Self { root })
    }

    /// Returns whether a directory is empty or missing.
    pub fn is_blank(dir: &Path) -> io::Result<bool> {
        match fs::read_dir(dir) {
            // The root of a file system has `lost+found`, and a node that has found no cluster leaves its lock file.
            Ok(mut entries) => {
                let is_ignored =
                    |name: std::ffi::OsString| name == "lost+found" || name == crate::data_dir::LOCK_PATH;
                Ok(entries.all(|entry| entry.is_ok_and(|entry| is_ignored(entry.file_name()))))
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(true),
            Err(error) => Err(error),
        }
    }

    /// Opens any file read-only.
    pub(crate) fn open_read_only(path: &Path) -> io::Result<Arc<dyn File>> {
        Ok(Arc::new(RealFile::from(fs::File::open(path)?)))
    }

    fn path(&self, path: &str) -> PathBuf {
        self.root.join(path)
    }
}

/// Free space of the volume that holds `path`, for a user without privileges. A deleted directory is created again in
/// its parent, so that counts instead.
pub(crate) fn free_bytes_at(path: &Path) -> io::Result<u64> {
    match (rustix::fs::statvfs(path), path.parent()) {
        (Err(rustix::io::Errno::NOENT), Some(parent)) if !parent.as_os_str().is_empty() => {
            free_bytes_at(parent)
        }
        (Err(rustix::io::Errno::NOENT), Some(_)) if path != Path::new(".") => free_bytes_at(Path::new(".")),
        (stat, _) => Ok(stat.map(|stat| stat.f_bavail.saturating_mul(stat.f_frsize))?),
    }
}

/// Creates a private directory and its parents, and fsyncs the parent of each new one.
pub(crate) fn make_dir(dir: &Path) -> io::Result<()> {
    make_dir_with_mode(dir, DIRECTORY_MODE)
}

fn make_dir_with_mode(dir: &Path, mode: u32) -> io::Result<()> {
    if dir.is_dir() {
        return Ok(());
    }
    let parent = dir.parent().filter(|parent| !parent.as_os_str().is_empty());
    if let Some(parent) = parent {
        // A parent holds no data, and must stay traversable if the data directory is later given to another user.
        make_dir_with_mode(parent, 0o755)?;
    }
    match fs::DirBuilder::new().mode(mode).create(dir) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
        _ => {}
    }
    fs::File::open(parent.unwrap_or(Path::new(".")))?.sync_all()
}

impl Disk for RealDisk {
    fn create(&self, path: &str) -> io::Result<Arc<dyn File>> {
        let path = self.path(path);
        if let Some(dir) = path.parent() {
            make_dir(dir)?;
        }
        let file = private::file_options().read(true).write(true).create(true).truncate(true).open(path)?;
        Ok(Arc::new(RealFile::from(file)))
    }

    fn open(&self, path: &str) -> io::Result<Arc<dyn File>> {
        let file = fs::OpenOptions::new().read(true).write(true).open(self.path(path))?;
        Ok(Arc::new(RealFile::from(file)))
    }

    fn inode(&self, path: &str) -> io::Result<u64> {
        Ok(fs::metadata(self.path(path))?.ino())
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.path(from), self.path(to))
    }

    fn remove(&self, path: &str) -> io::Result<()> {
        fs::remove_file(self.path(path))
    }

    fn list(&self, dir: &str) -> io::Result<Vec<String>> {
        let entries = match fs::read_dir(self.path(dir)) {
            Ok(entries) => entries,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            Err(error) => return Err(error),
        };
        let mut names = Vec::new();
        for entry in entries {
            let entry = entry?;
            // Names that are not UTF-8 are not ours.
            if entry.file_type()?.is_file()
                && let Ok(name) = entry.file_name().into_string()
            {
                names.push(name);
            }
        }
        names.sort_unstable();
        Ok(names)
    }

    fn sync_dir(&self, dir: &str) -> io::Result<()> {
        let dir = self.path(dir);
        make_dir(&dir)?;
        fs::File::open(dir)?.sync_all()
    }

    fn lock(&self, path: &str, content: &[u8]) -> io::Result<Box<dyn LockGuard>> {
        if private::is_open_to_others(&self.root) {
            let directory = quorate_settings::shell_word(&self.root);
            tracing::warn!("other users can read the data directory; run: chmod -R go= {directory}");
        }
        let mut file = private::file_options()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(self.path(path))?;
        match file.try_lock() {
            Ok(()) => {}
            Err(fs::TryLockError::WouldBlock) => {
                let mut holder = String::new();
                // The holder's process id only improves the error message.
                let _ = file.read_to_string(&mut holder);
                return Err(io::Error::new(io::ErrorKind::WouldBlock, holder.trim().to_owned()));
            }
            Err(fs::TryLockError::Error(error)) => return Err(error),
        }
        file.set_len(0)?;
        file.seek(SeekFrom::Start(0))?;
        file.write_all(content)?;
        Ok(Box::new(RealLock(file)))
    }

    fn free_bytes(&self) -> io::Result<u64> {
        free_bytes_at(&self.root)
    }

    fn folder(&self) -> Option<&Path> {
        Some(&self.root)
    }
}

/// A locked file.
pub(crate) struct RealLock(pub(crate) fs::File);

impl Drop for RealLock {
    /// Closing is not enough: a child process that another thread is starting shares the lock until its `exec`.
    fn drop(&mut self) {
        let _ = self.0.unlock();
    }
}

impl LockGuard for RealLock {}

struct RealFile {
    file: fs::File,
    direct: DirectIo,
}

impl From<fs::File> for RealFile {
    fn from(file: fs::File) -> Self {
        Self { file, direct: DirectIo::default() }
    }
}

impl File for RealFile {
    fn write_at(&self, mut offset: u64, slices: &[IoSlice<'_>]) -> io::Result<()> {
        let mut slices: Vec<IoSlice<'_>> = slices.iter().map(|slice| IoSlice::new(slice)).collect();
        let mut rest = slices.as_mut_slice();
        IoSlice::advance_slices(&mut rest, 0);
        while !rest.is_empty() {
            let count = rest.len().min(SLICES_MAX);
            let (head, _) = rest.split_at(count);
            let written = match rustix::io::pwritev(&self.file, head, offset) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(written) => written,
                Err(rustix::io::Errno::INTR) => continue,
                Err(error) => return Err(error.into()),
            };
            offset = offset.saturating_add(written as u64);
            IoSlice::advance_slices(&mut rest, written);
        }
        Ok(())
    }

    fn read_at(&self, mut offset: u64, mut buffer: &mut [u8]) -> io::Result<usize> {
        let mut total = 0;
        while !buffer.is_empty() {
            match self.file.read_at(buffer, offset) {
                Ok(0) => break,
                Ok(read) => {
                    total += read;
                    offset = offset.saturating_add(read as u64);
                    buffer = buffer.split_at_mut(read).1;
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(total)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn append_durably(&self, offset: u64, slices: &[IoSlice<'_>]) -> io::Result<()> {
        if self.direct.append(&self.file, offset, slices)? {
            return Ok(());
        }
        self.write_at(offset, slices)?;
        self.sync_data()
    }

    fn end_appends(&self) {
        self.direct.end();
    }

    fn inode(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.ino())
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn set_len(&self, bytes: u64) -> io::Result<()> {
        self.file.set_len(bytes)
    }

    fn zero_fill(&self, offset: u64, bytes: u64) -> io::Result<()> {
        // Allocate first, to fail before writing anything if space is missing.
        platform::preallocate(&self.file, offset, bytes)?;
        // Unwritten extents cost a journal commit per fsync, so write the zeros as well.
        let mut written = write_zeros(&self.file, offset, bytes)?;
        let zeros = vec![0; if written < bytes { CHUNK_BYTES } else { 0 }];
        while written < bytes {
            let piece = (bytes - written).min(CHUNK_BYTES as u64);
            let piece = zeros.get(..piece as usize).unwrap_or(&zeros);
            self.file.write_all_at(piece, offset.saturating_add(written))?;
            written += piece.len() as u64;
        }
        Ok(())
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    /// `/dev/null` has no direct I/O, accepts every write, and rejects fsync.
    #[test]
    fn an_append_without_direct_io_depends_on_its_fsync() {
        let file = RealFile::from(fs::OpenOptions::new().write(true).open("/dev/null").unwrap());
        let slices = [IoSlice::new(b"entry")];
        assert!(!file.direct.append(&file.file, 0, &slices).unwrap());
        file.write_at(0, &slices).unwrap();
        assert_eq!(file.append_durably(0, &slices).unwrap_err().kind(), io::ErrorKind::InvalidInput);
    }

    #[test]
    fn a_lock_ends_although_a_child_process_still_has_its_descriptor() {
        let named = tempfile::NamedTempFile::new().unwrap();
        let (file, other) = (named.reopen().unwrap(), named.reopen().unwrap());
        file.try_lock().unwrap();
        let (_inherited, lock) = (file.try_clone().unwrap(), RealLock(file));
        assert!(other.try_lock().is_err());
        drop(lock);
        other.try_lock().unwrap();
    }
}
