//! Replacing and removing elements anywhere in a list.

use std::ops::Range;

use quorate_keyspace::{End, Item, ListValue, Place, Value};
use quorate_resp::Reply;

use super::{index, items_from, list_mut};
use crate::args::index_range;
use crate::{Args, Error, EventClass, Write};

/// `LSET key index element`
pub(crate) fn lset(write: &mut Write<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let (key, element) = (&args[1], &args[3]);
    let list = write.list(key)?.ok_or(Error::NoSuchKey)?;
    let index = index(args.integer(2)?, list.len()).ok_or(Error::IndexOutOfRange)?;
    let limit = write.list_limit();
    {
        let mut entry = write.get_mut_at(key, Place::Index(index)).expect("the list was found");
        let list = list_mut(&mut entry);
        list.convert_for(&[element], limit);
        list.replace(index, element, limit);
    }
    write.notify(EventClass::List, "lset", key);
    reply.ok();
    Ok(())
}

/// `LREM key count element`
pub(crate) fn lrem(write: &mut Write<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let count = args.negatable_integer(2)?;
    let (key, element) = (&args[1], &args[3]);
    let limit = write.list_limit();
    let from = if count < 0 { End::Tail } else { End::Head };
    let max = match usize::try_from(count.unsigned_abs()) {
        Ok(0) | Err(_) => usize::MAX,
        Ok(max) => max,
    };
    if !write.list(key)?.is_some_and(|list| has_match(list, args, from, max)) {
        reply.integer(0);
        return Ok(());
    }
    let (removed, empty) = {
        let mut entry =
            write.get_mut_at(key, Place::Matches { element, from, max }).expect("the list was found");
        let list = list_mut(&mut entry);
        (list.remove_equal(element, from, max, limit), list.is_empty())
    };
    write.notify(EventClass::List, "lrem", key);
    if empty {
        write.remove_emptied(key);
    }
    reply.count(removed);
    Ok(())
}

/// Whether an `LREM` has anything to remove. A script is charged for the elements up to the last match that it removes.
fn has_match(list: &ListValue, args: Args<'_>, from: End, max: usize) -> bool {
    let wanted = Item::new(&args[3]);
    let mut distances = items_from(list, from).zip(1..).filter(|(item, _)| *item == wanted).map(|(_, at)| at);
    let first = distances.next();
    if args.is_from_script() {
        let last = if first.is_some() && max < list.len() {
            first.into_iter().chain(distances).nth(max - 1)
        } else {
            None
        };
        args.charge_search(last.unwrap_or(list.len()), list, &args[3]);
    }
    first.is_some()
}

/// `LTRIM key start stop`
pub(crate) fn ltrim(write: &mut Write<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let (start, last) = (args.integer(2)?, args.integer(3)?);
    let key = &args[1];
    let Some(list) = write.list(key)? else {
        reply.ok();
        return Ok(());
    };
    let len = list.len();
    let Range { start, end } = index_range(start, last, len);
    let limit = write.list_limit();
    // Trimming everything deletes the key. Trimming nothing still counts as a change, as in Redis.
    if start < end {
        args.charge_bulk(len - (end - start));
        let place = Place::End(if start > 0 { End::Head } else { End::Tail });
        let mut entry = write.get_mut_at(key, place).expect("the list was found");
        for (start, end) in [(end, len), (0, start)] {
            let removed = list_mut(&mut entry).remove_range(start, end, limit);
            removed.into_iter().for_each(|removed| entry.discard(Value::list(removed)));
        }
    }
    write.notify(EventClass::List, "ltrim", key);
    if start == end {
        write.remove_emptied(key);
    }
    reply.ok();
    Ok(())
}
