//! The hash type: a packed list of pairs while it is small, then a hash table.
//!
//! A hash with expiring fields is *timed*. It has separate encodings, so that other hashes pay nothing for the feature,
//! and reverts to a plain one when no field expires any more. Expired fields stay stored until they are removed;
//! [`HashValue::at`] hides them.

mod compact;
mod live;
#[cfg(test)]
mod tests;
mod timed_pack;
mod timed_table;

pub use live::{HashIter, HashRanks, LiveHash};
pub(crate) use timed_pack::Record;
use timed_pack::{TimedIter, TimedPack};
pub(crate) use timed_table::TimedTable;

use crate::blob::UNSHARED_BYTES_MAX;
use crate::packed::{self, Packed, PackedIter, is_same};
use crate::small::{MutableForm, Repr};
use crate::{Blob, CowMap, CursorFormat, Millis, Seed, size_class};

/// The latest time at which a field may expire, in the year 4199: as in Redis.
pub(crate) const FIELD_EXPIRY_MAX: Millis = Millis((1 << 46) - 1);

/// A hash. It begins packed, in order of insertion as Redis' listpack, becomes a table when it
/// passes a limit, and never goes back. A clone takes constant time.
#[derive(Clone, Debug)]
pub struct HashValue {
    repr: Repr<Shared>,
}

/// The reference-counted, copy-on-write encodings.
#[derive(Clone, Debug)]
enum Shared {
    /// Packed, but too large to be stored as a small value.
    Packed(Packed),
    Table(Box<Table>),
    /// Packed, with expiring fields.
    TimedPack(Box<TimedPack>),
    /// A table with expiring fields.
    TimedTable(Box<TimedTable>),
}

