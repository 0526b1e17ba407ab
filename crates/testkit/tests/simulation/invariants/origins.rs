//! Exactly-once batches: a node's batches run in sequence, each at one log index, however often the log contains it. No
//! batch runs after one from a later incarnation of its node.

use std::collections::BTreeMap;

/// A batch that was applied on some node.
#[derive(Debug, Clone, Copy)]
pub(crate) struct AppliedBatch {
    pub(crate) index: u64,
    /// The id and incarnation of the node that sent it.
    pub(crate) origin: (u64, u64),
    pub(crate) number: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Origins {
    /// The log index of each batch: by node, then by incarnation and batch number.
    nodes: BTreeMap<u64, BTreeMap<(u64, u64), u64>>,
    /// After a rollback of all disks: each node's incarnation on its image. Earlier batches are replayed from any
    /// snapshot on, and are not checked again.
    pub(super) rolled_back_to: Option<BTreeMap<u64, u64>>,
}

impl Origins {
    pub(super) fn forget_from(&mut self, first: u64) {
        self.nodes.values_mut().for_each(|batches| batches.retain(|_, index| *index < first));
    }

    /// Returns the log index of a node's first batch from a later incarnation than this one.
    pub(super) fn first_index_after(&self, node: u64, incarnation: u64) -> Option<u64> {
        self.nodes.get(&node)?.range((incarnation + 1, 0)..).next().map(|(_, index)| *index)
    }

    /// Checks a batch. Must be called for every batch that any node applies, in that order.
    pub(crate) fn check(
        &mut self,
        AppliedBatch { index, origin: (node, start), number }: AppliedBatch,
    ) -> Result<(), String> {
        if self
            .rolled_back_to
            .as_ref()
            .is_some_and(|images| images.get(&node).is_none_or(|last| start <= *last))
        {
            return Ok(());
        }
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
