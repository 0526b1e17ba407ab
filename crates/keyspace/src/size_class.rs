//! How much room to ask for, so that none is lost to the allocator's rounding.
//!
//! Nodes of maps and trees, and small values, are very many and grow by one item at a time: whatever their
//! capacity leaves of its size class is paid for and never used. The classes are jemalloc's, four to each
//! doubling; another allocator loses a little more.

use crate::blob::UNSHARED_BYTES_MAX;

/// The largest number of items in the size class that holds `len` of them.
pub(crate) fn capacity_for(len: usize, item_bytes: usize) -> usize {
    round_up(len * item_bytes).checked_div(item_bytes).unwrap_or(len)
}

/// What the allocator gives for so many bytes.
pub(crate) fn round_up(bytes: usize) -> usize {
    if bytes <= 16 {
        return bytes.next_multiple_of(8);
    }
    let step = (bytes - 1).ilog2().saturating_sub(2).max(4);
    bytes.next_multiple_of(1 << step)
}

/// Makes room for so many bytes more in a compact value: no more than the allocator gives anyway.
pub(crate) fn reserve(data: &mut Vec<u8>, bytes: usize) {
    if data.capacity() - data.len() < bytes {
        let needed = data.len() + bytes;
        // What is small is kept without any room: see `small`.
        let capacity = if needed <= UNSHARED_BYTES_MAX { needed } else { round_up(needed) };
        data.reserve_exact(capacity - data.len());
    }
}

/// Gives the room of a compact value back where it is much.
pub(crate) fn shrink_excess(data: &mut Vec<u8>) {
    if data.capacity() > 2 * data.len() + 64 {
        data.shrink_to_fit();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn classes_as_jemalloc_has_them() {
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
