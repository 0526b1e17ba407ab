//! Lazy freeing: removed values wait here for another thread to free them, so that apply does not stall.
//!
//! Memory accounting and eviction ignore garbage, so it needs its own bound: one entry could otherwise create and
//! remove any number of large values and keep them all allocated. A value is accepted if the bin is small, or if
//! garbage and stored data together barely exceed what was stored when the bin was last emptied.

use crate::Value;
use crate::keyspace::Garbage;

/// The garbage that is always allowed, and the allowed excess over the size stored when the bin was last emptied.
const SURPLUS_BYTES_MAX: usize = 64 * 1024 * 1024;
/// jemalloc returns the pages of a longer string to the OS at once, so no write could reuse them.
const REUSABLE_STRING_BYTES_MAX: usize = 8 * 1024 * 1024;

#[derive(Debug, Default)]
pub(crate) struct GarbageBin {
    items: Vec<Garbage>,
    bytes: usize,
    /// The stored size when the bin was last emptied.
    before_bytes: usize,
}

impl GarbageBin {
    /// Keeps a reference to a value that is slow to free, given the size still stored.
    ///
    /// A string is left to the caller if as much has been stored since the bin was last emptied. Each of many
    /// overwrites then reuses the pages of the last one without page faults, whereas a mass deletion stalls nothing.
    pub(crate) fn keep_value(&mut self, stored_bytes: usize, value: &Value) {
        let bytes = value.heap_bytes();
        let is_reusable = matches!(value, Value::String(_)) && bytes <= REUSABLE_STRING_BYTES_MAX;
        let is_replaced = stored_bytes + self.bytes >= self.before_bytes;
        if !(is_reusable && is_replaced) {
            self.keep(stored_bytes, bytes, || Garbage::Value(value.clone()));
        }
    }

    /// Defers freeing `bytes` of garbage, given the size still stored. If the bound forbids that, it is freed at once.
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

    /// Empties the bin, and remembers the size now stored.
    pub(crate) fn take(&mut self, stored_bytes: usize, into: &mut Vec<Garbage>) {
        into.append(&mut self.items);
        (self.bytes, self.before_bytes) = (0, stored_bytes);
    }
}
