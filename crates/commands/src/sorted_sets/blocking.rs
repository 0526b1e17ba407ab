//! `BZPOPMIN`, `BZPOPMAX` and `BZMPOP`; see [`crate::blocking`].

use std::ops::Range;

use quorate_keyspace::{Millis, Value};
use quorate_resp::Reply;

use super::popping::{ENDS, End, write_popped};
use super::sorted_set_mut;
use crate::args::MultiPop;
use crate::blocking::{BlockType, parse_timeout};
use crate::{Args, Error, EventClass, Write};

/// `BZPOPMIN key [key ...] timeout`
pub(crate) fn bzpopmin(write: &mut Write<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    pop(write, args, End::Lowest, reply)
}

/// `BZPOPMAX key [key ...] timeout`
pub(crate) fn bzpopmax(write: &mut Write<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    pop(write, args, End::Highest, reply)
}

/// `BZMPOP timeout numkeys key [key ...] MIN | MAX [COUNT count]`
pub(crate) fn bzmpop(write: &mut Write<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let pops = MultiPop::parse(args, 2, ENDS)?;
    let timeout_millis = parse_timeout(args, 1)?;
    write.declare_blocking(timeout_millis);
    if pops.pop_first(write, args, reply)? {
        return Ok(());
    }
    write.check_blocking(&args.as_slice()[pops.keys.clone()])?;
    if !write.block_for_keys(BlockType::SortedSet, args, pops.keys, timeout_millis) {
        reply.null_array();
    }
    Ok(())
}

fn pop(write: &mut Write<'_>, args: Args<'_>, end: End, reply: &mut Reply) -> Result<(), Error> {
    let timeout_at = args.len() - 1;
    let timeout_millis = parse_timeout(args, timeout_at)?;
    let keys: Range<usize> = 1..timeout_at;
    write.declare_blocking(timeout_millis);
    for key in &args.as_slice()[keys.clone()] {
        if let Some(set) = write.sorted_set(key)? {
            let ranks = end.ranks(set, 1);
            reply.array(3);
            reply.bulk(key);
            write_popped(set, ranks.clone(), end, false, reply);
            write.remove_ranks(key, ranks, end.event());
            return Ok(());
        }
    }
    write.check_blocking(&args.as_slice()[keys.clone()])?;
    if !write.block_for_keys(BlockType::SortedSet, args, keys, timeout_millis) {
        reply.null_array();
    }
    Ok(())
}

impl Write<'_> {
    /// Puts undelivered members back. A member that has been added again keeps its new score.
    pub(crate) fn put_back_members(
        &mut self,
        key: &[u8],
        expires: Option<Millis>,
        members: &[(Box<[u8]>, f64)],
    ) {
        let is_new = match self.sorted_set(key) {
            Ok(set) => set.is_none(),
            Err(_) => return,
        };
        if !is_new {
            let (limits, seed) = (self.state.settings.sorted_set_limits(), self.state.keyspace.seed());
            let mut entry = self.get_mut(key).expect("the members were found");
            let set = sorted_set_mut(&mut entry);
            for (member, score) in members {
                if set.score(member).is_none() {
                    set.insert(member, *score, limits, seed);
                }
            }
        } else if self.is_past(expires) {
            return;
        } else {
            let set = self.new_sorted_set(members.iter().map(|(member, score)| (member, *score)));
            self.set(key, Value::sorted_set(set), expires);
        }
        self.notify(EventClass::SortedSet, "zadd", key);
    }
}
