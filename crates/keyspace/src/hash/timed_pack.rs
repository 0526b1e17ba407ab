//! The packed encoding of a small hash with expiring fields: fields, values and expiries in one allocation.
//!
//! ```text
//! record  := field value expires      the first two as in `packed.rs`
//! expires := 0x00 | 0x01 at:i64       milliseconds since the Unix epoch, at most 2^46 - 1; 0x00: no expiry
//! ```
//!
//! As in Redis' `listpackex`, records are sorted by expiry, with persistent fields last. Ties are in the order in which
//! the expiries were set. Snapshots store the same bytes, so loading checks every length and the order.

use super::FIELD_EXPIRY_MAX;
use crate::compact::{Compact, Progress, Step};
use crate::packed::{Packed, is_same, push, split_one};
use crate::{Millis, size_class};

/// A list of records, searched linearly.
#[derive(Clone, Debug, Default)]
pub(crate) struct TimedPack {
    data: Vec<u8>,
    fields: u32,
}

/// A field with its value, and when it expires, if ever.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Record<'a> {
    pub(crate) field: &'a [u8],
    pub(crate) value: &'a [u8],
    pub(crate) expires: Option<Millis>,
}

/// A record and its byte range.
struct RecordSpan<'a> {
    record: Record<'a>,
    start: usize,
    end: usize,
}

impl TimedPack {
    /// The fields of a plain list, none of which expires.
    pub(super) fn of(packed: &Packed) -> TimedPack {
        let mut data = Vec::with_capacity(packed.data().len() + packed.len());
        packed.iter().for_each(|(field, value)| Record { field, value, expires: None }.push(&mut data));
        TimedPack { data, fields: packed.len() as u32 }
    }

    /// Loads a list. The bytes must be complete, sorted records, at least one of them with an expiry. Duplicate fields
    /// are not detected: see [`Packed::from_data`].
    pub(super) fn from_data(data: Vec<u8>) -> Option<TimedPack> {
        let mut records = TimedIter { rest: &data };
        let (mut fields, mut last) = (0, None);
        for record in records.by_ref() {
            let place = sort_key(record.expires);
            if last.is_some_and(|last| last > place) || fields == 0 && record.expires.is_none() {
                return None;
            }
            last = Some(place);
            fields += 1;
        }
        if fields == 0 || !records.rest.is_empty() {
            return None;
        }
        Some(TimedPack { data, fields })
    }

    /// Converts to a plain list, if no field expires.
    pub(super) fn to_plain(&self) -> Option<Packed> {
        if self.first_expiry().is_some() {
            return None;
        }
        let mut data = Vec::with_capacity(self.data.len());
        self.iter().for_each(|Record { field, value, .. }| {
            push(&mut data, field);
            push(&mut data, value);
        });
        Some(Packed::of(data))
    }

    pub(super) fn len(&self) -> usize {
        self.fields as usize
    }

    pub(super) fn data(&self) -> &[u8] {
        &self.data
    }

    pub(super) fn iter(&self) -> TimedIter<'_> {
        TimedIter { rest: &self.data }
    }

    pub(super) fn get(&self, field: &[u8]) -> Option<Record<'_>> {
        self.iter().find(|record| is_same(record.field, field))
    }

    pub(super) fn first_expiry(&self) -> Option<Millis> {
        self.iter().next()?.expires
    }

    /// Returns the number of expired fields, which come first.
    pub(super) fn expired_len(&self, now: Millis) -> usize {
        self.iter().take_while(|record| record.has_expired(now)).count()
    }

    /// Sets a field and its expiry, and returns whether it is new. The field keeps its position if the expiry is
    /// unchanged.
    pub(super) fn insert(&mut self, field: &[u8], value: &[u8], expires: Option<Millis>) -> bool {
        let mut record = Vec::new();
        Record { field, value, expires }.push(&mut record);
        let place = self.find(field).map(|place| (place.start..place.end, place.record.expires));
        match &place {
            Some((range, old)) if *old == expires => {
                self.data.splice(range.clone(), record);
                return false;
            }
            Some((range, _)) => drop(self.data.drain(range.clone())),
            None => self.fields += 1,
        }
        let mut behind = self.iter();
        let mut at = 0;
        while behind.next().is_some_and(|other| sort_key(other.expires) <= sort_key(expires)) {
            at = self.data.len() - behind.rest.len();
        }
        size_class::reserve(&mut self.data, record.len());
        self.data.splice(at..at, record);
        place.is_none()
    }

    /// Sets or clears a field's expiry, and returns whether the field exists.
    pub(super) fn set_expires(&mut self, field: &[u8], expires: Option<Millis>) -> bool {
        let Some(value) = self.get(field).map(|record| record.value.to_vec()) else { return false };
        self.insert(field, &value, expires);
        true
    }

    pub(super) fn remove(&mut self, field: &[u8]) -> bool {
        let Some(RecordSpan { start, end, .. }) = self.find(field) else { return false };
        self.data.drain(start..end);
        self.fields -= 1;
        size_class::shrink_excess(&mut self.data);
        true
    }

    /// Removes the first `count` fields.
    pub(super) fn remove_first(&mut self, count: usize) {
        let mut rest = self.iter();
        let removed = rest.by_ref().take(count).count();
        let end = self.data.len() - rest.rest.len();
        self.data.drain(..end);
        self.fields -= removed as u32;
        size_class::shrink_excess(&mut self.data);
    }

    fn find(&self, field: &[u8]) -> Option<RecordSpan<'_>> {
        let mut records = self.iter();
        loop {
            let start = self.data.len() - records.rest.len();
            let record = records.next()?;
            if is_same(record.field, field) {
                return Some(RecordSpan { record, start, end: self.data.len() - records.rest.len() });
            }
        }
    }
}

