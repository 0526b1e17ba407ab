//! A view of a hash that hides expired fields, which may still be stored.

use super::timed_pack::TimedIter;
use super::{HashValue, TimedTable, View};
use crate::packed::PackedIter;
use crate::{Blob, CursorFormat, Iter, Millis, Rng};

/// The live fields of a hash at a given time. It adds no cost for a hash without expiries.
#[derive(Clone, Copy, Debug)]
pub struct LiveHash<'a> {
    hash: &'a HashValue,
    now: Millis,
    /// How many of its fields have expired.
    expired: usize,
}

impl<'a> LiveHash<'a> {
    pub(super) fn new(hash: &'a HashValue, now: Millis) -> LiveHash<'a> {
        LiveHash { hash, now, expired: hash.expired_len(now) }
    }

    /// Returns the number of live fields.
    pub fn len(self) -> usize {
        self.hash.len() - self.expired
    }

    /// Whether there is no field.
    pub fn is_empty(self) -> bool {
        self.len() == 0
    }

    /// The value of a field.
    pub fn get(self, field: &[u8]) -> Option<&'a [u8]> {
        self.hash.get(field).filter(|_| self.is_live(field))
    }

    /// Whether the field is there.
    pub fn contains(self, field: &[u8]) -> bool {
        self.get(field).is_some()
    }

    /// Returns a field's expiry. The outer `None` means that there is no such field.
    pub fn expires(self, field: &[u8]) -> Option<Option<Millis>> {
        self.hash.expires(field).filter(|expires| expires.is_none_or(|at| at > self.now))
    }

    /// Every pair, in the order of [`HashValue::iter`].
    pub fn iter(self) -> HashIter<'a> {
        HashIter::new(self.hash.view(), (self.expired > 0).then_some(self.now))
    }

    /// Like [`HashValue::scan`]. Expired fields are skipped, but count towards `count`.
    pub fn scan(
        self,
        cursor: u64,
        count: usize,
        cursors: CursorFormat,
        mut visit: impl FnMut(&[u8], &[u8]),
    ) -> u64 {
        self.hash.scan(cursor, count, cursors, |field, value| {
            if self.is_live(field) {
                visit(field, value);
            }
        })
    }

    /// Returns a uniformly random pair.
    pub fn random(self, rng: &mut Rng) -> Option<(&'a [u8], &'a [u8])> {
        let stored = self.hash.len();
        for _ in 0..DRAWS_MAX {
            let (field, value) = self.hash.nth(rng.index(stored))?;
            if self.is_live(field) {
                return Some((field, value));
            }
        }
        // Nearly all have expired.
        self.ranks().get(rng.index(self.len()))
    }

    /// Returns an index of the fields by rank, for sampling many of them.
    pub fn ranks(self) -> HashRanks<'a> {
        let gaps = match self.hash.view() {
            View::TimedTable(timed) => timed.first_ranks(self.expired),
            _ => (0..self.expired).collect(),
        };
        HashRanks { hash: self.hash, gaps }
    }

    /// Whether any stored field has expired.
    pub fn has_expired_fields(self) -> bool {
        self.expired > 0
    }

    fn is_live(self, field: &[u8]) -> bool {
        self.expired == 0 || self.expires(field).is_some()
    }
}

/// The fields of a [`LiveHash`], indexed by rank.
#[derive(Debug)]
pub struct HashRanks<'a> {
    hash: &'a HashValue,
    /// The ranks of the expired fields among the stored ones, ascending.
    gaps: Vec<usize>,
}

impl<'a> HashRanks<'a> {
    /// The pair of this rank in iteration order.
    pub fn get(&self, rank: usize) -> Option<(&'a [u8], &'a [u8])> {
        // A gap lies before the pair if no more than `rank` pairs lie before the gap.
        let (mut before, mut end) = (0, self.gaps.len());
        while before < end {
            let middle = (before + end) / 2;
            if self.gaps[middle] - middle <= rank { before = middle + 1 } else { end = middle }
        }
        self.hash.nth(rank + before)
    }
}

/// The draws after which `random` falls back to locating the expired fields.
const DRAWS_MAX: usize = 100;

/// The pairs of a [`HashValue`].
#[derive(Clone, Debug)]
pub struct HashIter<'a>(Pairs<'a>);

#[derive(Clone, Debug)]
enum Pairs<'a> {
    Packed(PackedIter<'a>),
    Table(Iter<'a, Blob>),
    TimedPack(TimedIter<'a>),
    /// Skips the fields that have expired at this time.
    TimedTable(Iter<'a, Blob>, &'a TimedTable, Millis),
}

impl<'a> HashIter<'a> {
    /// The pairs of a hash, without those that have expired if a time is given.
    pub(super) fn new(hash: View<'a>, now: Option<Millis>) -> HashIter<'a> {
        HashIter(match (hash, now) {
            (View::Packed(pairs), _) => Pairs::Packed(pairs),
            (View::Table(table), _) => Pairs::Table(table.map.iter()),
            (View::TimedPack(records), None) => Pairs::TimedPack(records),
            (View::TimedPack(mut records), Some(now)) => {
                // Expired records come first.
                let mut rest = records.clone();
                while records.next().is_some_and(|record| record.has_expired(now)) {
                    rest = records.clone();
                }
                Pairs::TimedPack(rest)
            }
            (View::TimedTable(timed), None) => Pairs::Table(timed.table.map.iter()),
            (View::TimedTable(timed), Some(now)) => Pairs::TimedTable(timed.table.map.iter(), timed, now),
        })
    }
}

impl<'a> Iterator for HashIter<'a> {
    type Item = (&'a [u8], &'a [u8]);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        match &mut self.0 {
            Pairs::Packed(pairs) => pairs.next(),
            Pairs::Table(pairs) => pairs.next().map(|(field, value)| (&**field, &**value)),
            Pairs::TimedPack(records) => records.next().map(|record| (record.field, record.value)),
            Pairs::TimedTable(pairs, timed, now) => {
                let is_live = |field: &Blob| timed.expires(field).is_none_or(|at| at > *now);
                pairs.find(|(field, _)| is_live(field)).map(|(field, value)| (&**field, &**value))
            }
        }
    }
}
