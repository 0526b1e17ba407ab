//! The members' replicated memory reports, from which the cluster's [`MemoryCeiling`] follows.
//!
//! Each node reports its own limit and memory pressure through the log, and the leader reports voters that are down.
//! Only the reports of voters count.
//!
//! Invariant: the reports are a function of the log. There are none below [`State::MEMORY_CEILING`], and they hold only
//! limits below [`State::MEMORY_BUDGET`].

use std::collections::{BTreeMap, BTreeSet};

use quorate_commands::{MemoryCeiling, MemoryReport, State};
use quorate_mutations::Mutation;
use quorate_raft_types::{Members, NodeId};

/// The version of the reports in a snapshot.
const FORMAT: u8 = 2;
/// The version below [`State::MEMORY_BUDGET`], which has only the limits.
const FORMAT_OF_LIMITS: u8 = 1;
/// Stands for no memory pressure in a snapshot.
const NO_PRESSURE: u64 = u64::MAX;

/// A report on a node's memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Report {
    /// The node's own. A limit of 0 means that it has none.
    Memory(MemoryReport),
    /// The node is down until its next report.
    Down,
}

/// What each member has reported.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct VoterMemory {
    members: BTreeMap<NodeId, Member>,
    /// From the last applied membership. A snapshot has it in its manifest.
    voters: BTreeSet<NodeId>,
    /// The limits of the voters.
    ascending: Vec<u64>,
    /// The reports of the voters that are up, if a voter is down or under pressure.
    up: Option<Vec<MemoryReport>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Member {
    report: MemoryReport,
    is_down: bool,
}

impl VoterMemory {
    /// Applies a report, unless it is unknown at this feature level.
    pub fn apply(&mut self, level: u32, node: NodeId, report: Report) {
        let is_limit = matches!(report, Report::Memory(MemoryReport { data_bytes_max: None, .. }));
        if level < if is_limit { State::MEMORY_CEILING } else { State::MEMORY_BUDGET } {
            return;
        }
        match report {
            Report::Memory(report) if report.limit_bytes == 0 => drop(self.members.remove(&node)),
            Report::Memory(report) => drop(self.members.insert(node, Member { report, is_down: false })),
            Report::Down => drop(self.members.entry(node).and_modify(|member| member.is_down = true)),
        }
        self.sort();
    }

    /// Applies a membership.
    pub fn set_members(&mut self, members: &Members) {
        self.members.retain(|node, _| members.nodes.contains_key(node));
        self.voters = members.voter_ids().into_iter().collect();
        self.sort();
    }

    /// The last report of a node, unless it has been down since.
    pub fn report_of(&self, node: NodeId) -> Option<MemoryReport> {
        self.members.get(&node).filter(|member| !member.is_down).map(|member| member.report)
    }

    /// Whether every voter has reported a limit.
    pub fn is_complete(&self) -> bool {
        self.ascending.len() == self.voters.len()
    }

    /// The ceiling while all voters are up and without memory pressure.
    pub fn full_ceiling(&self) -> Option<usize> {
        MemoryCeiling::new(&self.ascending, 0).ceiling()
    }

    /// The ceiling for an entry that finds this much data.
    pub fn ceiling(&self, used_bytes: usize) -> MemoryCeiling {
        let ascending = if Mutation::GrowthUnchecked.is_on() { &[] } else { &self.ascending[..] };
        let ceiling = MemoryCeiling::new(ascending, used_bytes);
        self.up.as_ref().map_or(ceiling, |up| ceiling.with_voters_up(up, ascending.len() / 2 + 1))
    }

    /// Appends the reports to the head of a snapshot of this feature level.
    pub fn encode(&self, level: u32, head: &mut Vec<u8>) {
        let Some(format) = format_of(level) else { return };
        head.push(format);
        head.extend_from_slice(&u32::try_from(self.members.len()).unwrap_or(u32::MAX).to_le_bytes());
        for (node, Member { report, is_down }) in &self.members {
            head.extend_from_slice(&node.0.to_le_bytes());
            head.extend_from_slice(&report.limit_bytes.to_le_bytes());
            if format == FORMAT {
                head.extend_from_slice(&report.data_bytes_max.unwrap_or(NO_PRESSURE).to_le_bytes());
                head.push(u8::from(*is_down));
            }
        }
    }

