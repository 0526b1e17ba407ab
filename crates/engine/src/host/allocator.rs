//! The interface to the process's allocator. Without one, a node neither compacts nor purges memory.

/// The operations of an allocator that keeps objects of one size together, and fills its oldest pages first.
#[derive(Debug, Clone, Copy)]
pub struct Allocator {
    /// Reads its statistics.
    pub stats: fn() -> Option<ProcessMemory>,
    /// Returns all unused pages to the system now.
    pub release: fn(),
    /// Makes this thread allocate from the arena that holds the data. Cheap after the first call.
    pub use_data_arena: fn(),
    /// Enables or disables this thread's cache of freed objects.
    pub set_thread_cache: fn(bool),
}

/// The allocator's statistics for the whole process, in bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ProcessMemory {
    /// In live allocations.
    pub allocated_bytes: u64,
    /// In pages that hold at least one allocation.
    pub active_bytes: u64,
    /// In physical memory, as far as the allocator knows.
    pub resident_bytes: u64,
}

impl ProcessMemory {
    /// The free bytes in partly used pages. Only compaction returns them to the system.
    pub(crate) fn fragmented_bytes(self) -> u64 {
        self.active_bytes.saturating_sub(self.allocated_bytes)
    }
}
