//! The choice of the next leader: when the leader leaves or pauses apply, and when a voter has a higher `leader-priority`.
//!
//! Priorities travel in the reports that all nodes poll anyway, so equal priorities cause no further message.
//! [`crate::membership::priority`] decides when leadership moves.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_raft::{Members, NodeId};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::{Cluster, REPORT_TIMEOUT};
use crate::membership::admin::{Refusal, RefusalKind};
use crate::membership::priority::{Preference, TRANSFER_BACKOFF};
use crate::membership::rules::{self, LeaderView, reject};
use crate::replication::peers::PeerReport;

/// How often the leader checks voters with a higher priority. A voter that lags by more than this is not fit.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

impl Cluster {
    /// Picks the remaining voter with the highest priority, and then the least lag. A priority counts only if the voter
    /// is ready and caught up, and reaches as many voters as this node. A voter that pauses apply comes last. A node that has
    /// just stopped still counts as alive, so each is queried.
    pub(super) async fn pick_next_leader(
        &self,
        members: &Members,
        view: &LeaderView,
        leaving: &[NodeId],
    ) -> Result<NodeId, Refusal> {
        let voters = rules::voters(members).into_iter().filter(|id| !leaving.contains(id));
        let alive = voters.filter_map(|id| Some((*view.lag.get(&id)?, id)));
        let queries = alive.map(|(lag, id)| async move {
            let PeerReport { node: report, unreachable_voters, is_paused, .. } =
                self.peers.peer_report(id, REPORT_TIMEOUT).await?;
            let is_fit = report.ready
                && lag <= rules::LAG_ENTRIES_MAX
                && unreachable_voters <= self.unreachable_voters();
            let priority = if is_fit { self.priority_of(id) } else { 0 };
            (!report.draining).then_some((is_paused, Reverse(priority), lag, id))
        });
        let successor = join_all(queries).await.into_iter().flatten().min();
        let nobody =
            || reject(RefusalKind::Unavailable, "cannot transfer leadership: no other voter is available");
        successor.map(|(.., successor)| successor).ok_or_else(nobody)
    }

    /// Returns how many voters do not reply to this node's pings.
    pub(crate) fn unreachable_voters(&self) -> usize {
        let voters = rules::voters(&self.raft.members());
        voters.into_iter().filter(|id| *id != self.me && !self.peers.is_alive(*id)).count()
    }

    /// Returns a node's last reported priority, or 0 if it has reported none.
    pub(crate) fn priority_of(&self, node: NodeId) -> u64 {
        if node == self.me { self.priority } else { self.peers.leader_priority(node) }
    }

    /// Moves leadership away from a pause of apply or an outage, and to voters with a higher priority, until `stop`.
    pub(crate) async fn follow_priorities(self: Arc<Cluster>, stop: CancellationToken) {
        let mut ticker = self.peers.transport().ticker().every(CHECK_INTERVAL);
        let mut leadership = self.raft.leadership();
        let mut preference = Preference::default();
        // The commit index at the previous check, and whether apply was paused then.
        let (mut committed, mut was_paused) = (0, false);
        loop {
            let is_tick = tokio::select! {
                biased;
                () = stop.cancelled() => return,
                Ok(()) = leadership.changed() => false,
                _ = ticker.tick() => true,
            };
            let current = *leadership.borrow();
            if let Some(leader) = current.leader {
                preference.observe_leader(Instant::now(), leader, |node| self.priority_of(node));
            }
            if is_tick && current.leader_is_me {
                let latest = self.raft.metrics().committed.map_or(0, |id| id.index);
                let is_paused = self.local.is_held_up();
                if is_paused && was_paused {
                    stop.run_until_cancelled(self.leave_pause(committed)).await;
                } else {
                    stop.run_until_cancelled(self.check_priorities(&mut preference, committed)).await;
                }
                (committed, was_paused) = (latest, is_paused && !was_paused);
            }
        }
    }

