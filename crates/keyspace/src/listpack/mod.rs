//! A listpack: a double-ended sequence in one allocation, for small sets, small lists and the blocks of long lists.
//!
//! The entries match Redis' byte for byte (see [`entry`]), so they take the same memory and `list-max-listpack-size`
//! has the same meaning. Redis' header and end marker are omitted.
//!
//! The owner enforces size limits. Invariant: the data consists of complete, canonically encoded entries.

pub(crate) mod entry;
mod index;
#[cfg(test)]
mod tests;

pub(crate) use self::entry::Needle;
pub(crate) use self::index::ListpackIndex;
use crate::compact::{Compact, Progress, Step};
use crate::{End, Item, size_class};

/// A list of elements, searched linearly.
#[derive(Clone, Debug, Default)]
pub(crate) struct Listpack {
    data: Vec<u8>,
    len: u32,
}

/// The result of a search: a run of consecutive matches.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Matches {
    pub(crate) count: usize,
    /// The byte offset of the match that is nearest to the head.
    offset: usize,
}

impl Listpack {
    pub(crate) fn len(&self) -> usize {
        self.len as usize
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The entries' bytes.
    pub(crate) fn data(&self) -> &[u8] {
        &self.data
    }

    /// How long Redis' listpack of these elements is.
    pub(crate) fn redis_bytes(&self) -> usize {
        REDIS_FRAME_BYTES + self.data.len()
    }

    /// Wraps bytes that are known to be valid entries.
    pub(crate) fn of(data: Vec<u8>) -> Listpack {
        let len = ListpackIter::new(&data).count();
        Listpack { data, len: u32::try_from(len).expect("elements are counted before they are kept") }
    }

    pub(crate) fn into_data(self) -> Vec<u8> {
        self.data
    }

    /// Loads untrusted bytes. Returns `None` if they are malformed or empty.
    pub(crate) fn from_data(data: Vec<u8>) -> Option<Listpack> {
        let mut rest = &data[..];
        let mut len = 0;
        while !rest.is_empty() {
            rest = rest.get(entry::checked_len(rest)?..)?;
            len += 1;
        }
        (len > 0).then_some(Listpack { data, len })
    }

    pub(crate) fn iter(&self) -> ListpackIter<'_> {
        ListpackIter::new(&self.data)
    }

    /// The elements from an index on.
    pub(crate) fn iter_from(&self, index: usize) -> ListpackIter<'_> {
        ListpackIter { rest: &self.data[self.offset(index)..] }
    }

    /// The elements before an index.
    pub(crate) fn iter_to(&self, index: usize) -> ListpackIter<'_> {
        ListpackIter { rest: &self.data[..self.offset(index)] }
    }

    pub(crate) fn get(&self, index: usize) -> Option<Item<'_>> {
        if index >= self.len() {
            return None;
        }
        self.iter_from(index).next()
    }

    /// The index of the first element with this text.
    pub(crate) fn position(&self, text: &[u8]) -> Option<usize> {
        self.iter().position_of(text)
    }

    pub(crate) fn push_back(&mut self, text: &[u8]) {
        self.reserve(entry::encoded_bytes(text));
        entry::push(&mut self.data, text);
        self.len += 1;
    }

    /// Inserts an element before `index`, or at the end.
    pub(crate) fn insert(&mut self, index: usize, text: &[u8]) {
        let offset = self.offset(index);
        if offset == self.data.len() {
            return self.push_back(text);
        }
        self.replace_bytes(offset, offset, text);
        self.len += 1;
    }

    /// Replaces the element at `index`.
    ///
    /// # Panics
    /// If the index is out of bounds.
    pub(crate) fn replace(&mut self, index: usize, text: &[u8]) {
        let (start, end) = self.bounds(index);
        self.replace_bytes(start, end, text);
    }

    /// Removes the element of this index.
    ///
    /// # Panics
    /// If there is none.
    pub(crate) fn remove(&mut self, index: usize) {
        self.remove_range(index, index + 1);
    }

    /// Removes the elements in `start..end`.
    ///
    /// # Panics
    /// If the range is out of bounds.
    pub(crate) fn remove_range(&mut self, start: usize, end: usize) {
        assert!(start <= end && end <= self.len(), "the elements to remove exist");
        let offsets = self.offset(start)..self.offset(end);
        self.data.drain(offsets);
        self.len -= (end - start) as u32;
        size_class::shrink_excess(&mut self.data);
    }

    /// Finds at most `max` matching elements, searching from one end.
    pub(crate) fn find_equal(&self, wanted: Needle<'_>, from: End, max: usize) -> Matches {
        let mut found = Matches { count: 0, offset: self.data.len() };
        let mut items = self.iter();
        while found.count < max && !items.rest.is_empty() {
            let (offset, entry) = match from {
                End::Head => (self.data.len() - items.rest.len(), items.skip_front()),
                End::Tail => {
                    let entry = items.skip_back();
                    (items.rest.len(), entry)
                }
            };
            if wanted.matches(entry) {
                found = Matches { count: found.count + 1, offset: found.offset.min(offset) };
            }
        }
        found
    }

    /// Removes the elements that [`Listpack::find_equal`] has just found.
    pub(crate) fn remove_equal(&mut self, wanted: Needle<'_>, found: Matches) {
        // The bytes before `kept` are final, and those from `unmoved` to `at` are yet to follow them.
        let (mut kept, mut unmoved, mut at) = (found.offset, found.offset, found.offset);
        let mut left = found.count;
        while left > 0 {
            let end = at + entry::len(&self.data[at..]);
            if wanted.matches(&self.data[at..end]) {
                self.data.copy_within(unmoved..at, kept);
                kept += at - unmoved;
                unmoved = end;
                left -= 1;
            }
            at = end;
        }
        self.data.drain(kept..unmoved);
        self.len -= found.count as u32;
        size_class::shrink_excess(&mut self.data);
    }

    /// Splits off the elements from this index on.
    pub(crate) fn split_off(&mut self, index: usize) -> Listpack {
        let offset = self.offset(index);
        let index = index.min(self.len());
        let upper = Listpack { data: self.data.split_off(offset), len: self.len - index as u32 };
        self.len = index as u32;
        self.data.shrink_to_fit();
        upper
    }

    /// Adds the elements of another list at the end.
    pub(crate) fn append(&mut self, other: &Listpack) {
        self.data.reserve_exact(other.data.len());
        self.data.extend_from_slice(&other.data);
        self.len += other.len;
    }

    /// Where the element of this index begins, or the end; walks from the nearer side.
    fn offset(&self, index: usize) -> usize {
        let len = self.len();
        if index >= len {
            return self.data.len();
        }
        let mut items = self.iter();
        if index <= len / 2 {
            for _ in 0..index {
                items.skip_front();
            }
            self.data.len() - items.rest.len()
        } else {
            for _ in index..len {
                items.skip_back();
            }
            items.rest.len()
        }
    }

    fn bounds(&self, index: usize) -> (usize, usize) {
        assert!(index < self.len(), "the element index is in bounds");
        let start = self.offset(index);
        (start, start + entry::len(&self.data[start..]))
    }

    fn replace_bytes(&mut self, start: usize, end: usize, text: &[u8]) {
        let mut encoded = Vec::with_capacity(entry::encoded_bytes(text));
        entry::push(&mut encoded, text);
        self.reserve(encoded.len());
        self.data.splice(start..end, encoded);
        size_class::shrink_excess(&mut self.data);
    }

    /// Grows only to the next size class, because small lists are numerous.
    fn reserve(&mut self, bytes: usize) {
        if self.data.capacity() - self.data.len() < bytes {
            self.data.reserve_exact(size_class::round_up(self.data.len() + bytes) - self.data.len());
        }
    }
}

