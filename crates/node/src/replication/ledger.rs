//! Keeps the ledger: a second memory of what this node has promised, beside the log.
//!
//! At the next start the log is compared with it ([`quorate_storage::DataDir`]): a log that is older than
//! its ledger was rolled back, as by a restored image, and must not vote.
//!
//! What it leaves to others: the ledger's database and its durability (`quorate_storage`).
//!
//! Invariants: a vote is recorded only once the log has it; a position only once it is committed, so that
//! it can never be truncated, and on this node's disk, which may be later than it is applied. The ledger lags
//! behind the log, never the other way round; a ledger that cannot be written costs a warning, never a request.
//!
//! Called by: its own task.

use std::time::Duration;

use quorate_raft::{LogId, Metrics, Raft, Vote};
use quorate_storage::Ledger;
use tokio_util::sync::CancellationToken;

/// Positions are recorded no more often than this: each record is a sync of its own.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(10);

/// What the ledger was told last.
#[derive(Default)]
struct Recorded {
    vote: Option<Vote>,
    snapshot: Option<LogId>,
    position: Option<LogId>,
    /// The last write failed, and that was logged.
    is_failing: bool,
}

/// Records votes at once and positions now and then, until `stop`; then the last position.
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
        record(&ledger, &now, &mut recorded, due).await;
        if stop.is_cancelled() {
            return;
        }
    }
}

async fn record(ledger: &Ledger, now: &Metrics, recorded: &mut Recorded, due: bool) {
    let vote = now.durable_vote.filter(|vote| recorded.vote != Some(*vote));
    let position =
        now.applied.min(now.durable).filter(|position| due && recorded.position != Some(*position));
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
