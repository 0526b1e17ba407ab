//! `LPOP`, `RPOP` and `LMPOP`.

use quorate_keyspace::{Blob, End, ListValue, Place, Value};
use quorate_resp::Reply;

use super::{ENDS, list_mut, pop_event};
use crate::args::MultiPop;
use crate::blocking::{PENDING_ELEMENTS_MAX, Popped};
use crate::items::{item_bytes, write_item};
use crate::{Args, Error, EventClass, Write};

/// `LPOP key [count]`
pub(crate) fn lpop(write: &mut Write<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    pop(write, args, End::Head, "lpop", reply)
}

/// `RPOP key [count]`
pub(crate) fn rpop(write: &mut Write<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    pop(write, args, End::Tail, "rpop", reply)
}

/// `LMPOP numkeys key [key ...] LEFT|RIGHT [COUNT count]`
pub(crate) fn lmpop(write: &mut Write<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let pops = MultiPop::parse(args, 1, ENDS)?;
    if !write.pop_first_list(&args.as_slice()[pops.keys], pops.end, pops.count, reply)? {
        reply.null_array();
    }
    Ok(())
}

fn pop(
    write: &mut Write<'_>,
    args: Args<'_>,
    end: End,
    name: &'static str,
    reply: &mut Reply,
) -> Result<(), Error> {
    if args.len() > 3 {
        return Err(Error::WrongArity(name.into()));
    }
    let key = &args[1];
    if args.len() == 2 {
        match write.list(key)? {
            Some(_) => reply.bulk(&write.pop_element(key, end)),
            None => reply.null(),
        }
        return Ok(());
    }
    let count = args.positive(2)?;
    match write.list(key)?.map(ListValue::len) {
        Some(len) => {
            write.check_pop(key, count, len)?;
            write.pop_elements(key, end, count.min(len), reply);
        }
        None => reply.null_array(),
    }
    Ok(())
}

impl Write<'_> {
    /// Pops from the first non-empty list. Returns `false` if there is none.
    pub(super) fn pop_first_list(
        &mut self,
        keys: &[&[u8]],
        end: End,
        count: usize,
        reply: &mut Reply,
    ) -> Result<bool, Error> {
        for key in keys {
            let Some(len) = self.list(key)?.map(ListValue::len) else { continue };
            self.check_pop(key, count, len)?;
            reply.array(2);
            reply.bulk(key);
            self.pop_elements(key, end, count.min(len), reply);
            return Ok(true);
        }
        Ok(false)
    }

    /// Pops one element from an existing list.
    pub(super) fn pop_element(&mut self, key: &[u8], end: End) -> Blob {
        let limit = self.list_limit();
        let expires = self.expiry_of(key);
        let (element, empty) = {
            let mut entry = self.get_mut_at(key, Place::End(end)).expect("the list was found");
            let list = list_mut(&mut entry);
            let element = list.pop(end).expect("a list has elements");
            list.shrink(limit);
            (element, list.is_empty())
        };
        if self.tracks_delivery() {
            let elements = vec![Box::from(&element[..])];
            self.record_delivery(Popped::Elements { key: key.into(), end, expires, elements });
        }
        self.notify(EventClass::List, pop_event(end), key);
        if empty {
            self.remove_emptied(key);
        }
        element
    }

    /// Pops `count` elements from a list that has at least as many, and writes them as an array.
    fn pop_elements(&mut self, key: &[u8], end: End, count: usize, reply: &mut Reply) {
        reply.array(count);
        if count == 0 {
            return;
        }
        if self.tracks_delivery()
            && count <= PENDING_ELEMENTS_MAX
            && let Ok(Some(list)) = self.list(key)
        {
            let elements = match end {
                End::Head => list.iter_from(0).take(count).map(item_bytes).collect(),
                End::Tail => list.iter_back_from(list.len()).take(count).map(item_bytes).collect(),
            };
            let expires = self.expiry_of(key);
            self.record_delivery(Popped::Elements { key: key.into(), end, expires, elements });
        }
        let limit = self.list_limit();
        let empty = {
            let mut entry = self.get_mut_at(key, Place::End(end)).expect("the list was found");
            let list = list_mut(&mut entry);
            let len = list.len();
            match end {
                End::Head => list.iter_from(0).take(count).for_each(|item| write_item(item, reply)),
                End::Tail => list.iter_back_from(len).take(count).for_each(|item| write_item(item, reply)),
            }
            // If the list is emptied, deleting the key frees the elements.
            if count < len {
                let (start, stop) = match end {
                    End::Head => (0, count),
                    End::Tail => (len - count, len),
                };
                let removed = list.remove_range(start, stop, limit);
                removed.into_iter().for_each(|removed| entry.discard(Value::list(removed)));
            }
            count == len
        };
        self.notify(EventClass::List, pop_event(end), key);
        if empty {
            self.remove_emptied(key);
        }
    }
}
