//! Detects a node whose state has diverged from the log, through faulty memory or a bug.
//!
//! The leader periodically proposes a state check. Every node captures its state at that entry, computes the digest on
//! another thread, and reports it in its pongs. A node whose digest differs from that of a majority of the voters has
//! diverged. It stops serving and quarantines its data, then rejoins under a new id and receives the state again.
//!
//! Invariant: digests are compared only at the same log index, where equal logs mean equal states.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_commands::StateSnapshot;
use quorate_raft::NodeId;

use crate::clients::memory::Counted;

/// Checks that are remembered.
const CHECKS_MAX: usize = 4;

/// A log index and the digest of the state there.
pub(crate) type Check = (u64, u64);

/// The digests of this node and of its peers.
#[derive(Debug, Default)]
pub(crate) struct Divergence {
    mine: Mutex<BTreeMap<u64, u64>>,
    others: Mutex<BTreeMap<NodeId, Vec<Check>>>,
}

/// The result of comparing digests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Comparison {
    /// No digest differs from this node's.
    Consistent,
    /// A digest differs, but no majority contradicts this node.
    Disputed {
        /// The log index.
        index: u64,
    },
    /// A majority agrees on another state than this node's.
    Diverged {
        /// The log index.
        index: u64,
    },
}

impl Divergence {
    /// Computes the digest of a state captured at `index`, on its own thread unless `inline`.
    pub(crate) fn compute(self: &Arc<Self>, index: u64, state: Counted<StateSnapshot>, inline: bool) {
        let divergence = self.clone();
        let compute = move || divergence.computed(index, digest(state));
        if inline {
            return compute();
        }
        if let Err(error) = std::thread::Builder::new().name("quorate-digest".into()).spawn(compute) {
            tracing::warn!(%error, "cannot start the digest thread; skipping this divergence check");
        }
    }

    fn computed(&self, index: u64, digest: u64) {
        let mut mine = self.mine.lock();
        mine.insert(index, digest);
        while mine.len() > CHECKS_MAX {
            mine.pop_first();
        }
    }

    pub(crate) fn own_checks(&self) -> Vec<Check> {
        self.mine.lock().iter().map(|(index, digest)| (*index, *digest)).collect()
    }

    pub(crate) fn record_peer(&self, node: NodeId, checks: Vec<Check>) {
        self.others.lock().insert(node, checks);
    }

    /// Compares this node's digests with those of the other `voters`.
    pub(crate) fn compare(&self, voters: &[NodeId], majority: usize) -> Comparison {
        let others = self.others.lock();
        let mut result = Comparison::Consistent;
        for (index, mine) in self.mine.lock().iter() {
            let mut counts: BTreeMap<u64, usize> = BTreeMap::new();
            for checks in voters.iter().filter_map(|node| others.get(node)) {
                for (_, digest) in checks.iter().filter(|(at, _)| at == index) {
                    *counts.entry(*digest).or_default() += 1;
                }
            }
            if counts.iter().any(|(digest, count)| digest != mine && *count >= majority) {
                return Comparison::Diverged { index: *index };
            }
            if counts.keys().any(|digest| digest != mine) {
                result = Comparison::Disputed { index: *index };
            }
        }
        result
    }
}

/// Consumes a capture, which stays counted until the digest is complete.
fn digest(state: Counted<StateSnapshot>) -> u64 {
    state.value.into_digest()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_majority_decides_which_node_has_diverged() {
        let divergence = Divergence::default();
        let voters = [NodeId(2), NodeId(3)];
        divergence.computed(10, 7);
        assert_eq!(divergence.compare(&voters, 2), Comparison::Consistent, "nobody else has said anything");
        divergence.record_peer(NodeId(2), vec![(10, 8)]);
        assert_eq!(divergence.compare(&voters, 2), Comparison::Disputed { index: 10 });
        divergence.record_peer(NodeId(3), vec![(10, 7)]);
        assert_eq!(divergence.compare(&voters, 2), Comparison::Disputed { index: 10 }, "node 2 has diverged");
        divergence.record_peer(NodeId(3), vec![(10, 8)]);
        assert_eq!(divergence.compare(&voters, 2), Comparison::Diverged { index: 10 });
        divergence.record_peer(NodeId(2), vec![(11, 8)]);
        divergence.record_peer(NodeId(3), vec![(11, 8)]);
        assert_eq!(divergence.compare(&voters, 2), Comparison::Consistent, "other indexes say nothing");
    }

    #[test]
    fn a_learner_does_not_decide() {
        let divergence = Divergence::default();
        divergence.computed(10, 7);
        divergence.record_peer(NodeId(2), vec![(10, 8)]);
        divergence.record_peer(NodeId(4), vec![(10, 8)]);
        assert_eq!(divergence.compare(&[NodeId(2), NodeId(3)], 2), Comparison::Disputed { index: 10 });
    }

    #[test]
    fn the_number_of_remembered_checks_is_bounded() {
        let divergence = Divergence::default();
        for index in 0..100 {
            divergence.computed(index, index);
        }
        assert_eq!(divergence.own_checks().first(), Some(&(96, 96)));
    }
}
