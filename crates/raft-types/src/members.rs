//! The cluster's membership, with each node's addresses.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::NodeId;

/// A node's addresses and properties. They are replicated with the membership, so all nodes advertise the same.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeInfo {
    /// A small number for operators, unique in the cluster.
    pub number: u32,
    /// Where peers connect, `host:port`.
    pub peer: String,
    /// Where Redis clients connect, as announced to them.
    pub resp: String,
    /// Where the admin API listens.
    pub admin: String,
    /// Where the Sentinel façade listens; empty without one.
    pub sentinel: String,
    /// Lowest and highest feature level that the node supports.
    pub version: (u32, u32),
    /// Free labels: zone, rack, …
    pub labels: Vec<(String, String)>,
}

/// The membership.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Members {
    /// One set of voters, or two during a change (joint consensus, §6). A quorum needs a majority of each.
    pub voters: Vec<BTreeSet<NodeId>>,
    /// Nodes that receive the log but do not vote.
    pub learners: BTreeSet<NodeId>,
    /// All voters and learners.
    pub nodes: BTreeMap<NodeId, NodeInfo>,
}

impl Members {
    /// Returns whether the node is in any set of voters.
    #[must_use]
    pub fn is_voter(&self, node: NodeId) -> bool {
        self.voters.iter().any(|set| set.contains(&node))
    }

    /// Returns the voters of all sets.
    #[must_use]
    pub fn voter_ids(&self) -> BTreeSet<NodeId> {
        self.voters.iter().flatten().copied().collect()
    }

    /// Returns the voters of all sets, except `node`.
    pub fn other_voters(&self, node: NodeId) -> impl Iterator<Item = NodeId> + use<> {
        self.voter_ids().into_iter().filter(move |voter| *voter != node)
    }

    /// Returns whether these nodes are a majority of every set of voters.
    #[must_use]
    pub fn is_quorum(&self, nodes: &BTreeSet<NodeId>) -> bool {
        self.voters.iter().all(|set| set.intersection(nodes).count() > set.len() / 2)
    }
}

#[test]
fn a_joint_quorum_needs_a_majority_of_both_sets() {
    let nodes = |ids: &[u64]| ids.iter().copied().map(NodeId).collect();
    let mut members = Members { voters: vec![nodes(&[1, 2, 3])], ..Members::default() };
    assert!(members.is_quorum(&nodes(&[2, 3])) && !members.is_quorum(&nodes(&[2, 4])));
    members.voters.push(nodes(&[3, 4, 5]));
    assert!(members.is_quorum(&nodes(&[2, 3, 4])) && !members.is_quorum(&nodes(&[2, 3])));
}
