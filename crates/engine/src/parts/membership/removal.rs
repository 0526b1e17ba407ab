//! Ends a node's membership: after its removal, and when its data must no longer be used.
//!
//! Invariant: data is quarantined, not deleted. Only that of a removed node gives way when the disk is short of space.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_mutations::Mutation;
use quorate_raft::{Members, NodeId};
use quorate_storage::DataDir;

use crate::apply::shared::Standing;
use crate::clients::notifications::Notification;
use crate::membership::rules;
use crate::node::{Error, Inner, Node, REMOVED, Running, Transition};

/// How long a node waits to apply its own log before it concludes that the log lacks a node.
const APPLY_TIMEOUT: Duration = Duration::from_secs(1);

impl Node {
    /// Quarantines the data of a node that was removed and has been stopped, so that its next start joins the cluster as
    /// a new member. Blocks.
    ///
    /// # Errors
    /// The data directory cannot be changed.
    pub fn retire_data(&self) -> Result<(), Error> {
        let Some(disk) = self.inner.disk.get() else { return Ok(()) };
        DataDir::retire(disk.as_ref()).map_err(|error| Error::Storage(Arc::new(error)))
    }
}

/// The peers that report that this node is not a member.
#[derive(Debug, Default)]
pub(super) struct RemovalReports {
    /// By node number: the highest log index at which a ping's reply has reported it.
    by_ping: Mutex<BTreeMap<u32, u64>>,
    /// How many reports the log has named as insufficient.
    logged: Mutex<usize>,
}

impl RemovalReports {
    pub(super) fn record(&self, peer: NodeId, index: u64) {
        let mut reports = self.by_ping.lock();
        let known = reports.entry(rules::number_of(peer)).or_default();
        *known = index.max(*known);
    }

    /// Returns the reports that can be true. The argument is this node's own standing, and its applied index.
    ///
    /// Both sides refer to committed entries, and ids are never reused ([`crate::membership::rules`]), so a member that
    /// is missing at a later index was removed for good. A peer of version 0.3.0 that has not yet applied this node's
    /// addition also reports it as missing, but at an earlier index.
    fn later_than(&self, (standing, applied): (Standing, u64)) -> BTreeMap<u32, u64> {
        let mut reports = self.by_ping.lock().clone();
        reports.retain(|_, index| standing == Standing::Member && *index > applied);
        reports
    }

    /// Returns a log index at which this node is known to have been removed. `members` is its latest membership.
    pub(super) fn removed_at(&self, inner: &Inner, me: NodeId, members: &Members) -> Option<u64> {
        let mut reports = self.later_than(inner.shared.standing_of(me));
        // Without managed membership, a removed node only stops.
        let Some(managed) = &inner.extensions.managed else { return reports.into_values().max() };
        // Raft reports the membership only shortly after it has read the log.
        if members.nodes.is_empty() && inner.running.get().is_none_or(Running::has_log) {
            return None;
        }
        reports.extend(managed.removal_reports());
        let numbers: BTreeSet<u32> = reports.keys().copied().collect();
        if rules::is_removal_proven(members, me, &numbers) || Mutation::OnePeerRemoves.is_on() {
            return reports.into_values().max();
        }
        if std::mem::replace(&mut *self.logged.lock(), numbers.len()) < numbers.len() {
            tracing::warn!(
                ?numbers,
                "peers report that this node was removed; keeping its data until a majority of its voters confirms that"
            );
        }
        None
    }
}

/// Stops all participation in the cluster. The process keeps running, to report the removal.
pub(super) async fn stop_as_removed(inner: &Inner, index: u64) {
    // With managed membership, the server restarts the node and logs that.
    if inner.extensions.managed.is_none() {
        tracing::error!(index, "{REMOVED}");
    }
    inner.lifecycle.advance(Transition::Removed { index });
    // No message and no element will arrive any more, and only a disconnect can tell their clients so.
    inner.context.notifications.enqueue(vec![Notification::Gap], || inner.context.tunables().output_limits);
    inner.blocked_clients.close();
    let Some(running) = inner.running.get() else { return };
    running.batcher.close();
    inner.stop.cancel();
    running.shut_down_raft().await;
    inner.peers.transport().shutdown().await;
}

