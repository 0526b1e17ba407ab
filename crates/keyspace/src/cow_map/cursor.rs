//! Where a walk over a map goes on: positions in hash order, as numbers that clients keep.
//!
//! ```text
//! long:    the first 48 bits of the next hash                        up to 2^48
//! short:   1, then the first k bits of the next hash                 below 2^(k + 1), k = 20 at most
//! ```
//!
//! Clients keep cursors in 32 bits, or as a number of Lua that shows 14 digits. So a short one has only as many bits of
//! the hash as tell about as many pairs apart as there are, and those that share them are visited in one call. It says by
//! itself how many bits it has: a map may grow or shrink between two calls.
//!
//! Invariants: a cursor is a function of contents and seed; each is beyond the one before, so a walk ends; code that
//! understands short cursors understands long ones too, but for those below 2^21. These stand for the first 2^-27 of all
//! hashes, where a walk that has visited anything hardly ever is.

/// Bits of hash in a long cursor. Few enough for clients that keep numbers as doubles.
pub(super) const LONG_BITS: u32 = 48;
/// Most bits of hash in a short cursor: in a map of 100 million pairs some hundred share them.
const SHORT_BITS_MAX: u32 = 20;
/// Short cursors are below this.
const SHORT_END: u64 = 1 << (SHORT_BITS_MAX + 1);
/// With more pairs than this beyond its share a call ends at a long cursor. It takes tens of billions of pairs, or hashes
/// that are not random.
const SURPLUS_MAX: usize = 1 << 14;

/// Which cursors a walk over a map gives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CursorFormat {
    /// 48 bits, as all programs understand them.
    Long,
    /// Below twice the number of pairs, rounded up to a power of two. Long ones are understood as well.
    Short,
}

impl CursorFormat {
    /// The least hash that is still to be visited; nothing if there is none.
    pub(super) fn position(self, cursor: u64) -> Option<u64> {
        match self {
            CursorFormat::Short if cursor < SHORT_END => {
                // The mark goes out at the left. Without any bit behind it, it stands for the beginning, as 0 does.
                let bits = cursor.checked_ilog2().unwrap_or(0);
                Some(cursor.checked_shl(u64::BITS - bits).unwrap_or(0))
            }
            CursorFormat::Long | CursorFormat::Short if cursor >> LONG_BITS != 0 => None,
            CursorFormat::Long | CursorFormat::Short => Some(cursor << (u64::BITS - LONG_BITS)),
        }
    }

    /// The cursor between two neighbours of a map of `len` pairs, if a call may end there. `surplus` pairs were visited
    /// that nobody has asked for.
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
        // What older programs gave.
        assert_eq!(CursorFormat::Short.position(0xabcd_ef01_2345), Some(0xabcd_ef01_2345_0000));
        // What nobody gave.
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
