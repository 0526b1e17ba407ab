//! A stream's entries: blocks in id order, plus the ids and counters that outlive deleted entries.

use super::block::Block;
use super::cursor::{Entries, StreamEntry};
use super::{StreamId, StreamLimits};
use crate::CowTree;
use crate::compact::{Compact, Progress, Step};

/// The entries of a stream. A clone is cheap and unaffected by later changes.
#[derive(Clone, Debug, Default)]
pub struct StreamEntries {
    pub(super) blocks: CowTree<Block>,
    /// Sum of the blocks' bytes.
    pub(super) data_bytes: usize,
    pub(super) first_id: StreamId,
    pub(super) last_id: StreamId,
    pub(super) max_deleted_id: StreamId,
    pub(super) added: u64,
}

impl StreamEntries {
    /// Returns the number of entries.
    pub fn len(&self) -> usize {
        self.blocks.weight()
    }

    /// Whether there is no entry.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the number of blocks.
    pub fn blocks(&self) -> usize {
        self.blocks.len()
    }

    /// The bytes of the entries as they are stored.
    pub fn data_bytes(&self) -> usize {
        self.data_bytes
    }

    /// The first entry's id, 0-0 where there is none.
    pub fn first_id(&self) -> StreamId {
        self.first_id
    }

    /// Returns the last id that was generated or set.
    pub fn last_id(&self) -> StreamId {
        self.last_id
    }

    /// Returns the largest id that was deleted explicitly (not trimmed), or 0-0.
    pub fn max_deleted_id(&self) -> StreamId {
        self.max_deleted_id
    }

    /// How many entries were ever added.
    pub fn added(&self) -> u64 {
        self.added
    }

    /// The largest id of an entry that is there.
    pub fn top_id(&self) -> Option<StreamId> {
        self.blocks.last().map(Block::last_live)
    }

    /// The entry of this id.
    pub fn get(&self, id: StreamId) -> Option<StreamEntry<'_>> {
        self.blocks.last_where(|block| block.id <= id)?.get(id)
    }

    /// Whether there is an entry with a greater id.
    pub fn has_after(&self, id: StreamId) -> bool {
        self.last_id > id && self.top_id().is_some_and(|top| top > id)
    }

    /// Returns a cursor for looking up many ids.
    pub fn lookup(&self) -> StreamLookup<'_> {
        StreamLookup { entries: self, ids: StreamId::MIN..StreamId::MIN, rest: Entries::default() }
    }

    /// The entries from `start` to `end`, both included, from either end.
    pub fn range(&self, start: StreamId, end: StreamId) -> StreamRange<'_> {
        let blocks = if start > end { 0..0 } else { self.block_of(start)..self.blocks_up_to(end) };
        StreamRange { entries: self, start, end, blocks, current: Entries::default() }
    }

    /// Appends an entry of alternating fields and values. The caller has checked that the id is greater than the last,
    /// and that the size is within [`super::ENTRY_BYTES_MAX`].
    ///
    /// # Panics
    /// If the id is not greater than the last.
    pub fn append(&mut self, id: StreamId, pairs: &[&[u8]], limits: StreamLimits) {
        assert!(id > self.last_id, "stream IDs increase");
        let entry_bytes: usize = pairs.iter().map(|item| item.len()).sum();
        let last = self.blocks.len().checked_sub(1);
        let open = last.filter(|last| {
            let block = self.blocks.get(*last).expect("the last block is there");
            block.data().len() + entry_bytes < limits.bytes_max()
                && (limits.entries_max == 0 || block.all() < limits.entries_max)
        });
        match (open, last) {
            (Some(at), _) => self.change(at, |block| block.push(id, pairs)),
            (None, full) => {
                if let Some(full) = full {
                    self.change(full, Block::close);
                }
                let block = Block::new(id, pairs);
                self.data_bytes += block.data().len();
                self.blocks.push_back(block);
            }
        }
        self.added = self.added.wrapping_add(1);
        self.last_id = id;
        if self.len() == 1 {
            self.first_id = id;
        }
    }

    /// Deletes an entry explicitly, as XDEL does, and returns whether it existed.
    pub fn delete(&mut self, id: StreamId) -> bool {
        let deleted = self.trim_one(id);
        if deleted {
            self.max_deleted_id = self.max_deleted_id.max(id);
        }
        deleted
    }

    /// Removes an entry as a trim does, without updating the largest deleted id. Returns whether it existed.
    pub fn trim_one(&mut self, id: StreamId) -> bool {
        if self.get(id).is_none() {
            return false;
        }
        let at = self.block_of(id);
        let gone = self.change(at, |block| block.delete(id));
        if !gone {
            let block = self.blocks.remove(at).expect("the entry's block is there");
            self.data_bytes -= block.data().len();
        }
        if self.first_id == id || self.is_empty() {
            self.update_first_id();
        }
        true
    }

    /// Applies XSETID. The caller has checked that no entry's id is greater than `last_id`.
    pub fn set_ids(&mut self, last_id: StreamId, added: Option<u64>, max_deleted_id: Option<StreamId>) {
        if last_id < self.last_id && !self.is_empty() {
            // The next entry may reuse the id of a deleted entry after the last live one.
            self.change(self.blocks() - 1, Block::truncate_deleted_tail);
        }
        self.last_id = last_id;
        self.added = added.unwrap_or(self.added);
        self.max_deleted_id = max_deleted_id.unwrap_or(self.max_deleted_id);
    }

    /// Iterates over the blocks as Redis listpacks, each with its master id.
    pub fn packed_blocks(&self) -> impl ExactSizeIterator<Item = (StreamId, &[u8])> {
        self.blocks.iter().map(|block| (block.id, block.data()))
    }

    /// Whether an entry at or after `start` may have been deleted explicitly.
    pub(super) fn has_deleted_from(&self, start: StreamId) -> bool {
        !self.is_empty()
            && self.max_deleted_id != StreamId::MIN
            && self.first_id <= self.max_deleted_id
            && start <= self.max_deleted_id
    }

    /// Returns the number of entries ever added up to this id, if that can be determined.
    pub fn added_up_to(&self, id: StreamId) -> Option<u64> {
        if self.added == 0 {
            return Some(0);
        }
        if id == self.last_id || self.is_empty() && id < self.last_id {
            return Some(self.added);
        }
        let unbroken = self.max_deleted_id == StreamId::MIN || self.max_deleted_id < self.first_id;
        if id > self.last_id || !unbroken || id > self.first_id {
            return None;
        }
        let before = self.added.wrapping_sub(self.len() as u64);
        Some(before.wrapping_add(u64::from(id == self.first_id)))
    }

    /// Returns the index of the block that would contain an id, its number of entries and its bytes.
    pub(crate) fn block_size(&self, id: StreamId) -> Option<(usize, usize, usize)> {
        let at = self.block_of(id);
        self.blocks.get(at).map(|block| (at, block.live(), block.data().len()))
    }

    /// Returns the index of the block that would contain an id.
    fn block_of(&self, id: StreamId) -> usize {
        self.blocks_up_to(id).saturating_sub(1)
    }

    fn blocks_up_to(&self, id: StreamId) -> usize {
        self.blocks.partition_point(|block| block.id <= id)
    }

    /// Changes a block.
    pub(super) fn change<T>(&mut self, at: usize, change: impl FnOnce(&mut Block) -> T) -> T {
        let counted = |block: &mut Block| {
            let before = block.data().len();
            let result = change(block);
            (result, before, block.data().len())
        };
        let (result, before, after) = self.blocks.update(at, counted).expect("the block is there");
        self.data_bytes = self.data_bytes - before + after;
        result
    }

    pub(super) fn update_first_id(&mut self) {
        self.first_id = self.blocks.first().map_or(StreamId::MIN, Block::first_live);
    }
}

