//! What the changes of a cloned value cost: the parts that copy-on-write duplicates, each counted once.
//!
//! The real sharing cannot be observed, because it also depends on snapshots and on the shape of this node's trees.
//! Invariant: the estimate follows from contents alone. `crates/commands/tests/allocations.rs` compares it with the
//! allocator's count.

use std::collections::BTreeSet;
use std::mem;

use super::Scope;
use crate::blob::UNSHARED_BYTES_MAX;
use crate::list::{Blocks, ListContents};
use crate::{
    Blob, End, Group, HashEncoding, Item, ListEncoding, ListValue, Seed, SetEncoding, SortedSetEncoding,
    StreamId, StreamValue, TreeItem, Value,
};

/// The nodes near the root of a collection, which every change copies.
const ROOT_BYTES: usize = 1024;
/// The items of a bucket or of a tree node, on average.
const NODE_ITEMS: usize = 48;
/// The bytes of each item in its node: of a block, a member, a field, a member with its score, and a pending entry.
const BLOCK_ITEM_BYTES: usize = 24;
const MEMBER_ITEM_BYTES: usize = 36;
const FIELD_ITEM_BYTES: usize = 62;
const SCORE_ITEM_BYTES: usize = 80;
const PENDING_ITEM_BYTES: usize = 70;
/// The most that a change of a group copies apart from its pending entries: a node of consumers.
const GROUP_BYTES_MAX: usize = 4096;
/// The elements of a table from which the size of its buckets is estimated.
const SAMPLED_ELEMENTS: usize = 8;

