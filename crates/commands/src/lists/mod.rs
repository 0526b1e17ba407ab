//! List commands, as of Redis 7.2.
//!
//! All checks precede the first change. An empty list does not exist, and a command that changes no element leaves the
//! key's version unchanged.

pub(crate) mod blocking;
pub(crate) mod changing;
pub(crate) mod moving;
pub(crate) mod popping;
pub(crate) mod pushing;
pub(crate) mod reading;

use quorate_keyspace::{End, Entry, Item, ListLimit, ListValue, Value};

use crate::context::typed;
use crate::{Error, Read, Write};

/// Returns the list of an entry whose type has been checked.
fn list_mut(entry: &mut Entry) -> &mut ListValue {
    entry.value_mut().as_list_mut().expect("the type was checked")
}

impl<'a> Read<'a> {
    /// The list at a key, if there is one.
    fn list(&self, key: &[u8]) -> Result<Option<&'a ListValue>, Error> {
        typed(self.get(key), Value::as_list)
    }
}

impl Write<'_> {
    /// The list at a key, if there is one.
    fn list(&self, key: &[u8]) -> Result<Option<&ListValue>, Error> {
        typed(self.get(key), Value::as_list)
    }

    /// Returns the size limit of one listpack.
    pub(crate) fn list_limit(&self) -> ListLimit {
        ListLimit::from_setting(self.state.settings.list_max_listpack_size())
    }
}

/// The elements of a list, starting at one end.
fn items_from(list: &ListValue, end: End) -> impl Iterator<Item = Item<'_>> {
    let forward = (end == End::Head).then(|| list.iter_from(0));
    let backward = (end == End::Tail).then(|| list.iter_back_from(list.len()));
    forward.into_iter().flatten().chain(backward.into_iter().flatten())
}

/// The keywords for the ends of a list.
const ENDS: &[(&str, End)] = &[("LEFT", End::Head), ("RIGHT", End::Tail)];

/// The event of a push at this end.
fn push_event(end: End) -> &'static str {
    match end {
        End::Head => "lpush",
        End::Tail => "rpush",
    }
}

/// The event of a removal from this end.
fn pop_event(end: End) -> &'static str {
    match end {
        End::Head => "lpop",
        End::Tail => "rpop",
    }
}

/// Converts an index, negative from the end, to a position within `len`.
fn index(number: i64, len: usize) -> Option<usize> {
    let index = if number < 0 { number.checked_add(len as i64)? } else { number };
    usize::try_from(index).ok().filter(|index| *index < len)
}
