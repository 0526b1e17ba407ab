//! Blocking list commands. Each runs like its non-blocking form, and blocks if it finds no element.

use std::ops::Range;

use quorate_keyspace::{End, Millis};
use quorate_resp::Reply;

use super::moving::move_element;
use super::{ENDS, list_mut};
use crate::args::MultiPop;
use crate::blocking::{BlockType, parse_timeout};
use crate::{Args, Error, EventClass, Write};

/// `BLPOP key [key ...] timeout`
pub(crate) fn blpop(write: &mut Write<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    pop(write, args, End::Head, reply)
}

/// `BRPOP key [key ...] timeout`
pub(crate) fn brpop(write: &mut Write<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    pop(write, args, End::Tail, reply)
}

/// `BLMPOP timeout numkeys key [key ...] LEFT|RIGHT [COUNT count]`
pub(crate) fn blmpop(write: &mut Write<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let MultiPop { keys, end, count } = MultiPop::parse(args, 2, ENDS)?;
    let timeout_millis = parse_timeout(args, 1)?;
    write.declare_blocking(timeout_millis);
    if write.pop_first_list(&args.as_slice()[keys.clone()], end, count, reply)? {
        return Ok(());
    }
    write.check_blocking(&args.as_slice()[keys.clone()])?;
    if !write.block_for_keys(BlockType::List, args, keys, timeout_millis) {
        reply.null_array();
    }
    Ok(())
}

/// `BLMOVE source destination LEFT|RIGHT LEFT|RIGHT timeout`
pub(crate) fn blmove(write: &mut Write<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let (from, to) = (args.choice(3, ENDS)?, args.choice(4, ENDS)?);
    let timeout_millis = parse_timeout(args, 5)?;
    move_or_block(write, args, (from, to), timeout_millis, reply)
}

/// `BRPOPLPUSH source destination timeout`
pub(crate) fn brpoplpush(write: &mut Write<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let timeout_millis = parse_timeout(args, 3)?;
    move_or_block(write, args, (End::Tail, End::Head), timeout_millis, reply)
}

fn pop(write: &mut Write<'_>, args: Args<'_>, end: End, reply: &mut Reply) -> Result<(), Error> {
    let timeout_at = args.len() - 1;
    let timeout_millis = parse_timeout(args, timeout_at)?;
    let keys: Range<usize> = 1..timeout_at;
    write.declare_blocking(timeout_millis);
    for key in &args.as_slice()[keys.clone()] {
        if write.list(key)?.is_some() {
            reply.array(2);
            reply.bulk(key);
            reply.bulk(&write.pop_element(key, end));
            return Ok(());
        }
    }
    write.check_blocking(&args.as_slice()[keys.clone()])?;
    if !write.block_for_keys(BlockType::List, args, keys, timeout_millis) {
        reply.null_array();
    }
    Ok(())
}

fn move_or_block(
    write: &mut Write<'_>,
    args: Args<'_>,
    (from, to): (End, End),
    timeout_millis: i64,
    reply: &mut Reply,
) -> Result<(), Error> {
    write.declare_blocking(timeout_millis);
    if write.list(&args[1])?.is_none() && write.block_for_keys(BlockType::List, args, 1..2, timeout_millis) {
        return Ok(());
    }
    move_element(write, (&args[1], from), (&args[2], to), reply)
}

/// Undoing pops that were not delivered.
impl Write<'_> {
    /// Pushes elements back onto the end that they were popped from, in their original order. If the key now holds
    /// another type, they are dropped, as the overwrite would have dropped them.
    pub(crate) fn put_back_elements(
        &mut self,
        key: &[u8],
        end: End,
        expires: Option<Millis>,
        elements: &[Box<[u8]>],
    ) {
        let is_new = match self.list(key) {
            Ok(list) => list.is_none(),
            Err(_) => return,
        };
        if is_new && self.is_past(expires) {
            return;
        }
        let elements: Vec<&[u8]> = elements.iter().rev().map(|element| &**element).collect();
        self.push_elements(key, &elements, end).expect("the key holds a list or does not exist");
        if is_new && expires.is_some() {
            self.set_expiry(key, expires);
        }
    }

    /// Moves an element back to its source if it is still in the destination. Otherwise the client that removed it owns
    /// it.
    pub(crate) fn move_back(
        &mut self,
        (from, from_end): (&[u8], End),
        (to, to_end): (&[u8], End),
        expires: Option<Millis>,
        element: &[u8],
    ) {
        let is_there = matches!(self.list(from), Ok(Some(list)) if list.position(element).is_some());
        if !is_there || self.list(to).is_err() {
            return;
        }
        let limit = self.list_limit();
        let empty = {
            let mut entry = self.get_mut(from).expect("the list was found");
            let list = list_mut(&mut entry);
            list.remove_equal(element, from_end, 1, limit);
            list.is_empty()
        };
        self.notify(EventClass::List, "lrem", from);
        if empty {
            self.remove_emptied(from);
        }
        self.put_back_elements(to, to_end, expires, &[element.into()]);
    }
}
