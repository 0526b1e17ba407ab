//! The leader's changes for a wanted number of voters. [`crate::membership::voters`] decides them.

use std::collections::BTreeSet;

use quorate_raft::NodeId;
use tokio::time::Instant;

use super::{Cluster, failed, list};
use crate::apply::shared::Standing;
use crate::membership::admin::{Refusal, RefusalKind};
use crate::membership::rules::{self, LeaderView};
use crate::membership::voters;

impl Cluster {
    /// Makes the nodes numbered 1 to `wanted` the voters, if this node leads.
    ///
    /// # Errors
    /// Why they cannot be yet. A follower knows only whether a quorum is reachable.
    pub(crate) async fn match_voters(&self, wanted: u32) -> Result<(), Refusal> {
        let members = self.raft.members();
        if members.nodes.is_empty() || voters::is_as_wanted(&members, wanted) {
            return Ok(());
        }
        if !self.raft.leadership().borrow().leader_is_me {
            let alive = members.nodes.keys().filter(|id| **id == self.me || self.peers.is_alive(**id));
            let view = LeaderView { lag: alive.map(|id| (*id, 0)).collect(), ..LeaderView::default() };
            return voters::check_quorum(&members, &view);
        }
        // Probing an unreachable member is slow, and must not keep nodes from joining.
        let view = self.leader_view().await;
        let _guard = self.change_lock.lock().await;
        let members = self.raft.members();
        let declared = self.peers.introductions.lock().wanted_voters(self.cluster_id, Instant::now());
        let target = voters::target(&members, &view, wanted, &declared)?;
        let leaving: Vec<NodeId> = rules::voters(&members).difference(&target).copied().collect();
        match self.transfer_if_leaving(&leaving).await {
            // The successor makes the change.
            Err(refusal) if refusal.kind == RefusalKind::Busy => return Ok(()),
            // Without a successor among today's voters, Raft transfers leadership after the change.
            Ok(()) | Err(_) => {}
        }
        let ids = list(&Vec::from_iter(target.iter().map(|id| id.0)));
        self.raft.change_voters(target, true).await.map_err(failed)?;
        tracing::info!(voters = ids, "changed the voters to match voters-file");
        Ok(())
    }

    /// Removes learners. Runs on the leader.
    pub(crate) async fn remove_learners(&self, nodes: BTreeSet<NodeId>) -> Result<(), Refusal> {
        let _guard = self.change_lock.lock().await;
        rules::check_not_joint(&self.raft.members())?;
        self.raft.remove_nodes(nodes).await.map_err(failed)
    }

    /// Returns a log index at which `node` is not a member and never will be, if this node can prove that.
    ///
    /// A node without a log may hold the id of a formation that was completed without it. It gets any other id only
    /// after its addition has committed, so the leader knows after a read index.
    pub(crate) async fn removal_of(&self, node: NodeId, has_no_log: bool) -> Option<u64> {
        match self.shared.standing_of(node) {
            (Standing::Removed, index) => Some(index),
            (Standing::Unknown, _) if has_no_log && self.raft.leadership().borrow().leader_is_me => {
                self.catch_up().await.ok()?;
                let (standing, index) = self.shared.standing_of(node);
                (standing != Standing::Member).then_some(index)
            }
            (Standing::Member | Standing::Unknown, _) => None,
        }
    }

    /// Returns the unreachable nodes beyond the `wanted` voters, if this node leads.
    pub(crate) fn absent_surplus(&self, wanted: u32) -> BTreeSet<NodeId> {
        let leads = self.raft.leadership().borrow().leader_is_me;
        let mut absent = voters::surplus(&self.raft.members(), wanted);
        absent.retain(|node| leads && *node != self.me && !self.peers.is_alive(*node));
        absent
    }
}
