//! The membership reconciler, a background task on every node.
//!
//! Every node advertises its addresses ([`crate::cluster::addresses`]). The leader also raises the feature level,
//! records changed peer addresses and sites, completes an interrupted joint-consensus change, and replaces the former id of a
//! node that rejoined with an empty disk once it has caught up.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_raft::Leadership;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

use super::{Cluster, REPORT_TIMEOUT, failed};
use crate::membership::admin::{Addresses, Call, Refusal};
use crate::membership::rules;
use crate::replication::leader::Proposal;
use quorate_machine::level;
use quorate_machine::log::batch;

const RECONCILE_INTERVAL: Duration = Duration::from_millis(500);
/// Rounds before a new leader records peer addresses. Every node advertises its own within a second.
const ROUNDS_BEFORE_RECORDING: u32 = 4;
/// Rounds between advertisements by a node that no leader reaches.
const ROUNDS_PER_ADVERTISEMENT: u32 = 6;

impl Cluster {
    /// Runs the reconciler until `stop`.
    pub(crate) async fn run_reconciler(self: Arc<Cluster>, stop: CancellationToken) {
        let mut ticker = self.peers.transport().ticker().every(RECONCILE_INTERVAL);
        let (mut leading, mut lost) = (0_u32, 0_u32);
        let mut is_announced = false;
        let mut leadership = self.raft.leadership();
        loop {
            tokio::select! {
                () = stop.cancelled() => return,
                _ = ticker.tick() => {}
                // No node serves below that level.
                Ok(()) = leadership.changed(), if self.shared.level() < level::MIN => {
                    if leadership.borrow().leader_is_me {
                        self.raise_level().await;
                    }
                    continue;
                }
            }
            let Leadership { leader, leader_is_me: leads, .. } = *leadership.borrow();
            if leader.is_some() && !is_announced {
                match self.announce().await {
                    Ok(()) => is_announced = true,
                    Err(refusal) => tracing::debug!(%refusal, "cannot advertise this node's addresses yet"),
                }
            }
            lost = if self.is_reached_by_leader() { 0 } else { lost.saturating_add(1) };
            if lost > 0 && lost.is_multiple_of(ROUNDS_PER_ADVERTISEMENT) {
                self.advertise_to_leader().await;
            }
            leading = if leads { leading.saturating_add(1) } else { 0 };
            if leading > ROUNDS_BEFORE_RECORDING
                && let Err(refusal) = self.record_peer_addresses().await
            {
                tracing::debug!(%refusal, "cannot record the peer addresses yet");
            }
            if leads {
                self.raise_level().await;
            }
            if leads && let Err(refusal) = self.record_sites().await {
                tracing::debug!(%refusal, "cannot record the members' sites yet");
            }
            if leads && let Err(refusal) = self.grow().await {
                tracing::debug!(%refusal, "cannot promote the listed nodes yet");
            }
            if leads && let Err(refusal) = self.repair_membership().await {
                tracing::debug!(%refusal, "cannot repair the membership yet");
            }
        }
    }

    /// Advertises this node's client addresses, once per start. Its settings may have changed, and the membership of a
    /// restored cluster has only peer addresses.
    async fn announce(&self) -> Result<(), Refusal> {
        let addresses = Addresses { peer: String::new(), ..self.local.announced().clone() };
        if addresses == Addresses::default() {
            return Ok(());
        }
        // Let the leader compare: this node's applied membership may be stale.
        let done = self.call(Call::SetAddresses { node: self.me.0, addresses }).await?;
        if done.changed {
            tracing::info!("advertised this node's client addresses to the cluster");
        }
        Ok(())
    }

    /// Raises the cluster's feature level to the highest that all members support.
    async fn raise_level(&self) {
        let (current, own) = (self.shared.level(), self.local.feature_level());
        if current >= own {
            return;
        }
        let _guard = self.change_lock.lock().await;
        let members = self.raft.members();
        let others = Vec::from_iter(members.nodes.keys().copied().filter(|node| *node != self.me));
        let reports = join_all(others.iter().map(|node| self.peers.report(*node, REPORT_TIMEOUT))).await;
        let known = Vec::from_iter(reports.into_iter().map(|report| Some(report?.feature_level)));
        let replied = others.into_iter().zip(&known).filter_map(|(node, level)| level.map(|_| node));
        let is_quorum = members.is_quorum(&replied.chain([self.me]).collect());
        if let Some(level) = level::raised(current, own, &known, is_quorum) {
            tracing::info!(level, "raising the cluster's feature level");
            // The sender is dropped once the entry is applied. A rejected proposal is repeated in the next round.
            let (refused, settled) = oneshot::channel();
            let refused = Box::new(move |why| drop(refused.send(why)));
            self.leader.propose(Proposal { data: batch::level(level), on_rejected: refused });
            let _ = settled.await;
        }
    }

    async fn repair_membership(&self) -> Result<(), Refusal> {
        self.finish_joint_change().await?;
        // Remove leftovers first: a node that fails after each admission leaves an id behind every time.
        let mut remains = rules::obsolete_ids(&self.raft.members());
        for (old, new) in rules::possible_copies(&self.raft.members()) {
            if !self.peers.is_alive(new) && self.is_reachable_now(old).await {
                tracing::warn!(%new, %old, "removing a member that was admitted with the settings of a running node");
                remains.insert(new);
            }
        }
        if !remains.is_empty() {
            let _guard = self.change_lock.lock().await;
            self.raft.remove_nodes(remains).await.map_err(failed)?;
        }
        // A node that is down again, or still catching up, must not hold up the others.
        for (old, new) in rules::pending_replacements(&self.raft.members()) {
            match self.change(Call::Replace { old: old.0, new: new.0, force: false }).await {
                Ok(done) => {
                    tracing::info!(
                        old = old.0,
                        new = new.0,
                        message = done.message,
                        "replaced a member that lost its disk"
                    );
                    break;
                }
                Err(refusal) => {
                    tracing::debug!(%refusal, new = new.0, "cannot yet replace a member that lost its disk")
                }
            }
        }
        Ok(())
    }

    /// Leaves a joint configuration whose initiator died or gave up. Until the second entry commits, both voter sets
    /// need a majority, and no other change is possible.
    async fn finish_joint_change(&self) -> Result<(), Refusal> {
        let _guard = self.change_lock.lock().await;
        if let [_, target] = self.raft.members().voters.as_slice() {
            self.raft.change_voters(target.clone(), true).await.map_err(failed)?;
            tracing::info!("completed an interrupted membership change");
        }
        Ok(())
    }
}
