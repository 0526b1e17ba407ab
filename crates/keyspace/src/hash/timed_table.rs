//! A large hash of which fields expire: its table as it is without, and beside it the fields that do, by when.

use super::Table;
use super::timed_pack::Record;
use crate::{Millis, Seed, SortedSetLimits, SortedSetValue};

/// A table with expiries. Giving one to a field of a table takes no longer than the table is large, as both stay apart.
#[derive(Clone, Debug)]
pub(crate) struct TimedTable {
    pub(super) table: Table,
    /// Fields that expire, scored by when. Every such time is a whole number that a double holds; see [`super::LATEST`].
    times: SortedSetValue,
}

/// The fields are a tree from the first on, so that a look-up never walks them.
const TREE: SortedSetLimits = SortedSetLimits { entries_max: 0, value_bytes_max: 0 };

impl TimedTable {
    pub(super) fn new(table: Table) -> TimedTable {
        let times = SortedSetValue::new_tree(table.map.seed());
        TimedTable { table, times }
    }

    pub(super) fn expires(&self, field: &[u8]) -> Option<Millis> {
        self.times.score(field).map(time)
    }

    /// Gives a field that is there another expiry, or none.
    pub(super) fn set_expires(&mut self, field: &[u8], expires: Option<Millis>) {
        match expires {
            Some(at) => self.times.insert(field, at.0 as f64, TREE, self.seed()),
            None => self.times.remove(field),
        };
    }

    pub(super) fn remove(&mut self, field: &[u8]) -> bool {
        self.times.remove(field);
        self.table.remove(field)
    }

    pub(super) fn first_expiry(&self) -> Option<Millis> {
        self.times.get(0).map(|(_, at)| time(at))
    }

    pub(super) fn expired_len(&self, now: Millis) -> usize {
        match self.first_expiry() {
            Some(first) if first <= now => self.times.partition_point(|_, at| time(at) <= now),
            _ => 0,
        }
    }

    /// Where in the table's order the fields are that expire first, so many of them.
    pub(super) fn first_ranks(&self, count: usize) -> Vec<usize> {
        let rank =
            |(field, _)| self.table.map.rank(field).expect("every field with an expiry is in the table");
        let mut ranks: Vec<usize> = self.times.range(0..count).map(rank).collect();
        ranks.sort_unstable();
        ranks
    }

    /// Removes the fields that expire first, so many of them.
    pub(super) fn remove_first(&mut self, count: usize) {
        for (field, _) in self.times.range(0..count) {
            self.table.remove(field);
        }
        self.times.remove_range(0..count);
    }

    /// The next record's bytes of a snapshot.
    pub(crate) fn record<'a>(&self, field: &'a [u8], value: &'a [u8]) -> Record<'a> {
        Record { field, value, expires: self.expires(field) }
    }

    pub(super) fn heap_bytes(&self) -> usize {
        self.table.heap_bytes + self.times.heap_bytes()
    }

    /// The fields' length in a snapshot.
    pub(crate) fn encoded_bytes(&self) -> usize {
        Record::encoded_bytes(self.table.encoded_bytes, self.table.map.len(), self.times.len())
    }

    fn seed(&self) -> Seed {
        self.table.map.seed()
    }
}

fn time(score: f64) -> Millis {
    Millis(score as i64)
}
