//! The mutable encodings of a set. Large sets are stored in them, and small ones use them during a change.

use std::fmt::NumBuffer;

use super::SetLimits;
use super::intset::{Ints, Intset};
use crate::listpack::Listpack;
use crate::string::canonical_integer;
use crate::{Blob, CowMap, Seed, packed, size_class};

/// The reference-counted, copy-on-write encodings.
#[derive(Clone, Debug)]
pub(super) enum Shared {
    /// Too large for a small value, except during a change.
    Ints(Intset),
    /// Likewise.
    Packed(Listpack),
    Table(Box<Table>),
}

/// A hash table with its accounted sizes.
#[derive(Clone, Debug)]
pub(super) struct Table {
    pub(super) map: CowMap<()>,
    pub(super) heap_bytes: usize,
    /// The members' length in a snapshot.
    pub(super) encoded_bytes: usize,
}

impl Shared {
    pub(super) fn len(&self) -> usize {
        match self {
            Shared::Ints(ints) => ints.ints().len(),
            Shared::Packed(pack) => pack.len(),
            Shared::Table(table) => table.map.len(),
        }
    }

    /// True where the member is new.
    pub(super) fn insert(&mut self, member: &[u8], limits: SetLimits, seed: Seed) -> bool {
        if let Shared::Ints(ints) = self {
            match canonical_integer(member) {
                Some(number) => {
                    let added = ints.insert(number);
                    // Only for intsets does Redis check the count after the insertion.
                    if ints.ints().len() > limits.ints_max {
                        self.make_table(seed);
                    }
                    return added;
                }
                None if fits_listpack(ints.ints(), member, limits) => self.make_packed(),
                None => {}
            }
        }
        if let Shared::Packed(pack) = self {
            if pack.position(member).is_some() {
                return false;
            }
            if pack.len() < limits.entries_max && member.len() <= limits.value_bytes_max {
                pack.push_back(member);
                return true;
            }
        }
        self.make_table(seed).insert(member)
    }

    /// Removes a member; whether it was there.
    pub(super) fn remove(&mut self, member: &[u8]) -> bool {
        match self {
            Shared::Ints(ints) => canonical_integer(member).is_some_and(|number| ints.remove(number)),
            Shared::Packed(pack) => match pack.position(member) {
                Some(index) => {
                    pack.remove(index);
                    true
                }
                None => false,
            },
            Shared::Table(table) => table.remove(member),
        }
    }

    pub(super) fn heap_bytes(&self) -> usize {
        HEAD_BYTES
            + match self {
                Shared::Ints(ints) => size_class::round_up(ints.data().len()),
                Shared::Packed(pack) => size_class::round_up(pack.data().len()),
                Shared::Table(table) => TABLE_BYTES + table.heap_bytes,
            }
    }

    fn make_packed(&mut self) {
        let mut pack = Listpack::default();
        self.for_each(|member| pack.push_back(member));
        *self = Shared::Packed(pack);
    }

    /// Converts to a table, unless the set already is one.
    pub(super) fn make_table(&mut self, seed: Seed) -> &mut Table {
        if !matches!(self, Shared::Table(_)) {
            let mut table = Table::new(seed);
            self.for_each(|member| {
                table.insert(member);
            });
            *self = Shared::Table(Box::new(table));
        }
        let Shared::Table(table) = self else { unreachable!("the set was just created") };
        table
    }

    /// Visits the members of a compact form.
    fn for_each(&self, mut visit: impl FnMut(&[u8])) {
        let mut digits = NumBuffer::new();
        match self {
            Shared::Ints(ints) => {
                ints.ints().iter().for_each(|n| visit(n.format_into(&mut digits).as_bytes()))
            }
            Shared::Packed(pack) => pack.iter().for_each(|member| visit(member.text(&mut digits))),
            Shared::Table(_) => {}
        }
    }
}

/// Whether these integers and a first non-integer member fit in a listpack.
fn fits_listpack(ints: Ints<'_>, member: &[u8], limits: SetLimits) -> bool {
    let len = ints.len();
    if len >= limits.entries_max || member.len() > limits.value_bytes_max {
        return false;
    }
    // The longest texts are those of the smallest and the largest.
    let digits = |rank| ints.get(rank).format_into(&mut NumBuffer::new()).len();
    len == 0 || digits(0).max(digits(len - 1)) <= limits.value_bytes_max
}

impl Table {
    pub(super) fn new(seed: Seed) -> Table {
        Table { map: CowMap::new(seed), heap_bytes: 0, encoded_bytes: 0 }
    }

    /// True where the member is new.
    fn insert(&mut self, member: &[u8]) -> bool {
        if self.map.insert(member, ()).is_some() {
            return false;
        }
        self.add_size(member);
        true
    }

    pub(super) fn remove(&mut self, member: &[u8]) -> bool {
        if self.map.remove(member).is_none() {
            return false;
        }
        self.heap_bytes -= member_bytes(member.len());
        self.encoded_bytes -= packed::encoded_bytes(member.len());
        true
    }

    pub(super) fn add_size(&mut self, member: &[u8]) {
        self.heap_bytes += member_bytes(member.len());
        self.encoded_bytes += packed::encoded_bytes(member.len());
    }
}

/// The shared allocation that holds a set.
const HEAD_BYTES: usize = 48;
/// The allocation that holds a table.
const TABLE_BYTES: usize = 48;

fn member_bytes(len: usize) -> usize {
    MEMBER_BYTES + Blob::heap_bytes(len)
}

/// Member and hash in a bucket, plus a share of its spare capacity.
const MEMBER_BYTES: usize = 36;
