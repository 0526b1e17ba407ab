//! Readiness of a node: the single check behind `/readyz`, `quorate health`, the status, the metrics and Sentinel.
//!
//! It combines the node's phase, disk and membership with the state of replication ([`crate::replication::health`]).
//! The server log and the clients' errors name the same cause. A check sends no message and writes no log entry.

use std::collections::BTreeSet;
use std::mem::discriminant;
use std::sync::Arc;
use std::time::Duration;

use quorate_mutations::Mutation;
use quorate_raft::NodeId;
use tokio::time::Instant;

use crate::cluster::formation::Membership;
use crate::membership::rules;
use crate::node::durability::IN_DOUBT;
use crate::node::{Departure, Inner, Node, Phase, REMOVED, Running, Stage};
use crate::replication::health::{Bottleneck, NotReady};
use crate::replication::read_index::BEHIND;
use crate::requests::batcher::{NO_LEADER, OVERLOADED, TIMED_OUT};
use crate::requests::group::Failure;

/// The reply to a request that has timed out behind a long entry, before it could enter the log.
const BUSY: &str =
    "BUSY Quorate is busy running a script or another long command; the command was not executed";
/// The same while apply waits for memory.
const PAUSED: &str = "BUSY Quorate is at its memory limit, and waits for a snapshot or an RDB file; the command was not executed";
const LOG_INTERVAL: Duration = Duration::from_secs(1);
/// Checks for which a node in `peers` is a learner before the log warns, and between two such warnings.
const LEARNER_CHECKS_FIRST: u32 = 3;
const LEARNER_CHECKS_REPEAT: u32 = 3600;

impl Node {
    /// Whether this node can serve reads and writes now. `/readyz` reports this result.
    ///
    /// The readiness timeout is the smaller of `staleness_max` and `limits.hold`, but at least two seconds and four
    /// election timeouts: five seconds by default. A node that stays ready serves a request within three such timeouts.
    ///
    /// # Errors
    /// The reason why it cannot.
    pub fn readiness(&self) -> Result<(), NotReady> {
        self.inner.health()?;
        match self.inner.lifecycle.departure() {
            Departure::Staying => Ok(()),
            Departure::Announced | Departure::Draining => Err(NotReady::Draining),
        }
    }

    /// Makes the node report that it is draining, while it still accepts and serves clients.
    pub fn announce_shutdown(&self) {
        self.inner.lifecycle.announce_departure();
    }
}

impl Inner {
    /// [`Node::readiness`], apart from draining.
    pub(crate) fn health(&self) -> Result<(), NotReady> {
        let stage = self.lifecycle.stage();
        let waiting = || NotReady::Starting("waiting for a leader".into());
        let described = || match &*self.lifecycle.phase() {
            Phase::Starting(why) => NotReady::Starting(why.clone()),
            // The stage has just changed.
            Phase::Serving => waiting(),
            Phase::Removed { .. } => NotReady::Ended(REMOVED.into()),
            Phase::Stopped => NotReady::Ended("stopped".into()),
            Phase::Failed(error) => NotReady::Ended(error.to_string()),
        };
        let Some(running) = self.running.get().filter(|_| !matches!(stage, Stage::Removed | Stage::Ended))
        else {
            return Err(described());
        };
        let (metrics, members) = (running.raft.metrics(), running.raft.members());
        if let Some(error) = &metrics.error {
            return Err(NotReady::Ended(error.to_string()));
        }
        if metrics.disk_full {
            return Err(NotReady::DiskFull);
        }
        if let Some(number) = self.peers.introductions.lock().rival(running.identity.cluster, Instant::now())
        {
            return Err(NotReady::OtherCluster { number });
        }
        if running.is_waiting_in_doubt() && running.raft.missing_entry().is_none() {
            return Err(NotReady::Starting(IN_DOUBT.into()));
        }
        match stage {
            Stage::Recovering | Stage::Blank | Stage::Rejoining | Stage::CatchingUp | Stage::Configuring => {
                return Err(described());
            }
            Stage::Removed | Stage::Ended => return Err(described()),
            Stage::Leaderless if running.contact.has_quorum() => {
                running.check_replication()?;
                return Err(NotReady::Starting("catching up with the leader".into()));
            }
            Stage::Leaderless => {
                let corrupt = running.raft.missing_entry().map(|entry| {
                    format!(
                        "waiting for a leader that has entry {}, which is corrupt on this node",
                        entry.index
                    )
                });
                return Err(corrupt.map_or_else(waiting, NotReady::Starting));
            }
            // A short load is a pause, and a long one a lag.
            Stage::Serving | Stage::Reloading => {}
        }
        if Mutation::ReadyWithoutQuorum.is_on() && metrics.leader.is_some_and(|id| self.peers.is_alive(id)) {
            return Ok(());
        }
        running.check_replication()?;
        if metrics.is_full(&members) {
            return Err(NotReady::QuorumDiskFull);
        }
        // An operator who replaces one disk after another waits for readiness before taking the next voter away.
        match rules::former_voter(&members, running.identity.node) {
            Some(former) => Err(NotReady::AwaitingVote { former: former.0 }),
            None => Ok(()),
        }
    }

