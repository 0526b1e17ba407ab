//! Moving an element from one list to another, or within one.

use quorate_keyspace::{End, Place};
use quorate_resp::Reply;

use super::{ENDS, list_mut, pop_event};
use crate::blocking::Popped;
use crate::{Args, Error, EventClass, Write};

/// `LMOVE source destination LEFT|RIGHT LEFT|RIGHT`
pub(crate) fn lmove(write: &mut Write<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let (from, to) = (args.choice(3, ENDS)?, args.choice(4, ENDS)?);
    move_element(write, (&args[1], from), (&args[2], to), reply)
}

/// `RPOPLPUSH source destination`
pub(crate) fn rpoplpush(write: &mut Write<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    move_element(write, (&args[1], End::Tail), (&args[2], End::Head), reply)
}

pub(super) fn move_element(
    write: &mut Write<'_>,
    (source, from): (&[u8], End),
    (destination, to): (&[u8], End),
    reply: &mut Reply,
) -> Result<(), Error> {
    if write.list(source)?.is_none() {
        reply.null();
        return Ok(());
    }
    write.list(destination)?;
    let expires = write.expiry_of(source);
    let element = {
        let mut entry = write.get_mut_at(source, Place::End(from)).expect("the list was found");
        list_mut(&mut entry).pop(from).expect("a list has elements")
    };
    // As in Redis, push to the destination before an emptied source is deleted.
    write.push_elements(destination, &[&element], to)?;
    write.notify(EventClass::List, pop_event(from), source);
    let limit = write.list_limit();
    let empty = {
        let mut entry = write.get_mut(source).expect("the list was found");
        let list = list_mut(&mut entry);
        list.shrink(limit);
        list.is_empty()
    };
    if empty {
        write.remove_emptied(source);
    }
    if write.tracks_delivery() {
        let (source, destination, element) = (source.into(), destination.into(), Box::from(&element[..]));
        write.record_delivery(Popped::Moved { source, from, destination, to, expires, element });
    }
    reply.bulk(&element);
    Ok(())
}
