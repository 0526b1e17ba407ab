//! Builds a stream from untrusted parts, and validates each.

use super::block::Block;
use super::{Group, Producers, StreamEntries, StreamId, StreamValue};

/// A stream under construction. Add the blocks and groups in order, and set the ids once.
#[derive(Debug, Default)]
pub struct StreamBuilder {
    stream: StreamValue,
}

impl StreamBuilder {
    /// Starts an empty stream.
    pub fn new() -> StreamBuilder {
        StreamBuilder::default()
    }

    /// Adds a listpack of entries in Redis' format. Returns `None` if it is malformed or out of order.
    pub fn block(&mut self, id: StreamId, data: Vec<u8>) -> Option<()> {
        let entries = &mut self.stream.entries;
        let mut block = Block::load(id, data)?;
        // Redis may have reused the id of an entry that was deleted at the end of the previous block.
        if let Some(before) = entries.blocks.len().checked_sub(1)
            && entries.blocks.get(before).is_some_and(|block| block.last_id() >= id)
        {
            entries.change(before, Block::truncate_deleted_tail);
        }
        if entries.top_id().is_some_and(|top| top >= id) {
            return None;
        }
        block.close();
        entries.data_bytes += block.data().len();
        entries.blocks.push_back(block);
        Some(())
    }

    /// Returns the estimated memory use of the stream so far.
    pub fn heap_bytes(&self) -> usize {
        self.stream.heap_bytes()
    }

    /// Sets the last id, the largest that was deleted, and how many entries were ever added.
    pub fn ids(&mut self, last_id: StreamId, max_deleted_id: StreamId, added: u64) {
        self.stream.entries =
            StreamEntries { last_id, max_deleted_id, added, ..std::mem::take(&mut self.stream.entries) };
    }

    /// Adds a group. Returns `None` if the name is taken.
    pub fn group(&mut self, group: Group) -> Option<()> {
        self.stream.add_group(group).then_some(())
    }

    /// Sets the deduplication state of idempotent producers.
    pub fn producers(&mut self, producers: Producers) {
        self.stream.producers = Some(producers);
    }

    /// The stream. `None`: an entry's id is greater than the last.
    pub fn finish(mut self) -> Option<StreamValue> {
        let entries = &mut self.stream.entries;
        if let Some(last) = entries.blocks.len().checked_sub(1)
            && entries.blocks.get(last).is_some_and(|block| block.last_id() > entries.last_id)
        {
            entries.change(last, Block::truncate_deleted_tail);
        }
        if entries.top_id().is_some_and(|top| top > entries.last_id) {
            return None;
        }
        entries.update_first_id();
        Some(self.stream)
    }
}
