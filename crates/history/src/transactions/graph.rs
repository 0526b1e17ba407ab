//! The dependency graph of transactions, and the search for cycles in it.
//!
//! Tarjan's algorithm finds the strongly connected components. A correct history has none, so it costs one pass. In
//! each component, the shortest cycle of the most severe kind is reported.

use std::collections::{HashMap, VecDeque};

use crate::{AnomalyKind, Operation};

/// The number of edges that the search for short cycles may follow, per component.
const EDGES_MAX: usize = 2_000_000;
/// The shortest of this many cycles is reported.
const CYCLES_MAX: usize = 100;

/// Why one transaction must precede another.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Edge {
    WriteWrite,
    WriteRead,
    ReadWrite,
    RealTime,
}

impl Edge {
    pub(super) fn text(self) -> &'static str {
        match self {
            Self::WriteWrite => "it appended before the next one did (ww)",
            Self::WriteRead => "the next one read its append (wr)",
            Self::ReadWrite => "it did not see the next one's append (rw)",
            Self::RealTime => "it completed before the next one started (rt)",
        }
    }
}

/// A cycle of transactions, each of which must precede the next.
pub(super) struct Cycle {
    pub(super) kind: AnomalyKind,
    pub(super) members: Vec<usize>,
    /// The edge that leaves each member.
    pub(super) edges: Vec<Edge>,
}

pub(super) struct Graph<'a> {
    operations: &'a [Operation],
    next: Vec<Vec<(usize, Edge)>>,
}

/// Which real-time edges a cycle may contain.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RealTimeEdges {
    None,
    /// Only the closing edge: the last transaction completed before the first was called.
    Closing,
    All,
}

/// The cycle kinds in search order: the edge that defines the kind, and the edges allowed on the path back.
const KINDS: [(AnomalyKind, Edge, &[Edge], RealTimeEdges); 9] = {
    use Edge::{ReadWrite, RealTime, WriteRead, WriteWrite};
    [
        (AnomalyKind::G0, WriteWrite, &[WriteWrite], RealTimeEdges::None),
        (AnomalyKind::G1c, WriteRead, &[WriteWrite, WriteRead], RealTimeEdges::None),
        (AnomalyKind::GSingle, ReadWrite, &[WriteWrite, WriteRead], RealTimeEdges::None),
        (AnomalyKind::G0, WriteWrite, &[WriteWrite], RealTimeEdges::Closing),
        (AnomalyKind::G1c, WriteRead, &[WriteWrite, WriteRead], RealTimeEdges::Closing),
        (AnomalyKind::GSingle, ReadWrite, &[WriteWrite, WriteRead], RealTimeEdges::Closing),
        (AnomalyKind::G2, ReadWrite, &[WriteWrite, WriteRead, ReadWrite], RealTimeEdges::None),
        (AnomalyKind::G2, ReadWrite, &[WriteWrite, WriteRead, ReadWrite], RealTimeEdges::Closing),
        (AnomalyKind::G2, ReadWrite, &[WriteWrite, WriteRead, ReadWrite, RealTime], RealTimeEdges::All),
    ]
};

impl<'a> Graph<'a> {
    pub(super) fn new(operations: &'a [Operation]) -> Self {
        Self { operations, next: vec![Vec::new(); operations.len()] }
    }

    pub(super) fn add(&mut self, from: usize, to: usize, edge: Edge) {
        if from != to {
            self.next[from].push((to, edge));
        }
    }

    /// Returns one cycle of each strongly connected component.
    pub(super) fn cycles(&self) -> Vec<Cycle> {
        self.components().iter().map(|group| self.find_cycle(group, &mut EDGES_MAX.clone())).collect()
    }

