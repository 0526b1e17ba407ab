//! This node's part in take-overs: its durable record, and the exchange of standings with other nodes.
//!
//! [`crate::membership::take_over`] has the protocol. A node exchanges standings with all members at its start, and
//! afterwards with each member's address that rejects its pings. If the record then demands a step of it, a running node
//! stops and asks its process for a restart. [`super::Bootstrap`] does the rest, before Raft starts.
//!
//! Invariants: a change of the record is durable before another node sees it, except that a fence works even if it
//! cannot be written. Only a peer that has passed the handshake (secret, certificate) can change the record.

mod archive;
mod operations;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use quorate_mutations::Mutation;
use quorate_raft::CallError;
use quorate_recovery::take_over::LocalCopy;
use quorate_settings::ClusterId;
use quorate_storage::{Disk, Identity, TakeOverFiles};
use tokio::sync::watch;
use tokio::time::Instant;

pub use self::archive::{ArchiveEnd, ArchivePart, ArchivedHistory};
use super::{Common, Lifecycle, NodeConfig, ReplicationCell, Stage, Storage, Supervisor, Tasks, Transition};
use crate::apply::shared::SharedState;
use crate::cluster::addresses;
use crate::cluster::formation::Membership;
use crate::host::clock::SharedClock;
use crate::membership::rules;
use crate::membership::take_over::{Record, Reply, Standing, Step, StrandedWrites, Survivor};
use crate::replication::peers::{Peers, STANDING, json, parse};

/// How long an exchange may take: five round trips, with TLS and a secret.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(4);
/// The same where a host that is down delays a start or a take-over. A slower one is met later.
const BRIEF_TIMEOUT: Duration = Duration::from_secs(1);
/// A rival that has not been met for this long has stopped.
const RIVAL_TIMEOUT: Duration = Duration::from_secs(10);
/// The rivals that are remembered.
const RIVALS_MAX: usize = 16;

pub(crate) struct TakeOver {
    /// Set once the record has been read.
    files: OnceLock<TakeOverFiles>,
    record: watch::Sender<Record>,
    /// Serialises the changes of the record.
    changing: Mutex<()>,
    /// Whether the file has the record.
    is_saved: AtomicBool,
    /// The cluster and the node's number in the data directory, until the transport has that identity.
    stored: Mutex<(ClusterId, u32)>,
    /// Whether the node has finished its steps, so that a new one needs a restart.
    is_released: AtomicBool,
    needs_restart: watch::Sender<bool>,
    /// What a fenced node has found in its data directory.
    inspection: Mutex<Option<Result<(Survivor, StrandedWrites), String>>>,
    /// By cluster: a peer address, and when it was last met.
    rivals: Mutex<BTreeMap<ClusterId, (String, Instant)>>,
    config: Arc<NodeConfig>,
    clock: Arc<SharedClock>,
    shared: Arc<SharedState>,
    peers: Peers,
    tasks: Tasks,
    lifecycle: Arc<Lifecycle>,
    storage: Arc<Storage>,
    replication: ReplicationCell,
    supervisor: Arc<Supervisor>,
}

impl TakeOver {
    pub(crate) fn new(
        common: &Common,
        tasks: &Tasks,
        lifecycle: &Arc<Lifecycle>,
        storage: &Arc<Storage>,
        replication: &ReplicationCell,
        supervisor: &Arc<Supervisor>,
    ) -> TakeOver {
        TakeOver {
            files: OnceLock::new(),
            record: watch::Sender::default(),
            changing: Mutex::default(),
            is_saved: AtomicBool::new(true),
            stored: Mutex::default(),
            is_released: AtomicBool::new(false),
            needs_restart: watch::Sender::default(),
            inspection: Mutex::default(),
            rivals: Mutex::default(),
            config: common.config.clone(),
            clock: common.clock.clone(),
            shared: common.shared.clone(),
            peers: common.peers.clone(),
            tasks: tasks.clone(),
            lifecycle: lifecycle.clone(),
            storage: storage.clone(),
            replication: replication.clone(),
            supervisor: supervisor.clone(),
        }
    }

