//! Random choices from the keyspace's [`Rng`], whose sequence never changes, so that a seed always replays.

use quorate_keyspace::Rng;

/// Returns the generator for one `round` of the run with `seed`.
pub fn seeded(seed: u64, round: u64) -> Rng {
    Rng::new((u128::from(round) << 64 | u128::from(seed)).to_le_bytes())
}

/// Random choices.
pub trait Draw {
    /// Returns true in `percent` of a hundred cases.
    fn percent(&mut self, percent: usize) -> bool;
    /// Returns one of `items`, which must not be empty.
    fn pick<'a, T>(&mut self, items: &'a [T]) -> &'a T;
    /// Shuffles `items`.
    fn shuffle<T>(&mut self, items: &mut [T]);
}

impl Draw for Rng {
    fn percent(&mut self, percent: usize) -> bool {
        self.index(100) < percent
    }

    fn pick<'a, T>(&mut self, items: &'a [T]) -> &'a T {
        &items[self.index(items.len())]
    }

    fn shuffle<T>(&mut self, items: &mut [T]) {
        (1..items.len()).rev().for_each(|i| items.swap(i, self.index(i + 1)));
    }
}
