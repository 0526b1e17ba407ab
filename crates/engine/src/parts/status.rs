//! Readiness of a node: the single check behind `/readyz`, `quorate health`, the status, the metrics and Sentinel.
//!
//! It combines the node's phase, disk and membership with the state of replication ([`crate::replication::health`]).
//! The server log and the clients' errors name the same cause. A check sends no message and writes no log entry.

mod facts;
mod outages;

use std::collections::{BTreeMap, BTreeSet};
use std::mem::discriminant;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_mutations::Mutation;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::replication::IN_DOUBT;
use super::{
    Common, Departure, Lifecycle, NodeConfig, Phase, REMOVED, ReplicationCell, Stage, Storage, Tasks,
};
use crate::apply::shared::SharedState;
use crate::clients::outage::Outage;
use crate::cluster::LocalNode;
use crate::cluster::formation::Membership;
use crate::membership::admin::{Addresses, NodeReport};
use crate::membership::{rules, sites};
use crate::replication::health::NotReady;
use crate::replication::peers::Peers;
use crate::services::restore;
use crate::session::ServerContext;

const LOG_INTERVAL: Duration = Duration::from_secs(1);
/// Checks for which a node in `peers` is a learner before the log warns, and between two such warnings.
const LEARNER_CHECKS_FIRST: u32 = 3;
const LEARNER_CHECKS_REPEAT: u32 = 3600;

/// What a node says of itself.
pub(crate) struct Status {
    /// The last leader that was reported to a client, or 0.
    last_leader: AtomicU64,
    /// When the node was last found unready, or halfway to that.
    last_delay: Mutex<Instant>,
    config: Arc<NodeConfig>,
    context: Arc<ServerContext>,
    shared: Arc<SharedState>,
    peers: Peers,
    lifecycle: Arc<Lifecycle>,
    storage: Arc<Storage>,
    replication: ReplicationCell,
}

impl Status {
    pub(crate) fn new(
        common: &Common,
        lifecycle: &Arc<Lifecycle>,
        storage: &Arc<Storage>,
        replication: &ReplicationCell,
    ) -> Status {
        Status {
            last_leader: AtomicU64::new(0),
            last_delay: Mutex::new(Instant::now()),
            config: common.config.clone(),
            context: common.context.clone(),
            shared: common.shared.clone(),
            peers: common.peers.clone(),
            lifecycle: lifecycle.clone(),
            storage: storage.clone(),
            replication: replication.clone(),
        }
    }

    /// Logs each change of readiness and of its cause. Also warns of learners that are listed in `peers`.
    pub(crate) fn start_log(self: &Arc<Self>, tasks: &Tasks) {
        tasks.spawn_tracked(log_changes(self.clone(), self.listed_peers(), tasks.stop_signal()));
    }

