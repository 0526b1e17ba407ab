//! The quicklist encoding: a counted tree of listpacks, with logarithmic access by index.
//!
//! As in Redis' quicklist, pushes fill the block at that end, an insertion splits a full block, and small neighbours
//! are then merged. Block boundaries are part of the replicated state, because they decide when a list shrinks back
//! into one listpack. Snapshots therefore keep them.

use std::sync::Arc;

use super::{End, ListBackIter, ListIter, ListLimit};
use crate::compact::{Compact, Progress, Step};
use crate::cow_tree::{CowTree, TreeItem};
use crate::listpack::{Listpack, ListpackIter, Needle};
use crate::{Item, packed};

/// A listpack that snapshots share.
#[derive(Clone, Debug)]
pub(crate) struct Block(Arc<Listpack>);

impl Block {
    pub(crate) fn new(pack: Listpack) -> Block {
        Block(Arc::new(pack))
    }

    pub(crate) fn pack(&self) -> &Listpack {
        &self.0
    }
}

impl TreeItem for Block {
    fn weight(&self) -> usize {
        self.0.len()
    }
}

/// Non-empty blocks, with their accounted sizes.
#[derive(Clone, Debug, Default)]
pub(crate) struct Blocks {
    tree: CowTree<Block>,
    data_bytes: usize,
    /// The blocks' length in a snapshot.
    encoded_bytes: usize,
}

/// The overhead of a block: its allocations and its entry in the tree.
pub(super) const BLOCK_BYTES: usize = 72;
/// Redis' estimate of an entry's overhead.
const ENTRY_BYTES_GUESS: usize = 8;

impl Blocks {
    pub(super) fn from_pack(pack: Listpack) -> Blocks {
        let mut blocks = Blocks::default();
        if !pack.is_empty() {
            blocks.push_block(pack);
        }
        blocks
    }

    /// How many elements.
    pub(crate) fn len(&self) -> usize {
        self.tree.weight()
    }

    /// How many blocks.
    pub(super) fn blocks(&self) -> usize {
        self.tree.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.tree.is_empty()
    }

    pub(super) fn heap_bytes(&self) -> usize {
        self.data_bytes + BLOCK_BYTES * self.tree.len()
    }

    pub(crate) fn encoded_bytes(&self) -> usize {
        self.encoded_bytes
    }

    pub(crate) fn tree(&self) -> &CowTree<Block> {
        &self.tree
    }

    /// Adds a block that is not empty.
    pub(crate) fn push_block(&mut self, pack: Listpack) {
        self.put(self.tree.len(), pack);
    }

    /// Returns the block, if there is exactly one.
    pub(super) fn only_block(&self) -> Option<&Listpack> {
        if self.tree.len() == 1 { self.pack(0) } else { None }
    }

