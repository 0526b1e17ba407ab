//! The set type: an intset while it holds only integers, a listpack while it is small, then a hash table.

mod compact;
mod intset;
mod probe;
mod shared;
#[cfg(test)]
mod tests;

use std::fmt::NumBuffer;

use intset::{Ints, Intset};
pub use probe::SetProbe;
use shared::{Shared, Table};

use crate::blob::UNSHARED_BYTES_MAX;
use crate::listpack::{Listpack, ListpackIter};
use crate::small::{MutableForm, Repr};
use crate::string::canonical_integer;
use crate::{Blob, CowMap, CursorFormat, Item, Iter, Seed, size_class};

/// A set. It starts as an intset and becomes a listpack or a table at the first non-integer member. Insertions and
/// removals never convert it back. A clone takes constant time.
#[derive(Clone, Debug)]
pub struct SetValue {
    /// A small set is an intset or a listpack, followed by a tag byte.
    repr: Repr<Shared>,
}

/// The tag of a small intset.
const SMALL_INTS: u8 = 0;
/// The tag of a small listpack.
const SMALL_PACKED: u8 = 1;

/// A read-only view of any encoding.
enum View<'a> {
    Ints(Ints<'a>),
    Packed(ListpackIter<'a>),
    Table(&'a Table),
}

/// The contents of a set, for snapshots and digests.
pub(crate) enum SetContents<'a> {
    /// See [`intset`].
    Ints(&'a [u8]),
    Packed(&'a [u8]),
    /// The members and their length in a snapshot.
    Table(&'a CowMap<()>, usize),
}

/// Limits of the compact forms: the settings `set-max-intset-entries`, `set-max-listpack-entries`
/// and `-value`.
#[derive(Clone, Copy, Debug)]
pub struct SetLimits {
    /// Most members of a set of integers.
    pub ints_max: usize,
    /// Most members of a listpack.
    pub entries_max: usize,
    /// Longest member of a listpack, in bytes.
    pub value_bytes_max: usize,
}

impl Default for SetLimits {
    fn default() -> SetLimits {
        SetLimits { ints_max: 512, entries_max: 128, value_bytes_max: 64 }
    }
}

/// The `OBJECT ENCODING` of a set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SetEncoding {
    /// Sorted integers.
    Intset,
    /// A listpack.
    Listpack,
    /// A table.
    Hashtable,
}

impl SetEncoding {
    /// Returns Redis' name for the encoding.
    pub fn name(self) -> &'static str {
        match self {
            SetEncoding::Intset => "intset",
            SetEncoding::Listpack => "listpack",
            SetEncoding::Hashtable => "hashtable",
        }
    }
}

impl SetValue {
    /// Creates an empty set. A keyspace never stores one: the command that empties a set removes its key.
    pub fn new() -> SetValue {
        SetValue { repr: Repr::of(Shared::Ints(Intset::new())) }
    }

    /// Creates an empty set in the encoding that Redis chooses for `count` members, of which `member` is the first.
    pub fn with_first(member: &[u8], count: usize, limits: SetLimits, seed: Seed) -> SetValue {
        let set = if canonical_integer(member).is_some() && count <= limits.ints_max {
            Shared::Ints(Intset::new())
        } else if count <= limits.entries_max {
            Shared::Packed(Listpack::default())
        } else {
            Shared::Table(Box::new(Table::new(seed)))
        };
        SetValue { repr: Repr::of(set) }
    }

    /// Converts to a table if `count` members would exceed the limit of the current encoding.
    pub fn convert_for(&mut self, count: usize, limits: SetLimits, seed: Seed) {
        let full = match self.view() {
            View::Ints(_) => count > limits.ints_max,
            View::Packed(_) => count > limits.entries_max,
            View::Table(_) => false,
        };
        if full {
            self.repr.change(|set| {
                set.make_table(seed);
            });
        }
    }

    /// Returns the number of members.
    pub fn len(&self) -> usize {
        match &self.repr {
            Repr::Small(_) => match self.view() {
                View::Ints(ints) => ints.len(),
                View::Packed(members) => members.count(),
                View::Table(_) => unreachable!("a table is shared"),
            },
            Repr::Shared(shared) => shared.len(),
        }
    }

    /// Whether there is no member.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Whether the member is there.
    pub fn contains(&self, member: &[u8]) -> bool {
        match self.view() {
            View::Ints(ints) => canonical_integer(member).is_some_and(|number| ints.contains(number)),
            View::Packed(members) => members.position_of(member).is_some(),
            View::Table(table) => table.map.get(member).is_some(),
        }
    }

    /// Like `contains`, for a member of another set.
    pub fn contains_item(&self, member: Item<'_>) -> bool {
        match (self.view(), member) {
            (View::Ints(ints), Item::Int(number)) => ints.contains(number),
            _ => self.contains(member.text(&mut NumBuffer::new())),
        }
    }

    /// Adds a member; true where it is new. `seed` is the keyspace's ([`crate::Keyspace::seed`]).
    pub fn insert(&mut self, member: &[u8], limits: SetLimits, seed: Seed) -> bool {
        self.repr.change(|set| set.insert(member, limits, seed))
    }

    /// Removes a member; whether it was there.
    pub fn remove(&mut self, member: &[u8]) -> bool {
        self.repr.change(|set| set.remove(member))
    }

    /// The member of this rank in iteration order, for uniform sampling (SRANDMEMBER).
    pub fn nth(&self, rank: usize) -> Option<Item<'_>> {
        match self.view() {
            View::Ints(ints) => (rank < ints.len()).then(|| Item::Int(ints.get(rank))),
            View::Packed(mut members) => members.nth(rank),
            View::Table(table) => table.map.nth(rank).map(|(member, ())| Item::Bytes(member)),
        }
    }

    /// Removes the member of this rank.
    pub fn take_nth(&mut self, rank: usize) -> Option<Blob> {
        let member = self.nth(rank)?.to_blob();
        self.repr.change(|set| match set {
            Shared::Packed(pack) => pack.remove(rank),
            set => {
                set.remove(&member);
            }
        });
        Some(member)
    }

    /// Every member: integers ascending, a listpack in order of insertion, a table in hash order.
    pub fn iter(&self) -> SetIter<'_> {
        SetIter(match self.view() {
            View::Ints(ints) => SetIterRepr::Ints(ints, 0),
            View::Packed(members) => SetIterRepr::Packed(members),
            View::Table(table) => SetIterRepr::Table(table.map.iter()),
        })
    }

    /// Visits about `count` members from a cursor on; returns the next cursor, 0 at the end. A
    /// compact set is visited whole, as in Redis. See [`CowMap::scan`].
    pub fn scan(
        &self,
        cursor: u64,
        count: usize,
        cursors: CursorFormat,
        mut visit: impl FnMut(Item<'_>),
    ) -> u64 {
        match self.view() {
            View::Table(table) => {
                table.map.scan(cursor, count, cursors, |member, ()| visit(Item::Bytes(member)))
            }
            View::Ints(_) | View::Packed(_) => {
                self.iter().for_each(visit);
                0
            }
        }
    }

    /// Converts to an intset if all members are integers and there are few enough.
    pub fn try_convert_to_intset(&mut self, limits: SetLimits) {
        if matches!(self.view(), View::Ints(_)) || self.len() > limits.ints_max {
            return;
        }
        let mut ints = Intset::new();
        for member in self.iter() {
            let Some(number) = member.integer() else { return };
            ints.insert(number);
        }
        self.repr = Repr::of(Shared::Ints(ints));
    }

    /// Returns the `OBJECT ENCODING`.
    pub fn encoding(&self) -> SetEncoding {
        match self.view() {
            View::Ints(_) => SetEncoding::Intset,
            View::Packed(_) => SetEncoding::Listpack,
            View::Table(_) => SetEncoding::Hashtable,
        }
    }

    /// Bytes of heap behind the value: an estimate that depends on content and encoding alone.
    pub fn heap_bytes(&self) -> usize {
        match &self.repr {
            Repr::Small(data) => size_class::round_up(data.len()),
            Repr::Shared(shared) => shared.heap_bytes(),
        }
    }

    /// Returns the approximate number of allocations that hold the members.
    pub(crate) fn allocation_count(&self) -> usize {
        match self.view() {
            View::Ints(_) | View::Packed(_) => 1,
            View::Table(table) => table.map.len(),
        }
    }

    pub(crate) fn contents(&self) -> SetContents<'_> {
        match &self.repr {
            Repr::Small(data) => match split_tag(data) {
                (SMALL_INTS, members) => SetContents::Ints(members),
                (_, members) => SetContents::Packed(members),
            },
            Repr::Shared(shared) => match &**shared {
                Shared::Ints(ints) => SetContents::Ints(ints.data()),
                Shared::Packed(pack) => SetContents::Packed(pack.data()),
                Shared::Table(table) => SetContents::Table(&table.map, table.encoded_bytes),
            },
        }
    }

    /// Loads an intset. Returns `None` if the bytes are malformed or empty.
    pub(crate) fn from_ints(data: Vec<u8>) -> Option<SetValue> {
        Some(SetValue { repr: Repr::of(Shared::Ints(Intset::from_data(data)?)) })
    }

    /// Loads a packed set. Returns `None` if the bytes are malformed or empty. Duplicate members are not detected: the
    /// check would cost more than the rest of loading a snapshot.
    pub(crate) fn from_packed(data: Vec<u8>) -> Option<SetValue> {
        Some(SetValue { repr: Repr::of(Shared::Packed(Listpack::from_data(data)?)) })
    }

    pub(crate) fn from_table(map: CowMap<()>) -> SetValue {
        let mut table = Table::new(map.seed());
        map.iter().for_each(|(member, ())| table.add_size(member));
        SetValue { repr: Repr::of(Shared::Table(Box::new(Table { map, ..table }))) }
    }

    fn view(&self) -> View<'_> {
        match &self.repr {
            Repr::Small(data) => match split_tag(data) {
                (SMALL_INTS, members) => View::Ints(Ints::new(members)),
                (_, members) => View::Packed(ListpackIter::new(members)),
            },
            Repr::Shared(shared) => match &**shared {
                Shared::Ints(ints) => View::Ints(ints.ints()),
                Shared::Packed(pack) => View::Packed(pack.iter()),
                Shared::Table(table) => View::Table(table),
            },
        }
    }
}