/// A read-only view of any encoding.
enum View<'a> {
    Packed(PackedIter<'a>),
    Table(&'a Table),
    TimedPack(TimedIter<'a>),
    TimedTable(&'a TimedTable),
}

/// A hash table with its accounted sizes.
#[derive(Clone, Debug)]
struct Table {
    map: CowMap<Blob>,
    heap_bytes: usize,
    /// The pairs' length in a snapshot.
    encoded_bytes: usize,
}

/// The contents of a hash, for snapshots and digests.
pub(crate) enum HashContents<'a> {
    Packed(&'a [u8]),
    /// The pairs and their length in a snapshot.
    Table(&'a CowMap<Blob>, usize),
    TimedPack(&'a [u8]),
    /// The pairs, and the table that holds their expiries.
    TimedTable(&'a CowMap<Blob>, &'a TimedTable),
}

/// Limits of the packed form: the settings `hash-max-listpack-entries` and `-value`.
#[derive(Clone, Copy, Debug)]
pub struct HashLimits {
    /// Most fields that stay packed.
    pub entries_max: usize,
    /// Longest field or value, in bytes, that stays packed.
    pub value_bytes_max: usize,
}

impl Default for HashLimits {
    fn default() -> HashLimits {
        HashLimits { entries_max: 128, value_bytes_max: 64 }
    }
}

/// The `OBJECT ENCODING` of a hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HashEncoding {
    /// Packed.
    Listpack,
    /// Packed, and a field expires.
    ListpackEx,
    /// A table.
    Hashtable,
}

impl HashEncoding {
    /// Returns Redis' name for the encoding.
    pub fn name(self) -> &'static str {
        match self {
            HashEncoding::Listpack => "listpack",
            HashEncoding::ListpackEx => "listpackex",
            HashEncoding::Hashtable => "hashtable",
        }
    }
}

impl HashValue {
    /// Creates an empty hash. A keyspace never stores one: the command that empties a hash removes its key.
    pub fn new() -> HashValue {
        HashValue { repr: Repr::Small(Box::default()) }
    }

    /// Returns the number of stored fields, including expired ones.
    pub fn len(&self) -> usize {
        match &self.repr {
            Repr::Small(data) => PackedIter::new(data).count(),
            Repr::Shared(shared) => shared.len(),
        }
    }

    /// Whether there is no field.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The value of a field that is stored.
    pub fn get(&self, field: &[u8]) -> Option<&[u8]> {
        match self.view() {
            View::Packed(mut pairs) => pairs.find(|(name, _)| is_same(name, field)).map(|(_, value)| value),
            View::Table(table) => table.map.get(field).map(Blob::as_bytes),
            View::TimedPack(mut records) => {
                records.find(|record| is_same(record.field, field)).map(|record| record.value)
            }
            View::TimedTable(timed) => timed.table.map.get(field).map(Blob::as_bytes),
        }
    }

    /// Whether the field is stored.
    pub fn contains(&self, field: &[u8]) -> bool {
        self.get(field).is_some()
    }

    /// Sets a field and clears its expiry. Returns whether the field is new. `seed` is [`crate::Keyspace::seed`].
    pub fn insert(&mut self, field: &[u8], value: &[u8], limits: HashLimits, seed: Seed) -> bool {
        self.put(field, value, false, limits, seed)
    }

    /// Like [`HashValue::insert`], but an existing field keeps its expiry.
    pub fn update(&mut self, field: &[u8], value: &[u8], limits: HashLimits, seed: Seed) -> bool {
        self.put(field, value, true, limits, seed)
    }

    fn put(
        &mut self,
        field: &[u8],
        value: &[u8],
        keeps_expiry: bool,
        limits: HashLimits,
        seed: Seed,
    ) -> bool {
        self.repr.change(|hash| {
            let long = field.len().max(value.len()) > limits.value_bytes_max;
            if long {
                hash.make_table(seed);
            }
            let added = match hash {
                Shared::Packed(packed) => packed.insert(field, value),
                Shared::Table(table) => table.insert(field, value),
                Shared::TimedPack(pack) => {
                    let expires = pack.get(field).filter(|_| keeps_expiry).and_then(|record| record.expires);
                    pack.insert(field, value, expires)
                }
                Shared::TimedTable(timed) => {
                    if !keeps_expiry {
                        timed.set_expires(field, None);
                    }
                    timed.table.insert(field, value)
                }
            };
            // Redis checks the count after the insertion, so the table starts at one field above the limit.
            if hash.len() > limits.entries_max {
                hash.make_table(seed);
            }
            added
        })
    }

    /// Removes a field; whether it was there.
    pub fn remove(&mut self, field: &[u8]) -> bool {
        self.repr.change(|hash| match hash {
            Shared::Packed(packed) => packed.remove(field),
            Shared::Table(table) => table.remove(field),
            Shared::TimedPack(pack) => pack.remove(field),
            Shared::TimedTable(timed) => timed.remove(field),
        })
    }

    /// Returns the expiry of a stored field. The outer `None` means that there is no such field.
    pub fn expires(&self, field: &[u8]) -> Option<Option<Millis>> {
        match self.view() {
            View::TimedPack(mut records) => {
                records.find(|record| is_same(record.field, field)).map(|record| record.expires)
            }
            View::TimedTable(timed) => timed.table.map.get(field).map(|_| timed.expires(field)),
            View::Packed(_) | View::Table(_) => self.contains(field).then_some(None),
        }
    }

    /// Sets or clears the expiry of a stored field, and returns whether it exists. The time is clamped to the range
    /// from 1970 to the latest field expiry.
    pub fn set_expires(&mut self, field: &[u8], expires: Option<Millis>) -> bool {
        let expires = expires.map(|at| at.clamp(Millis(0), FIELD_EXPIRY_MAX));
        match self.expires(field) {
            None => return false,
            Some(old) if old == expires => return true,
            Some(_) => {}
        }
        self.repr.change(|hash| {
            hash.make_timed();
            match hash {
                Shared::TimedPack(pack) => pack.set_expires(field, expires),
                Shared::TimedTable(timed) => {
                    timed.set_expires(field, expires);
                    true
                }
                Shared::Packed(_) | Shared::Table(_) => {
                    unreachable!("the hash was just converted to the encoding with field expiration")
                }
            }
        })
    }

    /// When the first of its fields expires, if any does.
    pub fn first_expiry(&self) -> Option<Millis> {
        match &self.repr {
            Repr::Small(_) => None,
            Repr::Shared(shared) => match &**shared {
                Shared::Packed(_) | Shared::Table(_) => None,
                Shared::TimedPack(pack) => pack.first_expiry(),
                Shared::TimedTable(timed) => timed.first_expiry(),
            },
        }
    }

    /// How many stored fields have expired.
    pub(crate) fn expired_len(&self, now: Millis) -> usize {
        match &self.repr {
            Repr::Small(_) => 0,
            Repr::Shared(shared) => match &**shared {
                Shared::Packed(_) | Shared::Table(_) => 0,
                Shared::TimedPack(pack) => pack.expired_len(now),
                Shared::TimedTable(timed) => timed.expired_len(now),
            },
        }
    }

    /// Removes at most `max` expired fields, earliest first, and returns their number.
    pub fn remove_expired(&mut self, now: Millis, max: usize) -> usize {
        let count = self.expired_len(now).min(max);
        if count > 0 {
            self.repr.change(|hash| match hash {
                Shared::TimedPack(pack) => pack.remove_first(count),
                Shared::TimedTable(timed) => timed.remove_first(count),
                Shared::Packed(_) | Shared::Table(_) => {
                    unreachable!("this hash encoding has no field expiration")
                }
            });
        }
        count
    }

    /// Returns a view without the fields that have expired at `now`.
    pub fn at(&self, now: Millis) -> LiveHash<'_> {
        LiveHash::new(self, now)
    }

    /// The pair of this rank in iteration order, for uniform sampling (HRANDFIELD).
    pub fn nth(&self, rank: usize) -> Option<(&[u8], &[u8])> {
        match self.view() {
            View::Packed(mut pairs) => pairs.nth(rank),
            View::TimedPack(mut records) => records.nth(rank).map(|record| (record.field, record.value)),
            View::Table(table) | View::TimedTable(TimedTable { table, .. }) => {
                table.map.nth(rank).map(|(field, value)| (&**field, &**value))
            }
        }
    }

    /// Iterates over the stored pairs: in insertion order if packed, in expiry order if packed and timed, and otherwise
    /// in hash order.
    pub fn iter(&self) -> HashIter<'_> {
        HashIter::new(self.view(), None)
    }

    /// Every pair that is stored, with its expiry.
    pub fn iter_with_expiries(&self) -> impl Iterator<Item = (&[u8], &[u8], Option<Millis>)> {
        let timed = match self.view() {
            View::TimedTable(timed) => Some(timed),
            _ => None,
        };
        let mut records = match self.view() {
            View::TimedPack(records) => Some(records),
            _ => None,
        };
        self.iter().map(move |(field, value)| {
            let of_pack = records.as_mut().and_then(|records| records.next()?.expires);
            (field, value, timed.and_then(|timed| timed.expires(field)).or(of_pack))
        })
    }

    /// Visits about `count` pairs from a cursor on; returns the next cursor, 0 at the end. A packed
    /// hash is visited whole, as in Redis. See [`CowMap::scan`].
    pub fn scan(
        &self,
        cursor: u64,
        count: usize,
        cursors: CursorFormat,
        mut visit: impl FnMut(&[u8], &[u8]),
    ) -> u64 {
        match self.view() {
            View::Packed(pairs) => {
                pairs.for_each(|(field, value)| visit(field, value));
                0
            }
            View::TimedPack(records) => {
                records.for_each(|record| visit(record.field, record.value));
                0
            }
            View::Table(table) | View::TimedTable(TimedTable { table, .. }) => {
                table.map.scan(cursor, count, cursors, |field, value| visit(field, value))
            }
        }
    }

    /// Returns the `OBJECT ENCODING`.
    pub fn encoding(&self) -> HashEncoding {
        match self.view() {
            View::Packed(_) => HashEncoding::Listpack,
            View::TimedPack(_) => HashEncoding::ListpackEx,
            View::Table(_) | View::TimedTable(_) => HashEncoding::Hashtable,
        }
    }

    /// Bytes of heap behind the value: an estimate that depends on content and encoding alone.
    pub fn heap_bytes(&self) -> usize {
        match &self.repr {
            Repr::Small(data) => size_class::round_up(data.len()),
            Repr::Shared(shared) => {
                HEAD_BYTES
                    + match &**shared {
                        Shared::Packed(packed) => size_class::round_up(packed.data().len()),
                        Shared::Table(table) => TABLE_BYTES + table.heap_bytes,
                        Shared::TimedPack(pack) => TIMED_PACK_BYTES + size_class::round_up(pack.data().len()),
                        Shared::TimedTable(timed) => TIMED_TABLE_BYTES + timed.heap_bytes(),
                    }
            }
        }
    }

    pub(crate) fn contents(&self) -> HashContents<'_> {
        match &self.repr {
            Repr::Small(data) => HashContents::Packed(data),
            Repr::Shared(shared) => match &**shared {
                Shared::Packed(packed) => HashContents::Packed(packed.data()),
                Shared::Table(table) => HashContents::Table(&table.map, table.encoded_bytes),
                Shared::TimedPack(pack) => HashContents::TimedPack(pack.data()),
                Shared::TimedTable(timed) => HashContents::TimedTable(&timed.table.map, timed),
            },
        }
    }

    /// Loads a packed hash. Returns `None` if the bytes are malformed or empty.
    pub(crate) fn from_packed(data: Vec<u8>) -> Option<HashValue> {
        Some(HashValue { repr: Repr::of(Shared::Packed(Packed::from_data(data)?)) })
    }

    /// Loads a packed hash with expiries. Returns `None` if the records are malformed or unsorted, or if none expires.
    pub(crate) fn from_timed_pack(data: Vec<u8>) -> Option<HashValue> {
        Some(HashValue { repr: Repr::of(Shared::TimedPack(Box::new(TimedPack::from_data(data)?))) })
    }

    pub(crate) fn from_table(map: CowMap<Blob>) -> HashValue {
        let mut table = Table { map: CowMap::new(map.seed()), heap_bytes: 0, encoded_bytes: 0 };
        map.iter().for_each(|(field, value)| table.add_size(field, value));
        HashValue { repr: Repr::of(Shared::Table(Box::new(Table { map, ..table }))) }
    }

    /// Builds a table with these field expiries. Returns `None` if there are none.
    pub(crate) fn from_timed_table(map: CowMap<Blob>, expiries: Vec<(Blob, Millis)>) -> Option<HashValue> {
        let mut hash = HashValue::from_table(map);
        let is_timed = !expiries.is_empty();
        for (field, at) in expiries {
            hash.set_expires(&field, Some(at));
        }
        is_timed.then_some(hash)
    }

    fn view(&self) -> View<'_> {
        match &self.repr {
            Repr::Small(data) => View::Packed(PackedIter::new(data)),
            Repr::Shared(shared) => match &**shared {
                Shared::Packed(packed) => View::Packed(packed.iter()),
                Shared::Table(table) => View::Table(table),
                Shared::TimedPack(pack) => View::TimedPack(pack.iter()),
                Shared::TimedTable(timed) => View::TimedTable(timed),
            },
        }
    }
}

