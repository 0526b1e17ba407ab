//! The stream type: entries in id order, and consumer groups.
//!
//! Entries are stored in blocks in Redis' format. Blocks and groups are in copy-on-write trees.

mod block;
mod builder;
mod cursor;
mod entries;
mod group;
mod id;
mod pieces;
mod producers;
mod trim;

use crate::CowTree;
use crate::compact::{Compact, Progress, Step};

pub use builder::StreamBuilder;
pub use cursor::StreamEntry;
pub use entries::{StreamEntries, StreamLookup, StreamRange};
pub use group::{Consumer, Group, Pending};
pub use id::StreamId;
pub(crate) use pieces::{StreamDecoder, StreamPosition, StreamWalk};
pub use producers::{Producer, ProducerMessage, ProducerRetention, Producers};
pub use trim::{Trim, TrimTo, Trimmed};

/// Most bytes of fields and values of one entry.
pub const ENTRY_BYTES_MAX: usize = 1 << 30;

/// A stream; it may be empty.
#[derive(Clone, Debug, Default)]
pub struct StreamValue {
    entries: StreamEntries,
    /// By name.
    groups: CowTree<Group>,
    /// `None` unless the stream has used idempotent producers.
    producers: Option<Producers>,
}

/// When a block is full: the settings `stream-node-max-bytes` and `-entries`.
#[derive(Clone, Copy, Debug)]
pub struct StreamLimits {
    /// The size at which a block accepts no more entries; 0 selects the maximum.
    pub node_bytes_max: usize,
    /// Most entries of a block, deleted ones included; 0: no limit.
    pub entries_max: usize,
}

/// The hard limit on a block's size, because the first write after a snapshot copies the block.
const NODE_BYTES_MAX: usize = 1024 * 1024;

impl StreamLimits {
    fn bytes_max(self) -> usize {
        if self.node_bytes_max == 0 { NODE_BYTES_MAX } else { self.node_bytes_max.min(NODE_BYTES_MAX) }
    }
}

impl Default for StreamLimits {
    fn default() -> StreamLimits {
        StreamLimits { node_bytes_max: 4096, entries_max: 100 }
    }
}

impl StreamValue {
    /// An empty stream.
    pub fn new() -> StreamValue {
        StreamValue::default()
    }

    /// The entries.
    pub fn entries(&self) -> &StreamEntries {
        &self.entries
    }

    /// The entries, to change them.
    pub fn entries_mut(&mut self) -> &mut StreamEntries {
        &mut self.entries
    }

    /// The groups, by name.
    pub fn groups(&self) -> impl ExactSizeIterator<Item = &Group> {
        self.groups.iter()
    }

    /// The group of a name.
    pub fn group(&self, name: &[u8]) -> Option<&Group> {
        self.groups.last_where(|group| **group.name() <= *name).filter(|group| **group.name() == *name)
    }

    /// Adds a group; false if there is one of its name.
    pub fn add_group(&mut self, group: Group) -> bool {
        if self.group(group.name()).is_some() {
            return false;
        }
        let at = self.group_index(group.name());
        self.groups.insert(at, group);
        true
    }

    /// Changes a group, with a view of the entries; nothing where there is no such group.
    pub fn change_group<T>(
        &mut self,
        name: &[u8],
        change: impl FnOnce(&StreamEntries, &mut Group) -> T,
    ) -> Option<T> {
        self.group(name)?;
        let at = self.group_index(name);
        self.groups.update(at, |group| change(&self.entries, group))
    }

    /// Returns the deduplication state of idempotent producers, if any.
    pub fn producers(&self) -> Option<&Producers> {
        self.producers.as_ref()
    }

    /// Returns the deduplication state mutably, creating it if needed.
    pub fn producers_mut(&mut self) -> &mut Producers {
        self.producers.get_or_insert_default()
    }

    /// Whether any group has yet to read or acknowledge the entry with this id.
    pub fn is_referenced(&self, id: StreamId) -> bool {
        self.groups.iter().any(|group| group.last_id() < id || group.pending(id).is_some())
    }

    /// Acknowledges an entry in every group in which it is pending.
    pub fn acknowledge_in_all_groups(&mut self, id: StreamId) {
        for at in 0..self.groups.len() {
            if self.groups.get(at).is_some_and(|group| group.pending(id).is_some()) {
                self.groups.update(at, |group| group.acknowledge(id));
            }
        }
    }

    /// Removes a group.
    pub fn remove_group(&mut self, name: &[u8]) -> Option<Group> {
        self.group(name)?;
        self.groups.remove(self.group_index(name))
    }

    /// Wraps data removed from a stream, so that it can be freed lazily.
    pub fn from_removed(trimmed: Option<Trimmed>, group: Option<Group>) -> StreamValue {
        let blocks = trimmed.map(|trimmed| trimmed.blocks).unwrap_or_default();
        let entries = StreamEntries { blocks, ..StreamEntries::default() };
        StreamValue { entries, groups: group.into_iter().collect(), producers: None }
    }

    /// Returns the approximate number of allocations to free.
    pub(crate) fn allocation_count(&self) -> usize {
        self.entries.blocks() + (self.groups.weight() + self.producers_bytes()) / BYTES_PER_ALLOCATION
    }

    /// Returns the estimated memory use, with its groups and producers.
    pub fn heap_bytes(&self) -> usize {
        HEAD_BYTES
            + BLOCK_BYTES * self.entries.blocks()
            + self.entries.data_bytes
            + self.groups.weight()
            + self.producers_bytes()
    }

    fn producers_bytes(&self) -> usize {
        self.producers.as_ref().map_or(0, Producers::heap_bytes)
    }

    pub(crate) fn group_index(&self, name: &[u8]) -> usize {
        self.groups.partition_point(|group| **group.name() < *name)
    }
}

impl Compact for StreamValue {
    fn compact(&mut self, step: &mut Step<'_>) -> Progress {
        let StreamValue { entries, groups, producers } = self;
        step.part(0, |step| entries.compact(step))?;
        step.part(1, |step| groups.compact(step))?;
        step.part(2, |step| producers.as_mut().map_or(Ok(()), |producers| producers.compact(step)))
    }
}

/// The shared allocation that holds a stream.
const HEAD_BYTES: usize = 176;
/// The overhead of a block: its entry in the tree and its allocations.
const BLOCK_BYTES: usize = 112;
/// The bytes of group or producer state that count as one allocation.
const BYTES_PER_ALLOCATION: usize = 1024;

#[cfg(test)]
mod tests;
