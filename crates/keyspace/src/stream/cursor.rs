//! Reading a stream's block from either end. `block` has the layout.
//!
//! Invariant: the bytes were written or validated by `block`, so nothing is checked here.

use super::StreamId;
use crate::Item;
use crate::listpack::ListpackIter;
use crate::redis_listpack;

pub(super) const DELETED: i64 = 1;
pub(super) const SAME_FIELDS: i64 = 2;
/// The size of the flags element: the number and its back length. Only this shortest encoding is written or accepted.
pub(super) const FLAGS_BYTES: usize = 2;

/// An entry of a stream.
#[derive(Clone, Copy, Debug)]
pub struct StreamEntry<'a> {
    id: StreamId,
    pub(super) deleted: bool,
    /// The byte offset of the flags.
    pub(super) at: usize,
    len: usize,
    /// The bytes that start with the block's fields, where the entry has them.
    fields: Option<&'a [u8]>,
    /// The bytes that start with the entry's first field or value.
    body: &'a [u8],
}

impl StreamEntry<'_> {
    /// Its id.
    pub fn id(&self) -> StreamId {
        self.id
    }

    /// How many fields.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether there is no field.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Visits fields and values in the order in which they were given.
    pub fn for_each(&self, mut visit: impl FnMut(&[u8], &[u8])) {
        let (mut fields, mut body) = (self.fields.map(ListpackIter::new), ListpackIter::new(self.body));
        for _ in 0..self.len {
            let field = fields.as_mut().unwrap_or(&mut body).next();
            let (Some(field), Some(value)) = (field, body.next()) else { return };
            field.with_text(|field| value.with_text(|value| visit(field, value)));
        }
    }
}

/// Consecutive entries of a block, the deleted ones included.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Entries<'a> {
    block: StreamId,
    data: &'a [u8],
    /// The bytes that start with the block's fields, and their number.
    master: &'a [u8],
    fields: usize,
    /// The byte offsets of the entries that are left.
    front: usize,
    back: usize,
}

impl<'a> Entries<'a> {
    /// All entries of a block's listpack.
    pub(super) fn new(block: StreamId, data: &'a [u8]) -> Entries<'a> {
        let mut rest = ListpackIter::new(&data[redis_listpack::first()..]);
        skip(&mut rest, 2);
        let fields = integer(&mut rest) as usize;
        let master = rest.rest();
        skip(&mut rest, fields + 1);
        Entries { block, data, master, fields, front: data.len() - rest.rest().len(), back: data.len() - 1 }
    }

    /// Whether these fields and values have the block's fields.
    pub(super) fn has_fields(&self, pairs: &[&[u8]]) -> bool {
        let known = ListpackIter::new(self.master);
        self.fields == pairs.len() / 2
            && pairs.iter().step_by(2).zip(known).all(|(field, known)| known.is(field))
    }

    /// Returns the entries before an id, and the others. It searches from the end that is nearer by id.
    pub(super) fn split(self, id: StreamId) -> (Entries<'a>, Entries<'a>) {
        let number = |id: StreamId| u128::from_be_bytes(id.to_bytes());
        let (mut walk, mut ends) = (self, self);
        let is_near_front = |last: StreamEntry<'_>| number(id) < number(self.block).midpoint(number(last.id));
        let at = if id <= self.block {
            self.front
        } else if ends.next_back().is_some_and(is_near_front) {
            walk.find(|entry| entry.id >= id).map_or(self.back, |entry| entry.at)
        } else {
            walk.rev().take_while(|entry| entry.id >= id).fold(self.back, |_, entry| entry.at)
        };
        (Entries { back: at, ..self }, Entries { front: at, ..self })
    }

    #[inline(always)]
    fn read(&self, at: usize) -> StreamEntry<'a> {
        let flags = i64::from(self.data[at]);
        let mut rest = ListpackIter::new(&self.data[at + FLAGS_BYTES..]);
        let (ms, seq) = (integer(&mut rest) as u64, integer(&mut rest) as u64);
        let id = StreamId::new(self.block.ms.wrapping_add(ms), self.block.seq.wrapping_add(seq));
        let fields = (flags & SAME_FIELDS != 0).then_some(self.master);
        let len = if fields.is_some() { self.fields } else { integer(&mut rest) as usize };
        StreamEntry { id, deleted: flags & DELETED != 0, at, len, fields, body: rest.rest() }
    }
}

impl<'a> Iterator for Entries<'a> {
    type Item = StreamEntry<'a>;

    #[inline]
    fn next(&mut self) -> Option<StreamEntry<'a>> {
        if self.front == self.back {
            return None;
        }
        let entry = self.read(self.front);
        let mut rest = ListpackIter::new(entry.body);
        skip(&mut rest, 1 + if entry.fields.is_some() { entry.len } else { 2 * entry.len });
        self.front = self.data.len() - rest.rest().len();
        Some(entry)
    }
}

impl<'a> DoubleEndedIterator for Entries<'a> {
    #[inline]
    fn next_back(&mut self) -> Option<StreamEntry<'a>> {
        if self.front == self.back {
            return None;
        }
        let mut before = ListpackIter::new(&self.data[..self.back]);
        for _ in 0..integer(&mut ListpackIter::new(before.skip_back())) {
            before.skip_back();
        }
        self.back = before.rest().len();
        Some(self.read(self.back))
    }
}

#[inline(always)]
fn integer(elements: &mut ListpackIter<'_>) -> i64 {
    match elements.next() {
        Some(Item::Int(number)) => number,
        _ => unreachable!("blocks are checked when they are loaded"),
    }
}

#[inline(always)]
fn skip(elements: &mut ListpackIter<'_>, count: usize) {
    for _ in 0..count {
        elements.skip_front();
    }
}
