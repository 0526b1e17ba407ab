//! Raft, and the write path and the read path on top of it.

mod durability;
mod health;
mod reads;
mod writes;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{FuturesUnordered, StreamExt};
use quorate_keyspace::Millis;
use quorate_mutations::Mutation;
use quorate_raft::{LeaderId, NodeId, PeerIdentity, Raft};
use tokio::sync::mpsc;
use tokio::time::Instant;

pub(super) use self::durability::IN_DOUBT;
use super::{Common, NodeConfig, Storage, Tasks};
use crate::apply::shared::{NEVER_DUE, SharedState, Standing};
use crate::membership::rules;
use crate::replication::forwarding::Forwarder;
use crate::replication::leader::{Leader, Proposal};
use crate::replication::leader_probe::LeaderProbe;
use crate::replication::ledger;
use crate::replication::peers::{ClockReport, Peers};
use crate::replication::progress::Progress;
use crate::replication::read_index::{ReadIndexQueue, ReadIndexSource};
use crate::requests::batcher::Batcher;
use crate::session::ServerContext;

/// How long Raft may take to shut down before the log is closed under it.
const RAFT_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);
/// The round-trip allowance of a query for a peer's durable index.
const PROGRESS_RPC_TIMEOUT: Duration = Duration::from_millis(500);

pub(crate) struct Replication {
    identity: PeerIdentity,
    read_index: Arc<ReadIndexQueue>,
    source: ReadIndexSource,
    probe: Arc<LeaderProbe>,
    progress: Progress,
    config: Arc<NodeConfig>,
    context: Arc<ServerContext>,
    shared: Arc<SharedState>,
    peers: Peers,
    raft: Raft,
    batcher: Arc<Batcher>,
    leader: Arc<Leader>,
    tasks: Tasks,
    storage: Arc<Storage>,
}

impl Replication {
    pub(crate) fn new(
        common: &Common,
        raft: &Raft,
        batcher: &Arc<Batcher>,
        leader: &Arc<Leader>,
        tasks: &Tasks,
        storage: &Arc<Storage>,
    ) -> Replication {
        let Common { config, clock, shared, peers, .. } = common;
        let source =
            ReadIndexSource::new(raft.clone(), leader.clone(), shared.clone(), peers.clone(), clock.clone());
        let timeout = config.readiness_timeout();
        let probe = LeaderProbe::new(source.clone(), batcher.clone(), config.staleness_max, timeout);
        Replication {
            identity: peers.transport().identity(),
            read_index: ReadIndexQueue::new(config.limits.hold, common.context.clone()),
            source,
            probe: Arc::new(probe),
            progress: Progress::default(),
            config: config.clone(),
            context: common.context.clone(),
            shared: shared.clone(),
            peers: peers.clone(),
            raft: raft.clone(),
            batcher: batcher.clone(),
            leader: leader.clone(),
            tasks: tasks.clone(),
            storage: storage.clone(),
        }
    }

    pub(crate) fn identity(&self) -> PeerIdentity {
        self.identity
    }

    /// Returns Raft, for its members, metrics and snapshots. Requests go through the operations of this part instead.
    pub(crate) fn raft(&self) -> &Raft {
        &self.raft
    }

    pub(crate) fn start_write_path(&self, proposals: mpsc::Receiver<Proposal>) {
        let seeds = self.config.seeds.clone();
        let Replication { peers, batcher, raft, leader, shared, tasks, .. } = self;
        tasks.spawn_critical_with("leader", |stop| {
            leader.clone().run(raft.clone(), shared.clone(), move || seeds(), proposals, stop)
        });
        let forwarder = Forwarder {
            peers: peers.clone(),
            batcher: batcher.clone(),
            raft: raft.clone(),
            leader: leader.clone(),
            shared: shared.clone(),
            heartbeat: self.config.heartbeat,
            election: self.config.election,
        };
        tasks.spawn_critical_with("batches", |stop| forwarder.run(stop));
    }

    pub(crate) fn start_read_path(&self) {
        let (queue, source) = (self.read_index.clone(), self.source.clone());
        self.tasks.spawn_critical_with("read index", |stop| async move { queue.run(source, stop).await });
        let probe = self.probe.clone();
        self.tasks.spawn_critical("leader probe", async move { probe.run().await });
    }

    pub(crate) fn start_ledger(&self) {
        // An injected disk has no ledger.
        let ledger = self.storage.if_open(|open| open.ledger.clone()).filter(|_| self.config.disk.is_none());
        let Some(ledger) = ledger else { return };
        self.tasks.spawn_critical_with("ledger", |stop| ledger::run(ledger, self.raft.clone(), stop));
    }

    /// Shuts Raft down. If it is stuck on a full disk, closes the log to unblock it.
    pub(crate) async fn shut_down_raft(&self) {
        let mut ended = std::pin::pin!(self.raft.shutdown());
        if tokio::time::timeout(RAFT_SHUTDOWN_TIMEOUT, &mut ended).await.is_ok() {
            return;
        }
        if let Some(log) = self.storage.if_open(|open| open.log.clone()) {
            // An error is expected: Raft is stuck because some writes did not become durable.
            let _ = tokio::task::spawn_blocking(move || log.close()).await;
        }
        ended.await;
    }

    /// Returns the other members that are reachable.
    pub(crate) fn reachable_peers(&self) -> Vec<NodeId> {
        let nodes = self.raft.members().nodes.into_keys();
        nodes.filter(|node| *node != self.identity.node && self.peers.is_alive(*node)).collect()
    }