    fn find_cycle(&self, group: &[usize], edges: &mut usize) -> Cycle {
        let inside: HashMap<usize, usize> = group.iter().enumerate().map(|(i, at)| (*at, i)).collect();
        for (kind, first, back, time) in KINDS {
            let mut found: Option<Cycle> = None;
            let mut count = 0;
            let starts = group.iter().flat_map(|from| {
                let starts =
                    self.next[*from].iter().filter(|(to, edge)| *edge == first && inside.contains_key(to));
                starts.map(move |(to, _)| (*from, *to))
            });
            for (from, to) in starts {
                let Some((mut members, mut path)) = self.shortest_path(to, from, back, time, &inside, edges)
                else {
                    continue;
                };
                if found.as_ref().is_none_or(|found| members.len() < found.members.len()) {
                    members.rotate_right(1);
                    path.insert(0, first);
                    found = Some(Cycle { kind, members, edges: path });
                }
                count += 1;
                if count == CYCLES_MAX || found.as_ref().is_some_and(|found| found.members.len() == 2) {
                    break;
                }
            }
            if let Some(found) = found {
                return found;
            }
        }
        // The edge budget ran out, but a component always contains a cycle.
        Cycle { kind: AnomalyKind::G2, members: group.iter().copied().take(2).collect(), edges: Vec::new() }
    }

    /// Returns the shortest path within a component that uses only `allowed` edges: its nodes, ends included, and
    /// edges.
    fn shortest_path(
        &self,
        from: usize,
        to: usize,
        allowed: &[Edge],
        time: RealTimeEdges,
        inside: &HashMap<usize, usize>,
        edges: &mut usize,
    ) -> Option<(Vec<usize>, Vec<Edge>)> {
        let mut came: HashMap<usize, (usize, Edge)> = HashMap::new();
        let mut queue = VecDeque::from([from]);
        while let Some(at) = queue.pop_front() {
            // Compare the times directly: the graph has only the transitive reduction of real-time order.
            let is_back = time == RealTimeEdges::Closing
                && self.operations[at].completed() < self.operations[to].called;
            if is_back {
                came.insert(to, (at, Edge::RealTime));
            }
            if at == to || is_back {
                let (mut members, mut path) = (vec![to], Vec::new());
                while let Some((before, edge)) = members.last().filter(|at| **at != from).map(|at| came[at]) {
                    members.push(before);
                    path.push(edge);
                }
                members.reverse();
                path.reverse();
                return Some((members, path));
            }
            for (next, edge) in &self.next[at] {
                *edges = edges.checked_sub(1)?;
                if allowed.contains(edge)
                    && *next != from
                    && inside.contains_key(next)
                    && !came.contains_key(next)
                {
                    came.insert(*next, (at, *edge));
                    queue.push_back(*next);
                }
            }
        }
        None
    }

    /// Returns the strongly connected components with two or more members. Iterative version of Tarjan's algorithm.
    fn components(&self) -> Vec<Vec<usize>> {
        const NEW: usize = usize::MAX;
        let len = self.next.len();
        let (mut number, mut low) = (vec![NEW; len], vec![0; len]);
        let mut is_open = vec![false; len];
        let (mut open, mut groups, mut count) = (Vec::new(), Vec::new(), 0);
        for root in 0..len {
            if number[root] != NEW {
                continue;
            }
            let mut calls = vec![(root, 0)];
            while let Some((at, edge)) = calls.pop() {
                if edge == 0 {
                    (number[at], low[at]) = (count, count);
                    count += 1;
                    open.push(at);
                    is_open[at] = true;
                }
                if let Some((next, _)) = self.next[at].get(edge) {
                    calls.push((at, edge + 1));
                    if number[*next] == NEW {
                        calls.push((*next, 0));
                    } else if is_open[*next] {
                        low[at] = low[at].min(number[*next]);
                    }
                    continue;
                }
                if let Some((parent, _)) = calls.last() {
                    low[*parent] = low[*parent].min(low[at]);
                }
                if low[at] == number[at] {
                    let from = open.iter().rposition(|open| *open == at).expect("it is open");
                    let group = open.split_off(from);
                    group.iter().for_each(|member| is_open[*member] = false);
                    if group.len() > 1 {
                        groups.push(group);
                    }
                }
            }
        }
        groups
    }
}