    pub(super) fn get(&self, index: usize) -> Option<Item<'_>> {
        let (at, rest) = self.tree.find_weight(index)?;
        self.pack(at)?.get(rest)
    }

    /// Returns the position and the contents of the block that holds an index.
    pub(crate) fn block_of(&self, index: usize) -> Option<(usize, &Listpack)> {
        let (at, _) = self.tree.find_weight(index)?;
        Some((at, self.pack(at)?))
    }

    /// The index of the first element with this text.
    pub(super) fn position(&self, element: &[u8]) -> Option<usize> {
        let mut before = 0;
        self.tree.iter().find_map(|block| {
            let found = block.pack().position(element).map(|at| before + at);
            before += block.pack().len();
            found
        })
    }

    pub(super) fn iter_from(&self, index: usize) -> ListIter<'_> {
        let Some((at, rest)) = self.tree.find_weight(index) else {
            return ListIter { items: ListpackIter::default(), blocks: None };
        };
        let mut blocks = self.tree.range(at..self.tree.len());
        let items = blocks.next().map(|block| block.pack().iter_from(rest)).unwrap_or_default();
        ListIter { items, blocks: Some(blocks) }
    }

    pub(super) fn iter_back_from(&self, index: usize) -> ListBackIter<'_> {
        let Some((at, rest)) = self.tree.find_weight(index) else {
            return ListBackIter { items: ListpackIter::default(), blocks: Some(self.tree.iter()) };
        };
        let mut blocks = self.tree.range(0..at + 1);
        let items = blocks.next_back().map(|block| block.pack().iter_to(rest)).unwrap_or_default();
        ListBackIter { items, blocks: Some(blocks) }
    }

    /// Inserts an element before `index`, or at the end.
    pub(super) fn insert(&mut self, index: usize, element: &[u8], limit: ListLimit) {
        // Between two blocks it goes to the end of the first.
        let (at, rest) = match index.checked_sub(1).and_then(|before| self.tree.find_weight(before)) {
            Some((at, rest)) => (at, rest + 1),
            None => (0, 0),
        };
        let Some(pack) = self.pack(at) else {
            return self.put(0, pack_of(element));
        };
        let len = pack.len();
        if can_fit(pack, element, limit) {
            self.edit(at, |pack| pack.insert(rest, element));
        } else if rest == len {
            match self.pack(at + 1) {
                Some(next) if can_fit(next, element, limit) => {
                    self.edit(at + 1, |next| next.insert(0, element));
                }
                _ => self.put(at + 1, pack_of(element)),
            }
        } else if rest == 0 {
            self.put(0, pack_of(element));
        } else {
            let upper = self.edit(at, |pack| {
                let upper = pack.split_off(rest);
                pack.push_back(element);
                upper
            });
            self.put(at + 1, upper);
            self.merge_around(at + 1, limit);
        }
    }

    /// Replaces the element at a valid index.
    pub(super) fn replace(&mut self, index: usize, element: &[u8], limit: ListLimit) {
        let (at, rest) = self.tree.find_weight(index).expect("the element to replace exists");
        let (bytes, len) = self.edit(at, |pack| {
            pack.replace(rest, element);
            (pack.redis_bytes(), pack.len())
        });
        if len == 1 || !limit.is_exceeded(bytes, len) {
            return;
        }
        // The block is now too large: split it before and after the element.
        let upper = self.edit(at, |pack| pack.split_off(rest + 1));
        if !upper.is_empty() {
            self.put(at + 1, upper);
        }
        if rest > 0 {
            let own = self.edit(at, |pack| pack.split_off(rest));
            self.put(at + 1, own);
        }
    }

    /// Removes the elements in `start..end`, and returns the blocks that were removed whole.
    pub(super) fn remove_range(&mut self, start: usize, end: usize) -> Option<Blocks> {
        assert!(start <= end && end <= self.len(), "the elements to remove exist");
        if start == end {
            return None;
        }
        let place = |index| self.tree.find_weight(index).expect("the element exists");
        let (first, before) = place(start);
        let (last, kept) = place(end - 1);
        let kept = kept + 1;
        if first == last {
            self.cut(first, before, kept);
            return None;
        }
        // Work from the back, so that the indexes stay valid.
        self.cut(last, 0, kept);
        let to = self.pack(first).map_or(0, Listpack::len);
        let whole_from = first + usize::from(before > 0);
        let removed = self.tree.drain(whole_from..last);
        let mut removed_blocks = Blocks { tree: removed, data_bytes: 0, encoded_bytes: 0 };
        let packs = removed_blocks.tree.iter().map(|block| block.pack().data().len());
        let (data_bytes, encoded_bytes) = packs
            .fold((0, 0), |(data, encoded), bytes| (data + bytes, encoded + packed::encoded_bytes(bytes)));
        (removed_blocks.data_bytes, removed_blocks.encoded_bytes) = (data_bytes, encoded_bytes);
        self.data_bytes -= data_bytes;
        self.encoded_bytes -= encoded_bytes;
        if before > 0 {
            self.cut(first, before, to);
        }
        (!removed_blocks.is_empty()).then_some(removed_blocks)
    }

    /// Removes at most `max` matching elements, searching from one end, and returns their number.
    pub(super) fn remove_equal(&mut self, wanted: Needle<'_>, from: End, max: usize) -> usize {
        let mut left = max;
        let mut hit = Vec::new();
        let mut count_matches = |(at, block): (usize, &Block)| {
            let found = block.pack().find_equal(wanted, from, left);
            if found.count > 0 {
                hit.push((at, found));
            }
            left -= found.count;
            left > 0
        };
        let mut numbered = self.tree.iter().enumerate();
        match from {
            End::Head => while numbered.next().is_some_and(&mut count_matches) {},
            End::Tail => while numbered.next_back().is_some_and(&mut count_matches) {},
        }
        // Work from the back, so that the indexes stay valid.
        hit.sort_unstable_by_key(|(at, _)| std::cmp::Reverse(*at));
        for (at, found) in hit {
            let is_empty = self.edit(at, |pack| {
                pack.remove_equal(wanted, found);
                pack.is_empty()
            });
            if is_empty {
                self.take(at);
            }
        }
        max - left
    }

    /// Removes the elements `start..end` of a block, and the block if it becomes empty.
    fn cut(&mut self, at: usize, start: usize, end: usize) {
        if start == 0 && self.pack(at).is_some_and(|pack| pack.len() == end) {
            self.take(at);
        } else {
            self.edit(at, |pack| pack.remove_range(start, end));
        }
    }

    /// Merges a block with its neighbours, as far as the limit allows.
    fn merge_around(&mut self, at: usize, limit: ListLimit) {
        let from = at.saturating_sub(2);
        let mut lower = from;
        let mut pairs_left = 4;
        while pairs_left > 0 && lower + 1 < self.tree.len() {
            let (Some(a), Some(b)) = (self.pack(lower), self.pack(lower + 1)) else { return };
            if limit.is_exceeded(a.redis_bytes() + b.data().len(), a.len() + b.len()) {
                lower += 1;
            } else {
                let upper = self.take(lower + 1);
                self.edit(lower, |pack| pack.append(&upper));
            }
            pairs_left -= 1;
        }
    }

    fn pack(&self, at: usize) -> Option<&Listpack> {
        self.tree.get(at).map(Block::pack)
    }

    /// Inserts a block before index `at`, or at the end.
    fn put(&mut self, at: usize, pack: Listpack) {
        self.add_size(&pack);
        self.tree.insert(at, Block::new(pack));
    }

    /// Takes a block out.
    fn take(&mut self, at: usize) -> Listpack {
        let block = self.tree.remove(at).expect("the block to take exists");
        self.subtract_size(block.pack());
        Arc::unwrap_or_clone(block.0)
    }

    /// Changes a block.
    fn edit<R>(&mut self, at: usize, change: impl FnOnce(&mut Listpack) -> R) -> R {
        let mut before = 0;
        let mut after = 0;
        let result = self.tree.update(at, |block| {
            let pack = Arc::make_mut(&mut block.0);
            before = pack.data().len();
            let result = change(pack);
            after = pack.data().len();
            result
        });
        self.data_bytes = self.data_bytes - before + after;
        self.encoded_bytes =
            self.encoded_bytes - packed::encoded_bytes(before) + packed::encoded_bytes(after);
        result.expect("the block to change exists")
    }

    fn add_size(&mut self, pack: &Listpack) {
        self.data_bytes += pack.data().len();
        self.encoded_bytes += packed::encoded_bytes(pack.data().len());
    }

    fn subtract_size(&mut self, pack: &Listpack) {
        self.data_bytes -= pack.data().len();
        self.encoded_bytes -= packed::encoded_bytes(pack.data().len());
    }
}

impl Compact for Blocks {
    fn compact(&mut self, step: &mut Step<'_>) -> Progress {
        let Blocks { tree, data_bytes: _, encoded_bytes: _ } = self;
        tree.compact_with(step, |Block(pack), step| pack.compact(step))
    }
}

/// Whether a block may take another element.
pub(super) fn can_fit(pack: &Listpack, element: &[u8], limit: ListLimit) -> bool {
    !limit.is_exceeded(pack.redis_bytes() + element.len() + ENTRY_BYTES_GUESS, pack.len() + 1)
}

fn pack_of(element: &[u8]) -> Listpack {
    let mut pack = Listpack::default();
    pack.push_back(element);
    pack
}
