//! [`Raft`], the handle to consensus on this node. Any task may call it.
//!
//! It translates the node's calls for openraft, and openraft's errors for the node. Its futures are boxed so that
//! openraft's generics are compiled once, here, and not in each crate that awaits them.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use futures_util::{FutureExt, future::BoxFuture};
use openraft::{
    Config, SnapshotPolicy,
    async_runtime::WatchReceiver as _,
    errors::{Fatal, InitializeError, RaftError},
};
use parking_lot::Mutex;
use quorate_mutations::Mutation;
use quorate_storage::{Executor, LeaderId, Log, LogId, LogMemory, NodeId, SnapshotStore, UnsyncedMarker};
use tokio::{
    sync::watch,
    time::{Instant, timeout, timeout_at},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::{
    Error, Fault, Instruments, LeaderRejection, Leadership, Members, Metrics, NodeInfo, RaftOptions,
    StateMachine, Transport,
    adapters::{
        Consensus, Durability, Elections, Replication, Storage,
        backlog::APPLY_QUEUE_MAX,
        machine::{Machine, MachineStore},
        network::Network,
        now,
        service::Service,
        tasks::{arrivals, fast_election, heartbeat, marker, missing, observe, policy, watchdog::Watchdog},
    },
    protocol::{doubt::Marker, votes::Votes},
    raft::read_index::ReadState,
    types::{self, Data, RejectionResponder, TypeConfig},
};

mod durability;
mod full_disk;
mod membership;
pub(crate) mod read_index;
mod snapshot_turns;

/// How long a shutdown waits for the removal of the marker. The node allows Raft 2 s to stop.
const MARKER_TIMEOUT: Duration = Duration::from_millis(1500);

/// The storage, state machine and transport that Raft runs on.
pub struct Components<M> {
    /// The log; open it with [`quorate_storage::WhenFull::Wait`].
    pub log: Log,
    /// The snapshot store.
    pub snapshots: SnapshotStore,
    /// The replicated state.
    pub machine: M,
    /// The peer port, with its identity set.
    pub transport: Transport,
    /// Runs snapshot I/O: a thread, or the calling task in a simulation.
    pub executor: Executor,
    /// The last entry that peers report as [committed](Raft::durable_commit). This node's disk may have been rolled back, so
    /// it votes for no candidate that lacks the entry.
    pub peer_committed: Option<LogId>,
    /// The last entry that a corrupt last commit group of the log may have held; see [`Raft::missing_entry`].
    pub missing: Option<LogId>,
    /// The marker file of this node's log; see [`Raft::is_in_doubt`].
    pub marker: UnsyncedMarker,
    /// Whether entries may be committed when all voters have them in memory. The state machine sets it.
    pub acknowledges_memory: Arc<AtomicBool>,
}

impl<M: StateMachine> Components<M> {
    fn type_erased(self) -> Components<Machine> {
        Components {
            log: self.log,
            snapshots: self.snapshots,
            machine: Arc::new(Mutex::new(self.machine)),
            transport: self.transport,
            executor: self.executor,
            peer_committed: self.peer_committed,
            missing: self.missing,
            marker: self.marker,
            acknowledges_memory: self.acknowledges_memory,
        }
    }
}

/// A cheap handle to consensus on this node, which runs until [`Raft::shutdown`].
#[derive(Clone)]
pub struct Raft {
    raft: Arc<Consensus>,
    transport: Transport,
    leadership: watch::Receiver<Leadership>,
    members: watch::Receiver<Arc<Members>>,
    metrics: watch::Receiver<Metrics>,
    /// The highest term in which a quorum is known to have confirmed this node as its leader.
    confirmed: Arc<AtomicU64>,
    /// Signals the marker task to remove the marker and end.
    closing: CancellationToken,
    marker_done: CancellationToken,
    stopped: CancellationToken,
    reads: Arc<ReadState>,
}

impl Raft {
    /// Installs the latest snapshot, replays the committed log, and starts Raft. A new node then waits to be
    /// initialized or added.
    ///
    /// # Errors
    /// Corruption, a fault of the state machine, or invalid options.
    pub fn start<M: StateMachine>(
        node: NodeId,
        options: RaftOptions,
        components: Components<M>,
    ) -> BoxFuture<'static, Result<Self, Error>> {
        Self::boxed(node, options, components.type_erased())
    }

    fn boxed(
        node: NodeId,
        options: RaftOptions,
        components: Components<Machine>,
    ) -> BoxFuture<'static, Result<Self, Error>> {
        Box::pin(Self::run(node, options, components))
    }

    async fn run(node: NodeId, options: RaftOptions, components: Components<Machine>) -> Result<Self, Error> {
        options.check()?;
        let Components { log, snapshots, machine, transport, executor, peer_committed, missing, .. } =
            components;
        let (marker, is_enabled) = (components.marker, components.acknowledges_memory);
        repair(&log, &snapshots).await?;
        let config = config(&options)?;
        let state = log.state();
        let votes =
            Votes::new(state.vote, peer_committed, missing.filter(|id| Some(*id) > state.last), now());
        let storage = Arc::new(Storage::new(options.clone(), log, snapshots, executor));
        let marker_state =
            Marker::new(marker.was_found(), marker.forced_election(), state.vote.map(|vote| vote.leader));
        let durability = Durability::new(is_enabled, marker_state, Arc::clone(&storage.instruments));
        let network = Network {
            storage,
            elections: Arc::new(Elections::new(options.clone(), votes)),
            replication: Arc::new(Replication::new(node, state.last, durability)),
            transport: transport.clone(),
            options,
        };
        let mut machine = MachineStore::new(&network.storage, &network.replication, machine);
        machine.restore().await.map_err(Error::Stopped)?;
        let stopped = network.storage.stopped.clone();
        let tasks = transport.critical_tasks().until(&stopped, &TaskTracker::new());
        let raft = Arc::new(tasks.adopting(Consensus::start(node, config, network, machine)).await?);

        let (ticker, stop) = (transport.ticker(), || stopped.clone());
        let until_stopped = |work: BoxFuture<'static, ()>| stop().run_until_cancelled_owned(work).map(drop);
        tasks.spawn(
            "fast election",
            until_stopped(fast_election::watch(raft.clone(), transport.clone()).boxed()),
        );
        let (leadership_sender, leadership) = watch::channel(Leadership::default());
        let (members_sender, members) = watch::channel(Arc::default());
        let (metrics_sender, metrics) = watch::channel(raft.current_metrics());
        let (state_changed, state_changes) = watch::channel(());
        let publish = observe::publish_leadership(
            raft.clone(),
            transport.clone(),
            leadership_sender,
            members_sender,
            state_changed,
            stop(),
        );
        tasks.spawn("leadership", publish);
        tasks.spawn("pulse", until_stopped(heartbeat::run(raft.clone(), ticker, leadership.clone()).boxed()));
        let arriving = arrivals::run(raft.clone(), transport.clone(), members.clone());
        tasks.spawn("arrivals", until_stopped(arriving.boxed()));
        let watchdog =
            Watchdog { raft: raft.clone(), transport: transport.clone(), members: members.clone() };
        tasks.spawn("watchdog", until_stopped(watchdog.run(leadership.clone()).boxed()));
        tasks.spawn(
            "metrics",
            observe::publish_metrics(raft.clone(), ticker, metrics_sender, state_changes, stop()),
        );
        tasks.spawn("snapshots", policy::run(raft.clone(), ticker, stop()));
        let (closing, marker_done) = (CancellationToken::new(), CancellationToken::new());
        let (keep, done) =
            (marker::run(raft.clone(), marker, closing.clone()), marker_done.clone().drop_guard());
        tasks.spawn_once("marker", until_stopped(keep.map(|()| drop(done)).boxed()));
        if missing.is_some() {
            let resolve = missing::resolve(raft.clone(), transport.clone(), members.clone());
            tasks.spawn_once("missing entry", until_stopped(resolve.boxed()));
        }
        transport.set_raft(Some(Arc::new(Service::new(raft.clone()))));
        let (confirmed, reads) = (Arc::default(), Arc::default());
        Ok(Self {
            raft,
            transport,
            leadership,
            members,
            metrics,
            confirmed,
            closing,
            marker_done,
            stopped,
            reads,
        })
    }

    /// Forms a new cluster of these voters. Call it on one node, or on all with the same members, once in the life of
    /// the cluster.
    ///
    /// # Errors
    /// [`Error::AlreadyFormed`] if this node knows of a cluster.
    pub fn initialize(&self, members: BTreeMap<NodeId, NodeInfo>) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let members: BTreeMap<u64, types::ONode> =
                members.into_iter().map(|(id, info)| (id.0, Arc::new(info))).collect();
            match self.raft.initialize(members).await {
                Ok(()) => Ok(()),
                Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Err(Error::AlreadyFormed),
                Err(RaftError::APIError(InitializeError::NotInMembers(_))) => {
                    Err(Error::Unsafe(format!("node {} is not among the initial members", self.raft.node)))
                }
                Err(RaftError::APIError(InitializeError::InvalidMembership(error))) => {
                    Err(Error::Unsafe(error.to_string()))
                }
                Err(RaftError::Fatal(fatal)) => Err(self.stopped(&fatal)),
            }
        })
    }

    /// Proposes bytes on the leader, after those of all calls that have returned. Returns when openraft's core has the
    /// proposal; success shows only in [`StateMachine::apply`]. Waits while this node's disk or state machine is far
    /// behind.
    ///
    /// `rejected` is called at most once, from any task, if the leader rejects or loses the proposal.
    /// [`LeaderRejection`] says what that implies for the outcome.
    ///
    /// # Errors
    /// [`Error::Stopped`] if Raft has stopped; `rejected` is called too.
    pub async fn propose(
        &self,
        data: Bytes,
        rejected: impl FnOnce(LeaderRejection) + Send + 'static,
    ) -> Result<(), Error> {
        self.wait_until_confirmed().await;
        self.raft.storage.space.unpaused().await;
        tokio::select! {
            biased;
            () = self.raft.admit_proposal(data.len()) => {}
            // openraft rejects the proposal then.
            () = self.not_leading() => {}
        }
        let (leadership, node) = (self.leadership.clone(), self.raft.node);
        let responder =
            RejectionResponder::new(move |why| rejected(with_leader_hint(why, &leadership, node)));
        self.raft.client_write_ff(Data(data), Some(responder)).await.map_err(|fatal| self.stopped(&fatal))
    }

    /// Waits until this node is not the leader, or Raft has stopped.
    async fn not_leading(&self) {
        drop(self.leadership().wait_for(|now| !now.leader_is_me).await);
    }

    /// Waits until a quorum has confirmed a new leader, some milliseconds after it won. Until then openraft rejects
    /// proposals.
    async fn wait_until_confirmed(&self) {
        let Leadership { term, leader_is_me, .. } = *self.leadership.borrow();
        if !leader_is_me || self.confirmed.load(Relaxed) >= term {
            return;
        }
        let mut reports = self.raft.data_metrics();
        let deadline = Instant::now() + self.raft.options.election_max;
        loop {
            // A single voter needs no confirmation.
            let is_alone = self.members.borrow().voters.iter().all(|set| set.iter().eq([&self.raft.node]));
            if is_alone || reports.borrow_and_update().last_quorum_acked.is_some() {
                self.confirmed.fetch_max(term, Relaxed);
                return;
            }
            let changed = timeout_at(deadline, reports.changed()).await;
            let still = *self.leadership.borrow();
            if !matches!(changed, Ok(Ok(()))) || still.term != term || !still.leader_is_me {
                return;
            }
        }
    }

    /// On the leader: for a short time, sends this follower each commit index immediately, because its clients are
    /// waiting. Cheap enough to call for every message of a follower.
    pub fn notify_commit_eagerly(&self, follower: NodeId) {
        self.raft.replication.commit_notices.notify_eagerly(follower);
    }

    /// Registers a check of whether this node's clients wait for the writes of others, as subscribers do. The leader
    /// then sends it each commit index immediately. Called for every heartbeat.
    pub fn observe_clients(&self, are_waiting: impl Fn() -> bool + Send + Sync + 'static) {
        self.raft.replication.commit_notices.observe_clients(Box::new(are_waiting));
    }

    /// Returns the time since the last message of a leader; `None` on the leader, and before the first message.
    #[must_use]
    pub fn since_leader_message(&self) -> Option<Duration> {
        self.raft.elections.since_leader_message().filter(|_| !self.leadership.borrow().leader_is_me)
    }

    /// Subscribes to leadership changes.
    #[must_use]
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.leadership.clone()
    }

    /// Returns the membership in effect on this node, committed or not.
    #[must_use]
    pub fn members(&self) -> Members {
        Members::clone(&self.members.borrow())
    }

    /// Subscribes to membership changes.
    #[must_use]
    pub fn members_watch(&self) -> watch::Receiver<Arc<Members>> {
        self.members.clone()
    }

    /// Returns the current metrics.
    #[must_use]
    pub fn metrics(&self) -> Metrics {
        self.raft.current_metrics()
    }

    /// Returns the size of the log's entries in memory.
    #[must_use]
    pub fn log_memory(&self) -> LogMemory {
        self.raft.storage.log.memory()
    }

    /// Returns the latency histograms and other measurements for monitoring.
    #[must_use]
    pub fn instruments(&self) -> &Arc<Instruments> {
        &self.raft.storage.instruments
    }

    /// Subscribes to [`Self::metrics`], which it follows with a short delay.
    #[must_use]
    pub fn metrics_watch(&self) -> watch::Receiver<Metrics> {
        self.metrics.clone()
    }

    /// Returns the last known vote of a peer: one that it granted this node since startup, or its candidacy if this
    /// node voted for it.
    #[must_use]
    pub fn last_vote_of(&self, node: NodeId) -> Option<LeaderId> {
        let granted = self.raft.elections.granted.lock().get(&node).copied();
        let own = self.raft.storage.log.state().vote.map(|vote| vote.leader);
        granted.max(own.filter(|own| own.node == node.0))
    }

    /// Returns the last entry known to be committed. Every future leader has it, unless all voters crash
    /// before it is [durable](Raft::durable_commit).
    #[must_use]
    pub fn committed(&self) -> Option<LogId> {
        self.raft.replication.committed()
    }

    /// The entry that this node may have lost with a corrupt record. Until it has it, it votes for no node that lacks it.
    #[must_use]
    pub fn missing_entry(&self) -> Option<LogId> {
        self.raft.elections.votes.lock().missing()
    }

    /// Returns the last entry that is committed here, if Raft has stopped because the leader's log lacks it.
    #[must_use]
    pub fn lost_entry(&self) -> Option<LogId> {
        self.raft.storage.lost_entry.get().copied()
    }

    /// Returns the index at which the durable prefix of the log ends. Entries that are not applied may still be
    /// replaced.
    #[must_use]
    pub fn durable(&self) -> u64 {
        self.raft.storage.log.state().durable.map_or(0, |id| id.index)
    }

    /// Waits until an applied entry is durable on this node, or Raft has stopped.
    pub async fn wait_durable(&self, index: u64) {
        let waiting = async {
            loop {
                let written = self.raft.storage.written.notified();
                if self.durable() >= index {
                    return;
                }
                self.expedite_fsyncs();
                written.await;
            }
        };
        self.stopped.run_until_cancelled(waiting).await;
    }

    /// Starts an election now, with pre-vote.
    ///
    /// # Errors
    /// [`Error::Stopped`].
    pub fn elect(&self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            self.raft.elections.embargo_over().await;
            self.raft.trigger().elect(true).await.map_err(|fatal| self.stopped(&fatal))
        })
    }

    /// Takes a snapshot that covers everything applied so far, and waits until it is durable. Returns its last entry.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if nothing is applied yet or the disk is full; [`Error::Timeout`].
    pub fn snapshot(&self) -> BoxFuture<'_, Result<LogId, Error>> {
        Box::pin(async move { self.snapshot_urgently(self.last_applied()?).await })
    }

    /// Like [`snapshot`](Self::snapshot), but paced while the log is in use, like an automatic snapshot.
    ///
    /// # Errors
    /// As for [`snapshot`](Self::snapshot).
    pub fn snapshot_in_background(&self) -> BoxFuture<'_, Result<LogId, Error>> {
        Box::pin(async move {
            let applied = self.last_applied()?;
            match self.snapshot_covering(applied).await {
                // Pacing must not be the cause of a timeout.
                Err(Error::Timeout(_)) => self.snapshot_urgently(applied).await,
                result => result,
            }
        })
    }

    fn last_applied(&self) -> Result<LogId, Error> {
        // The metrics may lag behind replies that the state machine has already sent.
        let applied = self.metrics().applied.max(self.raft.replication.committed());
        applied.ok_or_else(|| Error::Unavailable("no entry has been applied yet".to_owned()))
    }

    async fn snapshot_urgently(&self, applied: LogId) -> Result<LogId, Error> {
        let _waiter = self.raft.storage.snapshot_waiters.subscribe();
        self.snapshot_covering(applied).await
    }

    async fn snapshot_covering(&self, applied: LogId) -> Result<LogId, Error> {
        let (storage, limit) = (&self.raft.storage, self.raft.options.snapshot_install_timeout);
        let mut failures = storage.snapshot_failed.subscribe();
        failures.mark_unchanged();
        let mut reports = self.raft.data_metrics();
        let written = async {
            // The newest snapshot at the last trigger. Triggering again before it changes could write a second one.
            let mut triggered_after = None;
            loop {
                let newest = reports.borrow_and_update().snapshot;
                if let Some(covered) = newest.filter(|covered| covered.index >= applied.index) {
                    return Ok(types::log_id(&covered));
                }
                // A snapshot that was already running may be too old: trigger again after it.
                if triggered_after != Some(newest) {
                    if !storage.snapshot_stats.lock().is_running {
                        storage.is_snapshot_paced.store(true, Relaxed);
                    }
                    self.raft.trigger().snapshot().await.map_err(|fatal| self.stopped(&fatal))?;
                    triggered_after = Some(newest);
                }
                tokio::select! {
                    changed = reports.changed() => if changed.is_err() {
                        return Err(self.stopped(&Fatal::Stopped));
                    },
                    _ = failures.changed() => {
                        return Err(Error::Unavailable(failures.borrow().1.clone()));
                    }
                }
            }
        };
        timeout(limit, written).await.map_err(|_| Error::Timeout(limit))?
    }

    /// Lets purges remove the entries before `index`, which are archived ([`RaftOptions::is_archived`]).
    pub fn set_unarchived(&self, index: u64) {
        self.raft.storage.unarchived.store(index, Relaxed);
    }

    /// Returns whether disk space is so short that older snapshots are deleted, and must not be kept open.
    #[must_use]
    pub fn is_space_short(&self) -> bool {
        self.raft.storage.space.is_short.load(Relaxed)
    }

    /// Stops consensus on this node. The caller closes the log.
    pub fn shutdown(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.transport.set_raft(None);
            self.closing.cancel();
            // On a hung or full disk the marker stays, and the next start is in doubt.
            let _ = timeout(MARKER_TIMEOUT, self.marker_done.cancelled()).await;
            self.stopped.cancel();
            self.raft.close_streams();
            // This fails only if the core panicked, which the metrics report.
            if let Err(error) = self.raft.try_shutdown().await {
                tracing::error!(%error, "Raft did not stop cleanly");
            }
        })
    }

    fn stopped(&self, fatal: &Fatal<TypeConfig>) -> Error {
        Error::Stopped(self.raft.storage.cause_of(fatal))
    }
}