    /// Returns whether this node is a sole voter that has never admitted `peer`. Its log positions then mean nothing to that
    /// peer.
    ///
    /// No entry commits without a sole voter, so its log has every node that was ever admitted, unless it was rolled back.
    /// Any other node's rollback leaves it without a quorum for its old state, unless a majority was rolled back.
    pub(crate) fn has_other_history(&self, peer: NodeId) -> bool {
        let members = self.raft.members();
        !members.nodes.contains_key(&peer)
            && rules::is_sole_voter(&members, self.identity.node)
            && self.shared.standing_of(peer).0 == Standing::Unknown
    }

    /// Returns cluster time, once it is known.
    pub(crate) fn cluster_time(&self) -> Option<Millis> {
        self.leader.time.now()
    }

    /// See [`Backend::due_by`](crate::session::Backend::due_by).
    pub(crate) fn due_by(&self) -> Option<Millis> {
        let next = self.shared.next_due();
        if next == NEVER_DUE {
            return None;
        }
        self.leader.time.leader_upper_bound().filter(|by| next <= *by)
    }

    /// Replies to a new leader's request for this node's cluster time.
    pub(crate) fn report_time_to(&self, leader: LeaderId) -> Bytes {
        ClockReport::encode(self.leader.time.report_to(leader))
    }

    /// Returns cluster time, or the wall clock until that is known.
    pub(super) fn time_ms(&self) -> i64 {
        self.leader.time.now().unwrap_or_else(|| self.source.wall.wall()).0
    }

    /// Returns how many milliseconds each voter's wall clock is ahead of cluster time, by node id. It is empty until a
    /// leader has confirmed this node's cluster time.
    pub(super) fn clocks_ahead(&self) -> BTreeMap<u64, i64> {
        if !self.leader.time.now().is_some_and(|time| self.probe.confirms_time(time)) {
            return BTreeMap::new();
        }
        let members = self.raft.members();
        let clocks = self.leader.time.clocks_ahead(self.identity.node).into_iter();
        clocks.filter(|(node, _)| members.is_voter(*node)).map(|(node, ahead)| (node.0, ahead)).collect()
    }

    /// Returns the last entry that this node has both applied and fsynced.
    pub(crate) fn durable(&self) -> u64 {
        self.shared.applied().min(self.raft.durable())
    }

    /// Waits until this node has applied and fsynced an entry. Either may happen first.
    pub(crate) async fn wait_durable(&self, index: u64) {
        // A follower may learn of the commit late, and its fsync need not wait for that.
        self.raft.expedite_fsyncs();
        self.shared.wait_applied(index).await;
        self.raft.wait_durable(index).await;
    }

    /// See [`Backend::durable`](crate::session::Backend::durable).
    pub(crate) async fn wait_applied_durable(
        &self,
        here: bool,
        others: usize,
        until: Option<Instant>,
    ) -> (bool, usize) {
        let index = self.shared.applied();
        let written = async {
            if here {
                tokio::select! {
                    () = self.wait_durable(index) => {}
                    () = sleep_until(until) => {}
                }
            }
        };
        let counts_memory = Mutation::WaitaofCountsReceipts.is_on();
        let ((), others) = tokio::join!(written, self.others_durable(index, others, counts_memory, until));
        (self.durable() >= index, others)
    }

    /// Waits until `wanted` other nodes have fsynced the entry, which this node has applied. Returns how many have.
    /// With `counts_memory`, the majority that committed the entry counts even if it holds the entry only in memory.
    pub(crate) async fn others_durable(
        &self,
        index: u64,
        wanted: usize,
        counts_memory: bool,
        until: Option<Instant>,
    ) -> usize {
        let mut members = self.raft.members_watch();
        let mut is_on_majority = counts_memory || self.is_on_disks(index);
        loop {
            let now = Arc::clone(&members.borrow_and_update());
            // That majority may include this node.
            let certain = if is_on_majority { rules::voters(&now).len() / 2 } else { 0 };
            let me = self.identity.node;
            let others: Vec<_> = now.nodes.keys().copied().filter(|node| *node != me).collect();
            self.progress.retain(|node| now.nodes.contains_key(&node));
            let is_durable = |node: &&NodeId| self.progress.durable(**node) >= index;
            let reached = || others.iter().filter(is_durable).count().max(certain);
            let is_late = || until.is_some_and(|until| until <= Instant::now());
            if reached() >= wanted || is_late() {
                return reached();
            }
            let mut queries: FuturesUnordered<_> =
                others.iter().map(|node| self.wait_peer_durable(*node, index)).collect();
            loop {
                tokio::select! {
                    Some(()) = queries.next() => if reached() >= wanted { return reached() },
                    is_running = self.raft.wait_durable_commit(index), if !is_on_majority => {
                        if !is_running {
                            return reached();
                        }
                        is_on_majority = true;
                        break;
                    }
                    changed = members.changed() => match changed {
                        Ok(()) => break,
                        // The node is stopping.
                        Err(_) => return reached(),
                    },
                    () = sleep_until(until) => return reached(),
                }
            }
        }
    }

    /// Waits until another node has fsynced an entry.
    async fn wait_peer_durable(&self, node: NodeId, index: u64) {
        let peers = self.peers.clone();
        let query = move |index| {
            let peers = peers.clone();
            async move { peers.progress(node, index, PROGRESS_RPC_TIMEOUT).await.ok() }
        };
        // All waiters for that node share one task, on the consensus runtime.
        let spawn = |task| self.tasks.spawn_once_detached("progress", task);
        self.progress.wait_durable(node, index, query, spawn).await;
    }
}

/// Sleeps until the deadline, or forever without one.
async fn sleep_until(until: Option<Instant>) {
    match until {
        Some(until) => tokio::time::sleep_until(until).await,
        None => std::future::pending().await,
    }
}
