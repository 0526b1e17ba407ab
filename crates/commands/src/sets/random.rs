//! `SRANDMEMBER` and `SPOP`.

use quorate_keyspace::{Item, Place, Scope, SetValue};
use quorate_resp::Reply;

use super::reading::write_set;
use super::set_mut;
use crate::items::write_item;
use crate::sampling::Sample;
use crate::{Args, Error, EventClass, Read, Write};

/// `SRANDMEMBER key [count]`
pub(crate) fn srandmember(read: &Read<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    if args.len() > 3 {
        return Err(Error::Syntax);
    }
    if args.len() == 2 {
        match read.set(&args[1])? {
            Some(set) => write_item(member_at(set, read.rng().index(set.len())), reply),
            None => reply.null(),
        }
        return Ok(());
    }
    let sample = Sample { count: args.negatable_integer(2)?, has_pairs: false };
    let Some(set) = read.set(&args[1])? else {
        reply.array(0);
        return Ok(());
    };
    sample.reply(read, set.len(), set.iter(), |rank| member_at(set, rank), write_item, reply)
}

/// `SPOP key [count]`
pub(crate) fn spop(write: &mut Write<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    if args.len() > 3 {
        return Err(Error::Syntax);
    }
    let key = &args[1];
    if args.len() == 3 {
        return pop_many(write, args, reply);
    }
    let Some(len) = write.set_at(key)?.map(SetValue::len) else {
        reply.null();
        return Ok(());
    };
    let rank = write.rng.index(len);
    let member = {
        let mut entry = write.get_mut_within(key, Scope::Ranks(rank..rank + 1)).expect("the set was found");
        set_mut(&mut entry).take_nth(rank).expect("a rank is below the number of members")
    };
    write.notify(EventClass::Set, "spop", key);
    if len == 1 {
        write.remove_emptied(key);
    }
    reply.bulk(&member);
    Ok(())
}

/// `SPOP key count`
fn pop_many(write: &mut Write<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let key = &args[1];
    let count = args.positive(2)?;
    let Some(set) = write.set_at(key)? else {
        reply.set(0);
        return Ok(());
    };
    let len = set.len();
    write.check_pop(key, count, len)?;
    if count >= len {
        write_set(set, reply);
        write.notify(EventClass::Set, "spop", key);
        write.remove_emptied(key);
        return Ok(());
    }
    reply.set(count);
    if count == 0 {
        return Ok(());
    }
    let mut rng = write.rng.clone();
    {
        let mut entry = write.get_mut_at(key, Place::Random(count)).expect("the set was found");
        let set = set_mut(&mut entry);
        for left in (len - count + 1..=len).rev() {
            let member = set.take_nth(rng.index(left)).expect("a rank is below the number of members");
            reply.bulk(&member);
        }
    }
    *write.rng = rng;
    write.notify(EventClass::Set, "spop", key);
    Ok(())
}

fn member_at(set: &SetValue, rank: usize) -> Item<'_> {
    set.nth(rank).expect("a rank is below the number of members")
}
