//! Raft, and the write path and the read path on top of it.

mod durability;
mod reads;

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use quorate_commands::Ticket;
use quorate_keyspace::Millis;
use quorate_machine::state::internal;
use quorate_mutations::Mutation;
use quorate_raft::{NodeId, PeerIdentity, Raft};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::task::TaskTracker;

pub(super) use self::durability::IN_DOUBT;
use super::{NodeConfig, Storage, Tasks};
use crate::apply::shared::{SharedState, Standing};
use crate::cluster::Cluster;
use crate::membership::rules;
use crate::replication::forwarding::Forwarder;
use crate::replication::leader::{Leader, Proposal};
use crate::replication::leader_probe::LeaderProbe;
use crate::replication::ledger;
use crate::replication::peers::Peers;
use crate::replication::progress::Progress;
use crate::replication::read_index::{ReadIndexQueue, ReadIndexSource};
use crate::requests::batcher::Batcher;
use crate::requests::disk_admission;
use crate::requests::group::Slot;
use crate::session::ServerContext;

/// How long Raft may take to shut down before the log is closed under it.
const RAFT_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a write on a full disk waits for the state, to find out whether it frees data.
const STATE_LOCK_TIMEOUT: Duration = Duration::from_secs(1);
/// The round-trip allowance of a query for a peer's durable index.
const PROGRESS_RPC_TIMEOUT: Duration = Duration::from_millis(500);

/// Empty until the node has an identity and Raft runs. The parts that exist before then share it.
pub(crate) type ReplicationCell = Arc<OnceLock<Arc<Replication>>>;

pub(crate) struct Replication {
    pub(crate) identity: PeerIdentity,
    pub(crate) raft: Raft,
    pub(crate) batcher: Arc<Batcher>,
    pub(crate) leader: Arc<Leader>,
    pub(crate) read_index: Arc<ReadIndexQueue>,
    pub(crate) source: ReadIndexSource,
    pub(crate) probe: Arc<LeaderProbe>,
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) progress: Progress,
    /// The last leader that was reported to a client, or 0.
    pub(crate) last_leader: AtomicU64,
    pub(crate) config: Arc<NodeConfig>,
    pub(crate) shared: Arc<SharedState>,
    pub(crate) context: Arc<ServerContext>,
    pub(crate) peers: Peers,
    pub(crate) storage: Arc<Storage>,
    pub(crate) tasks: Tasks,
}

impl Replication {
    pub(crate) fn start_write_path(&self, proposals: mpsc::Receiver<Proposal>) {
        let seeds = self.config.seeds.clone();
        let Replication { peers, batcher, raft, leader, shared, tasks, .. } = self;
        let leading =
            leader.clone().run(raft.clone(), shared.clone(), move || seeds(), proposals, tasks.stop.clone());
        tasks.critical.spawn("leader", leading);
        let forwarder = Forwarder {
            peers: peers.clone(),
            batcher: batcher.clone(),
            raft: raft.clone(),
            leader: leader.clone(),
            shared: shared.clone(),
            heartbeat: self.config.options.heartbeat,
            election: self.config.options.election,
        };
        tasks.critical.spawn("batches", forwarder.run(tasks.stop.clone()));
    }

    pub(crate) fn start_read_path(&self) {
        let (queue, source, stop) = (self.read_index.clone(), self.source.clone(), self.tasks.stop.clone());
        self.tasks.critical.spawn("read index", async move { queue.run(source, stop).await });
        let probe = self.probe.clone();
        self.tasks.spawn_critical("leader probe", async move { probe.run().await });
    }

    pub(crate) fn start_ledger(&self) {
        // An injected disk has no ledger.
        let ledger = self.storage.if_open(|open| open.ledger.clone()).filter(|_| self.config.disk.is_none());
        let Some(ledger) = ledger else { return };
        self.tasks.critical.spawn("ledger", ledger::run(ledger, self.raft.clone(), self.tasks.stop.clone()));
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

    /// Returns whether a group is known to free data in the local state.
    pub(crate) async fn frees_data(&self, slots: &[Slot]) -> bool {
        let checked =
            self.shared.read_async(|replicated| disk_admission::frees_data(slots, &replicated.state));
        tokio::time::timeout(STATE_LOCK_TIMEOUT, checked).await.unwrap_or(false)
    }

    /// See [`Backend::claim`](crate::session::Backend::claim).
    pub(crate) async fn claim_delivery(&self, ticket: Ticket) -> Result<(), Option<Millis>> {
        let acks = self.batcher.acks();
        while !acks.is_fresh(ticket) {
            // The claim is stale, after an election for example. Renewing it reveals whether a longer partition has let
            // the element go to another client.
            let requested_at = Instant::now();
            let renewal = internal::renew_delivery(ticket);
            let is_renewed = self.batcher.write_internal(renewal).await.is_ok();
            if !is_renewed
                || !self.shared.read(|replicated| replicated.state.hand_overs.get(ticket).is_some())
            {
                return Err(acks.give_up(ticket));
            }
            acks.renewed(ticket, requested_at);
        }
        Ok(())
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
        let spawn = |task| {
            let _guard = self.tasks.handle.enter();
            self.tasks.critical.until(&self.tasks.stop, &TaskTracker::new()).spawn_once("progress", task);
        };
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