impl Default for Shared {
    fn default() -> Shared {
        Shared::Packed(Packed::default())
    }
}

impl MutableForm for Shared {
    fn from_small(data: Vec<u8>) -> Shared {
        Shared::Packed(Packed::of(data))
    }

    fn is_small(&self) -> bool {
        matches!(self, Shared::Packed(packed) if packed.data().len() <= UNSHARED_BYTES_MAX)
    }

    fn into_small(self) -> Result<Box<[u8]>, Shared> {
        match self {
            Shared::Packed(packed) if packed.data().len() <= UNSHARED_BYTES_MAX => {
                Ok(packed.into_data().into_boxed_slice())
            }
            hash => Err(hash),
        }
    }

    /// Reverts to the plain encoding once no field expires.
    fn normalize(&mut self) {
        if let Shared::TimedPack(pack) = self
            && let Some(packed) = pack.to_plain()
        {
            *self = Shared::Packed(packed);
        } else if matches!(self, Shared::TimedTable(timed) if timed.first_expiry().is_none())
            && let Shared::TimedTable(timed) = std::mem::take(self)
        {
            *self = Shared::Table(Box::new(timed.table));
        }
    }
}

impl Shared {
    fn len(&self) -> usize {
        match self {
            Shared::Packed(packed) => packed.len(),
            Shared::Table(table) => table.map.len(),
            Shared::TimedPack(pack) => pack.len(),
            Shared::TimedTable(timed) => timed.table.map.len(),
        }
    }

