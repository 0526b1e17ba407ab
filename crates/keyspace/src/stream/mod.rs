//! The stream type: entries in the order of their ids, and groups of consumers that read them.
//!
//! Entries lie in blocks as Redis packs them, blocks and groups in sequences that clone in constant time.

mod block;
mod builder;
mod entries;
mod group;
mod id;
mod pieces;
mod producers;
mod trim;

use crate::CowTree;

pub use block::StreamEntry;
pub use builder::StreamBuilder;
pub use entries::{StreamEntries, StreamRange};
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
    /// Nothing where no message ever had an id of its producer's.
    producers: Option<Producers>,
}

/// When a block is full: the settings `stream-node-max-bytes` and `-entries`.
#[derive(Clone, Copy, Debug)]
pub struct StreamLimits {
    /// Bytes from which a block takes no entry; 0: as many as may be.
    pub node_bytes_max: usize,
    /// Most entries of a block, deleted ones included; 0: no limit.
    pub entries_max: usize,
}

/// What a block holds at most, whatever the setting says: the first write after a snapshot was taken copies it.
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
        self.groups.get(self.group_index(name)).filter(|group| **group.name() == *name)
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

    /// What producers have added lately, if their messages have ids.
    pub fn producers(&self) -> Option<&Producers> {
        self.producers.as_ref()
    }

    /// The same, to be changed, or set for the first time.
    pub fn producers_mut(&mut self) -> &mut Producers {
        self.producers.get_or_insert_default()
    }

    /// Whether a group still has to read an entry of this id, or to confirm it.
    pub fn is_referenced(&self, id: StreamId) -> bool {
        self.groups.iter().any(|group| group.last_id() < id || group.pending(id).is_some())
    }

    /// Confirms an entry for all groups for which it is pending.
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

    /// A stream of what was taken from another, to be freed where nobody waits.
    pub fn from_removed(trimmed: Option<Trimmed>, group: Option<Group>) -> StreamValue {
        let blocks = trimmed.map(|trimmed| trimmed.blocks).unwrap_or_default();
        let entries = StreamEntries { blocks, ..StreamEntries::default() };
        StreamValue { entries, groups: group.into_iter().collect(), producers: None }
    }

    /// How many parts there are to free, about.
    pub(crate) fn allocation_count(&self) -> usize {
        self.entries.blocks() + (self.groups.weight() + self.producers_bytes()) / BYTES_PER_ALLOCATION
    }

    pub(crate) fn heap_bytes(&self) -> usize {
        HEAD_BYTES
            + BLOCK_BYTES * self.entries.blocks()
            + self.entries.data_bytes
            + self.groups.weight()
            + self.producers_bytes()
    }

    fn producers_bytes(&self) -> usize {
        self.producers.as_ref().map_or(0, Producers::heap_bytes)
    }

    fn group_index(&self, name: &[u8]) -> usize {
        self.groups.partition_point(|group| **group.name() < *name)
    }
}

/// The shared allocation that holds a stream.
const HEAD_BYTES: usize = 176;
/// A block in its tree, and what its bytes cost beside themselves.
const BLOCK_BYTES: usize = 112;
/// What is freed at once of a group.
const BYTES_PER_ALLOCATION: usize = 1024;

#[cfg(test)]
mod tests;
