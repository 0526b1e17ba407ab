//! The node's part of `acknowledge = memory`: waits for the disks, the end of doubt, and the loss report.
//!
//! Raft decides what is committed and who may lead. A node is *in doubt* after a crash that may have lost entries which
//! it had confirmed from memory. The leader proposes the loss report ([`crate::replication::leader`]).

use std::time::Duration;

use quorate_mutations::Mutation;

use super::Replication;
use crate::membership::admin::is_recent_loss;
use crate::requests::internal_requests;

/// The readiness reason of a node that is in doubt and has no leader.
pub(crate) const IN_DOUBT: &str = "in doubt after a crash, and waiting for a leader; start all voters, or if one cannot \
     return, run: quorate cluster accept-loss";
/// A node in doubt logs that after this long without a leader. After the crash of a single node it finds one sooner.
const DOUBT_WARNING_TIMEOUT: Duration = Duration::from_secs(5);
/// A leader repeats its loss report until it is applied. A report that follows this soon is not logged again.
const REPETITION_MS_MAX: i64 = 1000;

impl Replication {
    pub(crate) fn is_waiting_in_doubt(&self) -> bool {
        self.raft.is_in_doubt() && !self.probe.has_quorum()
    }

    /// See [`Node::accept_loss`](crate::Node::accept_loss).
    pub(crate) fn accept_loss(&self) -> bool {
        let is_accepted = self.is_waiting_in_doubt() && self.raft.accept_loss();
        if is_accepted {
            tracing::warn!(
                "an operator has accepted the loss of writes; a majority of voters may elect a leader"
            );
        }
        is_accepted
    }

    /// Returns whether the applied entry at `index` is known to be on a majority of disks.
    pub(crate) fn is_on_disks(&self, index: u64) -> bool {
        self.raft.durable_commit().map_or(0, |id| id.index) >= index
    }

    /// Waits until the applied entry at `index` is on a majority of disks. Returns `false` after `hold-max`, or if Raft
    /// has stopped.
    pub(crate) async fn wait_on_disks(&self, index: u64) -> bool {
        let timeout = self.config.limits.hold;
        // Boxed, because the future of every write contains this one and seldom waits.
        let wait = || Box::pin(tokio::time::timeout(timeout, self.raft.wait_durable_commit(index)));
        let is_on_disks = self.is_on_disks(index) || wait().await.unwrap_or(false);
        if is_on_disks {
            self.shared.durability.confirm(index);
        }
        is_on_disks
    }

    /// Announces this incarnation, and then ends any doubt. The announcement follows every entry that an earlier
    /// incarnation confirmed and that can still commit, and it follows the loss report, if there is one.
    pub(crate) async fn announce_and_end_doubt(&self) {
        if Mutation::DoubtEndsAtStart.is_on() {
            self.raft.end_doubt();
        }
        internal_requests::announce_incarnation(&self.batcher).await;
        self.raft.end_doubt();
    }

    /// Logs a lasting doubt and each loss report. Calls `on_loss` with the time of each report.
    pub(crate) async fn warn_of_losses(&self, on_loss: impl Fn(i64)) {
        tokio::join!(self.log_doubt(), self.log_losses(on_loss));
    }

    async fn log_doubt(&self) {
        while self.raft.is_in_doubt() {
            tokio::time::sleep(DOUBT_WARNING_TIMEOUT).await;
            if self.is_waiting_in_doubt() {
                tracing::warn!("{IN_DOUBT}");
                return;
            }
        }
    }

    async fn log_losses(&self, on_loss: impl Fn(i64)) {
        let (mut reports, mut logged) = (self.shared.durability.loss.subscribe(), None);
        reports.mark_changed();
        while reports.changed().await.is_ok() {
            let Some(loss) = *reports.borrow_and_update() else { continue };
            // Every start recovers the latest report, however old it is.
            let is_new = |last: i64| loss.reported_ms.saturating_sub(last) > REPETITION_MS_MAX;
            if is_recent_loss(&loss, self.time_ms()) && logged.replace(loss.reported_ms).is_none_or(is_new) {
                tracing::warn!(
                    after_ms = loss.after_ms,
                    reported_ms = loss.reported_ms,
                    "acknowledged writes may be missing: all voters stopped without a graceful shutdown"
                );
                on_loss(loss.reported_ms);
            }
        }
    }
}