/// Adds the leader to a rejection. openraft names it only once the membership has its address.
fn with_leader_hint(
    why: LeaderRejection,
    leadership: &watch::Receiver<Leadership>,
    node: NodeId,
) -> LeaderRejection {
    match why {
        LeaderRejection::NotLeader { leader: None } => {
            LeaderRejection::NotLeader { leader: leadership.borrow().leader.filter(|leader| *leader != node) }
        }
        other => other,
    }
}

/// Finishes a snapshot install that a crash interrupted, by dropping log entries that conflict with the snapshot. The
/// snapshot holds only committed entries, so the conflicting ones were never committed.
async fn repair(log: &Log, snapshots: &SnapshotStore) -> Result<(), Error> {
    if let Some(committed) = log.state().committed.filter(|_| Mutation::LogCut.is_on()) {
        log.truncate_after(Some(committed), |_| {});
    }
    let newest = snapshots.list().first().and_then(|info| info.manifest.last_log_id);
    let (Some(snapshot), Some(last)) = (newest, log.state().last) else { return Ok(()) };
    if last < snapshot && last.index >= snapshot.index {
        tracing::warn!(%snapshot, %last, "the log conflicts with the installed snapshot; truncating it");
        let (sender, done) = tokio::sync::oneshot::channel();
        log.truncate_after(log.state().purged, |_| {});
        log.purge(snapshot, move |result| {
            let _ = sender.send(result.map_err(Fault::new));
        });
        done.await.unwrap_or_else(|_| Err(Fault::new("the log is closed"))).map_err(Error::Stopped)?;
    }
    Ok(())
}

