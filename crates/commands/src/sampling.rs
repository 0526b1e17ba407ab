//! Uniform random sampling by rank, for `HRANDFIELD`, `SRANDMEMBER` and `ZRANDMEMBER`.
//!
//! The result depends only on the random number generator, and is uniform for every count and encoding.

use std::collections::BTreeSet;

use quorate_keyspace::Rng;
use quorate_resp::Reply;

use crate::Error;

/// The largest sample with replacement: as many elements as a request may have arguments.
pub(crate) const PICKS_MAX: u64 = 1024 * 1024;

/// Samples `count` of `len` elements with replacement. Calls `begin` with the count, then `write` with each rank.
///
/// The count and the reply size are limited, because the stored data bounds neither.
pub(crate) fn with_replacement(
    len: usize,
    count: u64,
    rng: &mut Rng,
    (reply, reply_bytes_max): (&mut Reply, usize),
    begin: impl FnOnce(usize, &mut Reply),
    mut write: impl FnMut(usize, &mut Reply),
) -> Result<(), Error> {
    if count > PICKS_MAX {
        return Err(Error::OutOfRange);
    }
    let start = reply.len();
    begin(count as usize, reply);
    for _ in 0..count {
        write(rng.index(len), reply);
        if reply.len() - start > reply_bytes_max {
            reply.truncate(start);
            return Err(Error::OutOfRange);
        }
    }
    Ok(())
}

/// Calls `take` with `count` distinct elements out of `len`. `all` iterates over them, and `at` finds one by rank.
pub(crate) fn without_replacement<T>(
    len: usize,
    count: usize,
    rng: &mut Rng,
    all: impl Iterator<Item = T>,
    at: impl Fn(usize) -> T,
    mut take: impl FnMut(T),
) {
    if count < len / 3 {
        for rank in distinct_ranks(len as u64, count as u64, rng) {
            take(at(rank as usize));
        }
        return;
    }
    // Selection sampling (Knuth, TAOCP 2, 3.4.2, algorithm S): one pass, each element taken with the probability
    // of those wanted among those left.
    let mut wanted = count as u64;
    for (passed, element) in all.enumerate() {
        if wanted == 0 {
            break;
        }
        let left = (len - passed) as u64;
        if wanted == left || rng.below(left) < wanted {
            take(element);
            wanted -= 1;
        }
    }
}

/// Draws `count` distinct numbers below `len` with Floyd's algorithm, which needs no retries.
pub(crate) fn distinct_ranks(len: u64, count: u64, rng: &mut Rng) -> BTreeSet<u64> {
    let mut ranks = BTreeSet::new();
    for top in len - count..len {
        let drawn = rng.below(top + 1);
        if !ranks.insert(drawn) {
            ranks.insert(top);
        }
    }
    ranks
}
