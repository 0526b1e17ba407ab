//! The deduplication table that makes each batch take effect exactly once (like Raft's client sessions).
//!
//! An origin numbers its batches without gaps and resends those in flight to a new leader, so a batch may be in the log
//! more than once. This table admits only the first copy. It is replicated state, and part of every snapshot.
//!
//! Invariant: an origin's batches are admitted in the order 1, 2, 3 …, each once, and never after a batch of a later
//! incarnation of the same node.

use std::collections::BTreeMap;

use quorate_mutations::Mutation;
use quorate_raft_types::NodeId;

use crate::log::batch::Origin;

/// The last admitted batch of each node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Origins {
    nodes: BTreeMap<NodeId, Last>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Last {
    incarnation: u64,
    sequence: u64,
}

/// A batch's position in its origin's sequence.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Order {
    /// It is the next of its origin: apply it.
    Next,
    /// It has been applied before: skip it.
    Repeat,
    /// An earlier one is missing: skip it. The origin resends from its oldest batch in flight.
    Gap,
    /// Its node has restarted since: skip it.
    Stale,
}

impl Origins {
    /// Classifies a batch, and records it if it is the next.
    pub fn admit(&mut self, origin: Origin, sequence: u64) -> Order {
        let last = self.nodes.entry(origin.node).or_insert(Last { incarnation: 0, sequence: 0 });
        if origin.incarnation < last.incarnation {
            return Order::Stale;
        }
        let is_same_incarnation = origin.incarnation == last.incarnation || Mutation::StartOverlooked.is_on();
        let expected = if is_same_incarnation { last.sequence + 1 } else { 1 };
        if sequence < expected && !Mutation::BatchTwice.is_on() {
            return Order::Repeat;
        }
        if sequence > expected && !Mutation::BatchSkipped.is_on() {
            return Order::Gap;
        }
        *last = Last { incarnation: origin.incarnation, sequence };
        Order::Next
    }

    /// Returns an origin's last admitted sequence number; 0 if none.
    pub fn last(&self, origin: Origin) -> u64 {
        match self.nodes.get(&origin.node) {
            Some(last) if last.incarnation == origin.incarnation => last.sequence,
            _ => 0,
        }
    }

    /// Returns the incarnation of a node's last admitted batch; 0 if none.
    pub fn incarnation(&self, node: NodeId) -> u64 {
        self.nodes.get(&node).map_or(0, |last| last.incarnation)
    }

    /// Forgets nodes that are no longer members. Their ids are never reused.
    pub fn retain(&mut self, mut member: impl FnMut(NodeId) -> bool) {
        self.nodes.retain(|node, _| member(*node));
    }

    /// Encodes the table for a snapshot: `u32` count, then `node u64, incarnation u64, sequence u64`
    /// each, little-endian, in the order of the nodes.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&u32::try_from(self.nodes.len()).unwrap_or(u32::MAX).to_le_bytes());
        for (node, last) in &self.nodes {
            for word in [node.0, last.incarnation, last.sequence] {
                out.extend_from_slice(&word.to_le_bytes());
            }
        }
    }

    /// Decodes the table and returns the remaining bytes; `None` if corrupt.
    pub fn decode(bytes: &[u8]) -> Option<(Origins, &[u8])> {
        let (count, mut rest) = bytes.split_first_chunk::<4>()?;
        let mut nodes = BTreeMap::new();
        for _ in 0..u32::from_le_bytes(*count) {
            let (row, after) = rest.split_first_chunk::<24>()?;
            let word = |i: usize| {
                let mut word = [0; 8];
                word.copy_from_slice(&row[8 * i..8 * i + 8]);
                u64::from_le_bytes(word)
            };
            nodes.insert(NodeId(word(0)), Last { incarnation: word(1), sequence: word(2) });
            rest = after;
        }
        Some((Origins { nodes }, rest))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn origin(node: u64, incarnation: u64) -> Origin {
        Origin { node: NodeId(node), incarnation }
    }

    #[test]
    fn each_batch_passes_once_and_in_order() {
        let mut origins = Origins::default();
        let cases = [
            (origin(1, 1), 2, Order::Gap),
            (origin(1, 1), 1, Order::Next),
            (origin(1, 1), 1, Order::Repeat),
            (origin(2, 9), 1, Order::Next),
            (origin(1, 1), 3, Order::Gap),
            (origin(1, 1), 2, Order::Next),
            (origin(1, 2), 2, Order::Gap),
            (origin(1, 2), 1, Order::Next),
            (origin(1, 1), 3, Order::Stale),
            (origin(1, 2), 2, Order::Next),
        ];
        for (i, (origin, sequence, expected)) in cases.into_iter().enumerate() {
            assert_eq!(origins.admit(origin, sequence), expected, "case {i}");
        }
        assert_eq!(origins.last(origin(1, 2)), 2);
        assert_eq!(origins.last(origin(1, 1)), 0);
    }

    #[test]
    fn the_table_survives_a_snapshot() {
        let mut origins = Origins::default();
        origins.admit(origin(1, 4), 1);
        origins.admit(origin(1003, 1), 1);
        let mut bytes = Vec::new();
        origins.encode(&mut bytes);
        bytes.push(9);
        let (read, rest) = Origins::decode(&bytes).unwrap();
        assert_eq!((read, rest), (origins, &[9][..]));
        for cut in 0..bytes.len() - 1 {
            assert!(Origins::decode(&bytes[..cut]).is_none(), "cut at {cut}");
        }
    }

    #[test]
    fn a_removed_node_is_forgotten() {
        let mut origins = Origins::default();
        origins.admit(origin(1, 1), 1);
        origins.admit(origin(2, 1), 1);
        origins.retain(|node| node == NodeId(2));
        assert_eq!((origins.last(origin(1, 1)), origins.last(origin(2, 1))), (0, 1));
    }
}
