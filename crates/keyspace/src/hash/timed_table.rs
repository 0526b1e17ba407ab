//! The encoding of a large hash with expiring fields: the plain table, plus an index of the fields by expiry.

use super::Table;
use super::timed_pack::Record;
use crate::compact::{Compact, Progress, Step};
use crate::{Millis, Seed, SortedSetLimits, SortedSetValue};

/// A table with expiries. They are stored separately, so setting the first one does not rebuild the table.
#[derive(Clone, Debug)]
pub(crate) struct TimedTable {
    pub(super) table: Table,
    /// The expiring fields, scored by expiry. A double holds each time exactly; see [`super::FIELD_EXPIRY_MAX`].
    times: SortedSetValue,
}

/// Limits that force the tree encoding from the first field on, so that lookups are never linear.
const TREE: SortedSetLimits = SortedSetLimits { entries_max: 0, value_bytes_max: 0 };

impl TimedTable {
    pub(super) fn new(table: Table) -> TimedTable {
        let times = SortedSetValue::new_tree(table.map.seed());
        TimedTable { table, times }
    }

    pub(super) fn expires(&self, field: &[u8]) -> Option<Millis> {
        self.times.score(field).map(time)
    }

    /// Sets or clears the expiry of an existing field.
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

    /// Returns the sorted table ranks of the `count` fields that expire first.
    pub(super) fn first_ranks(&self, count: usize) -> Vec<usize> {
        let rank =
            |(field, _)| self.table.map.rank(field).expect("every field with an expiry is in the table");
        let mut ranks: Vec<usize> = self.times.range(0..count).map(rank).collect();
        ranks.sort_unstable();
        ranks
    }

    /// Removes the `count` fields that expire first.
    pub(super) fn remove_first(&mut self, count: usize) {
        for (field, _) in self.times.range(0..count) {
            self.table.remove(field);
        }
        self.times.remove_range(0..count);
    }

    /// Returns a field's snapshot record.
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

impl Compact for TimedTable {
    fn compact(&mut self, step: &mut Step<'_>) -> Progress {
        let TimedTable { table, times } = self;
        step.part(0, |step| table.compact(step))?;
        step.part(1, |step| times.compact(step))
    }
}

fn time(score: f64) -> Millis {
    Millis(score as i64)
}
