//! A cache of recent `PFCOUNT` results, one for each thread, outside the replicated state.
//!
//! A bucket identifies a string's buffer by a weak reference. That keeps the address from being reused, but not the bytes
//! from being freed. `Arc::make_mut`, the only way to change a buffer that has one, moves it to another address.
//!
//! Invariant: a hit is therefore the count of the very same bytes, and no result depends on the cache.

use std::cell::RefCell;
use std::sync::{Arc, Weak};

use crate::Error;

/// The cache has 2^10 buckets. Each keeps at most 64 bytes allocated.
const BUCKET_BITS: u32 = 10;

type Bucket = (Weak<Vec<u8>>, u64);

thread_local! {
    static BUCKETS: RefCell<Vec<Bucket>> = RefCell::new(vec![(Weak::new(), 0); 1 << BUCKET_BITS]);
}

/// Returns the count of a sketch, and calls `count` only if it is not cached.
pub(super) fn remembered(
    buffer: &Arc<Vec<u8>>,
    count: impl FnOnce() -> Result<u64, Error>,
) -> Result<u64, Error> {
    let address = Arc::as_ptr(buffer);
    let index = (address.addr() as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> (u64::BITS - BUCKET_BITS);
    BUCKETS.with_borrow_mut(|buckets| {
        let bucket = &mut buckets[index as usize];
        if bucket.0.as_ptr() != address {
            *bucket = (Arc::downgrade(buffer), count()?);
        }
        Ok(bucket.1)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_count_is_reused_until_the_bytes_change() {
        let mut rng = quorate_keyspace::Rng::from_u64(1);
        let mut buffers: [_; 8] = std::array::from_fn(|_| Arc::new(vec![0]));
        for _ in 0..10_000 {
            let (at, other) = (rng.index(8), rng.index(8));
            match rng.index(3) {
                0 => Arc::make_mut(&mut buffers[at])[0] = rng.next_u64() as u8,
                1 => buffers[at] = Arc::new(vec![rng.next_u64() as u8]),
                _ => buffers[at] = Arc::clone(&buffers[other]),
            }
            let expected = u64::from(buffers[at][0]);
            assert_eq!(remembered(&buffers[at], || Ok(expected)).ok(), Some(expected));
            assert_eq!(remembered(&buffers[at], || Err(Error::Syntax)).ok(), Some(expected));
        }
    }
}