/// Stops serving at once, and quarantines the data so that a restart joins as a new member.
pub(super) async fn stop_and_quarantine(inner: &Inner, error: Error, reason: &str) {
    inner.lifecycle.advance(Transition::Failed(error));
    let (Some(running), Some(disk)) = (inner.running.get(), inner.disk.get()) else { return };
    running.batcher.close();
    inner.stop.cancel();
    running.shut_down_raft().await;
    let Some(directory) = running.directory.lock().take() else { return };
    let _closed = directory.log.close();
    drop(directory);
    if let Err(error) = DataDir::quarantine(disk.as_ref(), reason) {
        tracing::error!(%error, "cannot quarantine the data");
    }
}

/// Returns whether this node is a sole voter that has never admitted `peer`. Its log positions then mean nothing to that
/// peer.
///
/// No entry commits without a sole voter, so its log has every node that was ever admitted, unless it was rolled back.
/// Any other node's rollback leaves it without a quorum for its old state, unless a majority was rolled back.
pub(super) fn has_other_history(inner: &Inner, peer: NodeId) -> bool {
    inner.running.get().is_some_and(|running| {
        let members = running.raft.members();
        !members.nodes.contains_key(&peer)
            && rules::is_sole_voter(&members, running.identity.node)
            && inner.shared.standing_of(peer).0 == Standing::Unknown
    })
}

/// Stops this node if `peer`, which has a log of the same cluster, shows that this node runs on an old disk image.
pub(super) fn check_peer_is_known(inner: &Arc<Inner>, peer: NodeId) {
    if !has_other_history(inner, peer) || Mutation::OldVoterServes.is_on() || Mutation::OnePeerRemoves.is_on()
    {
        return;
    }
    let node = inner.clone();
    inner.tasks.spawn(async move {
        let last = node.running.get().and_then(|running| running.raft.metrics().last_log).unwrap_or(0);
        let has_applied = tokio::time::timeout(APPLY_TIMEOUT, node.shared.wait_applied(last)).await.is_ok();
        if !has_applied || !has_other_history(&node, peer) || node.stop.is_cancelled() {
            return;
        }
        let why = format!("the data directory is an older copy: its log lacks the admission of node {peer}");
        tracing::error!(%why, "the log was rolled back; quarantining the data and rejoining as a new member");
        let source = Arc::new(std::io::Error::other(why.clone()));
        stop_and_quarantine(
            &node,
            Error::System { what: "restart this node to rejoin its cluster", source },
            &why,
        )
        .await;
    });
}

/// Deletes the data that this node has kept from before its removal, if any.
pub(super) async fn free_retired_data(inner: &Inner) {
    let Some(disk) = inner.disk.get().cloned() else { return };
    if let Err(error) = inner.blocking().run(move || DataDir::free_retired(disk.as_ref())).await {
        tracing::warn!(%error, "cannot delete the data from before this node's removal");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_later_index_removes_a_member() {
        let reports = RemovalReports::default();
        let count = |standing, applied| reports.later_than((standing, applied)).len();
        assert_eq!(count(Standing::Member, 7), 0);
        reports.record(NodeId(2), 7);
        assert_eq!(count(Standing::Unknown, 0), 0, "it has not seen itself become a member");
        assert_eq!(count(Standing::Member, 9), 0, "the peer had not yet seen it become a member");
        assert_eq!(count(Standing::Member, 7), 0, "the same index cannot say both");
        reports.record(NodeId(1002), 8);
        assert_eq!(count(Standing::Member, 6), 1, "a node counts once, under any id");
    }
}