    fn make_table(&mut self, seed: Seed) {
        let mut table = Table { map: CowMap::new(seed), heap_bytes: 0, encoded_bytes: 0 };
        match self {
            Shared::Packed(packed) => {
                packed.iter().for_each(|(field, value)| {
                    table.insert(field, value);
                });
                *self = Shared::Table(Box::new(table));
            }
            Shared::TimedPack(pack) => {
                let mut timed = TimedTable::new(table);
                for Record { field, value, expires } in pack.iter() {
                    timed.table.insert(field, value);
                    timed.set_expires(field, expires);
                }
                *self = Shared::TimedTable(Box::new(timed));
            }
            Shared::Table(_) | Shared::TimedTable(_) => {}
        }
    }

    /// Converts to the encoding that supports field expiry.
    fn make_timed(&mut self) {
        *self = match std::mem::take(self) {
            Shared::Packed(packed) => Shared::TimedPack(Box::new(TimedPack::of(&packed))),
            Shared::Table(table) => Shared::TimedTable(Box::new(TimedTable::new(*table))),
            timed => timed,
        };
    }
}

impl Table {
    /// True where the field is new.
    fn insert(&mut self, field: &[u8], value: &[u8]) -> bool {
        self.add_size(field, value);
        match self.map.insert(field, Blob::new(value)) {
            Some(old) => {
                self.subtract_size(field, &old);
                false
            }
            None => true,
        }
    }

