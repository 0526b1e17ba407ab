//! Node startup: identity, data directory, Raft, and the background tasks.
//!
//! Nothing is sent under an identity until that identity is durable. A log that was rolled back is quarantined, and its
//! node rejoins as a new member instead of voting. See also [`crate::cluster::formation`] and
//! [`crate::node::inner`].

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use quorate_raft::{
    Components as RaftComponents, LeaderId, LogId, NodeId, PeerIdentity, Raft, RaftOptions, Vote,
};
use quorate_storage::{
    ApplyTrace, DataDir, DataDirOptions, DirLock, Disk, Executor, Identity, Log, LogOptions, RealDisk,
    WhenFull,
};
use tokio::sync::{mpsc, oneshot};

use crate::apply::applier::Applier;
use crate::apply::first_password;
use crate::apply::flush_holds::FlushHolds;
use crate::apply::reclaim::Reclaimer;
use crate::apply::traced::{Traced, Tracer};
use crate::cluster::addresses;
use crate::cluster::directory_check::{self, CheckResult};
use crate::cluster::formation::{self, AssignedIdentity, FormRequest, Membership, Newcomer};
use crate::membership::rules;
use crate::node::{Inner, readiness};
use crate::parts::services::DeclaredTarget;
use crate::parts::{Error, Phase, Replication, Stage, Transition};
use crate::replication::health;
use crate::requests::batcher::Batcher;
use crate::services::restore::{PendingRestore, Restore};
use quorate_machine::log::batch::Origin;

/// How often recovery logs its progress.
const PROGRESS_LOG_INTERVAL: Duration = Duration::from_secs(5);

fn system(what: &'static str) -> impl Fn(std::io::Error) -> Error {
    move |source| Error::System { what, source: Arc::new(source) }
}

fn identity_of(directory: &DataDir) -> PeerIdentity {
    PeerIdentity {
        cluster: directory.identity.cluster_id.unwrap_or(0),
        node: directory.identity.node_id,
        incarnation: directory.identity.incarnation,
    }
}

/// Returns the last entry and the term that the data directory holds.
fn position_of(directory: &DataDir) -> directory_check::LocalLog {
    let log = directory.log.state();
    let covered = directory.snapshots.list().into_iter().filter_map(|info| info.manifest.last_log_id).max();
    // A corrupt last commit group is fetched again, which needs no new identity.
    let corrupt = directory.corrupt_tail.as_ref().and_then(|tail| tail.last);
    directory_check::LocalLog {
        last: log.last.max(covered).max(corrupt).unwrap_or_default(),
        term: log.vote.map_or(0, |vote| vote.leader.term),
    }
}

/// Restores and fsyncs a vote that peers remember but the log has lost. Voting again in that term could elect two
/// leaders.
async fn restore_vote(directory: &DataDir, leader: LeaderId) -> Result<(), Arc<quorate_storage::Error>> {
    let own = directory.log.state().vote.map(|vote| vote.leader).unwrap_or_default();
    if leader <= own {
        return Ok(());
    }
    tracing::warn!(
        term = leader.term,
        node = leader.node,
        "the log has lost a vote of this node; restoring it"
    );
    let (done, saved) = oneshot::channel();
    let on_saved = move |result| {
        let _ = done.send(result);
    };
    directory.log.save_vote(Vote { leader, committed: false }, on_saved);
    // If the log was closed meanwhile, the node stops anyway.
    saved.await.unwrap_or(Ok(()))
}

/// The task that starts a node.
pub(crate) struct Startup {
    pub(crate) inner: Arc<Inner>,
    pub(crate) disk: Option<Arc<dyn Disk>>,
    pub(crate) executor: Executor,
    pub(crate) seeds: Arc<dyn Fn() -> u64 + Send + Sync>,
    pub(crate) formed: mpsc::Receiver<FormRequest>,
}

