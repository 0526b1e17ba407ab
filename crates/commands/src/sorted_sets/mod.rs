//! Sorted set commands, as of Redis 7.2.
//!
//! All checks precede the first change. An empty sorted set does not exist, and a command that changes no member leaves
//! the key's version unchanged.

pub(crate) mod blocking;
pub(crate) mod bounds;
pub(crate) mod combining;
mod output;
pub(crate) mod popping;
pub(crate) mod random;
pub(crate) mod range;
pub(crate) mod reading;
pub(crate) mod removing;
pub(crate) mod scan;
pub(crate) mod writing;

use quorate_keyspace::{Entry, Scope, SortedSetBuilder, SortedSetValue, Value};

use crate::blocking::Popped;
use crate::context::typed;
use crate::{Error, EventClass, Read, Write};

/// Returns the sorted set of an entry whose type has been checked.
fn sorted_set_mut(entry: &mut Entry) -> &mut SortedSetValue {
    entry.value_mut().as_sorted_set_mut().expect("the type was checked")
}

impl<'a> Read<'a> {
    /// The sorted set at a key, if there is one.
    pub(crate) fn sorted_set(&self, key: &[u8]) -> Result<Option<&'a SortedSetValue>, Error> {
        typed(self.get(key), Value::as_sorted_set)
    }
}

impl Write<'_> {
    /// The sorted set at a key, if there is one.
    pub(crate) fn sorted_set(&self, key: &[u8]) -> Result<Option<&SortedSetValue>, Error> {
        typed(self.get(key), Value::as_sorted_set)
    }

    /// Builds a sorted set from these members.
    pub(crate) fn new_sorted_set<M: AsRef<[u8]>>(
        &self,
        members: impl IntoIterator<Item = (M, f64)>,
    ) -> SortedSetValue {
        let (limits, seed) = (self.state.settings.sorted_set_limits(), self.state.keyspace.seed());
        let mut set = SortedSetBuilder::new(limits, seed);
        for (member, score) in members {
            set.insert(member.as_ref(), score);
        }
        set.finish()
    }

    /// As [`Write::new_sorted_set`], unless the set would pass the memory ceiling beside `buffer_bytes` of temporary memory.
    pub(crate) fn checked_sorted_set<M: AsRef<[u8]>>(
        &self,
        members: impl IntoIterator<Item = (M, f64)>,
        buffer_bytes: usize,
    ) -> Result<SortedSetValue, Error> {
        let (limits, seed) = (self.state.settings.sorted_set_limits(), self.state.keyspace.seed());
        let bytes_max =
            self.state.growth_bytes_max().min(self.state.free_bytes().saturating_sub(buffer_bytes));
        let mut set = SortedSetBuilder::new(limits, seed);
        for (member, score) in members {
            set.insert(member.as_ref(), score);
            if set.heap_bytes() > bytes_max {
                return Err(Error::MemoryCeiling);
            }
        }
        Ok(set.finish())
    }

    /// Replaces the key with a result, or deletes it if the result is empty. Returns the number of members.
    pub(crate) fn store_sorted_set(&mut self, key: &[u8], set: SortedSetValue, event: &'static str) -> i64 {
        let members = set.len();
        if members > 0 {
            self.set(key, Value::sorted_set(set), None);
            self.notify(EventClass::SortedSet, event, key);
        } else if self.remove(key).is_some() {
            self.notify(EventClass::Generic, "del", key);
        }
        members as i64
    }

    /// Removes members by rank, and the key with the last one.
    fn remove_ranks(&mut self, key: &[u8], ranks: std::ops::Range<usize>, event: &'static str) {
        self.record_popped_ranks(key, ranks.clone());
        let all =
            self.get(key).and_then(|entry| entry.value().as_sorted_set()).map_or(0, SortedSetValue::len);
        if ranks.len() < all {
            let mut entry =
                self.get_mut_within(key, Scope::Ranks(ranks.clone())).expect("the members were found");
            sorted_set_mut(&mut entry).remove_range(ranks);
            drop(entry);
            self.notify(EventClass::SortedSet, event, key);
            return;
        }
        self.remove(key);
        self.notify(EventClass::SortedSet, event, key);
        self.notify(EventClass::Generic, "del", key);
    }

    /// Records members that are about to be popped as a pending delivery, if needed.
    fn record_popped_ranks(&mut self, key: &[u8], ranks: std::ops::Range<usize>) {
        if self.tracks_delivery()
            && let Ok(Some(set)) = self.sorted_set(key)
        {
            let members = set.range(ranks).map(|(member, score)| (member.into(), score)).collect();
            let expires = self.expiry_of(key);
            self.record_delivery(Popped::Members { key: key.into(), expires, members });
        }
    }
}
