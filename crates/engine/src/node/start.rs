//! Node startup: identity, data directory, Raft, and the background tasks.
//!
//! Nothing is sent under an identity until that identity is durable. A log that was rolled back is quarantined, and its
//! node rejoins as a new member instead of voting. See also [`crate::cluster::formation`] and
//! [`crate::node::supervision`].

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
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
use crate::apply::shared::SharedState;
use crate::apply::traced::{Traced, Tracer};
use crate::cluster::Cluster;
use crate::cluster::addresses;
use crate::cluster::directory_check::{self, CheckResult};
use crate::cluster::formation::{self, AssignedIdentity, FormRequest, Membership, Newcomer};
use crate::membership::rules;
use crate::node::memory_limit;
use crate::node::options::NodeOptions;
use crate::node::relay;
use crate::node::services;
use crate::node::supervision;
use crate::node::{Error, Inner, Phase, Running, Stage, Transition};
use crate::node::{departures, durability, health, last_copy, readiness, telemetry};
use crate::replication::cluster_clock::ClusterClock;
use crate::replication::forwarding::Forwarder;
use crate::replication::leader::Leader;
use crate::replication::leader_probe::LeaderProbe;
use crate::replication::read_index::{ReadIndexQueue, ReadIndexSource};
use crate::replication::{self, ledger};
use crate::requests::batcher::Batcher;
use crate::requests::internal_requests;
use crate::services::restore::{PendingRestore, Restore};
use quorate_machine::log::batch::Origin;