/// Where a change takes place.
#[derive(Clone, Copy, Debug)]
pub enum Place<'a> {
    /// The key is removed.
    Removed,
    /// The key gets another value.
    Replaced,
    /// The key is removed, and its value lives on under another.
    Moved,
    /// The first or the last elements of a list or a stream.
    End(End),
    /// This index of a list.
    Index(usize),
    /// The elements of a list that `LREM` removes.
    Matches {
        /// Their text.
        element: &'a [u8],
        /// Where the search starts.
        from: End,
        /// Their largest number.
        max: usize,
    },
    /// These fields of a hash.
    Fields(&'a [&'a [u8]]),
    /// The expiries of these fields of a hash.
    Expiries(&'a [&'a [u8]]),
    /// This many random members of a set.
    Random(usize),
    /// These entries of a stream.
    Entries(&'a [StreamId]),
    /// These entries of a stream, also in every group in which they are pending.
    References(&'a [StreamId]),
    /// Pending entries of a group.
    Pending {
        /// The group's name.
        group: &'a [u8],
        /// Where each run of entries starts.
        ids: &'a [StreamId],
        /// The longest run.
        count: usize,
    },
    /// Pending entries of one consumer.
    Owned {
        /// The group's name.
        group: &'a [u8],
        /// The consumer's name.
        consumer: &'a [u8],
        /// The smallest id.
        from: StreamId,
        /// Their largest number.
        count: usize,
    },
}

/// What a value shares with its clone in the journal.
#[derive(Clone, Debug, Default)]
pub(super) struct Sharing {
    /// The bytes of the clone that are not yet charged.
    left_bytes: usize,
    parts: Option<Box<Parts>>,
}

/// The parts of a large collection that are charged.
#[derive(Clone, Debug)]
struct Parts {
    /// Its positions identify the parts, because they do not move.
    original: Value,
    charged: BTreeSet<Part>,
    /// The number of elements that were changed at unknown places.
    unplaced: usize,
    /// The bytes of the parts that the current change has added.
    new_bytes: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Part {
    Root,
    /// A node of blocks, or a bucket.
    Node(usize),
    Block(usize),
    /// The long value of the field with this hash.
    Field(u64),
    /// A node of field expiries.
    Expiries(u64),
    Group(usize),
    /// A node of a group's pending entries.
    Pending(usize, usize),
}

impl Sharing {
    /// The sharing of a value that has just been cloned.
    pub(super) fn of(value: &Value) -> Sharing {
        Sharing { left_bytes: value.heap_bytes(), parts: None }
    }

    /// Returns the bytes that a change of `value` copies or leaves to the clone, and whether the clone also keeps the
    /// elements that it removes.
    pub(super) fn change(&mut self, value: &Value, scope: Scope<'_, '_>, seed: Seed) -> (usize, bool) {
        if self.left_bytes == 0 || matches!(scope, Scope::Metadata) {
            return (0, false);
        }
        let is_dropped = matches!(scope, Scope::At(Place::Removed | Place::Replaced));
        if is_dropped || matches!(scope, Scope::At(Place::Moved)) {
            // The elements that were removed before are charged already.
            let left_bytes = mem::take(self).left_bytes.min(value.heap_bytes());
            return (if is_dropped { left_bytes } else { 0 }, false);
        }
        if self.parts.is_none() && !has_parts(value) {
            return (mem::take(&mut self.left_bytes), false);
        }
        let parts = self.parts.get_or_insert_with(|| {
            Box::new(Parts { original: value.clone(), charged: BTreeSet::new(), unplaced: 0, new_bytes: 0 })
        });
        parts.change(value, scope, seed);
        let bytes = mem::take(&mut parts.new_bytes).min(self.left_bytes);
        self.left_bytes -= bytes;
        (bytes, self.left_bytes > 0)
    }
}

/// Whether a change copies less than the whole value.
fn has_parts(value: &Value) -> bool {
    match value {
        Value::String(_) => false,
        Value::Hash(hash) => hash.encoding() == HashEncoding::Hashtable,
        Value::Set(set) => set.encoding() == SetEncoding::Hashtable,
        Value::List(list) => list.encoding() == ListEncoding::Quicklist,
        Value::SortedSet(set) => set.encoding() == SortedSetEncoding::Skiplist,
        Value::Stream(_) => true,
    }
}

impl Parts {
    fn change(&mut self, current: &Value, scope: Scope<'_, '_>, seed: Seed) {
        self.charge(Part::Root, ROOT_BYTES);
        match (&self.original.clone(), scope) {
            (Value::List(original), Scope::At(place)) => {
                if let (ListContents::Blocks(original), Value::List(current)) = (original.contents(), current)
                {
                    self.change_list(original, current, place);
                }
            }
            (Value::Stream(original), Scope::At(place)) => self.change_stream(original, place),
            (table, Scope::Elements(names)) => self.change_elements(table, names, seed),
            (table, Scope::At(Place::Fields(names))) => {
                self.change_elements(table, names.iter().copied(), seed)
            }
            (Value::Hash(hash), Scope::At(Place::Expiries(names))) if hash.first_expiry().is_some() => {
                let nodes = hash.len().div_ceil(NODE_ITEMS) as u64;
                for name in names.iter().filter(|name| hash.contains(name)) {
                    self.charge(Part::Expiries(seed.hash(name) % nodes), NODE_ITEMS * SCORE_ITEM_BYTES);
                }
            }
            (table, Scope::At(Place::Random(count))) => self.change_unplaced(table, count),
            (table, Scope::Ranks(ranks)) => self.change_unplaced(table, ranks.len()),
            _ => {}
        }
    }

    fn charge(&mut self, part: Part, bytes: usize) {
        if self.charged.insert(part) {
            self.new_bytes += bytes;
        }
    }

    fn charge_block(&mut self, at: usize, bytes: usize) {
        self.charge(Part::Node(at / NODE_ITEMS), NODE_ITEMS * BLOCK_ITEM_BYTES);
        self.charge(Part::Block(at), bytes);
    }

    fn change_list(&mut self, original: &Blocks, current: &ListValue, place: Place<'_>) {
        let last = original.len().saturating_sub(1);
        let mut change_at = |index: usize, is_overwritten: bool| {
            if let Some((at, pack)) = original.block_of(index.min(last)) {
                // An element that fills a block is never copied. If it is removed, the list shrinks by it.
                self.charge_block(at, if pack.len() > 1 || is_overwritten { pack.data().len() } else { 0 });
            }
        };
        match place {
            Place::End(End::Head) => change_at(0, false),
            Place::End(End::Tail) => change_at(last, false),
            Place::Index(index) => change_at(index, true),
            Place::Matches { element, from, max } => {
                let (wanted, len) = (Item::new(element), current.len());
                let (mut forward, mut backward) =
                    (current.iter_from(0).zip(0..len), current.iter_back_from(len).zip((0..len).rev()));
                let items: &mut dyn Iterator<Item = _> =
                    if from == End::Head { &mut forward } else { &mut backward };
                items
                    .filter(|(item, _)| *item == wanted)
                    .take(max)
                    .for_each(|(_, index)| change_at(index, false));
            }
            _ => {}
        }
    }

    fn change_stream(&mut self, original: &StreamValue, place: Place<'_>) {
        match place {
            Place::End(End::Head) => self.change_entry(original, StreamId::MIN),
            Place::End(End::Tail) => self.change_entry(original, StreamId::MAX),
            Place::Entries(ids) => ids.iter().for_each(|id| self.change_entry(original, *id)),
            Place::References(ids) => {
                for id in ids {
                    self.change_entry(original, *id);
                    for group in original.groups().filter(|group| group.pending(*id).is_some()) {
                        self.change_pending(original, group, *id, 1);
                    }
                }
            }
            Place::Pending { group, ids, count } => {
                if let Some(group) = original.group(group) {
                    ids.iter().for_each(|id| self.change_pending(original, group, *id, count));
                }
            }
            Place::Owned { group, consumer, from, count } => {
                let Some(group) = original.group(group) else { return };
                let ids =
                    group.consumer(consumer).into_iter().flat_map(|consumer| consumer.pending_from(from));
                ids.take(count).for_each(|id| self.change_pending(original, group, id, 1));
            }
            _ => {}
        }
    }

    fn change_entry(&mut self, stream: &StreamValue, id: StreamId) {
        if let Some((at, len, bytes)) = stream.entries().block_size(id) {
            // As in a list.
            self.charge_block(at, if len > 1 { bytes } else { 0 });
        }
    }

    fn change_pending(&mut self, stream: &StreamValue, group: &Group, id: StreamId, count: usize) {
        let (index, len) = (stream.group_index(group.name()), group.pending_len());
        let consumers_bytes = group.weight().saturating_sub(len * PENDING_ITEM_BYTES);
        self.charge(Part::Group(index), consumers_bytes.min(GROUP_BYTES_MAX));
        let first = group.pending_rank(id).min(len.saturating_sub(1));
        for node in first / NODE_ITEMS..first.saturating_add(count).min(len).div_ceil(NODE_ITEMS) {
            self.charge(Part::Pending(index, node), NODE_ITEMS.min(len) * PENDING_ITEM_BYTES);
        }
    }

    fn change_elements<'a>(&mut self, table: &Value, names: impl Iterator<Item = &'a [u8]>, seed: Seed) {
        let (buckets, bucket_bytes) = buckets(table);
        for name in names {
            let hash = seed.hash(name);
            self.charge(Part::Node((hash % buckets as u64) as usize), bucket_bytes);
            // The clone keeps a long value that is overwritten, although the hash does not shrink.
            let old = table.as_hash().and_then(|hash| hash.get(name));
            if let Some(old) = old.filter(|old| old.len() > UNSHARED_BYTES_MAX) {
                self.charge(Part::Field(hash), old.len());
            }
        }
    }

    fn change_unplaced(&mut self, table: &Value, count: usize) {
        let (buckets, bucket_bytes) = buckets(table);
        let end = self.unplaced.saturating_add(count).min(buckets);
        (mem::replace(&mut self.unplaced, end)..end).for_each(|at| self.charge(Part::Node(at), bucket_bytes));
    }
}

/// Estimates a table's number of buckets, and the bytes that a change copies with one of them.
fn buckets(table: &Value) -> (usize, usize) {
    let copied = |len: usize| if len <= UNSHARED_BYTES_MAX { Blob::heap_bytes(len) } else { 0 };
    let (len, item_bytes, sampled_bytes): (_, _, usize) = match table {
        Value::Hash(hash) => {
            let sample = hash.iter().take(SAMPLED_ELEMENTS);
            // Expiries are in a tree beside the buckets.
            let item_bytes = FIELD_ITEM_BYTES + hash.first_expiry().map_or(0, |_| SCORE_ITEM_BYTES);
            (
                hash.len(),
                item_bytes,
                sample.map(|(field, value)| copied(field.len()) + copied(value.len())).sum(),
            )
        }
        Value::Set(set) => {
            let sample = set.iter().take(SAMPLED_ELEMENTS);
            (set.len(), MEMBER_ITEM_BYTES, sample.map(|member| copied(member.with_text(<[u8]>::len))).sum())
        }
        Value::SortedSet(set) => (set.len(), SCORE_ITEM_BYTES, 0),
        Value::String(_) | Value::List(_) | Value::Stream(_) => (0, 0, 0),
    };
    let element_bytes = item_bytes + sampled_bytes / SAMPLED_ELEMENTS.min(len).max(1);
    (len.div_ceil(NODE_ITEMS).max(1), NODE_ITEMS.min(len) * element_bytes)
}