impl Startup {
    /// Runs until the node serves, has failed, or is stopped.
    pub(crate) async fn run(mut self) {
        let inner = self.inner.clone();
        let stop = inner.tasks.stop.clone();
        tokio::select! {
            () = stop.cancelled() => {}
            started = self.start() => match started {
                Ok(()) => {
                    tracing::info!("serving");
                    inner.lifecycle.advance(Transition::Started);
                }
                Err(error) => {
                    tracing::error!(%error, "fatal error; stopping the node");
                    inner.lifecycle.advance(Transition::Failed(error));
                }
            }
        }
        // A stop that came just before `replication` was set has found no Raft to shut down, and waits for its tasks.
        if stop.is_cancelled()
            && let Some(replication) = inner.replication.get()
        {
            replication.batcher.close();
            replication.shut_down_raft().await;
        }
    }

    async fn start(&mut self) -> Result<(), Error> {
        let disk = match &self.disk {
            Some(disk) => disk.clone(),
            None => {
                let dir = &self.inner.options.data_dir;
                let with_path = |error: std::io::Error| {
                    std::io::Error::new(error.kind(), format!("{}: {error}", dir.display()))
                };
                let disk = RealDisk::new(dir).map_err(with_path);
                Arc::new(disk.map_err(system("cannot create the data directory"))?)
            }
        };
        self.inner.storage.disk.get_or_init(|| disk.clone());
        self.inner.member.start_discovery().await;
        let Inner { options, extensions, peers, status, tasks, .. } = &*self.inner;
        let restore = Restore {
            source: extensions.restore.clone(),
            disk: disk.clone(),
            peers: peers.clone(),
            membership: options.membership.clone(),
            addresses: options.announce.clone(),
            blocking: tasks.blocking(),
            node: status.clone(),
        };
        let (directory, remembered) = self.open_data_dir(&disk, &restore).await?;
        restore.finish(&directory).await?;
        let reclaimer = match self.executor {
            Executor::Thread => Reclaimer::threaded().map_err(system("cannot start a thread"))?,
            Executor::Inline | Executor::Later(_) => Reclaimer::inline(),
        };
        let replication = self.start_raft(directory, remembered, disk, reclaimer).await?;
        self.form_or_wait(&replication.raft).await?;
        self.catch_up_and_configure(replication).await;
        Ok(())
    }

    /// Opens the data directory, first forming or joining a cluster if it has no identity. Also returns the last entry
    /// that peers remember this node to have had.
    async fn open_data_dir(
        &mut self,
        disk: &Arc<dyn Disk>,
        restore: &Restore,
    ) -> Result<(DataDir, Option<LogId>), Error> {
        let storage = |error| Error::Storage(Arc::new(error));
        DataDir::finish_quarantine(disk.as_ref()).map_err(storage)?;
        if quorate_storage::has_orphaned_files(disk.as_ref()).map_err(storage)? {
            let why =
                "the data directory was emptied while the node ran, and has only the files written since";
            tracing::error!(%why, "the log was rolled back; quarantining the data and rejoining as a new member");
            DataDir::quarantine(disk.as_ref(), why).map_err(storage)?;
        }
        let known = Identity::load(disk.as_ref()).map_err(storage)?;
        if let Some(identity) = known.filter(|identity| identity.cluster_id.is_some()) {
            let directory = self.open(disk, identity.node_id, None)?;
            let recalled = match directory.data_loss() {
                Some(why) => CheckResult { lost: Some(why), ..CheckResult::default() },
                None => {
                    let report = |why| self.inner.lifecycle.report_startup(why);
                    let me = identity_of(&directory);
                    directory_check::check(
                        &self.inner.options.membership,
                        &self.inner.peers,
                        me,
                        position_of(&directory),
                        report,
                    )
                    .await
                    .map_err(system("another process is running as this node"))?
                }
            };
            let Some(why) = recalled.lost else {
                let corrupt = directory.corrupt_tail.as_ref().and_then(|tail| tail.vote).unwrap_or_default();
                restore.load_lineage().map_err(storage)?;
                restore_vote(&directory, recalled.vote.max(corrupt.leader)).await.map_err(Error::Storage)?;
                self.inner.peers.transport().set_identity(identity_of(&directory));
                return Ok((directory, recalled.committed));
            };
            // The data is older than what this node has acknowledged, so it must not vote with it.
            tracing::error!(%why, "the log was rolled back; quarantining the data and rejoining as a new member");
            drop(directory);
            DataDir::quarantine(disk.as_ref(), &why).map_err(storage)?;
        }
        if self.inner.options.membership.has_no_addresses() {
            // It would wait forever, since no other node knows of it either.
            let why = "the data directory holds no cluster data, and neither peers nor join addresses are configured";
            let source = Arc::new(std::io::Error::new(std::io::ErrorKind::InvalidInput, why));
            return Err(Error::System { what: "this node has no cluster", source });
        }
        // The lock keeps `quorate restore` from staging a state that this node would not notice.
        let lock =
            restore.is_possible().then(|| DirLock::take(disk.as_ref())).transpose().map_err(storage)?;
        let pending = restore.pending(lock.as_ref())?;
        // From here on, others may take this node into a new cluster, unless it belonged to one that may still hold its
        // data.
        let may_form = !DataDir::has_quarantine(disk.as_ref());
        self.inner.lifecycle.advance(Transition::FoundNoCluster { may_form });
        let (found, durable) = self.find_cluster(may_form, pending).await;
        let mut directory = self.open(disk, found.node_id, lock)?;
        restore.store_lineage(found.lineage).map_err(storage)?;
        directory.set_cluster_id(found.cluster_id).map_err(storage)?;
        self.inner.peers.transport().set_identity(identity_of(&directory));
        if let Some(durable) = durable {
            // If the forming node has stopped waiting, it retries.
            let _ = durable.send(());
        }
        Ok((directory, None))
    }

