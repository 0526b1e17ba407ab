//! The task that watches for [stalls](crate::clients::stalls) of this node, and logs the writes that were dropped.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::Clients;
use crate::clients::stalls::RUNNING_INTERVAL;
use crate::membership::rules;
use crate::metrics::IncidentKind;
use crate::parts::membership::PING_INTERVAL;
use crate::parts::{Replication, ReplicationCell, Stage, Telemetry};

/// How late the reply to a ping may be.
const PING_DELAY_MAX: Duration = Duration::from_millis(250);
/// The shortest interval between two warnings about dropped writes.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Runs until the node stops.
pub(super) async fn watch(part: Arc<Clients>, replication: ReplicationCell, telemetry: Arc<Telemetry>) {
    let Clients { context, shared, peers, lifecycle, tasks, .. } = &*part;
    let mut rounds = peers.transport().ticker().every(RUNNING_INTERVAL);
    let (clients, mut log) = (&context.clients, DropLog::default());
    // As of the previous round, because a busy node is always a few entries behind some peer.
    let mut applied_elsewhere = 0;
    while tasks.stop.run_until_cancelled(rounds.tick()).await.is_some() {
        let is_stalled = match lifecycle.stage() {
            Stage::Serving => {
                shared.applied() < applied_elsewhere
                    || !replication.get().is_some_and(|replication| replication.reaches_quorum())
            }
            Stage::Recovering | Stage::Blank | Stage::Rejoining | Stage::CatchingUp => true,
            Stage::Configuring | Stage::Leaderless | Stage::Reloading | Stage::Removed | Stage::Ended => true,
        };
        clients.stalls.note_running(is_stalled);
        if let Some(replication) = replication.get().filter(|_| lifecycle.has_caught_up()) {
            replication.note_voters();
        }
        applied_elsewhere = telemetry.records.peers.lock().highest_applied();
        log.update(clients.incidents.total(IncidentKind::WriteDropped), LOG_INTERVAL);
    }
    log.update(clients.incidents.total(IncidentKind::WriteDropped), Duration::ZERO);
}

impl Replication {
    /// Records whether other nodes could continue without this one. Only a node that has caught up knows its voters.
    pub(crate) fn note_voters(&self) {
        let voters = rules::voters(&self.raft.members_watch().borrow());
        self.context.clients.stalls.set_only_voter(voters.into_iter().eq([self.identity.node]));
    }

    /// Whether enough voters have replied to their last ping. Peers reply from memory, even during a script or an fsync.
    fn reaches_quorum(&self) -> bool {
        let members = Arc::clone(&self.raft.members_watch().borrow());
        let replies = |node: &&_| self.peers.replied_within(**node, PING_INTERVAL + PING_DELAY_MAX);
        rules::voters(&members).iter().filter(replies).count() >= rules::others_in_quorum(&members)
    }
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
