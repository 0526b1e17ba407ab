//! Whether replication can serve requests, the cause if it cannot, and its measurements.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use quorate_raft::LogMemory;

use super::Replication;
use crate::membership::rules;
use crate::metrics::{Histogram, NodeMetrics};
use crate::replication::health::{Bottleneck, NotReady};
use crate::replication::read_index::BEHIND;
use crate::requests::batcher::{NO_LEADER, OVERLOADED, TIMED_OUT};
use crate::requests::group::Failure;

/// The reply to a request that has timed out behind a long entry, before it could enter the log.
const BUSY: &str =
    "BUSY Quorate is busy running a script or another long command; the command was not executed";
/// The same while apply waits for memory.
const PAUSED: &str = "BUSY Quorate is at its memory limit, and waits for a snapshot or an RDB file; the command was not executed";

impl Replication {
    /// Checks the state of replication, and names a pause or a long command if the node only waits for that.
    pub(crate) fn check_health(&self) -> Result<(), NotReady> {
        self.probe.check().map_err(|cause| match cause {
            NotReady::Lagging { bottleneck: Bottleneck::Apply, .. } | NotReady::WritesStalled => {
                let long = || self.context.long_commands.longest();
                match self.context.memory.pauses.is_paused() {
                    true => NotReady::ApplyPaused,
                    false => long().map_or(cause, |long| NotReady::LongCommand { command: long.name }),
                }
            }
            cause => cause,
        })
    }

    /// Replaces the reply to a request that has timed out, if the node knows a more exact cause.
    #[cold]
    pub(crate) fn with_cause(&self, failure: Failure) -> Failure {
        let Failure::Refused(text) = &failure else { return failure };
        let has_timed_out = [NO_LEADER, TIMED_OUT, OVERLOADED, BEHIND].contains(&text.as_str());
        let is_paused = self.context.memory.pauses.is_paused();
        if has_timed_out && (is_paused || self.shared.is_busy()) && self.probe.has_quorum() {
            return Failure::Refused(if is_paused { PAUSED } else { BUSY }.into());
        }
        if text != NO_LEADER && text != TIMED_OUT {
            return failure;
        }
        match self.probe.check() {
            Ok(()) => failure,
            Err(NotReady::NoLeader) => Failure::Refused(NO_LEADER.into()),
            Err(cause) => {
                Failure::Refused(format!("CLUSTERDOWN Not ready: {cause}; the command was not executed"))
            }
        }
    }

    /// Whether a step of a request is halfway to being overdue.
    pub(crate) fn is_delayed(&self) -> bool {
        self.probe.is_delayed()
    }

    /// Whether a leader with a quorum has replied within the readiness timeout.
    pub(crate) fn has_quorum(&self) -> bool {
        self.probe.has_quorum()
    }

    /// Returns the time since a leader with a quorum last replied, if one has.
    pub(crate) fn leader_silence(&self) -> Option<Duration> {
        self.probe.leader_silence()
    }

    /// Records whether other nodes could continue without this one. Only a node that has caught up knows its voters.
    pub(crate) fn note_voters(&self) {
        let voters = rules::voters(&self.raft.members_watch().borrow());
        self.context.clients.stalls.set_only_voter(voters.into_iter().eq([self.identity.node]));
    }

    /// Whether enough voters have replied to a recent ping. Peers reply from memory, even during a script or an fsync.
    pub(crate) fn reaches_quorum(&self, within: Duration) -> bool {
        let members = Arc::clone(&self.raft.members_watch().borrow());
        let replies = |node: &&_| self.peers.replied_within(**node, within);
        rules::voters(&members).iter().filter(replies).count() >= rules::others_in_quorum(&members)
    }

    /// Records by how many entries a peer is ahead while this node's disk is slow, and otherwise 0.
    pub(crate) fn note_disk_lag(&self, entries: u64) {
        self.probe.disk_lag.store(entries, Relaxed);
    }

    /// Returns the memory of the log. Batches that wait to be proposed here count as unwritten entries.
    pub(crate) fn log_memory(&self) -> LogMemory {
        let mut log = self.raft.log_memory();
        log.backlog_bytes += self.leader.inbox_bytes();
        log
    }

    pub(crate) fn read_index_latency(&self) -> Histogram {
        Histogram::of(&self.read_index.latency)
    }

    pub(crate) fn add_lease_reads(&self, metrics: &mut NodeMetrics) {
        metrics.lease_reads_local = self.source.lease_reads.local.sum();
        metrics.lease_reads_fallback = self.source.lease_reads.fallback.load(Relaxed);
    }
}
