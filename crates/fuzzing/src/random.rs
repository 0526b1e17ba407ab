//! Random choices for generated inputs. They reduce by modulo, not with `rand`, so that a seed always replays.

use rand_xoshiro::rand_core::Rng;

/// Random choices from any generator.
pub trait Draw: Rng {
    /// Returns a number below `end`, or 0 if `end` is 0.
    fn below(&mut self, end: usize) -> usize {
        (self.next_u64() % end.max(1) as u64) as usize
    }

    /// Returns one of `items`, which must not be empty.
    fn pick<'a, T>(&mut self, items: &'a [T]) -> &'a T {
        &items[self.below(items.len())]
    }
}

impl<R: Rng> Draw for R {}
