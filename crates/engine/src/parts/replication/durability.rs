//! The node's part of `acknowledge = memory`: waits for the disks, the end of doubt, and the loss report.
//!
//! Raft decides what is committed and who may lead. A node is *in doubt* after a crash that may have lost entries which
//! it had confirmed from memory. The leader proposes the loss report ([`crate::replication::leader`]).

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate_mutations::Mutation;
use quorate_raft::Raft;

use crate::membership::admin::{Acknowledge, Durability};
use crate::node::{Inner, Node, Running};
use crate::requests::batcher::Batcher;
use crate::requests::internal_requests;

/// The readiness reason of a node that is in doubt and has no leader.
pub(super) const IN_DOUBT: &str = "in doubt after a crash, and waiting for a leader; start all voters, or if one cannot \
     return, run: quorate cluster accept-loss";
/// A node in doubt logs that after this long without a leader. After the crash of a single node it finds one sooner.
const DOUBT_WARNING_TIMEOUT: Duration = Duration::from_secs(5);
/// A leader repeats its loss report until it is applied. A report that follows this soon is not logged again.
const REPETITION_MS_MAX: i64 = 1000;

impl Node {
    /// Returns the setting `acknowledge`, whether this node is in doubt, and the cluster's latest loss report.
    pub fn durability(&self) -> Durability {
        let (applied, raft) =
            (&self.inner.shared.durability, self.inner.running.get().map(|running| &running.raft));
        let is_memory = applied.acknowledges_memory.load(Ordering::Acquire);
        Durability {
            acknowledge: if is_memory { Acknowledge::Memory } else { Acknowledge::Disk },
            in_doubt: raft.is_some_and(Raft::is_in_doubt),
            memory_commits: raft.map_or(0, |raft| raft.instruments().memory_commits.load(Ordering::Relaxed)),
            loss: *applied.loss.borrow(),
        }
    }

    /// Lets a majority of voters elect a leader although all of them are in doubt. Acknowledged writes that only an
    /// absent voter has are then lost. The decision lasts until this node stops or is no longer in doubt.
    ///
    /// Returns `false`, and does nothing, unless this node has loaded its data, is in doubt and has no leader.
    pub fn accept_loss(&self) -> bool {
        let Some(running) = self.inner.running.get() else { return false };
        let is_accepted = running.is_waiting_in_doubt() && running.raft.accept_loss();
        if is_accepted {
            tracing::warn!(
                "an operator has accepted the loss of writes; a majority of voters may elect a leader"
            );
        }
        is_accepted
    }
}

impl Running {
    pub(super) fn is_waiting_in_doubt(&self) -> bool {
        self.raft.is_in_doubt() && !self.contact.has_quorum()
    }

    /// Returns whether the applied entry at `index` is known to be on a majority of disks.
    pub(super) fn is_on_disks(&self, index: u64) -> bool {
        self.raft.durable_commit().map_or(0, |id| id.index) >= index
    }

    /// Waits until the applied entry at `index` is on a majority of disks. Returns `false` after `timeout`, or if Raft
    /// has stopped.
    pub(super) async fn wait_on_disks(&self, index: u64, timeout: Duration) -> bool {
        // Boxed, because the future of every write contains this one and seldom waits.
        let wait = || Box::pin(tokio::time::timeout(timeout, self.raft.wait_durable_commit(index)));
        let is_on_disks = self.is_on_disks(index) || wait().await.unwrap_or(false);
        if is_on_disks {
            self.shared.durability.confirm(index);
        }
        is_on_disks
    }
}

/// Announces this incarnation, and then ends any doubt. The announcement follows every entry that an earlier
/// incarnation confirmed and that can still commit, and it follows the loss report, if there is one.
pub(super) async fn announce_and_end_doubt(raft: Raft, batcher: Arc<Batcher>) {
    if Mutation::DoubtEndsAtStart.is_on() {
        raft.end_doubt();
    }
    internal_requests::announce_incarnation(&batcher).await;
    raft.end_doubt();
}

/// Logs a lasting doubt and each loss report, until the node stops.
pub(super) async fn log_warnings(inner: Arc<Inner>) {
    let tasks = async { tokio::join!(log_doubt(&inner), log_losses(&inner)) };
    inner.stop.run_until_cancelled(tasks).await;
}

async fn log_doubt(inner: &Inner) {
    let Some(running) = inner.running.get() else { return };
    while running.raft.is_in_doubt() {
        tokio::time::sleep(DOUBT_WARNING_TIMEOUT).await;
        if running.is_waiting_in_doubt() {
            tracing::warn!("{IN_DOUBT}");
            return;
        }
    }
}

async fn log_losses(inner: &Inner) {
    let (mut reports, mut logged) = (inner.shared.durability.loss.subscribe(), None);
    reports.mark_changed();
    while reports.changed().await.is_ok() {
        let Some(loss) = *reports.borrow_and_update() else { continue };
        // Every start recovers the latest report, however old it is.
        let is_new = |last: i64| loss.reported_ms.saturating_sub(last) > REPETITION_MS_MAX;
        if loss.is_recent(inner.time_ms()) && logged.replace(loss.reported_ms).is_none_or(is_new) {
            tracing::warn!(
                after_ms = loss.after_ms,
                reported_ms = loss.reported_ms,
                "acknowledged writes may be missing: all voters stopped without a graceful shutdown"
            );
            inner.record_loss(loss.reported_ms);
        }
    }
}
