//! The task that watches for [stalls](crate::clients::stalls) of this node, and logs the writes that were dropped.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::clients::stalls::RUNNING_INTERVAL;
use crate::membership::rules;
use crate::metrics::IncidentKind;
use crate::node::supervision::PING_INTERVAL;
use crate::node::{Inner, Stage};

/// How late the reply to a ping may be.
const PING_DELAY_MAX: Duration = Duration::from_millis(250);
/// The shortest interval between two warnings about dropped writes.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Runs until the node stops.
pub(super) async fn watch(inner: Arc<Inner>) {
    let mut rounds = inner.peers.transport().ticker().every(RUNNING_INTERVAL);
    let (clients, mut log) = (&inner.context.clients, DropLog::default());
    // As of the previous round, because a busy node is always a few entries behind some peer.
    let mut applied_elsewhere = 0;
    while inner.stop.run_until_cancelled(rounds.tick()).await.is_some() {
        let is_stalled = match inner.lifecycle.stage() {
            Stage::Serving => inner.shared.applied() < applied_elsewhere || !reaches_quorum(&inner),
            Stage::Recovering | Stage::Blank | Stage::Rejoining | Stage::CatchingUp => true,
            Stage::Configuring | Stage::Leaderless | Stage::Reloading | Stage::Removed | Stage::Ended => true,
        };
        clients.stalls.note_running(is_stalled);
        if inner.lifecycle.stage().has_caught_up() {
            note_voters(&inner);
        }
        applied_elsewhere = inner.telemetry.peers.lock().highest_applied();
        log.update(clients.incidents.total(IncidentKind::WriteDropped), LOG_INTERVAL);
    }
    log.update(clients.incidents.total(IncidentKind::WriteDropped), Duration::ZERO);
}

/// Records whether other nodes could go on without this one. Only a node that has caught up knows its voters.
pub(super) fn note_voters(inner: &Inner) {
    let is_only_voter = inner.running.get().is_some_and(|running| {
        rules::voters(&running.raft.members_watch().borrow()).into_iter().eq([running.identity.node])
    });
    inner.context.clients.stalls.set_only_voter(is_only_voter);
}

/// Whether enough voters have replied to their last ping. Peers reply from memory, even during a script or an fsync.
fn reaches_quorum(inner: &Inner) -> bool {
    let Some(running) = inner.running.get() else { return false };
    let members = Arc::clone(&running.raft.members_watch().borrow());
    let replies = |node: &&_| inner.peers.replied_within(**node, PING_INTERVAL + PING_DELAY_MAX);
    rules::voters(&members).iter().filter(replies).count() >= rules::others_in_quorum(&members)
}

/// The number of dropped writes that have been logged, and when the last line was written.
#[derive(Debug, Default)]
struct DropLog(u64, Option<Instant>);

impl DropLog {
    fn update(&mut self, total: u64, interval: Duration) {
        if total > self.0 && self.1.is_none_or(|logged| logged.elapsed() >= interval) {
            tracing::warn!(count = total - self.0, "dropped writes that could not be replicated in time");
            *self = DropLog(total, Some(Instant::now()));
        }
    }
}