impl Compact for StreamEntries {
    fn compact(&mut self, step: &mut Step<'_>) -> Progress {
        let StreamEntries { blocks, data_bytes: _, first_id: _, last_id: _, max_deleted_id: _, added: _ } =
            self;
        blocks.compact(step)
    }
}

/// The entries of a range of ids, in order.
#[derive(Clone, Debug)]
pub struct StreamRange<'a> {
    entries: &'a StreamEntries,
    start: StreamId,
    end: StreamId,
    /// The blocks not yet visited.
    blocks: std::ops::Range<usize>,
    /// The rest of the block that was visited last.
    current: Entries<'a>,
}

impl<'a> Iterator for StreamRange<'a> {
    type Item = StreamEntry<'a>;

    fn next(&mut self) -> Option<StreamEntry<'a>> {
        loop {
            if let Some(entry) = self.current.find(|entry| !entry.deleted) {
                return (entry.id() <= self.end).then_some(entry);
            }
            let block = self.entries.blocks.get(self.blocks.next()?)?;
            self.current = block.entries().split(self.start).1;
        }
    }
}

impl<'a> StreamRange<'a> {
    /// Returns the last entry not yet returned. Do not mix it with `next` on one range.
    pub fn next_back(&mut self) -> Option<StreamEntry<'a>> {
        loop {
            if let Some(entry) = self.current.rfind(|entry| !entry.deleted) {
                return (entry.id() >= self.start).then_some(entry);
            }
            let all = self.entries.blocks.get(self.blocks.next_back()?)?.entries();
            self.current = self.end.next().map_or(all, |after| all.split(after).0);
        }
    }
}

/// Looks up entries by id. Ascending ids take one pass over each block.
#[derive(Clone, Debug)]
pub struct StreamLookup<'a> {
    entries: &'a StreamEntries,
    /// The ids for which `rest` has all entries: from the last lookup to the next block.
    ids: std::ops::Range<StreamId>,
    rest: Entries<'a>,
}

impl<'a> StreamLookup<'a> {
    /// As [`StreamEntries::get`].
    pub fn get(&mut self, id: StreamId) -> Option<StreamEntry<'a>> {
        if !self.ids.contains(&id) {
            let (blocks, at) = (&self.entries.blocks, self.entries.block_of(id));
            self.rest = blocks.get(at)?.entries().split(id).1;
            self.ids.end = blocks.get(at + 1).map_or(StreamId::MAX, |next| next.id);
        }
        self.ids.start = id.next().unwrap_or(StreamId::MAX);
        loop {
            let before = self.rest;
            let entry = self.rest.next()?;
            if entry.id() == id {
                return (!entry.deleted).then_some(entry);
            }
            if entry.id() > id {
                self.rest = before;
                return None;
            }
        }
    }
}
