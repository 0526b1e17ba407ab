//! `ZPOPMIN`, `ZPOPMAX` and `ZMPOP`.

use std::ops::Range;

use quorate_keyspace::SortedSetValue;
use quorate_resp::{Protocol, Reply};

use crate::args::MultiPop;
use crate::{Args, Error, Write};

/// Which end of a sorted set to take from.
#[derive(Debug, Clone, Copy)]
pub(crate) enum End {
    Lowest,
    Highest,
}

/// The keywords for the ends of a sorted set.
pub(super) const ENDS: &[(&str, End)] = &[("MIN", End::Lowest), ("MAX", End::Highest)];

/// `ZPOPMIN key [count]`
pub(crate) fn zpopmin(write: &mut Write<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    pop(write, args, End::Lowest, reply)
}

/// `ZPOPMAX key [count]`
pub(crate) fn zpopmax(write: &mut Write<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    pop(write, args, End::Highest, reply)
}

/// `ZMPOP numkeys key [key ...] MIN | MAX [COUNT count]`
pub(crate) fn zmpop(write: &mut Write<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let pops = MultiPop::parse(args, 1, ENDS)?;
    if !pops.pop_first(write, args, reply)? {
        reply.null_array();
    }
    Ok(())
}

impl MultiPop<End> {
    /// Pops from the first existing sorted set. Returns `false` if there is none.
    pub(super) fn pop_first(
        &self,
        write: &mut Write<'_>,
        args: Args<'_>,
        reply: &mut Reply,
    ) -> Result<bool, Error> {
        for key in &args.as_slice()[self.keys.clone()] {
            if let Some(set) = write.sorted_set(key)? {
                let ranks = self.end.ranks(set, self.count);
                write.check_pop(key, ranks.len(), set.len())?;
                reply.array(2);
                reply.bulk(key);
                reply.array(ranks.len());
                write_popped(set, ranks.clone(), self.end, true, reply);
                write.remove_ranks(key, ranks, self.end.event());
                return Ok(true);
            }
        }
        Ok(false)
    }
}

fn pop(write: &mut Write<'_>, args: Args<'_>, end: End, reply: &mut Reply) -> Result<(), Error> {
    if args.len() > 3 {
        return Err(Error::Syntax);
    }
    let count = args.get(2).map(|_| args.positive(2)).transpose()?;
    let key = &args[1];
    let Some(set) = write.sorted_set(key)? else {
        reply.array(0);
        return Ok(());
    };
    let ranks = end.ranks(set, count.unwrap_or(1));
    write.check_pop(key, ranks.len(), set.len())?;
    // With a count, RESP3 nests each pair.
    let pairs = count.is_some() && reply.protocol() == Protocol::Resp3;
    reply.array(if pairs { ranks.len() } else { 2 * ranks.len() });
    write_popped(set, ranks.clone(), end, pairs, reply);
    if !ranks.is_empty() {
        write.remove_ranks(key, ranks, end.event());
    }
    Ok(())
}

impl End {
    /// The ranks of the first `count` members from this end.
    pub(crate) fn ranks(self, set: &SortedSetValue, count: usize) -> Range<usize> {
        let count = count.min(set.len());
        match self {
            End::Lowest => 0..count,
            End::Highest => set.len() - count..set.len(),
        }
    }

    /// The keyspace event of taking from this end.
    pub(crate) fn event(self) -> &'static str {
        match self {
            End::Lowest => "zpopmin",
            End::Highest => "zpopmax",
        }
    }
}

/// Writes members in the order in which they are taken, as pairs or one after the other.
pub(super) fn write_popped(
    set: &SortedSetValue,
    ranks: Range<usize>,
    end: End,
    pairs: bool,
    reply: &mut Reply,
) {
    let mut one = |(member, score): (&[u8], f64)| {
        if pairs {
            reply.array(2);
        }
        reply.bulk(member);
        reply.double(score);
    };
    match end {
        End::Lowest => set.range(ranks).for_each(&mut one),
        End::Highest => set.range_backwards(ranks).for_each(&mut one),
    }
}