    fn remove(&mut self, field: &[u8]) -> bool {
        match self.map.remove(field) {
            Some(old) => {
                self.subtract_size(field, &old);
                true
            }
            None => false,
        }
    }

    fn add_size(&mut self, field: &[u8], value: &[u8]) {
        self.heap_bytes += pair_bytes(field.len(), value.len());
        self.encoded_bytes += packed::encoded_bytes(field.len()) + packed::encoded_bytes(value.len());
    }

    fn subtract_size(&mut self, field: &[u8], value: &[u8]) {
        self.heap_bytes -= pair_bytes(field.len(), value.len());
        self.encoded_bytes -= packed::encoded_bytes(field.len()) + packed::encoded_bytes(value.len());
    }
}

impl Default for HashValue {
    fn default() -> HashValue {
        HashValue::new()
    }
}

/// The shared allocation that holds a hash.
const HEAD_BYTES: usize = 48;
/// The allocation that holds a table.
const TABLE_BYTES: usize = 48;
/// The allocation that holds a packed hash with expiries, without its data.
const TIMED_PACK_BYTES: usize = 32;
/// The allocation that holds a table and its expiries.
const TIMED_TABLE_BYTES: usize = 64;

const _: () =
    assert!(size_of::<TimedPack>() == TIMED_PACK_BYTES && size_of::<TimedTable>() == TIMED_TABLE_BYTES);

fn pair_bytes(field_bytes: usize, value_bytes: usize) -> usize {
    PAIR_BYTES + Blob::heap_bytes(field_bytes) + Blob::heap_bytes(value_bytes)
}

/// Field, value and hash in a bucket, plus a share of its spare capacity.
const PAIR_BYTES: usize = 62;
