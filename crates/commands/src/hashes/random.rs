//! `HRANDFIELD`.

use quorate_resp::Reply;

use crate::items::write_name;
use crate::sampling::Sample;
use crate::{Args, Error, Read};

/// `HRANDFIELD key [count [WITHVALUES]]`
pub(crate) fn hrandfield(read: &Read<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    if args.len() == 2 {
        let hash = read.hash(&args[1])?;
        reply.bulk_or_null(hash.map(|hash| hash.random(&mut read.rng()).expect("a hash has fields").0));
        return Ok(());
    }
    let sample = Sample::parse(args, "WITHVALUES")?;
    let Some(hash) = read.hash(&args[1])? else {
        reply.array(0);
        return Ok(());
    };
    let ranks = hash.ranks();
    let at = |rank| ranks.get(rank).expect("a rank is below the number of fields");
    let write = |(field, value): (&[u8], &[u8]), reply: &mut Reply| {
        write_name(field, sample.has_pairs, reply);
        if sample.has_pairs {
            reply.bulk(value);
        }
    };
    sample.reply(read, hash.len(), hash.iter(), at, write, reply)
}