    fn open(&self, disk: &Arc<dyn Disk>, node_id: NodeId, lock: Option<DirLock>) -> Result<DataDir, Error> {
        let (budget, defaults) = (self.inner.memory.budget(), LogOptions::default());
        let options = DataDirOptions {
            node_id,
            log: LogOptions {
                segment_bytes: self.inner.options.segment_bytes,
                when_full: WhenFull::Wait,
                recent_bytes_max: budget.log_cache_bytes(),
                // The backlog fills again while its other half is written.
                commit_group_bytes_max: defaults.commit_group_bytes_max.min(budget.log_backlog_bytes() / 2),
                // With an injected disk, all randomness must come from the injected seeds.
                salt_seed: self.disk.is_some().then(|| (self.seeds)()),
                ..defaults
            },
            engine: self.inner.options.log_engine,
            executor: self.executor,
            ledger: self.disk.is_none(),
        };
        let opened = match lock {
            Some(lock) => DataDir::open_locked(disk.clone(), options, lock),
            None => DataDir::open(disk.clone(), options),
        };
        opened.map_err(|error| Error::Storage(Arc::new(error)))
    }

    /// Forms or joins a cluster. The caller must signal the returned sender once the identity is durable.
    async fn find_cluster(
        &mut self,
        may_form: bool,
        mut restore: PendingRestore<'_>,
    ) -> (AssignedIdentity, Option<oneshot::Sender<()>>) {
        let inner = self.inner.clone();
        let drawn = (u128::from((self.seeds)()) << 64 | u128::from((self.seeds)())).max(1);
        let new_cluster_id = may_form.then_some(drawn);
        let newcomer = Newcomer {
            membership: &inner.options.membership,
            addresses: &inner.options.announce,
            feature_level: inner.options.feature_level,
            requested: restore.requested,
        };
        let mut last = String::new();
        let found = formation::obtain_identity(
            &newcomer,
            &inner.peers,
            new_cluster_id,
            &mut restore,
            &mut self.formed,
            |why| {
                if why != last {
                    last.clone_from(&why);
                    inner.lifecycle.report_startup(why);
                }
            },
        );
        found.await
    }