impl Compact for Listpack {
    fn compact(&mut self, step: &mut Step<'_>) -> Progress {
        let Listpack { data, len: _ } = self;
        data.compact(step)
    }
}

/// Header and end mark of Redis' listpack.
const REDIS_FRAME_BYTES: usize = 7;

/// The elements in order, from both ends.
#[derive(Clone, Debug, Default)]
pub(crate) struct ListpackIter<'a> {
    /// Whole entries.
    rest: &'a [u8],
}

impl<'a> ListpackIter<'a> {
    /// Iterates over valid entries.
    #[inline]
    pub(crate) fn new(data: &'a [u8]) -> ListpackIter<'a> {
        ListpackIter { rest: data }
    }

    /// The entries that are left.
    #[inline]
    pub(crate) fn rest(&self) -> &'a [u8] {
        self.rest
    }

    /// Passes the first entry without decoding it, and returns its bytes. There must be one.
    #[inline(always)]
    pub(crate) fn skip_front(&mut self) -> &'a [u8] {
        let (entry, rest) = self.rest.split_at(entry::len(self.rest));
        self.rest = rest;
        entry
    }

    /// Like [`ListpackIter::skip_front`], for the last entry.
    #[inline(always)]
    pub(crate) fn skip_back(&mut self) -> &'a [u8] {
        let (rest, entry) = self.rest.split_at(self.rest.len() - entry::len_before(self.rest));
        self.rest = rest;
        entry
    }

    /// How many elements come before the first with this text. The entries must be canonically encoded.
    pub(crate) fn position_of(mut self, text: &[u8]) -> Option<usize> {
        let wanted = Needle::new(text);
        let mut position = 0;
        while !self.rest.is_empty() {
            if wanted.matches(self.skip_front()) {
                return Some(position);
            }
            position += 1;
        }
        None
    }
}

impl<'a> Iterator for ListpackIter<'a> {
    type Item = Item<'a>;

    #[inline(always)]
    fn next(&mut self) -> Option<Item<'a>> {
        if self.rest.is_empty() {
            return None;
        }
        let (item, len) = entry::first(self.rest);
        self.rest = &self.rest[len..];
        Some(item)
    }

    fn nth(&mut self, n: usize) -> Option<Item<'a>> {
        for _ in 0..n {
            if self.rest.is_empty() {
                break;
            }
            self.skip_front();
        }
        self.next()
    }
}

impl<'a> DoubleEndedIterator for ListpackIter<'a> {
    #[inline]
    fn next_back(&mut self) -> Option<Item<'a>> {
        (!self.rest.is_empty()).then(|| entry::first(self.skip_back()).0)
    }
}
