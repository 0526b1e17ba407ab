//! Once per origin: the batches of a node run in the order of their numbers, each at one entry of the log, however often it
//! stands there. None runs after one of a later start of its node.

use std::collections::BTreeMap;

/// A batch that has run on some node.
#[derive(Debug, Clone, Copy)]
pub(crate) struct AppliedBatch {
    pub(crate) index: u64,
    /// The id of the node that has made it, and the number of that node's start.
    pub(crate) origin: (u64, u64),
    pub(crate) number: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Origins {
    /// The log index, by node, and by its start and the batch's number.
    nodes: BTreeMap<u64, BTreeMap<(u64, u64), u64>>,
}

impl Origins {
    /// Is given every batch that runs anywhere, in the order in which they do.
    pub(crate) fn check(
        &mut self,
        AppliedBatch { index, origin: (node, start), number }: AppliedBatch,
    ) -> Result<(), String> {
        let batches = self.nodes.entry(node).or_default();
        let wrong = |how: String| Err(format!("batch {number} of start {start} of node {node} ran {how}"));
        if let Some(first) = batches.get(&(start, number)) {
            return if *first == index { Ok(()) } else { wrong(format!("at entries {first} and {index}")) };
        }
        let (last, at) = batches.last_key_value().map_or(((0, 0), 0), |(last, at)| (*last, *at));
        let is_next = if start == last.0 { number == last.1 + 1 } else { start > last.0 && number == 1 };
        if !is_next || index <= at {
            return wrong(format!("at entry {index}, after batch {} of start {} at {at}", last.1, last.0));
        }
        batches.insert((start, number), index);
        Ok(())
    }
}