    /// Recovers the data, and starts Raft and the tasks that depend on it.
    async fn start_raft(
        &mut self,
        directory: DataDir,
        remembered: Option<LogId>,
        disk: Arc<dyn Disk>,
        reclaimer: Reclaimer,
    ) -> Result<Arc<Replication>, Error> {
        let inner = self.inner.clone();
        inner.lifecycle.report_startup("recovering the data".into());
        let backlog_bytes = inner.memory.budget().log_backlog_bytes();
        let applier = applier(&inner, &directory, reclaimer);
        let batcher = applier.batcher.clone();
        batcher.set_in_flight_bytes_max(backlog_bytes / 2);
        let components = RaftComponents {
            machine: Traced::new(applier, self.tracer(&disk, &directory.log).await),
            log: directory.log.clone(),
            snapshots: directory.snapshots.clone(),
            transport: inner.peers.transport().clone(),
            executor: self.executor,
            marker: directory.marker.clone(),
            acknowledges_memory: inner.shared.durability.acknowledges_memory.clone(),
            peer_committed: remembered,
            missing: directory.corrupt_tail.as_ref().and_then(|tail| tail.last),
        };
        addresses::seed_transport(&inner.options.membership, inner.peers.transport());
        let options = raft_options(&inner).with_log_backlog(backlog_bytes);
        let started = tokio::select! {
            biased;
            started = Raft::start(batcher.origin().node, options, components) => started,
            never = log_progress(&inner, directory.log.clone()) => match never {},
        };
        // No `.await` from here on: a stop would cancel this task, and nothing would shut Raft down.
        let raft = started.map_err(|error| Error::Raft(Arc::new(error)))?;
        inner.storage.keep_open(directory);
        Ok(inner.start_with_raft(raft, batcher, self))
    }

    /// Catches up with a leader, and applies the initial password and the declared files.
    async fn catch_up_and_configure(&mut self, replication: Arc<Replication>) {
        let Inner { options, extensions, lifecycle, telemetry, shared, tasks, .. } = &*self.inner;
        readiness::catch_up(&self.inner, &replication).await;
        if let Some(password) = &options.first_password {
            let (is_settled, report) = (|| lifecycle.has_caught_up(), |why| lifecycle.report_startup(why));
            first_password::propose(password, &replication.batcher, shared, is_settled, report).await;
        }
        if !lifecycle.has_caught_up() {
            let catching_up = readiness::catch_up_later(self.inner.clone(), replication.clone());
            tasks.critical.spawn_once("readiness", catching_up);
        }
        let target =
            DeclaredTarget { lifecycle: lifecycle.clone(), replication, telemetry: telemetry.clone() };
        target.follow(extensions.declared.clone(), tasks).await;
    }

    /// Marks the data directory as in use until a graceful shutdown, and reports where the last run died.
    async fn tracer(&mut self, disk: &Arc<dyn Disk>, log: &Log) -> Option<Tracer> {
        if self.disk.is_some() {
            return None;
        }
        let (trace, inner) = (Arc::new(ApplyTrace::open(disk.clone())), self.inner.clone());
        let ending = trace.clone();
        self.inner.tasks.tracker.spawn(async move {
            inner.tasks.stop.cancelled().await;
            if !matches!(*inner.lifecycle.phase(), Phase::Failed(_)) {
                ending.finish();
            }
        });
        let last = log.state().last.map_or(0, |last| last.index);
        Some(Tracer::start(trace, self.inner.shared.clone(), &self.inner.options.data_dir, last).await)
    }