impl Compact for TimedPack {
    fn compact(&mut self, step: &mut Step<'_>) -> Progress {
        let TimedPack { data, fields: _ } = self;
        data.compact(step)
    }
}

/// Returns the sort key for an expiry.
fn sort_key(expires: Option<Millis>) -> (bool, Option<Millis>) {
    (expires.is_none(), expires)
}

const NO_EXPIRY: u8 = 0;
const EXPIRES: u8 = 1;

impl<'a> Record<'a> {
    pub(crate) fn has_expired(&self, now: Millis) -> bool {
        self.expires.is_some_and(|at| at <= now)
    }

    pub(crate) fn push(&self, out: &mut Vec<u8>) {
        push(out, self.field);
        push(out, self.value);
        match self.expires {
            None => out.push(NO_EXPIRY),
            Some(at) => {
                out.push(EXPIRES);
                out.extend_from_slice(&at.0.to_le_bytes());
            }
        }
    }

    /// Splits off the first record. Returns `None` if it is incomplete or malformed.
    #[inline(always)]
    pub(crate) fn split(data: &'a [u8]) -> Option<(Record<'a>, &'a [u8])> {
        let (field, rest) = split_one(data)?;
        let (value, rest) = split_one(rest)?;
        match rest.split_first()? {
            (&NO_EXPIRY, rest) => Some((Record { field, value, expires: None }, rest)),
            (&EXPIRES, rest) => {
                let (at, rest) = rest.split_first_chunk()?;
                let at = Millis(i64::from_le_bytes(*at));
                (Millis(0)..=FIELD_EXPIRY_MAX)
                    .contains(&at)
                    .then_some((Record { field, value, expires: Some(at) }, rest))
            }
            _ => None,
        }
    }

    /// Returns the encoded size of `fields` records whose pairs take `pairs_bytes`.
    pub(super) fn encoded_bytes(pairs_bytes: usize, fields: usize, expiring: usize) -> usize {
        pairs_bytes + fields + size_of::<i64>() * expiring
    }
}

/// Iterates over the records. It accepts untrusted bytes, and ends at the first malformed record.
#[derive(Clone, Debug)]
pub(crate) struct TimedIter<'a> {
    rest: &'a [u8],
}

impl<'a> Iterator for TimedIter<'a> {
    type Item = Record<'a>;

    fn next(&mut self) -> Option<Record<'a>> {
        let (record, rest) = Record::split(self.rest)?;
        self.rest = rest;
        Some(record)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(pack: &TimedPack) -> String {
        let show = |record: Record<'_>| {
            let at = record.expires.map_or(String::new(), |at| at.0.to_string());
            format!("{}={}@{at}", record.field.escape_ascii(), record.value.escape_ascii())
        };
        pack.iter().map(show).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn fields_are_sorted_by_expiry() {
        let mut pack = TimedPack::default();
        for (field, expires) in [("a", None), ("b", Some(9)), ("c", Some(5)), ("d", Some(9)), ("e", None)] {
            assert!(pack.insert(field.as_bytes(), b"1", expires.map(Millis)));
        }
        assert_eq!(shown(&pack), "c=1@5 b=1@9 d=1@9 a=1@ e=1@");
        assert!(!pack.insert(b"b", b"long", Some(Millis(9))), "in its place");
        assert!(pack.set_expires(b"a", Some(Millis(1))));
        assert!(pack.set_expires(b"c", None) && !pack.set_expires(b"x", None));
        assert_eq!(shown(&pack), "a=1@1 b=long@9 d=1@9 e=1@ c=1@");
        assert_eq!((pack.len(), pack.expired_len(Millis(8)), pack.expired_len(Millis(9))), (5, 1, 3));
        let again = TimedPack::from_data(pack.data().to_vec()).expect("its own bytes");
        assert_eq!((shown(&again), again.len()), (shown(&pack), 5));
        assert!(pack.remove(b"b") && !pack.remove(b"b"));
        pack.remove_first(2);
        assert_eq!(shown(&pack), "e=1@ c=1@");
        assert_eq!(pack.to_plain().expect("nothing expires").len(), 2);
    }

    #[test]
    fn malformed_bytes_are_rejected() {
        let records = |expiries: &[Option<i64>]| {
            let mut data = Vec::new();
            for (n, expires) in expiries.iter().enumerate() {
                Record { field: &[n as u8], value: b"", expires: expires.map(Millis) }.push(&mut data);
            }
            data
        };
        assert!(TimedPack::from_data(records(&[Some(1), Some(1), None])).is_some());
        for wrong in [&[][..], &[None], &[None, Some(1)], &[Some(2), Some(1)]] {
            assert!(TimedPack::from_data(records(wrong)).is_none(), "{wrong:?}");
        }
        let whole = records(&[Some(1), None]);
        assert!(
            (0..whole.len()).all(|len| len == 12 || TimedPack::from_data(whole[..len].to_vec()).is_none())
        );
    }
}