    /// Reads the identity, and at the first call the record. Returns the identity's cluster, or `NONE`.
    pub(super) fn load(&self, disk: &Arc<dyn Disk>) -> Result<ClusterId, quorate_storage::Error> {
        let identity = Identity::load(disk.as_ref())?;
        let cluster = identity.and_then(|identity| identity.cluster_id).unwrap_or(ClusterId::NONE);
        let is_first = self.files.get().is_none();
        let files = TakeOverFiles::of(disk);
        if is_first {
            self.record.send_replace(files.load(|body| parse(body).ok())?.unwrap_or_default());
        }
        let number = identity.map(|identity| rules::number_of(identity.node_id));
        *self.stored.lock() = (cluster, number.unwrap_or(self.record.borrow().number));
        self.files.get_or_init(|| files);
        Ok(cluster)
    }

    pub(super) fn record(&self) -> watch::Receiver<Record> {
        self.record.subscribe()
    }

    /// Changes the record, and fsyncs it. That blocks, but happens only a few times in a take-over.
    pub(super) fn change(&self, change: impl FnOnce(&mut Record)) -> Result<(), quorate_storage::Error> {
        let _one_at_a_time = self.changing.lock();
        let before = self.record.borrow().clone();
        let mut record = before.clone();
        change(&mut record);
        let Some(files) = self.files.get().filter(|_| record != before) else { return Ok(()) };
        record.number = self.identity().1;
        let is_fenced =
            record.attempt == before.attempt && record.fence.is_some() && record.fence != before.fence;
        if is_fenced {
            // Without waiting for the disk.
            self.stop_serving(&record);
        }
        let stored = match Mutation::FenceUnsaved.is_on() {
            true => files.store(&json(&Record { fence: None, ..record.clone() })),
            false => files.store(&json(&record)),
        };
        if stored.is_ok() || is_fenced {
            self.is_saved.store(stored.is_ok(), Ordering::Release);
            self.record.send_replace(record);
        }
        stored
    }

    pub(super) fn set_inspection(&self, inspection: Option<Result<(Survivor, StrandedWrites), String>>) {
        *self.inspection.lock() = inspection;
    }

    /// Returns the cluster of the data directory or `NONE`, and the node's number.
    fn identity(&self) -> (ClusterId, u32) {
        let running = self.peers.transport().identity();
        if running.cluster == ClusterId::NONE {
            *self.stored.lock()
        } else {
            (running.cluster, rules::number_of(running.node))
        }
    }

    pub(super) fn standing(&self) -> Standing {
        let (cluster, number) = self.identity();
        let record = self.record.borrow().clone();
        let step = record.step(cluster);
        let survivor = match step {
            None => self.running_survivor(),
            Some(Step::Fenced(_)) => self
                .inspection
                .lock()
                .as_ref()
                .and_then(|found| found.as_ref().ok())
                .map(|(own, _)| own.clone()),
            Some(Step::Frozen(_) | Step::Forming(..) | Step::Rejoining(_)) => None,
        };
        let hosts = match (step, &survivor) {
            (Some(Step::Forming(plan, _)), _) => plan.survivors.clone(),
            (_, survivor) => survivor.as_ref().map(|own| own.hosts.clone()).unwrap_or_default(),
        };
        let own = addresses::advertised(&self.config.announce.peer).to_owned();
        let others =
            hosts.into_iter().filter(|(other, _)| *other != number).map(|(_, host)| host.addresses.peer);
        Standing {
            number,
            addresses: [own].into_iter().chain(others).filter(|address| !address.is_empty()).collect(),
            lineage: self.peers.restore_status().lineage,
            is_serving: step.is_none() && self.replication.get().is_some_and(|running| running.has_quorum()),
            survivor: survivor.map(|own| Survivor { obstacle: self.obstacle(), ..own }),
            ..record.standing(cluster)
        }
    }

