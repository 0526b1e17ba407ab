//! Free-space accounting of the sled engine.
//!
//! sled cannot preallocate, and a write that fails for lack of space forces a reopen. So every write is checked against
//! the free space first. A ballast file stands in for preallocated space: it is deleted when a vote, a purge or a reopen
//! finds the volume full.

use std::{io, sync::Arc};

use parking_lot::Mutex;

use crate::{
    disk::Disk,
    error::Error,
    log::{
        LogSpace,
        space::{Allocator, Reserve},
    },
    sled_store::OPEN_BYTES,
};

/// Bytes that sled's file is assumed to grow by for each byte of entries: it rewrites pages when it splits them.
pub(super) const AMPLIFICATION: u64 = 4;
/// Free space above the reserve that entries leave, so that the database can be rewritten.
const SLACK_BYTES: u64 = 12 << 20;
/// Free space below which sled is not given any write: it writes in segments of 512 KiB.
const WRITE_BYTES_MIN: u64 = 1 << 20;
const BALLAST: &str = "log-sled.ballast";
const BALLAST_BYTES: u64 = 2 * OPEN_BYTES;
/// The low-water mark is that of a log with segments of this size.
const NOMINAL_SEGMENT_BYTES: u64 = 2 << 20;

pub(super) struct SledSpace {
    disk: Arc<dyn Disk>,
    reserve: Mutex<Reserve>,
}

/// The free space at one moment.
#[derive(Clone, Copy)]
pub(super) struct FreeSpace {
    pub(super) total: u64,
    /// Without the reserve.
    pub(super) unreserved: u64,
    /// Without the part of the reserve that is not lent.
    pub(super) usable: u64,
}

impl FreeSpace {
    /// Bytes of entries that fit above the reserve.
    pub(super) fn writable(self) -> u64 {
        entry_bytes(self.unreserved)
    }

    /// The same with the lent part of the reserve.
    pub(super) fn admissible(self) -> u64 {
        entry_bytes(self.usable)
    }
}

/// Bytes of entries that fit into this much space.
fn entry_bytes(space: u64) -> u64 {
    space.saturating_sub(SLACK_BYTES) / AMPLIFICATION
}

impl SledSpace {
    pub(super) fn new(disk: Arc<dyn Disk>) -> Self {
        Self { disk, reserve: Mutex::default() }
    }

    pub(super) fn free(&self) -> Result<FreeSpace, Error> {
        self.measure().map_err(|error| Error::io("measure", super::DIR, error))
    }

    fn measure(&self) -> io::Result<FreeSpace> {
        let total = self.disk.free_bytes()?;
        let Reserve { bytes, kept_bytes } = *self.reserve.lock();
        Ok(FreeSpace {
            total,
            unreserved: total.saturating_sub(bytes),
            usable: total.saturating_sub(kept_bytes),
        })
    }

    /// Creates the ballast file, and returns whether that succeeded.
    pub(super) fn create_ballast(&self) -> bool {
        self.disk.create(BALLAST).and_then(|file| file.zero_fill(0, BALLAST_BYTES)).is_ok()
    }

    /// Deletes the ballast file, if there is one.
    pub(super) fn release_ballast(&self) {
        // If this fails, the caller reports a full disk.
        let _ = self.disk.remove(BALLAST);
    }

    /// Checks that a small write fits, out of the reserve if need be.
    pub(super) fn check_small_write(&self) -> Result<(), Error> {
        if self.free()?.total < WRITE_BYTES_MIN {
            return Err(Error::DiskFull { what: "the sled log", needed_bytes: WRITE_BYTES_MIN });
        }
        Ok(())
    }
}

impl Allocator for SledSpace {
    fn reserve(&self, reserve: Reserve) -> io::Result<LogSpace> {
        *self.reserve.lock() = reserve;
        let free = self.measure()?;
        Ok(LogSpace::new(free.total, free.writable(), entry_bytes(free.total), NOMINAL_SEGMENT_BYTES))
    }
}