    /// Transfers leadership to a voter that has applied `committed`, and is ready or ahead of this node. If all nodes pause at the
    /// same entry, there is none.
    ///
    /// Readiness is no condition, because this node may be what keeps the others from it. Nor does this wait for a
    /// membership change, which may itself be waiting for apply.
    async fn leave_pause(&self, committed: u64) {
        let others = rules::voters(&self.raft.members()).into_iter().filter(|id| *id != self.me);
        let queries = others.filter(|id| self.peers.is_alive(*id)).map(|id| async move {
            let report = self.peers.peer_report(id, REPORT_TIMEOUT).await?;
            let is_able = report.disk.is_none() && report.unreachable_voters <= self.unreachable_voters();
            (is_able && is_ahead(&report, committed, self.shared.applied())).then_some((
                report.leader_priority,
                report.node.applied,
                id,
            ))
        });
        let Some((.., successor)) = join_all(queries).await.into_iter().flatten().max() else { return };
        tracing::warn!(
            to = successor.0,
            "the leader cannot serve, and other voters keep up; transferring leadership"
        );
        if let Err(error) = self.raft.transfer_leader(successor).await {
            tracing::debug!(%error, "the paused node is still the leader");
        }
    }

    async fn check_priorities(&self, preference: &mut Preference, committed: u64) {
        let fit = self.fit_voters(committed).await;
        let Some(successor) = preference.choose(Instant::now(), self.priority, &fit) else { return };
        let Ok(_one_at_a_time) = tokio::time::timeout(CHECK_INTERVAL, self.change_lock.lock()).await else {
            return;
        };
        // The successor may have been drained or stopped meanwhile.
        let is_still_fit = self.fit_voters(committed).await.contains_key(&successor);
        let leads = self.raft.leadership().borrow().leader_is_me;
        if !is_still_fit || !leads || rules::check_not_joint(&self.raft.members()).is_err() {
            return;
        }
        tracing::info!(to = successor.0, "transferring leadership to a voter with a higher leader-priority");
        let outcome = self.transfer_to(successor).await;
        // Another voter may have won the election.
        if self.raft.leadership().borrow().leader != Some(successor) {
            preference.record_failure(Instant::now(), successor);
            let reason = outcome.err().map_or_else(|| "it is not the leader".into(), |why| why.detail);
            tracing::warn!(to = successor.0, reason, "cannot transfer leadership to the preferred voter");
        }
    }

    /// Returns the priorities of the voters that outrank this node, are ready, have fsynced and applied `committed`,
    /// and reach as many voters as this node.
    async fn fit_voters(&self, committed: u64) -> BTreeMap<NodeId, u64> {
        let voters = rules::voters(&self.raft.members());
        let preferred = voters.into_iter().filter(|id| self.priority_of(*id) > self.priority);
        let queries = preferred.map(|id| async move {
            let PeerReport { node: report, unreachable_voters, is_paused, .. } =
                self.peers.peer_report(id, REPORT_TIMEOUT).await?;
            let matched = self.raft.metrics().replication.get(&id).copied().flatten();
            let durable = matched.map_or(0, |last| last.index);
            // The uptime reveals a restart between two checks.
            let is_steady = report.uptime_seconds >= TRANSFER_BACKOFF.as_secs();
            let is_fit = is_steady
                && report.ready
                && !is_paused
                && !report.draining
                && report.applied.min(durable) >= committed;
            (is_fit && unreachable_voters <= self.unreachable_voters()).then(|| (id, self.priority_of(id)))
        });
        join_all(queries).await.into_iter().flatten().collect()
    }
}

/// Returns whether a voter keeps applying the log, while this node has stopped at `applied`.
fn is_ahead(PeerReport { node, is_paused, .. }: &PeerReport, committed: u64, applied: u64) -> bool {
    !is_paused && !node.draining && node.applied >= committed && (node.applied > applied || node.ready)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::admin::NodeReport;

    #[test]
    fn a_paused_leader_gives_way_only_to_a_voter_that_keeps_applying() {
        let at = |applied| PeerReport {
            node: NodeReport { applied, ..NodeReport::default() },
            ..PeerReport::default()
        };
        assert!(is_ahead(&at(20), 20, 10));
        assert!(!is_ahead(&at(10), 10, 10), "it waits at the same entry");
        let mut idle = at(10);
        idle.node.ready = true;
        assert!(is_ahead(&idle, 10, 10), "a long read holds up the leader alone");
        assert!(!is_ahead(&at(12), 20, 10), "an older version does not report its pause");
        assert!(!is_ahead(&PeerReport { is_paused: true, ..at(20) }, 20, 10));
    }
}