    /// Members that `peers` lists and that do not vote under any id, and wait for an operator to promote them.
    fn listed_learners(&self, running: &Running) -> BTreeSet<NodeId> {
        let Membership::Static { peers, .. } = &self.options.membership else { return BTreeSet::new() };
        let mut learners = rules::unpromoted(&running.raft.members());
        learners.retain(|id| self.extensions.managed.is_none() && peers.contains_key(&rules::number_of(*id)));
        learners
    }
}

impl Running {
    /// Checks the state of replication, and names a pause or a long command if the node only waits for that.
    fn check_replication(&self) -> Result<(), NotReady> {
        self.contact.check().map_err(|cause| match cause {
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
        if has_timed_out && (is_paused || self.shared.is_busy()) && self.contact.has_quorum() {
            return Failure::Refused(if is_paused { PAUSED } else { BUSY }.into());
        }
        if text != NO_LEADER && text != TIMED_OUT {
            return failure;
        }
        match self.contact.check() {
            Ok(()) => failure,
            Err(NotReady::NoLeader) => Failure::Refused(NO_LEADER.into()),
            Err(cause) => {
                Failure::Refused(format!("CLUSTERDOWN Not ready: {cause}; the command was not executed"))
            }
        }
    }
}

/// Logs each change of readiness and of its cause, and warns of nodes in `peers` that do not vote.
pub(crate) async fn log_changes(inner: Arc<Inner>) {
    let mut rounds = inner.peers.transport().ticker().every(LOG_INTERVAL);
    let (mut logged, mut was_paused) = (None, false);
    let (mut learners, mut checks) = (BTreeSet::new(), 0_u32);
    while inner.stop.run_until_cancelled(rounds.tick()).await.is_some() {
        let Some(running) = inner.running.get() else { continue };
        let is_paused = inner.context.memory.pauses.is_paused();
        if !std::mem::replace(&mut was_paused, is_paused) && is_paused {
            tracing::warn!(captures = inner.context.memory.captures.get(), "{}", NotReady::ApplyPaused);
        }
        match inner.health() {
            // These have log lines of their own.
            Err(NotReady::Starting(_) | NotReady::Ended(_)) => {}
            Err(cause) => {
                if logged.replace(discriminant(&cause)) != Some(discriminant(&cause)) {
                    tracing::warn!("not ready: {cause}");
                }
            }
            Ok(()) => {
                if logged.take().is_some() {
                    tracing::info!("ready again");
                }
                let now = inner.listed_learners(running);
                checks = if now == learners { (checks + 1) % LEARNER_CHECKS_REPEAT } else { 0 };
                learners = now;
                if checks == LEARNER_CHECKS_FIRST && !learners.is_empty() {
                    let ids = learners.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ");
                    tracing::warn!(
                        voters = rules::voters(&running.raft.members()).len(),
                        "nodes listed in peers are learners and do not count towards the quorum; unless \
                         that is intended, run: quorate cluster promote {ids}"
                    );
                }
            }
        }
    }
}
