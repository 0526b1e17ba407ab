//! A block of stream entries in one listpack, laid out byte for byte as in Redis.
//!
//! ```text
//! block := live deleted fields field* 0 entry*          the fields are those of the first entry
//! entry := flags ms seq ( value* | fields ( field value )* ) elements
//! ```
//!
//! `ms` and `seq` are deltas from the block's id. Flag 2 means that the entry has the block's fields and omits them;
//! flag 1 marks it as deleted. `elements` counts the entry's preceding elements.
//!
//! Invariants: a block has a live entry, and its ids increase. [`Block::load`] fully validates external bytes, so that
//! all other code can rely on them.

use std::sync::Arc;

use super::StreamId;
use super::cursor::{DELETED, Entries, FLAGS_BYTES, SAME_FIELDS, StreamEntry};
use crate::compact::{Compact, Progress, Step};
use crate::redis_listpack::{self as listpack, Elements};
use crate::{TreeItem, size_class};

/// The most that an element takes beyond its text.
const ELEMENT_BYTES_MAX: usize = 10;
/// The most that an entry adds beyond its fields and values: its flags, its id and the counts.
const FRAME_BYTES_MAX: usize = 36;

/// Some entries of a stream.
#[derive(Clone, Debug)]
pub(super) struct Block {
    /// The id of the entry that started the block (Redis' master id).
    pub(super) id: StreamId,
    data: Arc<Vec<u8>>,
    live: u32,
}

impl TreeItem for Block {
    fn weight(&self) -> usize {
        self.live as usize
    }
}

impl Compact for Block {
    fn compact(&mut self, step: &mut Step<'_>) -> Progress {
        let Block { id: _, data, live: _ } = self;
        data.compact(step)
    }
}

impl Block {
    /// A block of one entry. `pairs` are fields and values in turn.
    pub(super) fn new(id: StreamId, pairs: &[&[u8]]) -> Block {
        let mut pack = listpack::new();
        listpack::push_integer(&mut pack, 1);
        listpack::push_integer(&mut pack, 0);
        listpack::push_integer(&mut pack, (pairs.len() / 2) as i64);
        pairs.iter().step_by(2).for_each(|field| listpack::push_bytes(&mut pack, field));
        listpack::push_integer(&mut pack, 0);
        push_entry(&mut pack, (0, 0), pairs, true);
        pack.shrink_to(size_class::round_up(pack.len()));
        Block { id, data: Arc::new(pack), live: 1 }
    }

    /// Loads untrusted bytes. Returns `None` if they are malformed or hold no live entry.
    pub(super) fn load(id: StreamId, data: Vec<u8>) -> Option<Block> {
        let mut rest = listpack::elements(&data)?;
        let (live, deleted) = (rest.integer()?, rest.integer()?);
        let fields = usize::try_from(rest.integer()?).ok()?;
        for _ in 0..fields {
            rest.next()?;
        }
        rest.integer().filter(|end| *end == 0)?;
        let (mut seen_live, mut seen_deleted, mut last) = (0, 0, None);
        while !rest.is_done() {
            let (entry, is_deleted) = check_entry(&mut rest, id, fields)?;
            // An id that is less than the block's wraps around and is not greater than the one before.
            if entry < id || last.is_some_and(|last| last >= entry) {
                return None;
            }
            last = Some(entry);
            if is_deleted {
                seen_deleted += 1;
            } else {
                seen_live += 1;
            }
        }
        if seen_live != live || seen_deleted != deleted {
            return None;
        }
        let live = u32::try_from(live).ok().filter(|live| *live > 0)?;
        Some(Block { id, data: Arc::new(data), live })
    }

    /// The listpack.
    pub(super) fn data(&self) -> &[u8] {
        &self.data
    }

    /// How many entries are not deleted.
    pub(super) fn live(&self) -> usize {
        self.live as usize
    }

    /// How many entries there are, deleted or not.
    pub(super) fn all(&self) -> usize {
        self.live() + self.deleted() as usize
    }

    /// Adds an entry, whose id is greater than the others'.
    pub(super) fn push(&mut self, id: StreamId, pairs: &[&[u8]]) {
        let same = self.entries().has_fields(pairs);
        let (ms, seq) = (id.ms - self.id.ms, id.seq.wrapping_sub(self.id.seq));
        let data = Arc::make_mut(&mut self.data);
        // Left to itself, the buffer would double. Its spare capacity is not accounted.
        let items = pairs.iter().enumerate().filter(|(at, _)| !same || at % 2 == 1);
        size_class::reserve(
            data,
            items.map(|(_, item)| item.len() + ELEMENT_BYTES_MAX).sum::<usize>() + FRAME_BYTES_MAX,
        );
        push_entry(data, (ms, seq), pairs, same);
        self.set_counts(self.live + 1, self.deleted());
    }

    /// Releases the spare capacity of a full block.
    pub(super) fn close(&mut self) {
        // Where a snapshot shares the block, the copy for this would cost more than it saves.
        if let Some(data) = Arc::get_mut(&mut self.data) {
            data.shrink_to_fit();
        }
    }

