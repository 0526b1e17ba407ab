//! Uniform random sampling by rank, for `HRANDFIELD`, `SRANDMEMBER` and `ZRANDMEMBER`.
//!
//! The result depends only on the random number generator, and is uniform for every count and encoding.

use std::collections::BTreeSet;

use quorate_keyspace::Rng;
use quorate_resp::Reply;

use crate::items::write_header;
use crate::{Args, Error, Read};

/// The largest sample with replacement: as many elements as a request may have arguments.
const PICKS_MAX: u64 = 1024 * 1024;

/// A requested sample.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Sample {
    /// The number of elements. If it is negative, they are drawn with replacement.
    pub(crate) count: i64,
    /// Whether each element comes with its value or score.
    pub(crate) has_pairs: bool,
}

impl Sample {
    /// Parses `count [option]` after the key. The option requests pairs.
    pub(crate) fn parse(args: Args<'_>, option: &str) -> Result<Sample, Error> {
        let (count, has_pairs) = (args.negatable_integer(2)?, args.len() > 3);
        if args.len() > 4 || has_pairs && !args.is(3, option) {
            return Err(Error::Syntax);
        }
        if has_pairs && count.unsigned_abs() > i64::MAX as u64 / 2 {
            return Err(Error::OutOfRange);
        }
        Ok(Sample { count, has_pairs })
    }

    /// Replies with a sample of `len` elements. `all` iterates over them, and `at` finds one by rank.
    ///
    /// With replacement, the count and the reply size are limited, because the stored data bounds neither.
    pub(crate) fn reply<T>(
        self,
        read: &Read<'_>,
        len: usize,
        all: impl Iterator<Item = T>,
        at: impl Fn(usize) -> T,
        write: impl Fn(T, &mut Reply),
        reply: &mut Reply,
    ) -> Result<(), Error> {
        let (mut rng, picks) = (read.rng(), self.count.unsigned_abs());
        if self.count >= 0 {
            let count = usize::try_from(picks).unwrap_or(usize::MAX).min(len);
            write_header(count, self.has_pairs, reply);
            without_replacement(len, count, &mut rng, all, at, |element| write(element, reply));
            return Ok(());
        }
        if picks > PICKS_MAX {
            return Err(Error::OutOfRange);
        }
        let (start, reply_bytes_max) = (reply.len(), read.state.settings.proto_max_bulk_len());
        write_header(picks as usize, self.has_pairs, reply);
        for _ in 0..picks {
            write(at(rng.index(len)), reply);
            if reply.len() - start > reply_bytes_max {
                reply.truncate(start);
                return Err(Error::OutOfRange);
            }
        }
        Ok(())
    }
}

/// Calls `take` with `count` distinct elements out of `len`.
fn without_replacement<T>(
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
fn distinct_ranks(len: u64, count: u64, rng: &mut Rng) -> BTreeSet<u64> {
    let mut ranks = BTreeSet::new();
    for top in len - count..len {
        let drawn = rng.below(top + 1);
        if !ranks.insert(drawn) {
            ranks.insert(top);
        }
    }
    ranks
}