/// More entries than a log ever holds. It disables openraft's snapshot and purge policies in favour of ours.
const NEVER: u64 = 1 << 48;
/// Capacity of the core's queue; callers wait when it is full.
const CORE_QUEUE_MAX: u64 = 4096;
/// Entries of one append to the log.
const LOG_APPEND_ENTRIES_MAX: u64 = 4096;
/// Entries that are purged together.
const PURGE_ENTRIES_MIN: u64 = 10_000;

pub(crate) fn config(options: &RaftOptions) -> Result<Config, Error> {
    let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    let config = Config {
        cluster_name: "quorate".to_owned(),
        heartbeat_interval: millis(options.heartbeat),
        election_timeout_min: millis(options.election_min),
        election_timeout_max: millis(options.election_max),
        // `tasks::heartbeat` triggers the heartbeats, and enables elections.
        enable_tick: false,
        enable_pre_vote: Some(true),
        install_snapshot_timeout: millis(options.snapshot_install_timeout),
        max_payload_entries: options.append_entries_max,
        max_append_entries: Some(LOG_APPEND_ENTRIES_MAX),
        replication_lag_threshold: NEVER,
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: NEVER,
        purge_batch_size: PURGE_ENTRIES_MIN,
        api_channel_size: Some(CORE_QUEUE_MAX),
        state_machine_channel_size: Some(APPLY_QUEUE_MAX),
        // A leader that restarts must not campaign during its vote embargo, or against a successor that is being elected.
        enable_leader_restore: Some(false),
        // A follower whose disk was rolled back may lack entries that it has acknowledged. With this option they are
        // resent; without it the bounds of the leader's log search cross.
        allow_log_reversion: Some(true),
        ..Config::default()
    };
    config.validate().map_err(|error| Error::Option { name: "times", reason: error.to_string() })
}
