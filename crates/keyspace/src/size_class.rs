//! Allocator size classes, for choosing capacities that lose nothing to rounding.
//!
//! Map nodes, tree nodes and small values are numerous and grow by one item at a time, so unused bytes in their size
//! class add up. The classes are jemalloc's, four per doubling; other allocators waste a little more.

use crate::blob::UNSHARED_BYTES_MAX;

/// The largest number of items in the size class that holds `len` of them.
pub(crate) fn capacity_for(len: usize, item_bytes: usize) -> usize {
    round_up(len * item_bytes).checked_div(item_bytes).unwrap_or(len)
}

/// Returns the size that the allocator rounds this request up to.
pub(crate) fn round_up(bytes: usize) -> usize {
    if bytes <= 16 {
        return bytes.next_multiple_of(8);
    }
    let step = (bytes - 1).ilog2().saturating_sub(2).max(4);
    bytes.next_multiple_of(1 << step)
}

/// Reserves `bytes` more in a packed value, growing at most to the next size class.
pub(crate) fn reserve(data: &mut Vec<u8>, bytes: usize) {
    if data.capacity() - data.len() < bytes {
        let needed = data.len() + bytes;
        // Small values are stored without spare capacity: see `small`.
        let capacity = if needed <= UNSHARED_BYTES_MAX { needed } else { round_up(needed) };
        data.reserve_exact(capacity - data.len());
    }
}

/// Releases the spare capacity of a packed value, which is not accounted. One size class of it may stay, so that a value
/// that grows and shrinks in turn is not moved each time.
pub(crate) fn shrink_excess(data: &mut Vec<u8>) {
    let class = round_up(data.len());
    if data.capacity() > round_up(class + 1) {
        data.shrink_to(class);
    }
}

/// Reserves one more item in a node of a map or tree, growing at most to the next size class.
pub(crate) fn grow_node<T>(items: &mut Vec<T>) {
    let len = items.len();
    if len == items.capacity() {
        items.reserve_exact(capacity_for(len + 1, size_of::<T>()) - len);
    }
}

/// Releases the spare capacity of a node that is well under half full.
pub(crate) fn shrink_node<T>(items: &mut Vec<T>) {
    if items.capacity() > 2 * items.len() + 4 {
        items.shrink_to_fit();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn size_classes_match_jemalloc() {
        for (bytes, class) in [
            (0, 0),
            (1, 8),
            (9, 16),
            (17, 32),
            (113, 128),
            (128, 128),
            (129, 160),
            (161, 192),
            (257, 320),
            (513, 640),
            (2049, 2560),
            (3073, 3584),
            (4097, 5120),
        ] {
            assert_eq!(round_up(bytes), class, "{bytes}");
        }
        assert_eq!((capacity_for(1, 80), capacity_for(45, 80), capacity_for(3, 0)), (1, 51, 3));
    }
}
