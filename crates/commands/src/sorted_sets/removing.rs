//! Removing ranges of members.

use std::ops::Range;

use quorate_keyspace::SortedSetValue;
use quorate_resp::Reply;

use super::bounds::{LexRange, ScoreRange};
use crate::args::index_range;
use crate::{Args, Error, Write};

/// `ZREMRANGEBYRANK key start stop`
pub(crate) fn zremrangebyrank(write: &mut Write<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let (first, last) = (args.integer(2)?, args.integer(3)?);
    remove(write, args, |set| index_range(first, last, set.len()), "zremrangebyrank", reply)
}

/// `ZREMRANGEBYSCORE key min max`
pub(crate) fn zremrangebyscore(
    write: &mut Write<'_>,
    args: Args<'_>,
    reply: &mut Reply,
) -> Result<(), Error> {
    let range = ScoreRange::parse(&args[2], &args[3])?;
    remove(write, args, |set| range.ranks(set), "zremrangebyscore", reply)
}

/// `ZREMRANGEBYLEX key min max`
pub(crate) fn zremrangebylex(write: &mut Write<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let range = LexRange::parse(args.at(2), args.at(3))?;
    remove(write, args, |set| range.ranks(set, false), "zremrangebylex", reply)
}

fn remove(
    write: &mut Write<'_>,
    args: Args<'_>,
    ranks: impl FnOnce(&SortedSetValue) -> Range<usize>,
    event: &'static str,
    reply: &mut Reply,
) -> Result<(), Error> {
    let key = &args[1];
    let (ranks, len) = write.sorted_set(key)?.map_or((0..0, 0), |set| (ranks(set), set.len()));
    let removed = ranks.len();
    // Removing all members drops the value as `DEL` does.
    args.charge(if removed < len { removed } else { 0 });
    if removed > 0 {
        write.remove_ranks(key, ranks, event);
    }
    reply.integer(removed as i64);
    Ok(())
}