/// How often recovery logs its progress.
const PROGRESS_LOG_INTERVAL: Duration = Duration::from_secs(5);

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
    // A corrupt last group is fetched again, which needs no new identity.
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
        let _receiver_dropped = done.send(result);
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
        let stop = inner.stop.clone();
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
        // A stop that came just before `running` was set has found no Raft to shut down, and waits for its tasks.
        if stop.is_cancelled()
            && let Some(running) = inner.running.get()
        {
            running.batcher.close();
            running.shut_down_raft().await;
        }
    }

    async fn start(&mut self) -> Result<(), Error> {
        let system = |what| move |source: std::io::Error| Error::System { what, source: Arc::new(source) };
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
        self.inner.disk.get_or_init(|| disk.clone());
        services::start_discovery(&self.inner).await;
        let restore = services::restore(&self.inner, &disk);
        let (directory, remembered) = self.open_data_dir(&disk, &restore).await?;
        restore.finish(&directory).await?;
        let reclaimer = match self.executor {
            Executor::Thread => Reclaimer::threaded().map_err(system("cannot start a thread"))?,
            Executor::Inline | Executor::Later(_) => Reclaimer::inline(),
        };
        self.start_raft(directory, remembered, disk, reclaimer).await
    }

    /// Opens the data directory, first forming or joining a cluster if it has no identity. Also returns the last entry
    /// that peers remember this node to have had.
    async fn open_data_dir(
        &mut self,
        disk: &Arc<dyn Disk>,
        restore: &Restore,
    ) -> Result<(DataDir, Option<LogId>), Error> {
        let storage = |error| Error::Storage(Arc::new(error));
        let system = |what| move |source: std::io::Error| Error::System { what, source: Arc::new(source) };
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
                    let report = |why| self.inner.report_startup(why);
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
            let _gone = durable.send(());
        }
        Ok((directory, None))
    }

    fn open(&self, disk: &Arc<dyn Disk>, node_id: NodeId, lock: Option<DirLock>) -> Result<DataDir, Error> {
        let (budget, defaults) = (memory_limit::budget(&self.inner), LogOptions::default());
        let options = DataDirOptions {
            node_id,
            log: LogOptions {
                segment_bytes: self.inner.options.segment_bytes,
                when_full: WhenFull::Wait,
                recent_bytes_max: budget.log_cache_bytes(),
                // The backlog fills again while its other half is written.
                group_bytes_max: defaults.group_bytes_max.min(budget.log_backlog_bytes() / 2),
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
                    inner.report_startup(why);
                }
            },
        );
        found.await
    }

    /// Starts Raft and the tasks that depend on it.
    async fn start_raft(
        &mut self,
        directory: DataDir,
        remembered: Option<LogId>,
        disk: Arc<dyn Disk>,
        reclaimer: Reclaimer,
    ) -> Result<(), Error> {
        let inner = self.inner.clone();
        let raft_error = |error| Error::Raft(Arc::new(error));
        inner.report_startup("recovering the data".into());
        let identity = inner.peers.transport().identity();
        let me = identity.node;
        let origin = Origin { node: me, incarnation: identity.incarnation };
        let shared = inner.shared.clone();
        let failover_max = replication::health::failover_max(inner.options.election);
        let batcher =
            Batcher::new(origin, inner.options.limits.clone(), inner.context.clients.clone(), failover_max);
        let backlog_bytes = memory_limit::budget(&inner).log_backlog_bytes();
        batcher.set_in_flight_bytes_max(backlog_bytes / 2);
        let machine = Applier {
            shared: shared.clone(),
            batcher: batcher.clone(),
            context: inner.context.clone(),
            blocked: inner.blocked_clients.clone(),
            reclaimer,
            memory_gate: inner.memory_gate.clone(),
            divergence: inner.divergence.clone(),
            flush_holds: Some(FlushHolds {
                snapshots: directory.snapshots.clone(),
                period: inner.extensions.holds.flush,
            }),
            own_level: inner.options.feature_level,
        };
        let machine = Traced::new(machine, self.tracer(&disk, &directory.log).await);
        let components = RaftComponents {
            log: directory.log.clone(),
            snapshots: directory.snapshots.clone(),
            machine,
            transport: inner.peers.transport().clone(),
            executor: self.executor,
            marker: directory.marker.clone(),
            acknowledges_memory: shared.durability.acknowledges_memory.clone(),
            peer_committed: remembered,
            missing: directory.corrupt_tail.as_ref().and_then(|tail| tail.last),
        };
        addresses::seed_transport(&inner.options.membership, inner.peers.transport());
        let progress = log_progress(inner.clone(), shared.clone(), directory.log.clone());
        let started = tokio::select! {
            biased;
            started = Raft::start(me, raft_options(&inner).with_log_backlog(backlog_bytes), components) => started,
            never = progress => match never {},
        };
        // No `.await` until `running` is set: a stop would cancel this task, and nothing would shut Raft down.
        let raft = started.map_err(raft_error)?;
        inner.context.requests.raft.get_or_init(|| raft.instruments().clone());
        let (notifications, blocked) = (inner.context.notifications.clone(), inner.blocked_clients.clone());
        raft.observe_clients(move || {
            let has_blocked = blocked.has_blocked() || !blocked.readers().is_empty();
            has_blocked || notifications.has_listeners() || notifications.tracking.is_on()
        });
        let probed_disk = self.disk.is_none().then(|| disk.clone());
        let time = ClusterClock::new(inner.clock.clone(), shared.clock());
        let (leader, proposals) = Leader::new(time, inner.peers.clone());
        let read_indexes = ReadIndexQueue::new(inner.options.limits.hold);
        let source = ReadIndexSource {
            raft: raft.clone(),
            leader: leader.clone(),
            shared: shared.clone(),
            peers: inner.peers.clone(),
            lease_unanswered: Arc::default(),
            wall: inner.clock.clone(),
            lease_ends: Arc::default(),
            lease_reads: Arc::default(),
        };
        let cluster = Arc::new(Cluster {
            me,
            cluster_id: identity.cluster,
            raft: raft.clone(),
            shared: shared.clone(),
            peers: inner.peers.clone(),
            local: inner.clone(),
            leader: leader.clone(),
            batcher: batcher.clone(),
            change_lock: tokio::sync::Mutex::new(()),
            priority: inner.extensions.settings.leader_priority,
        });
        let (seeds, stop, tasks) = (self.seeds.clone(), inner.stop.clone(), &inner.critical_tasks);
        let driver = Forwarder {
            peers: inner.peers.clone(),
            batcher: batcher.clone(),
            raft: raft.clone(),
            leader: leader.clone(),
            shared: shared.clone(),
        };
        let leading =
            leader.clone().run(raft.clone(), shared.clone(), move || seeds(), proposals, stop.clone());
        tasks.spawn("leader", leading);
        tasks.spawn("batches", driver.run(stop.clone()));
        tasks.spawn("cluster", cluster.clone().run_reconciler(stop.clone()));
        tasks.spawn("leader priority", cluster.clone().follow_priorities(stop.clone()));
        services::follow_voters(&inner, &cluster);
        if self.disk.is_none() {
            let keeping = ledger::run(directory.ledger.clone(), raft.clone(), stop.clone());
            tasks.spawn("ledger", keeping);
        }
        tasks.spawn_once("members", supervision::monitor_peers(inner.clone(), raft.clone()));
        // It only writes log lines.
        inner.tasks.spawn(supervision::log_leader_changes(raft.clone(), stop.clone()));
        tasks.spawn("memory limit", memory_limit::keep_reported(inner.clone(), batcher.clone()));
        tasks.spawn("uses", super::access_reports::run(inner.clone(), batcher.clone()));
        tasks.spawn("subscriptions", supervision::report_subscriptions(inner.clone(), batcher.clone()));
        let forgetting = departures::report_absent_nodes(inner.clone(), raft.clone(), batcher.clone());
        tasks.spawn("absent nodes", forgetting);
        tasks.spawn("departures", departures::detect(inner.clone(), raft.clone()));
        inner.tasks.spawn(health::log_changes(inner.clone()));
        tasks.spawn(
            "silent waiters",
            supervision::propose_node_timeouts(inner.clone(), raft.clone(), leader.clone()),
        );
        let (waits, waiting, waits_stop) = (inner.blocked_clients.clone(), batcher.clone(), stop.clone());
        let announced = durability::announce_and_end_doubt(raft.clone(), batcher.clone());
        tasks.spawn("waiting clients", async move {
            let unblocking = async {
                announced.await;
                internal_requests::unblock_abandoned(&waits, &waiting).await;
            };
            waits_stop.run_until_cancelled(unblocking).await.unwrap_or_default();
        });
        let (read_queue, running_source, read_stop) = (read_indexes.clone(), source.clone(), stop.clone());
        tasks.spawn("barriers", async move { read_queue.run(running_source, read_stop).await });
        let NodeOptions { staleness_max, election, .. } = inner.options;
        let timeout = replication::health::timeout(staleness_max, inner.options.limits.hold, election);
        let contact = Arc::new(LeaderProbe::new(source.clone(), batcher.clone(), staleness_max, timeout));
        let (probe, probe_stop) = (contact.clone(), stop.clone());
        tasks.spawn("contact", async move {
            probe_stop.run_until_cancelled(probe.run()).await.unwrap_or_default();
        });
        let (first_batcher, first_source) = (batcher.clone(), source.clone());
        let running = Running {
            identity,
            raft: raft.clone(),
            context: inner.context.clone(),
            shared,
            batcher,
            leader,
            read_index: read_indexes,
            source,
            contact,
            cluster,
            directory: Mutex::new(Some(directory)),
        };
        assert!(inner.running.set(running).is_ok(), "consensus is started once");
        inner.tasks.spawn(durability::log_warnings(inner.clone()));
        inner.tasks.spawn(last_copy::watch(inner.clone()));
        inner.tasks.spawn(telemetry::run(inner.clone(), probed_disk));
        // Address discovery is needed only until the node has caught up with a leader.
        let settling = inner.clone();
        let is_settled = move || settling.has_caught_up();
        let discovery =
            addresses::discover_peers(inner.options.membership.clone(), inner.peers.clone(), is_settled);
        let discovery_stop = stop.clone();
        inner
            .tasks
            .spawn(async move { discovery_stop.run_until_cancelled(discovery).await.unwrap_or_default() });
        inner.context.clients.set_number(rules::number_of(identity.node));
        inner.critical_tasks.spawn("relay", relay::run(inner.clone()));
        // Supervise Raft before waiting below, which would never end if Raft had stopped.
        inner.critical_tasks.spawn("consensus", supervision::wait_for_raft_exit(raft.clone()));
        self.form_or_wait(&raft).await?;
        readiness::catch_up(&inner, &first_source).await;
        if let Some(password) = &inner.options.first_password {
            let is_settled = || inner.has_caught_up();
            let report = |why| inner.report_startup(why);
            first_password::propose(password, &first_batcher, &inner.shared, is_settled, report).await;
        }
        if !inner.has_caught_up() {
            inner
                .critical_tasks
                .spawn_once("readiness", readiness::catch_up_later(inner.clone(), first_source));
        }
        services::follow_declared_files(&inner).await;
        Ok(())
    }

    /// Marks the data directory as in use until a graceful shutdown, and reports where the last run died.
    async fn tracer(&mut self, disk: &Arc<dyn Disk>, log: &Log) -> Option<Tracer> {
        if self.disk.is_some() {
            return None;
        }
        let (trace, inner) = (Arc::new(ApplyTrace::open(disk.clone())), self.inner.clone());
        let ending = trace.clone();
        self.inner.tasks.spawn(async move {
            inner.stop.cancelled().await;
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
        let has_log = inner.running.get().is_some_and(Running::has_log);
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
            inner.report_startup("waiting for contact with the cluster".into());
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
async fn log_progress(inner: Arc<Inner>, shared: Arc<SharedState>, log: Log) -> Infallible {
    loop {
        tokio::time::sleep(PROGRESS_LOG_INTERVAL).await;
        let (applied, last) = (shared.applied(), log.state().last.map_or(0, |last| last.index));
        inner.report_startup(match applied {
            0 => "recovering the data: loading the snapshot".to_owned(),
            applied => format!("recovering the data: applied {applied} of {last} log entries"),
        });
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
