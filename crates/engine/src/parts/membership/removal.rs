//! The evidence that ends a node's membership: reports of its removal, and a peer that its log has never admitted.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_mutations::Mutation;
use quorate_raft::{Members, NodeId};

use super::Member;
use crate::apply::shared::Standing;
use crate::membership::rules;
use crate::parts::{Error, REMOVED};

/// How long a node waits to apply its own log before it concludes that the log lacks a node.
const APPLY_TIMEOUT: Duration = Duration::from_secs(1);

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
    /// is missing at a later index was removed for good.
    fn later_than(&self, (standing, applied): (Standing, u64)) -> BTreeMap<u32, u64> {
        let mut reports = self.by_ping.lock().clone();
        reports.retain(|_, index| standing == Standing::Member && *index > applied);
        reports
    }

    /// Returns a log index at which this node is known to have been removed. `members` is its latest membership.
    pub(super) fn removed_at(&self, member: &Member, me: NodeId, members: &Members) -> Option<u64> {
        let mut reports = self.later_than(member.shared.standing_of(me));
        // Without managed membership, a removed node only stops.
        let Some(managed) = &member.config.managed else { return reports.into_values().max() };
        // Raft reports the membership only shortly after it has read the log.
        if members.nodes.is_empty() && member.storage.has_log() {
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

impl Member {
    pub(super) async fn stop_as_removed(&self, index: u64) {
        // With managed membership, the server restarts the node and logs that.
        if self.config.managed.is_none() {
            tracing::error!(index, "{REMOVED}");
        }
        self.supervisor.stop_as_removed(index).await;
    }

    /// Stops this node if `peer`, which has a log of the same cluster, shows that this node runs on an old disk image.
    pub(crate) fn check_peer_is_known(&self, peer: NodeId) {
        let Some(replication) = self.replication.get() else { return };
        if !replication.has_other_history(peer)
            || Mutation::OldVoterServes.is_on()
            || Mutation::OnePeerRemoves.is_on()
        {
            return;
        }
        let (replication, shared, supervisor, stop) =
            (replication.clone(), self.shared.clone(), self.supervisor.clone(), self.tasks.stop_signal());
        self.tasks.spawn_tracked(async move {
            let last = replication.raft().metrics().last_log.unwrap_or(0);
            let applied = tokio::time::timeout(APPLY_TIMEOUT, shared.wait_applied(last));
            if applied.await.is_err() || !replication.has_other_history(peer) || stop.is_cancelled() {
                return;
            }
            let why = format!("the data directory is an older copy: its log lacks the admission of node {peer}");
            tracing::error!(%why, "the log was rolled back; quarantining the data and rejoining as a new member");
            let error = Error::system("restart this node to rejoin its cluster", std::io::Error::other(why.clone()));
            supervisor.stop_and_quarantine(error, &why).await;
        });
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
