//! The members' replicated memory limits, from which the cluster's [`MemoryCeiling`] follows.
//!
//! Each node reports its own limit through the log ([`crate::node::memory_limit`]), and only those of voters count.
//!
//! Invariant: the limits are a function of the log, and are empty below [`MEMORY_CEILING`].

use std::collections::{BTreeMap, BTreeSet};

use quorate_commands::MemoryCeiling;
use quorate_mutations::Mutation;
use quorate_raft::{Members, NodeId};

use crate::membership::level::MEMORY_CEILING;
use crate::membership::rules;

/// The version of the limits in a snapshot.
const FORMAT: u8 = 1;

/// The memory limit that each member has reported.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct VoterMemory {
    limits: BTreeMap<NodeId, u64>,
    /// From the last applied membership. A snapshot has it in its manifest.
    voters: BTreeSet<NodeId>,
    /// The limits of the voters.
    ascending: Vec<u64>,
}

impl VoterMemory {
    /// Applies a node's report.
    pub(crate) fn set_limit(&mut self, node: NodeId, bytes: u64) {
        match bytes {
            0 => self.limits.remove(&node),
            bytes => self.limits.insert(node, bytes),
        };
        self.sort();
    }

    /// Applies a membership.
    pub(crate) fn set_members(&mut self, members: &Members) {
        self.limits.retain(|node, _| members.nodes.contains_key(node));
        self.voters = rules::voters(members).into_iter().collect();
        self.sort();
    }

    /// The limit that a node has reported.
    pub(crate) fn limit_of(&self, node: NodeId) -> Option<u64> {
        self.limits.get(&node).copied()
    }

    /// Whether every voter has reported a limit.
    pub(crate) fn is_complete(&self) -> bool {
        self.ascending.len() == self.voters.len()
    }

    /// The ceiling for an entry that finds this much data.
    pub(crate) fn ceiling(&self, used_bytes: usize) -> MemoryCeiling {
        MemoryCeiling::new(if Mutation::GrowthUnchecked.is_on() { &[] } else { &self.ascending }, used_bytes)
    }

    /// Appends the limits to the head of a snapshot of this feature level.
    pub(crate) fn encode(&self, level: u32, head: &mut Vec<u8>) {
        if level < MEMORY_CEILING {
            return;
        }
        head.push(FORMAT);
        head.extend_from_slice(&u32::try_from(self.limits.len()).unwrap_or(u32::MAX).to_le_bytes());
        for (node, bytes) in &self.limits {
            head.extend_from_slice(&node.0.to_le_bytes());
            head.extend_from_slice(&bytes.to_le_bytes());
        }
    }

    /// Reads what [`VoterMemory::encode`] wrote. No limit counts before [`VoterMemory::set_members`].
    pub(crate) fn decode(level: u32, bytes: &[u8]) -> Option<VoterMemory> {
        let mut memory = VoterMemory::default();
        if level < MEMORY_CEILING {
            return Some(memory);
        }
        let (count, mut rest) = bytes.strip_prefix(&[FORMAT])?.split_first_chunk::<4>()?;
        for _ in 0..u32::from_le_bytes(*count) {
            let (node, after) = rest.split_first_chunk::<8>()?;
            let (limit, after) = after.split_first_chunk::<8>()?;
            memory.limits.insert(NodeId(u64::from_le_bytes(*node)), u64::from_le_bytes(*limit));
            rest = after;
        }
        Some(memory)
    }

    fn sort(&mut self) {
        self.ascending = self.voters.iter().filter_map(|voter| self.limit_of(*voter)).collect();
        self.ascending.sort_unstable();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn members(voters: &[u64], learners: &[u64]) -> Members {
        let nodes = voters.iter().chain(learners).map(|node| (NodeId(*node), Default::default())).collect();
        Members { voters: vec![voters.iter().copied().map(NodeId).collect()], nodes, ..Members::default() }
    }

    #[test]
    fn only_voters_count_and_a_snapshot_keeps_all_limits() {
        let mut memory = VoterMemory::default();
        memory.set_members(&members(&[1, 2], &[3]));
        memory.set_limit(NodeId(1), 900);
        assert!(!memory.is_complete());
        memory.set_limit(NodeId(2), 800);
        memory.set_limit(NodeId(3), 100);
        assert_eq!((memory.is_complete(), &memory.ascending[..]), (true, &[800, 900][..]));

        let mut head = Vec::new();
        memory.encode(MEMORY_CEILING, &mut head);
        assert!((0..head.len()).all(|cut| VoterMemory::decode(MEMORY_CEILING, &head[..cut]).is_none()));
        let mut memory = VoterMemory::decode(MEMORY_CEILING, &head).expect("it was just written");
        memory.set_members(&members(&[1, 3], &[]));
        assert_eq!((&memory.ascending[..], memory.limit_of(NodeId(2))), (&[100, 900][..], None));
    }
}