    /// Marks an entry as deleted, unless it is the last live one. Returns whether it did.
    pub(super) fn delete(&mut self, id: StreamId) -> bool {
        let Some(at) = self.get(id).map(|entry| entry.at).filter(|_| self.live > 1) else { return false };
        self.mark_deleted(&[at]);
        true
    }

    /// Deletes live entries from the front while `more` says so, but never the last; how many.
    pub(super) fn delete_front(&mut self, mut more: impl FnMut(StreamId) -> bool) -> usize {
        let spare = self.live() - 1;
        let live = self.entries().filter(|entry| !entry.deleted);
        let marked: Vec<usize> =
            live.take_while(|entry| more(entry.id())).map(|entry| entry.at).take(spare).collect();
        self.mark_deleted(&marked);
        marked.len()
    }

    /// Drops the deleted entries after the last live one.
    pub(super) fn truncate_deleted_tail(&mut self) {
        let tail = self.entries().rev().take_while(|entry| entry.deleted);
        let (forgotten, end) = tail.fold((0, 0), |(count, _), entry| (count + 1, entry.at));
        if forgotten > 0 {
            let deleted = self.deleted() - forgotten;
            listpack::truncate(Arc::make_mut(&mut self.data), end);
            self.set_counts(self.live, deleted);
        }
    }

    /// Every entry, the deleted ones included.
    pub(super) fn entries(&self) -> Entries<'_> {
        Entries::new(self.id, &self.data)
    }

    /// The live entry of this id.
    pub(super) fn get(&self, id: StreamId) -> Option<StreamEntry<'_>> {
        self.entries().split(id).1.next().filter(|entry| entry.id() == id && !entry.deleted)
    }

    /// The first entry alive.
    pub(super) fn first_live(&self) -> StreamId {
        self.entries().find(|entry| !entry.deleted).expect("a block has a live entry").id()
    }

    /// The last entry, alive or not.
    pub(super) fn last_id(&self) -> StreamId {
        self.entries().next_back().expect("a block has entries").id()
    }

    /// The last entry alive.
    pub(super) fn last_live(&self) -> StreamId {
        self.entries().rfind(|entry| !entry.deleted).expect("a block has a live entry").id()
    }

    fn deleted(&self) -> u32 {
        let mut walk = Elements::from(&self.data, listpack::first());
        walk.next();
        let deleted = walk.integer().expect("a block counts its entries");
        u32::try_from(deleted).expect("a block's bytes bound its entries")
    }

    /// Marks the live entries at these ascending byte offsets as deleted.
    fn mark_deleted(&mut self, offsets: &[usize]) {
        if offsets.is_empty() {
            return;
        }
        let data = Arc::make_mut(&mut self.data);
        for &at in offsets {
            let flags = Elements::from(data, at).integer().expect("an entry begins with its flags");
            // All flags have the same encoded length, so no offset changes.
            listpack::replace_integer(data, at, flags | DELETED);
        }
        let count = offsets.len() as u32;
        self.set_counts(self.live - count, self.deleted() + count);
    }

    fn set_counts(&mut self, live: u32, deleted: u32) {
        let data = Arc::make_mut(&mut self.data);
        listpack::replace_integer(data, listpack::first(), live.into());
        let mut walk = Elements::from(data, listpack::first());
        walk.next();
        let at = walk.at();
        listpack::replace_integer(data, at, deleted.into());
        self.live = live;
    }
}

fn push_entry(pack: &mut Vec<u8>, (ms, seq): (u64, u64), pairs: &[&[u8]], same_fields: bool) {
    listpack::push_integer(pack, if same_fields { SAME_FIELDS } else { 0 });
    // The sign is lost on purpose: what is read is added to the block's id, wrapping around.
    listpack::push_integer(pack, ms as i64);
    listpack::push_integer(pack, seq as i64);
    let fields = (pairs.len() / 2) as i64;
    if same_fields {
        pairs.iter().skip(1).step_by(2).for_each(|value| listpack::push_bytes(pack, value));
        listpack::push_integer(pack, 3 + fields);
    } else {
        listpack::push_integer(pack, fields);
        pairs.iter().for_each(|item| listpack::push_bytes(pack, item));
        listpack::push_integer(pack, 4 + 2 * fields);
    }
}

/// Validates the next entry of untrusted bytes. Returns its id, and whether it is deleted.
fn check_entry(rest: &mut Elements<'_>, block: StreamId, fields: usize) -> Option<(StreamId, bool)> {
    let at = rest.at();
    let flags = rest.integer().filter(|flags| (0..=SAME_FIELDS | DELETED).contains(flags))?;
    // `mark_deleted` relies on this: rewriting the flags must not move the bytes after them.
    if rest.at() - at != FLAGS_BYTES {
        return None;
    }
    let (ms, seq) = (rest.integer()? as u64, rest.integer()? as u64);
    let id = StreamId::new(block.ms.wrapping_add(ms), block.seq.wrapping_add(seq));
    let (items, elements) = if flags & SAME_FIELDS != 0 {
        (fields, fields.checked_add(3)?)
    } else {
        let both = usize::try_from(rest.integer()?).ok()?.checked_mul(2)?;
        (both, both.checked_add(4)?)
    };
    for _ in 0..items {
        rest.next()?;
    }
    (usize::try_from(rest.integer()?).ok()? == elements).then_some((id, flags & DELETED != 0))
}