    /// The node with the lowest number writes the first membership; every node waits until it is a member.
    async fn form_or_wait(&mut self, raft: &Raft) -> Result<(), Error> {
        let inner = self.inner.clone();
        let cluster = inner.peers.transport().identity().cluster;
        let mut members = raft.members_watch();
        // A node with a log reports its members shortly. It must not form the cluster again: a peer that has lost its
        // disk would get its old id back and forget its vote.
        let has_log = inner.storage.has_log();
        // Until then it is still recovering: its members are unknown, not empty.
        if !has_log || inner.lifecycle.stage() != Stage::Recovering {
            inner.lifecycle.advance(Transition::RaftStarted);
        }
        // A restored cluster forms with a snapshot, never with an empty state.
        let is_restored = inner.peers.restore_status().lineage.is_some();
        while raft.members().nodes.is_empty() {
            if !has_log
                && !is_restored
                && let Membership::Static { number, peers } = &inner.options.membership
                && formation::is_founder(*number, peers)
                && inner.peers.transport().identity().node == rules::first_id(*number)
                && let Some(first) =
                    formation::first_members(*number, peers, &inner.peers, cluster, &inner.options.announce)
                        .await
            {
                match raft.initialize(first).await {
                    Ok(()) | Err(quorate_raft::Error::AlreadyFormed) => {}
                    Err(error) => return Err(Error::Raft(Arc::new(error))),
                }
            }
            inner.lifecycle.report_startup("waiting for contact with the cluster".into());
            tokio::select! {
                Ok(()) = members.changed() => {}
                () = tokio::time::sleep(Duration::from_millis(200)) => {}
            }
        }
        inner.lifecycle.advance(Transition::RaftStarted);
        Ok(())
    }
}

/// Logs the progress of recovery: loading a snapshot, then applying up to `snapshot_log_bytes` of entries, or more if
/// the last snapshot failed.
async fn log_progress(inner: &Inner, log: Log) -> Infallible {
    loop {
        tokio::time::sleep(PROGRESS_LOG_INTERVAL).await;
        let (applied, last) = (inner.shared.applied(), log.state().last.map_or(0, |last| last.index));
        inner.lifecycle.report_startup(match applied {
            0 => "recovering the data: loading the snapshot".to_owned(),
            applied => format!("recovering the data: applied {applied} of {last} log entries"),
        });
    }
}

/// Returns the state machine of this incarnation, with its batcher.
fn applier(inner: &Inner, directory: &DataDir, reclaimer: Reclaimer) -> Applier {
    let Inner { options, context, .. } = inner;
    let PeerIdentity { node, incarnation, .. } = inner.peers.transport().identity();
    let (origin, failover_max) = (Origin { node, incarnation }, health::failover_max(options.election));
    let (snapshots, period) = (directory.snapshots.clone(), inner.extensions.holds.flush);
    Applier {
        shared: inner.shared.clone(),
        batcher: Batcher::new(origin, options.limits.clone(), context.clients.clone(), failover_max),
        context: context.clone(),
        blocked: inner.clients.blocked.clone(),
        reclaimer,
        memory_gate: inner.memory.gate.clone(),
        divergence: inner.member.divergence.clone(),
        flush_holds: Some(FlushHolds { snapshots, period }),
        own_level: options.feature_level,
    }
}

fn raft_options(Inner { options, extensions, .. }: &Inner) -> RaftOptions {
    RaftOptions {
        heartbeat: options.heartbeat,
        // openraft first waits out the leader lease (`election_max`), then a random time between the two.
        election_min: options.election / 2,
        election_max: options.election,
        snapshot_log_bytes: options.snapshot_log_bytes,
        keep_log_bytes: options.log_kept_bytes_max,
        is_archived: extensions.holds.is_archived,
        snapshot_bytes_per_second: options.snapshot_send_bytes_per_second,
        settings: extensions.settings.clone(),
        ..RaftOptions::default()
    }
}

#[cfg(test)]
mod tests {
    use quorate_storage::disk::sim::SimDisk;

    use super::*;

    #[tokio::test]
    async fn a_vote_that_peers_remember_is_restored() {
        let options = DataDirOptions { executor: Executor::Inline, ..DataDirOptions::new(NodeId(3)) };
        let directory = DataDir::open(Arc::new(SimDisk::new(1)), options).expect("a directory");
        let vote = |term, node| LeaderId { term, node };
        for (remembered, expected) in [
            (vote(0, 0), None),
            (vote(5, 2), Some(vote(5, 2))),
            // An older vote changes nothing.
            (vote(5, 1), Some(vote(5, 2))),
            (vote(6, 3), Some(vote(6, 3))),
        ] {
            restore_vote(&directory, remembered).await.expect("it is written");
            let known = directory.log.state().vote;
            assert_eq!(
                known.map(|known| (known.leader, known.committed)),
                expected.map(|vote| (vote, false))
            );
        }
    }
}
