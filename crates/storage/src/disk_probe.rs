//! Measures the data volume for monitoring: its size, its free space, and the latency of an fsync.

use std::{
    io::{self, IoSlice},
    sync::Arc,
    time::{Duration, Instant},
};

use crate::disk::{Disk, File};

/// The probe's file. It is unlinked as soon as it is open, so it never shows in the data directory.
const PATH: &str = "fsync-probe";
const BLOCK_BYTES: usize = 4096;

/// A probe of one disk. Its methods block.
pub struct DiskProbe {
    disk: Arc<dyn Disk>,
    file: Option<Arc<dyn File>>,
    /// Changes with each write, so that no file system can skip it.
    filler: u8,
}

impl DiskProbe {
    /// Creates a probe without touching the disk.
    #[must_use]
    pub fn new(disk: Arc<dyn Disk>) -> Self {
        Self { disk, file: None, filler: 0 }
    }

    /// Returns the size of the volume and its free space, in bytes.
    ///
    /// # Errors
    /// The volume cannot be queried, or the disk is not a real directory.
    pub fn space(&self) -> io::Result<(u64, u64)> {
        let volume = rustix::fs::statvfs(self.disk.folder().ok_or(io::ErrorKind::Unsupported)?)?;
        Ok((volume.f_blocks.saturating_mul(volume.f_frsize), self.disk.free_bytes()?))
    }

    /// Overwrites one block and fsyncs it. Returns how long that took.
    ///
    /// # Errors
    /// The disk is full, or has failed.
    pub fn fsync(&mut self) -> io::Result<Duration> {
        let file = match self.file.take() {
            Some(file) => file,
            None => {
                let file = self.disk.create(PATH)?;
                self.disk.remove(PATH)?;
                file
            }
        };
        self.filler = self.filler.wrapping_add(1);
        let started = Instant::now();
        file.write_at(0, &[IoSlice::new(&[self.filler; BLOCK_BYTES])])?;
        file.sync_data()?;
        self.file = Some(file);
        Ok(started.elapsed())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::RealDisk;

    #[test]
    fn a_probe_leaves_no_file() {
        let directory = tempfile::tempdir().unwrap();
        let mut probe = DiskProbe::new(Arc::new(RealDisk::new(directory.path()).unwrap()));
        for _ in 0..2 {
            assert!(probe.fsync().unwrap() > Duration::ZERO);
            assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0);
        }
        let (size, free) = probe.space().unwrap();
        assert!(0 < free && free <= size, "{free} of {size}");
    }
}
