//! The cluster's status, as one node sees it.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use quorate_raft::NodeId;

use super::{Cluster, REPORT_TIMEOUT, addresses};
use crate::membership::admin::{ClusterStatus, NodeStatus, Role};
use crate::membership::rules;

impl Cluster {
    /// Returns the cluster status as this node sees it, with the reports of all nodes that reply in time.
    pub(crate) async fn status(&self) -> ClusterStatus {
        let members = self.raft.members();
        let leadership = *self.raft.leadership().borrow();
        let reports = join_all(members.nodes.keys().map(|node| async {
            if *node == self.me {
                Some(self.local.report())
            } else {
                self.peers.report(*node, REPORT_TIMEOUT).await
            }
        }))
        .await;
        let voters = rules::voters(&members);
        let clocks = self.local.clocks_ahead();
        let nodes: BTreeMap<u64, NodeStatus> = members
            .nodes
            .iter()
            .zip(reports)
            .map(|((id, info), report)| {
                let voter = voters.contains(id);
                let role = match (leadership.leader == Some(*id), voter) {
                    (true, _) => Role::Leader,
                    (false, true) => Role::Follower,
                    (false, false) => Role::Learner,
                };
                let addresses = addresses(info);
                let trouble = match report {
                    Some(_) => String::new(),
                    None => self.peers.transport().connect_error(*id).unwrap_or_default(),
                };
                let status = NodeStatus {
                    id: id.0,
                    number: info.number,
                    role,
                    voter,
                    alive: report.is_some(),
                    addresses,
                    report,
                    trouble,
                    clock_ahead_ms: clocks.get(&id.0).copied().filter(|_| voter),
                };
                (id.0, status)
            })
            .collect();
        let is_alive = |id: &&NodeId| nodes.get(&id.0).is_some_and(|node| node.alive);
        let has_majority = |set: &BTreeSet<NodeId>| set.iter().filter(is_alive).count() > set.len() / 2;
        ClusterStatus {
            cluster: self.cluster_id.to_string(),
            answered_by: self.me.0,
            term: leadership.term,
            leader: leadership.leader.map(|leader| leader.0),
            committed: self.raft.metrics().committed.map_or(0, |id| id.index),
            quorum: !voters.is_empty() && members.voters.iter().all(has_majority),
            joint: members.voters.len() > 1,
            feature_level: self.shared.level(),
            nodes,
        }
    }

    /// Returns the status of a removed node: only itself, as an outsider.
    pub(crate) fn removed_status(&self) -> ClusterStatus {
        let report = self.local.report();
        let number = rules::number_of(self.me);
        let info = self.raft.members().nodes.get(&self.me).cloned().unwrap_or_default();
        let me = NodeStatus {
            id: self.me.0,
            number,
            role: Role::Outsider,
            voter: false,
            alive: true,
            addresses: addresses(&info),
            report: Some(report),
            trouble: String::new(),
            clock_ahead_ms: None,
        };
        ClusterStatus {
            cluster: self.cluster_id.to_string(),
            answered_by: self.me.0,
            term: 0,
            leader: None,
            committed: self.shared.applied(),
            quorum: false,
            joint: false,
            feature_level: self.shared.level(),
            nodes: BTreeMap::from([(self.me.0, me)]),
        }
    }

    /// Returns the peer addresses of all members.
    pub(crate) fn peer_addresses(&self) -> BTreeSet<String> {
        self.raft.members().nodes.into_values().map(|info| info.peer).collect()
    }

    /// See [`Node::leader_priorities`](crate::Node::leader_priorities).
    pub(crate) fn leader_priorities(&self) -> BTreeMap<u64, u64> {
        let priorities = self.raft.members().nodes.into_keys().map(|id| (id.0, self.priority_of(id)));
        priorities.filter(|(_, priority)| *priority > 0).collect()
    }
}