    fn running_survivor(&self) -> Option<Survivor> {
        let has_members =
            !matches!(self.lifecycle.stage(), Stage::Recovering | Stage::Removed | Stage::Ended);
        let replication = self.replication.get().filter(|_| has_members)?;
        let raft = replication.raft();
        Some(Survivor {
            node: replication.identity().node.0,
            end: self.storage.if_open(LocalCopy::of)?.end(raft.committed()).into(),
            time_ms: self.shared.clock().0,
            level: self.shared.level(),
            leader_silence_ms: replication.leader_silence().map(|silence| silence.as_millis() as u64),
            ..Survivor::of(&raft.members())
        })
    }

    fn obstacle(&self) -> Option<String> {
        let obstacle = if self.config.managed.is_some() {
            "has managed membership, with which a take-over cannot work; recover its data, and restore that"
        } else if self.config.is_embedded {
            "is embedded in an application, and cannot restart by itself; recover its data, and restore that"
        } else if self.storage.missing_file().is_some() {
            "has lost data files, and a restart would lose its data; save it with `quorate backup`, and restore that"
        } else {
            return None;
        };
        Some(obstacle.to_owned())
    }

    /// Replies to another node's standing, after it has taken effect.
    pub(crate) fn respond(&self, theirs: &Standing) -> Option<Standing> {
        self.files.get()?;
        self.learn(theirs);
        Some(self.standing())
    }

    fn learn(&self, theirs: &Standing) {
        let changed = self.change(|record| {
            let own = self.standing();
            self.note_rival(&own, theirs);
            record.learn(&own, theirs);
        });
        if let Err(error) = changed {
            tracing::error!(%error, "cannot record a step of a take-over");
        }
    }

    fn note_rival(&self, own: &Standing, theirs: &Standing) {
        let mut rivals = self.rivals.lock();
        rivals.retain(|_, (_, met)| met.elapsed() < RIVAL_TIMEOUT);
        if own.is_rival_of(theirs) && (rivals.len() < RIVALS_MAX || rivals.contains_key(&theirs.cluster)) {
            let peer = theirs.addresses.first().cloned().unwrap_or_default();
            rivals.insert(theirs.cluster, (peer, Instant::now()));
        }
    }

    /// Exchanges standings with the node at an address, whatever its cluster.
    async fn exchange(&self, address: &str, timeout: Duration) -> Reply {
        let reply =
            self.peers.transport().call_anonymously(address, STANDING, json(&self.standing()), timeout).await;
        match reply.and_then(|reply| parse::<Standing>(&reply)) {
            Ok(theirs) => {
                self.learn(&theirs);
                Reply::Standing(Box::new(theirs))
            }
            Err(CallError::Remote(_)) => Reply::Unable,
            Err(CallError::Unreachable { reason, .. } | CallError::Rejected { reason, .. }) => {
                Reply::Unreachable(reason)
            }
            Err(CallError::Timeout { .. }) => Reply::Unreachable(format!("no reply within {timeout:?}")),
            Err(error) => Reply::Unreachable(error.to_string()),
        }
    }

