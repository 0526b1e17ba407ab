//! Free-space accounting between the log and its engine.
//!
//! The log shares its volume with snapshots, and only a snapshot allows a purge. A log that took the last free byte could
//! never shrink again. So the caller sets a *reserve*, and the engine does not allocate space for entries out of it.
//! If no snapshot fits anyway, only deletions help, and the caller *lends* the log a part of the reserve for them.

use std::io;

/// Upper bound of [`LogSpace::low_water_bytes`].
const LOW_WATER_BYTES_MAX: u64 = 8 << 20;

/// How much more the log can store, given the reserve.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LogSpace {
    /// Free space of the volume, including the reserve.
    pub free_bytes: u64,
    /// Bytes of entries that still fit: into preallocated files, and into the free space above the reserve.
    pub writable_bytes: u64,
    /// With fewer writable bytes than this, stop accepting writes. The rest is for entries in flight and for the first
    /// entries of a new leader.
    pub low_water_bytes: u64,
    /// Bytes of entries that fit if the whole reserve is lent.
    pub borrowable_bytes: u64,
}

/// The free space that entries must leave.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Reserve {
    pub(super) bytes: u64,
    /// The part that is not lent to the log.
    pub(super) kept_bytes: u64,
}

impl LogSpace {
    pub(super) fn new(
        free_bytes: u64,
        writable_bytes: u64,
        borrowable_bytes: u64,
        segment_bytes: u64,
    ) -> Self {
        let low_water_bytes = LOW_WATER_BYTES_MAX.min(segment_bytes / 2);
        Self { free_bytes, writable_bytes, low_water_bytes, borrowable_bytes }
    }
}

/// The part of an engine that allocates disk space. Any thread may call it while the engine writes.
pub(crate) trait Allocator: Send + Sync {
    /// Sets the reserve and measures the volume. Does not wait for the writer.
    fn reserve(&self, reserve: Reserve) -> io::Result<LogSpace>;
}
