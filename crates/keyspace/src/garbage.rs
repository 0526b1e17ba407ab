//! What a database has removed and somebody else is to free.
//!
//! For: keeping apply from waiting while large values are freed. Leaves to others: the freeing.
//! Invariant: what waits here is little but for one value, or together with what is stored hardly more than what was stored
//! when garbage was last taken. The account of memory, by which data is evicted, knows nothing of garbage; without a bound one entry could make
//! and remove any number of large values while all of them stay allocated.
//! Called by: whatever removes, at apply.

use crate::keyspace::Garbage;

/// Bytes of garbage that may wait whatever is stored, and by which it may exceed what was stored when it was last taken.
const SURPLUS_BYTES_MAX: usize = 64 * 1024 * 1024;

#[derive(Debug, Default)]
pub(crate) struct GarbageBin {
    items: Vec<Garbage>,
    bytes: usize,
    /// What was stored when garbage was last taken.
    before_bytes: usize,
}

impl GarbageBin {
    /// Keeps something of this size beside so many bytes that are still stored. Where there is no room it is freed here
    /// and now.
    pub(crate) fn keep(&mut self, stored_bytes: usize, bytes: usize, garbage: impl FnOnce() -> Garbage) {
        let is_small = self.bytes <= SURPLUS_BYTES_MAX;
        if is_small || stored_bytes + self.bytes + bytes <= self.before_bytes + SURPLUS_BYTES_MAX {
            self.bytes += bytes;
            self.items.push(garbage());
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Empties it, with so many bytes stored now.
    pub(crate) fn take(&mut self, stored_bytes: usize, into: &mut Vec<Garbage>) {
        into.append(&mut self.items);
        (self.bytes, self.before_bytes) = (0, stored_bytes);
    }
}
