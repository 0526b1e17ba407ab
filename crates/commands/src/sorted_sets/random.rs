//! `ZRANDMEMBER`.

use quorate_keyspace::SortedSetValue;
use quorate_resp::Reply;

use super::output;
use crate::sampling::Sample;
use crate::{Args, Error, Read};

/// `ZRANDMEMBER key [count [WITHSCORES]]`
pub(crate) fn zrandmember(read: &Read<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    if args.len() == 2 {
        let set = read.sorted_set(&args[1])?;
        reply.bulk_or_null(set.map(|set| member_at(set, read.rng().index(set.len())).0));
        return Ok(());
    }
    let sample = Sample::parse(args, "WITHSCORES")?;
    let Some(set) = read.sorted_set(&args[1])? else {
        reply.array(0);
        return Ok(());
    };
    let write = |(member, score): (&[u8], f64), reply: &mut Reply| {
        output::one(member, score, sample.has_pairs, reply)
    };
    sample.reply(read, set.len(), set.iter(), |rank| member_at(set, rank), write, reply)
}

fn member_at(set: &SortedSetValue, rank: usize) -> (&[u8], f64) {
    set.get(rank).expect("a rank is below the number of members")
}
