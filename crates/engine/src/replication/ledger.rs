//! The task that copies this node's vote and log position into the ledger, a second record beside the log.
//!
//! At the next start the log is compared with it ([`quorate_storage::DataDir`]). A log that is older than its ledger
//! was rolled back, for example by restoring a disk image, and must not vote.
//!
//! Invariants: the ledger is never ahead of the log. A vote is recorded only once the log has it, and a position only
//! once it is both committed on a majority of disks (so never truncated) and fsynced here. A failed ledger write causes
//! a warning, never a failed request.

use std::time::Duration;

use quorate_raft::{LogId, Metrics, Raft, Vote};
use quorate_storage::Ledger;
use tokio_util::sync::CancellationToken;

/// Positions are recorded at most this often, because each record costs an fsync.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(10);

/// The last values written to the ledger.
#[derive(Default)]
struct Recorded {
    vote: Option<Vote>,
    snapshot: Option<LogId>,
    position: Option<LogId>,
    /// The last write failed, and that was logged.
    is_failing: bool,
}

/// Records votes at once and positions periodically until `stop`, then the last position.
pub(crate) async fn run(ledger: Ledger, raft: Raft, stop: CancellationToken) {
    let mut metrics = raft.metrics_watch();
    let mut checkpoints = tokio::time::interval(CHECKPOINT_INTERVAL);
    checkpoints.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut recorded = Recorded::default();
    loop {
        let due = tokio::select! {
            () = stop.cancelled() => true,
            _ = checkpoints.tick() => true,
            changed = metrics.changed() => match changed {
                Ok(()) => false,
                Err(_) => return,
            },
        };
        let now = metrics.borrow_and_update().clone();
        let due = due || now.snapshot != recorded.snapshot;
        let position = due.then(|| now.applied.min(now.durable).min(raft.durable_commit())).flatten();
        record(&ledger, &now, &mut recorded, position).await;
        if stop.is_cancelled() {
            return;
        }
    }
}

async fn record(ledger: &Ledger, now: &Metrics, recorded: &mut Recorded, position: Option<LogId>) {
    let vote = now.durable_vote.filter(|vote| recorded.vote != Some(*vote));
    let position = position.filter(|position| recorded.position != Some(*position));
    if vote.is_none() && position.is_none() {
        return;
    }
    let ledger = ledger.clone();
    let written = tokio::task::spawn_blocking(move || {
        vote.map_or(Ok(()), |vote| ledger.record_vote(vote))?;
        position.map_or(Ok(()), |position| ledger.checkpoint(position))
    });
    match written.await {
        Ok(Ok(())) => {
            recorded.vote = vote.or(recorded.vote);
            recorded.position = position.or(recorded.position);
            (recorded.snapshot, recorded.is_failing) = (now.snapshot, false);
        }
        Ok(Err(error)) => {
            if !std::mem::replace(&mut recorded.is_failing, true) {
                tracing::warn!(%error, "the ledger cannot be written; retrying. Check the free space and the disk");
            }
        }
        Err(_) => tracing::warn!("the ledger writer was stopped"),
    }
}
