//! Random ranges. They reduce by modulo, not with `rand`, so that a seed means the same run in every version.

use rand_xoshiro::rand_core::Rng;

pub(crate) trait Draw: Rng {
    /// Returns a number below `end`, which must be positive.
    fn below(&mut self, end: u64) -> u64 {
        self.next_u64() % end
    }

    /// Returns an index into a list that is not empty.
    fn index(&mut self, len: usize) -> usize {
        self.below(len as u64) as usize
    }

    /// Returns a number in `from..to`.
    fn between(&mut self, from: u64, to: u64) -> u64 {
        from + self.below(to - from)
    }
}

impl<R: Rng> Draw for R {}