/// Splits a small set into its tag and its members.
fn split_tag(data: &[u8]) -> (u8, &[u8]) {
    let (form, members) = data.split_last().expect("a small set has a known encoding");
    (*form, members)
}

impl Default for Shared {
    fn default() -> Shared {
        Shared::Packed(Listpack::default())
    }
}

impl MutableForm for Shared {
    fn from_small(mut data: Vec<u8>) -> Shared {
        match data.pop() {
            Some(SMALL_INTS) => Shared::Ints(Intset::of(data)),
            _ => Shared::Packed(Listpack::of(data)),
        }
    }

    fn is_small(&self) -> bool {
        match self {
            Shared::Ints(ints) => ints.data().len() < UNSHARED_BYTES_MAX,
            Shared::Packed(pack) => pack.data().len() < UNSHARED_BYTES_MAX,
            Shared::Table(_) => false,
        }
    }

    fn into_small(self) -> Result<Box<[u8]>, Shared> {
        let (mut data, form) = match self {
            Shared::Ints(ints) if ints.data().len() < UNSHARED_BYTES_MAX => (ints.into_data(), SMALL_INTS),
            Shared::Packed(pack) if pack.data().len() < UNSHARED_BYTES_MAX => {
                (pack.into_data(), SMALL_PACKED)
            }
            set => return Err(set),
        };
        data.reserve_exact(1);
        data.push(form);
        Ok(data.into_boxed_slice())
    }
}

impl Default for SetValue {
    fn default() -> SetValue {
        SetValue::new()
    }
}

/// The members of a [`SetValue`].
#[derive(Clone, Debug)]
pub struct SetIter<'a>(SetIterRepr<'a>);

#[derive(Clone, Debug)]
enum SetIterRepr<'a> {
    /// From this rank on.
    Ints(Ints<'a>, usize),
    Packed(ListpackIter<'a>),
    Table(Iter<'a, ()>),
}

impl<'a> Iterator for SetIter<'a> {
    type Item = Item<'a>;

    #[inline]
    fn next(&mut self) -> Option<Item<'a>> {
        match &mut self.0 {
            SetIterRepr::Ints(ints, rank) => {
                let number = (*rank < ints.len()).then(|| ints.get(*rank))?;
                *rank += 1;
                Some(Item::Int(number))
            }
            SetIterRepr::Packed(members) => members.next(),
            SetIterRepr::Table(members) => members.next().map(|(member, ())| Item::Bytes(member)),
        }
    }
}