    /// Reads what [`VoterMemory::encode`] wrote. No report counts before [`VoterMemory::set_members`].
    pub fn decode(level: u32, bytes: &[u8]) -> Option<VoterMemory> {
        let mut memory = VoterMemory::default();
        let Some(format) = format_of(level) else { return Some(memory) };
        let rest = &mut bytes.strip_prefix(&[format])?;
        for _ in 0..u32::from_le_bytes(take(rest)?) {
            let (node, limit_bytes) =
                (NodeId(u64::from_le_bytes(take(rest)?)), u64::from_le_bytes(take(rest)?));
            let (data, [is_down]) = if format == FORMAT {
                (u64::from_le_bytes(take(rest)?), take(rest)?)
            } else {
                (NO_PRESSURE, [0])
            };
            let report = MemoryReport { limit_bytes, data_bytes_max: (data != NO_PRESSURE).then_some(data) };
            memory.members.insert(node, Member { report, is_down: is_down != 0 });
        }
        Some(memory)
    }

    fn sort(&mut self) {
        let voters = || self.voters.iter().filter_map(|voter| self.members.get(voter));
        self.ascending = voters().map(|voter| voter.report.limit_bytes).collect();
        self.ascending.sort_unstable();
        let is_lowered = voters().any(|voter| voter.is_down || voter.report.data_bytes_max.is_some());
        self.up =
            is_lowered.then(|| voters().filter(|voter| !voter.is_down).map(|voter| voter.report).collect());
    }
}

fn format_of(level: u32) -> Option<u8> {
    match level {
        State::MEMORY_BUDGET.. => Some(FORMAT),
        State::MEMORY_CEILING.. => Some(FORMAT_OF_LIMITS),
        _ => None,
    }
}

fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    let (taken, rest) = bytes.split_first_chunk()?;
    *bytes = rest;
    Some(*taken)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn members(voters: &[u64], learners: &[u64]) -> Members {
        let nodes = voters.iter().chain(learners).map(|node| (NodeId(*node), Default::default())).collect();
        Members { voters: vec![voters.iter().copied().map(NodeId).collect()], nodes, ..Members::default() }
    }

    fn report(limit_mib: u64, data_mib: Option<u64>) -> Report {
        Report::Memory(MemoryReport {
            limit_bytes: limit_mib << 20,
            data_bytes_max: data_mib.map(|mib| mib << 20),
        })
    }

    fn ceiling_mib(memory: &VoterMemory) -> Option<usize> {
        memory.ceiling(0).ceiling().map(|bytes| bytes >> 20)
    }

    #[test]
    fn only_voters_count_and_a_snapshot_keeps_all_reports() {
        for (level, expected) in [(State::MEMORY_CEILING, 644), (State::MEMORY_BUDGET, 100)] {
            let mut memory = VoterMemory::default();
            memory.set_members(&members(&[1, 2], &[3]));
            memory.apply(level, NodeId(1), report(800, None));
            assert!(!memory.is_complete());
            memory.apply(level, NodeId(2), report(800, None));
            memory.apply(level, NodeId(3), report(200, None));
            memory.apply(level, NodeId(3), report(200, Some(100)));
            memory.apply(level, NodeId(2), Report::Down);
            assert_eq!((memory.is_complete(), ceiling_mib(&memory)), (true, Some(644)));

            let mut head = Vec::new();
            memory.encode(level, &mut head);
            assert!((0..head.len()).all(|cut| VoterMemory::decode(level, &head[..cut]).is_none()));
            let mut memory = VoterMemory::decode(level, &head).expect("it was just written");
            memory.set_members(&members(&[1, 2, 3], &[]));
            assert_eq!(ceiling_mib(&memory), Some(expected));
            memory.apply(level, NodeId(2), report(800, None));
            assert_eq!(ceiling_mib(&memory), Some(644), "node 2 is back");
            memory.set_members(&members(&[1, 3], &[]));
            assert_eq!(memory.report_of(NodeId(2)), None);
        }
    }
}
