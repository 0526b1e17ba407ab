//! Repeated membership tests of one set, as intersections and differences make them.

use super::{SetValue, View};
use crate::Item;
use crate::listpack::ListpackIndex;

/// The linear searches of a listpack that cost about as much as indexing it.
const SEARCHES_MAX: usize = 4;

/// A set that indexes its listpack once it has been searched a few times.
#[derive(Debug)]
pub struct SetProbe<'a> {
    set: &'a SetValue,
    searches: usize,
    index: Option<ListpackIndex<'a>>,
}

impl<'a> SetProbe<'a> {
    /// Wraps a set, in constant time.
    pub fn new(set: &'a SetValue) -> SetProbe<'a> {
        SetProbe { set, searches: 0, index: None }
    }

    /// Whether the member is there.
    pub fn contains(&mut self, member: Item<'_>) -> bool {
        if self.searches == SEARCHES_MAX
            && let View::Packed(members) = self.set.view()
        {
            self.index = Some(ListpackIndex::new(members, self.set.len()));
        }
        self.searches += 1;
        match &self.index {
            Some(index) => index.contains(member),
            None => self.set.contains_item(member),
        }
    }
}
