//! The generator behind `math.random`.

use std::cell::Cell;

/// The 48-bit linear congruential generator of `lrand48`, as in Redis. Its sequence must never change.
#[derive(Debug, Default)]
pub(crate) struct Rand48(Cell<u64>);

const MASK: u64 = (1 << 48) - 1;

impl Rand48 {
    /// Seeds the generator, as `srand48` does.
    pub(crate) fn seed(&self, seed: u32) {
        self.0.set(u64::from(seed) << 16 | 0x330e);
    }

    /// The next number of 31 bits.
    pub(crate) fn next(&self) -> u32 {
        let state = self.0.get().wrapping_mul(0x5_deec_e66d).wrapping_add(0xb) & MASK;
        self.0.set(state);
        (state >> 17) as u32
    }
}