    /// Exchanges standings with other nodes, all at once.
    pub(super) async fn meet<'a>(&self, addresses: impl IntoIterator<Item = &'a String>) -> Vec<Reply> {
        join_all(addresses.into_iter().map(|address| self.exchange(address, EXCHANGE_TIMEOUT))).await
    }

    /// Like [`Self::meet`], for nodes that may well be down.
    pub(super) async fn meet_briefly<'a>(
        &self,
        addresses: impl IntoIterator<Item = &'a String>,
    ) -> Vec<Reply> {
        join_all(addresses.into_iter().map(|address| self.exchange(address, BRIEF_TIMEOUT))).await
    }

    /// Meets the nodes that the settings name, if this node has a cluster, and returns their addresses.
    pub(crate) async fn meet_configured(&self) -> Vec<String> {
        let configured = match &self.config.membership {
            _ if self.identity().0 == ClusterId::NONE || Mutation::ServesBeforeMeeting.is_on() => Vec::new(),
            Membership::Static { number, peers } => peers
                .iter()
                .filter(|(other, _)| *other != number)
                .map(|(_, address)| address.clone())
                .collect(),
            Membership::Join { through, .. } => through.clone(),
        };
        self.meet_briefly(&configured).await;
        configured
    }

    /// Meets the remaining members, before the node serves its first client.
    pub(crate) async fn meet_members(&self, met: &[String]) {
        if !Mutation::ServesBeforeMeeting.is_on() {
            self.meet_briefly(
                self.standing().addresses.iter().skip(1).filter(|address| !met.contains(address)),
            )
            .await;
        }
    }

    /// From now on, a new step stops the node.
    pub(super) fn release(self: &Arc<Self>) {
        self.is_released.store(true, Ordering::Release);
        let this = self.clone();
        self.tasks.spawn_tracked(async move {
            let mut record = this.record();
            let is_held =
                async { record.wait_for(|record| record.step(this.identity().0).is_some()).await.is_ok() };
            if this.tasks.stop_signal().run_until_cancelled(is_held).await == Some(true) {
                this.suspend().await;
            }
        });
    }

    fn stop_serving(&self, record: &Record) {
        let is_running = self.is_released.load(Ordering::Acquire) && self.lifecycle.stage() != Stage::Ended;
        if let Some(step) = record.step(self.identity().0).filter(|_| is_running) {
            self.supervisor.stop_serving(Transition::Suspended(describe(step)));
        }
    }

    async fn suspend(&self) {
        let record = self.record.borrow().clone();
        self.stop_serving(&record);
        self.supervisor.stop_tasks().await;
        self.storage.flush().await;
        // The other nodes would otherwise find out only with their next ping.
        let (cluster, number) = self.identity();
        let mut hosts = match (record.step(cluster), self.replication.get()) {
            (Some(Step::Frozen(attempt)), _) => attempt.plan.survivors.clone(),
            (_, running) => running.map(|one| Survivor::of(&one.raft().members()).hosts).unwrap_or_default(),
        };
        hosts.remove(&number);
        self.meet_briefly(hosts.values().map(|host| &host.addresses.peer)).await;
        self.peers.transport().shutdown().await;
        if let Some(step @ Step::Fenced(_)) = record.step(cluster) {
            tracing::error!("{}", describe(step));
        }
        // After a restart, a node whose fence is not on disk would serve again.
        self.needs_restart.send_replace(self.is_saved.load(Ordering::Acquire));
    }

    fn fences(&self, record: &Record) -> bool {
        matches!(record.step(self.identity().0), Some(Step::Fenced(_)))
    }

    pub(crate) fn is_fenced(&self) -> bool {
        self.fences(&self.record.borrow())
    }

    pub(crate) async fn until_fenced(&self) {
        let _ = self.record().wait_for(|record| self.fences(record)).await;
    }

    /// Resolves when the node has stopped for a step, and must be started again.
    pub(crate) async fn until_restart(&self) {
        let _ = self.needs_restart.subscribe().wait_for(|needs| *needs).await;
    }
}

/// Says why a node does not serve, and what to do.
pub(super) fn describe(step: Step<'_>) -> String {
    match step {
        Step::Frozen(_) => "frozen for a take-over".to_owned(),
        Step::Forming(plan, _) => format!("take-over: moving to the new cluster {}", plan.successor),
        Step::Fenced(fence) => format!(
            "fenced: cluster {} has taken over from this node's cluster; run `quorate cluster rejoin` on this host",
            fence.successor
        ),
        Step::Rejoining(fence) => format!("joining cluster {}, which has taken over", fence.successor),
    }
}