    /// The node's readiness, apart from draining.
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
        let Some(replication) =
            self.replication.get().filter(|_| !matches!(stage, Stage::Removed | Stage::Ended))
        else {
            return Err(described());
        };
        let (metrics, members) = (replication.raft().metrics(), replication.raft().members());
        if let Some(error) = &metrics.error {
            return Err(NotReady::Ended(error.to_string()));
        }
        if metrics.disk_full {
            return Err(NotReady::DiskFull);
        }
        if let Some(number) =
            self.peers.introductions.lock().rival(replication.identity().cluster, Instant::now())
        {
            return Err(NotReady::OtherCluster { number });
        }
        if replication.is_waiting_in_doubt() && replication.raft().missing_entry().is_none() {
            return Err(NotReady::Starting(IN_DOUBT.into()));
        }
        match stage {
            Stage::Recovering | Stage::Blank | Stage::Rejoining | Stage::CatchingUp | Stage::Configuring => {
                return Err(described());
            }
            Stage::Removed | Stage::Ended => return Err(described()),
            Stage::Leaderless if replication.has_quorum() => {
                replication.check_health()?;
                return Err(NotReady::Starting("catching up with the leader".into()));
            }
            Stage::Leaderless => {
                let corrupt = replication.raft().missing_entry().map(|entry| {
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
        replication.check_health()?;
        if metrics.is_full(&members) {
            return Err(NotReady::QuorumDiskFull);
        }
        // An operator who replaces one disk after another waits for readiness before taking the next voter away.
        match rules::former_voter(&members, replication.identity().node) {
            Some(former) => Err(NotReady::AwaitingVote { former: former.0 }),
            None => Ok(()),
        }
    }
}

impl LocalNode for Status {
    fn report(&self) -> NodeReport {
        let health = self.health();
        let replication = self.replication.get();
        let metrics = replication.map(|replication| replication.raft().metrics()).unwrap_or_default();
        let index = |id: Option<quorate_raft::LogId>| id.map_or(0, |id| id.index);
        let problems = [health.as_ref().err().map(ToString::to_string), self.storage.warning()];
        NodeReport {
            version: env!("CARGO_PKG_VERSION").into(),
            uptime_seconds: self.lifecycle.uptime().as_secs(),
            incarnation: replication.map_or(0, |replication| replication.identity().incarnation),
            term: metrics.term,
            leader: metrics.leader.map(|leader| leader.0),
            last_log: metrics.last_log.unwrap_or(0),
            applied: replication.map_or(0, |_| self.shared.applied()),
            snapshot: index(metrics.snapshot),
            first_log: metrics.purged.map_or(0, |id| id.index + 1),
            log_bytes: metrics.log_bytes,
            keys: self.shared.keys(),
            memory_bytes: self.shared.memory_bytes(),
            clients: self.context.clients.len() as u64,
            ready: health.is_ok(),
            trouble: Vec::from_iter(problems.into_iter().flatten()).join("; "),
            draining: self.lifecycle.departure() != Departure::Staying,
            feature_level: self.config.feature_level,
            pid: if self.config.is_simulated() { 0 } else { std::process::id() },
        }
    }

    fn clocks_ahead(&self) -> BTreeMap<u64, i64> {
        self.replication.get().map(|replication| replication.clocks_ahead()).unwrap_or_default()
    }

    fn is_held_up(&self) -> bool {
        self.context.memory.pauses.is_paused() || self.context.outage.stage() >= Outage::Announced
    }

    fn drain(&self, on: bool) -> bool {
        self.lifecycle.set_draining(on)
    }

    fn announced(&self) -> &Addresses {
        &self.config.announce
    }

    fn listed_peers(&self) -> BTreeSet<u32> {
        match &self.config.membership {
            Membership::Static { peers, .. } if self.config.managed.is_none() => {
                peers.keys().copied().collect()
            }
            Membership::Static { .. } | Membership::Join { .. } => BTreeSet::new(),
        }
    }

    fn site(&self) -> &str {
        &self.config.site
    }

    fn feature_level(&self) -> u32 {
        self.config.feature_level
    }
}

impl restore::StartingNode for Status {
    fn report(&self, progress: String) {
        self.lifecycle.report_startup(progress);
    }

    fn report_failure(&self, why: String) {
        tracing::error!("{why}");
        self.lifecycle.set_waiting_for(&why);
    }

    fn release_memory(&self) {
        self.context.release_memory();
    }
}

async fn log_changes(status: Arc<Status>, expected_voters: BTreeSet<u32>, stop: CancellationToken) {
    let mut rounds = status.peers.transport().ticker().every(LOG_INTERVAL);
    let (mut logged, mut was_paused) = (None, false);
    let (mut learners, mut checks) = (BTreeSet::new(), 0_u32);
    while stop.run_until_cancelled(rounds.tick()).await.is_some() {
        let Some(replication) = status.replication.get() else { continue };
        let is_paused = status.context.memory.pauses.is_paused();
        if !std::mem::replace(&mut was_paused, is_paused) && is_paused {
            tracing::warn!(captures = status.context.memory.captures.get(), "{}", NotReady::ApplyPaused);
        }
        match status.health() {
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
                let members = replication.raft().members();
                let mut now = &rules::unpromoted(&members) - &sites::standby(&members);
                now.retain(|id| expected_voters.contains(&rules::number_of(*id)));
                checks = if now == learners { (checks + 1) % LEARNER_CHECKS_REPEAT } else { 0 };
                learners = now;
                if checks == LEARNER_CHECKS_FIRST && !learners.is_empty() {
                    let voters = rules::voters(&members).len();
                    let ids = Vec::from_iter(learners.iter().map(|id| id.0));
                    let advice = match status.config.is_embedded && !(voters + ids.len()).is_multiple_of(2) {
                        true => "call Node::promote_peers".to_owned(),
                        false => rules::promotion_advice(voters, &ids),
                    };
                    tracing::warn!(
                        voters,
                        "nodes listed in peers are learners and do not count towards the quorum; unless \
                         that is intended, {advice}"
                    );
                }
            }
        }
    }
}
