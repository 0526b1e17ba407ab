//! `SCAN` cursors: positions in hash order, encoded as numbers.
//!
//! ```text
//! long:    the first 48 bits of the next hash                        up to 2^48
//! short:   1, then the first k bits of the next hash                 below 2^(k + 1), k = 20 at most
//! ```
//!
//! Some clients store cursors in 32 bits, or in a Lua number that prints 14 digits. A short cursor therefore has only
//! about log2(len) bits, and pairs that share them are visited in one call. The leading 1 encodes the number of bits,
//! because the map may grow or shrink between calls.
//!
//! A cursor depends only on the contents and the seed. Each one is past the previous one, so a scan terminates. Short
//! mode also accepts long cursors, except those below 2^21. These cover the first 2^-27 of the hash space, where a scan
//! that has visited anything is very unlikely to be.

/// The hash bits in a long cursor. Few enough for clients that store numbers as doubles.
pub(super) const LONG_BITS: u32 = 48;
/// The most hash bits in a short cursor. In a map of 100 million pairs, about a hundred share each prefix.
const SHORT_BITS_MAX: u32 = 20;
/// Short cursors are below this.
const SHORT_END: u64 = 1 << (SHORT_BITS_MAX + 1);
/// A call that has visited this many pairs beyond its count ends at a long cursor. That takes tens of billions of
/// pairs, or non-random hashes.
const SURPLUS_MAX: usize = 1 << 14;

/// The cursor format that a scan returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CursorFormat {
    /// 48 bits. All versions understand it.
    Long,
    /// Below twice the number of pairs, rounded up to a power of two. Long cursors are also accepted as input.
    Short,
}

impl CursorFormat {
    /// Returns the lowest hash that is still to be visited, or `None` for a cursor out of range.
    pub(super) fn position(self, cursor: u64) -> Option<u64> {
        match self {
            CursorFormat::Short if cursor < SHORT_END => {
                // Shift the leading 1 out. A cursor of 1 has no hash bits and means the start, like 0.
                let bits = cursor.checked_ilog2().unwrap_or(0);
                Some(cursor.checked_shl(u64::BITS - bits).unwrap_or(0))
            }
            CursorFormat::Long | CursorFormat::Short if cursor >> LONG_BITS != 0 => None,
            CursorFormat::Long | CursorFormat::Short => Some(cursor << (u64::BITS - LONG_BITS)),
        }
    }

    /// Returns the cursor between two adjacent hashes in a map of `len` pairs, if a call may end there. `surplus` is
    /// the number of pairs visited beyond the requested count.
    pub(super) fn between(self, last: u64, next: u64, len: usize, surplus: usize) -> Option<u64> {
        let prefix = |bits: u32| {
            let prefix = next >> (u64::BITS - bits);
            (prefix != last >> (u64::BITS - bits)).then_some(prefix)
        };
        if self == CursorFormat::Long {
            return prefix(LONG_BITS);
        }
        let bits = len.next_power_of_two().ilog2().clamp(1, SHORT_BITS_MAX);
        let short = prefix(bits).map(|prefix| 1 << bits | prefix);
        short.or_else(|| prefix(LONG_BITS).filter(|long| surplus >= SURPLUS_MAX && *long >= SHORT_END))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cursors_decode_to_their_position() {
        let hash = 0xabcd_ef01_2345_6789;
        for (cursors, len, cursor, position) in [
            (CursorFormat::Long, 1000, 0xabcd_ef01_2345, 0xabcd_ef01_2345_0000),
            (CursorFormat::Short, 2, 0b11, 1 << 63),
            (CursorFormat::Short, 16, 0x1a, 0xa000_0000_0000_0000),
            (CursorFormat::Short, 17, 0b11_0101, 0b1010_1000 << 56),
            (CursorFormat::Short, 1 << 20, 0x1a_bcde, 0xabcd_e000_0000_0000),
            (CursorFormat::Short, 1 << 40, 0x1a_bcde, 0xabcd_e000_0000_0000),
        ] {
            assert_eq!(cursors.between(1, hash, len, 0), Some(cursor), "{cursors:?} {len}");
            assert_eq!(cursors.position(cursor), Some(position), "{cursors:?} {len}");
        }
        // A cursor from an older version.
        assert_eq!(CursorFormat::Short.position(0xabcd_ef01_2345), Some(0xabcd_ef01_2345_0000));
        // Cursors that no scan returns.
        for (cursor, position) in [(1, Some(0)), (2, Some(0)), (1 << LONG_BITS, None), (u64::MAX, None)] {
            assert_eq!(CursorFormat::Short.position(cursor), position, "{cursor}");
        }
    }

    #[test]
    fn a_shared_prefix_is_split_only_after_a_large_surplus() {
        let (last, next) = (0xabcd_ef01_2345_6789, 0xabcd_ef01_2346_6789);
        assert_eq!(CursorFormat::Short.between(last, next, 1000, 0), None);
        assert_eq!(CursorFormat::Short.between(last, next, 1000, SURPLUS_MAX), Some(0xabcd_ef01_2346));
        assert_eq!(CursorFormat::Short.between(last, last + 1, 1000, SURPLUS_MAX), None);
        assert_eq!(
            CursorFormat::Short.between(0, 1 << 20, 1000, SURPLUS_MAX),
            None,
            "it would be taken for a short one"
        );
    }
}
