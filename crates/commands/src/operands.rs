//! Deduplication of the operands of multi-key commands.
//!
//! A request can name one key a million times, and a slow apply stalls everything. Its running time must therefore
//! depend on the distinct data that it names.

use std::collections::BTreeSet;

/// Returns each value once, in order of first occurrence. For operations that repetition does not affect.
pub(crate) fn distinct<'a, T>(values: impl IntoIterator<Item = &'a T>) -> Vec<&'a T> {
    let mut seen = BTreeSet::new();
    // Addresses only identify values; they do not affect the order.
    values.into_iter().filter(|value| seen.insert(std::ptr::from_ref(*value).addr())).collect()
}
