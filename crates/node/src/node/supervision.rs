//! What a node keeps an eye on while it lives: consensus itself, who leads, which nodes it hears of, whose clock is
//! wrong, whether its state is what the others have, whether it is a member still, and which keys its reads have used;
//! on the leader, whose waiters are to go because their node is silent.
//!
//! What it leaves to others: what makes states comparable ([`crate::state::divergence`]), what a phase means to
//! clients and administrators ([`crate::node`]).
//!
//! Invariants: what changes is logged once, when it changes, so that a node that is down for a day costs its
//! peers two lines; a node that diverged or was removed takes part no more before anybody is told of it.
//!
//! Called by: its own tasks, spawned when consensus has been started.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_commands::State;
use quorate_raft::{CallError, NodeId, Raft};
use quorate_storage::{DataDir, Disk};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::cluster::former_cluster;
use crate::host::clock::APART_MAX;
use crate::log::batch::{self, Origin};
use crate::membership::rules;
use crate::node::{Error, Inner, Node, Phase, REMOVED};
use crate::replication::leader::{Leader, Proposal};
use crate::replication::peers::LIVENESS_TIMEOUT;
use crate::requests::batcher::Batcher;
use crate::requests::internal_requests;
use crate::state::divergence::Comparison;
use crate::state::shared::Replicated;

/// How often the log is told of reads.
const ACCESS_REPORT_INTERVAL: Duration = Duration::from_millis(250);
/// How often every other member is pinged, for its clock, and to hear whether it is there.
const PING_INTERVAL: Duration = Duration::from_secs(1);
/// The same until the clocks of a quorum are known: no leader begins without them.
const INITIAL_PING_INTERVAL: Duration = Duration::from_millis(100);

/// Ends the node when a task has ended that it cannot live without. It leaves the cluster's work to the others, and
/// its process goes on to say why.
pub(crate) async fn stop_on_task_exit(inner: Arc<Inner>) {
    let ended = tokio::select! {
        // A stop of the node ends its tasks after that.
        biased;
        () = inner.stop.cancelled() => return,
        ended = inner.critical_tasks.ended() => ended,
    };
    // Most tasks end with consensus: then it says why.
    let consensus = inner.running.get().and_then(|running| running.raft.metrics().error);
    let error = match consensus {
        Some(error) => Error::Raft(Arc::new(quorate_raft::Error::Stopped(error))),
        None => Error::System {
            what: "a critical task exited unexpectedly",
            source: Arc::new(std::io::Error::other(ended)),
        },
    };
    tracing::error!(%error, "fatal error; stopping the node");
    inner.set_phase(Phase::Failed(error));
    inner.blocked_clients.close();
    if let Some(running) = inner.running.get() {
        running.batcher.close();
    }
    inner.stop.cancel();
    if let Some(running) = inner.running.get() {
        running.shut_down_raft().await;
    }
    inner.peers.transport().shutdown().await;
}

/// Returns when consensus has ended by itself.
pub(crate) async fn wait_for_raft_exit(raft: Raft) {
    let mut metrics = raft.metrics_watch();
    // Nothing is told any more where it has ended without a word.
    let _ended = metrics.wait_for(|metrics| metrics.error.is_some()).await;
}

/// Logs who leads.
pub(crate) async fn log_leader_changes(raft: Raft, stop: CancellationToken) {
    let mut leadership = raft.leadership();
    let mut last = None;
    loop {
        let now = *leadership.borrow_and_update();
        if now.leader != last {
            last = now.leader;
            match now.leader {
                // The leader's own task tells when it begins to.
                Some(_) if now.leader_is_me => {}
                Some(leader) => tracing::info!(%leader, term = now.term, "following a new leader"),
                None => tracing::info!(term = now.term, "no leader is known"),
            }
        }
        tokio::select! {
            () = stop.cancelled() => return,
            changed = leadership.changed() => if changed.is_err() { return },
        }
    }
}

/// Tells the log which keys this node's reads have used.
pub(crate) async fn report_key_accesses(inner: Arc<Inner>, pipeline: Arc<Batcher>) {
    let reporting = async {
        loop {
            internal_requests::touch(&inner.context.key_accesses.next().await, &pipeline).await;
            tokio::time::sleep(ACCESS_REPORT_INTERVAL).await;
        }
    };
    inner.stop.run_until_cancelled(reporting).await;
}

/// Tells the log of subscriptions that have ended.
pub(crate) async fn report_subscriptions(inner: Arc<Inner>, pipeline: Arc<Batcher>) {
    let me = pipeline.origin().node.0;
    if inner.shared.read_async(|replicated| replicated.state.subscriptions.has(me)).await {
        // They are from before this start.
        inner.context.notifications.request_recount();
    }
    tokio::select! {
        () = inner.stop.cancelled() => {}
        () = internal_requests::count_subscriptions(&inner.context.notifications, &pipeline) => {}
    }
}

/// On the leader: has the waiters of nodes go that it does not hear of, before they take what nobody is there to get,
/// and what they have taken go back.
pub(crate) async fn propose_node_timeouts(inner: Arc<Inner>, raft: Raft, leader: Arc<Leader>) {
    let me = inner.peers.transport().identity().node;
    let mut rounds = inner.peers.transport().ticker().every(PING_INTERVAL);
    let mut leading_since: Option<Instant> = None;
    loop {
        tokio::select! {
            () = inner.stop.cancelled() => return,
            _ = rounds.tick() => {}
        }
        if !raft.leadership().borrow().leader_is_me {
            leading_since = None;
            continue;
        }
        // A leader has to have had the time to hear of the others.
        if leading_since.get_or_insert_with(Instant::now).elapsed() < LIVENESS_TIMEOUT {
            continue;
        }
        // Whether anybody waits there, or only what was given is still open.
        let origins = |replicated: &Replicated| -> BTreeMap<Origin, bool> {
            let State { waiters, hand_overs, .. } = &replicated.state;
            let pending = hand_overs.iter().map(|one| ((one.node, one.incarnation), false));
            let waiting = waiters.iter().map(|(_, waiter)| ((waiter.node, waiter.incarnation), true));
            let all = pending.chain(waiting);
            all.map(|((node, incarnation), waits)| (Origin { node: NodeId(node), incarnation }, waits))
                .collect()
        };
        let origins = inner.shared.read_async(origins).await;
        for (origin, waits) in origins {
            if origin.node != me && !inner.peers.is_alive(origin.node) {
                if waits {
                    tracing::warn!(node = %origin.node, "peer unreachable; removing its blocked clients from the wait queues");
                }
                // Where it is refused, the next round says it again.
                leader.propose(Proposal { data: batch::node_timeout(origin), on_rejected: Box::new(|_| ()) });
            }
        }
    }
}

impl Node {
    /// By how many milliseconds the wall clock of each voter is ahead of the agreed time, by node id, as far as this
    /// node knows; negative where it is behind.
    pub fn clocks_ahead(&self) -> BTreeMap<u64, i64> {
        self.inner.clocks_ahead().into_iter().map(|(node, ahead)| (node.0, ahead)).collect()
    }
}

impl Inner {
    /// [`Node::clocks_ahead`]. It is empty until a leader has confirmed this node's cluster time.
    pub(crate) fn clocks_ahead(&self) -> BTreeMap<NodeId, i64> {
        let Some(running) = self.running.get() else { return BTreeMap::new() };
        if !running.leader.time.now().is_some_and(|time| running.contact.confirms_time(time)) {
            return BTreeMap::new();
        }
        let members = running.raft.members();
        let clocks = running.leader.time.clocks_ahead(running.identity.node).into_iter();
        clocks.filter(|(node, _)| members.is_voter(*node)).collect()
    }
}

/// Samples the other members' clocks, notes who is alive, and compares states and memberships.
pub(crate) async fn monitor_peers(inner: Arc<Inner>, raft: Raft, disk: Arc<dyn Disk>) {
    let me = inner.peers.transport().identity().node;
    let results = Arc::new(PingResults::default());
    let mut reachability = Reachability::default();
    let mut clocks = ClockSkew::default();
    let node = Node { inner: inner.clone() };
    let mut next = Instant::now();
    loop {
        tokio::select! {
            () = inner.stop.cancelled() => return,
            () = tokio::time::sleep_until(next) => {}
        }
        let members = raft.members();
        let voters = rules::voters(&members);
        if !inner.is_simulated {
            inner.peers.memory.measure(inner.options.process_memory_max);
        }
        inner.peers.memory.update_effective(voters.iter().copied(), me);
        let knows_time = !voters.is_empty() && inner.clock.sampled() >= rules::others_in_quorum(&members);
        next = inner.peers.transport().ticker().next(if knows_time {
            PING_INTERVAL
        } else {
            INITIAL_PING_INTERVAL
        });
        for node in members.nodes.into_keys().filter(|node| *node != me) {
            match reachability.update(node, inner.peers.is_alive(node), Instant::now()) {
                Some(Change::Unreachable) => {
                    let error = results.errors.lock().remove(&node).unwrap_or_default();
                    tracing::warn!(%node, error, "peer unreachable for {} s", LIVENESS_TIMEOUT.as_secs());
                }
                Some(Change::Reachable) => tracing::info!(%node, "peer reachable again"),
                None => {}
            }
            tokio::spawn(ping(inner.clone(), results.clone(), node, voters.contains(&node)));
        }
        for (node, ahead_ms) in node.clocks_ahead() {
            match clocks.update(node, ahead_ms) {
                Some(true) => {
                    tracing::warn!(
                        node,
                        ahead_ms,
                        "clock skew detected: this voter's clock differs from cluster time; check NTP on \
                         all nodes"
                    )
                }
                Some(false) => tracing::info!(node, ahead_ms, "clock skew resolved"),
                None => {}
            }
        }
        if let Some(index) = results.removed(inner.shared.membership_of(me)) {
            return stop_as_removed(&inner, index).await;
        }
        let others: Vec<_> = voters.iter().copied().filter(|node| *node != me).collect();
        match inner.divergence.compare(&others, voters.len() / 2 + 1) {
            Comparison::Consistent => {}
            Comparison::Disputed { index } => {
                tracing::error!(
                    index,
                    "state divergence detected: the nodes' digests differ at this entry, and no majority agrees"
                )
            }
            Comparison::Diverged { index } => return stop_as_diverged(&inner, disk.as_ref(), index).await,
        }
    }
}

async fn ping(inner: Arc<Inner>, results: Arc<PingResults>, node: NodeId, is_voter: bool) {
    let sent = Instant::now();
    let pong = match inner.peers.ping(node, PING_INTERVAL).await {
        Ok(pong) => pong,
        Err(error) => {
            results.errors.lock().insert(node, error.to_string());
            if matches!(error, CallError::Rejected { .. }) {
                former_cluster::invite(&inner.peers, node, &inner.options.announce.peer).await;
            }
            return;
        }
    };
    inner.divergence.record_peer(node, pong.checks);
    inner.peers.note_applied(node, pong.applied, inner.shared.applied());
    // If this process was paused meanwhile, the sample is old.
    if is_voter && sent.elapsed() <= PING_INTERVAL {
        inner.clock.sample(node, pong.wall, sent.elapsed());
    }
    if !pong.sender_is_member {
        let mut without = results.non_member_index.lock();
        *without = (*without).max(pong.applied);
    }
    inner.peers.poll_readiness(node, PING_INTERVAL).await;
}

/// What pings have brought.
#[derive(Debug, Default)]
struct PingResults {
    /// Why the last ping to each node failed.
    errors: Mutex<BTreeMap<NodeId, String>>,
    /// The highest log index for which another node said that this one is no member.
    non_member_index: Mutex<u64>,
}

impl PingResults {
    /// The log index at which this node is known to be no member any more, given what it knows itself: whether
    /// it is a member, and after which entry.
    ///
    /// Both sides speak of committed entries, and no id is given twice ([`crate::membership::rules`]): so a node that
    /// was a member, and is none at a later index, is none for good. A node that has not yet seen the entry that makes
    /// it a member is told that it is none as well, but of an earlier index than that entry's.
    fn removed(&self, (is_member, applied): (bool, u64)) -> Option<u64> {
        let without = *self.non_member_index.lock();
        (is_member && without > applied).then_some(without)
    }
}

/// Who has been told to be silent, so that nobody is told twice.
#[derive(Debug, Default)]
struct Reachability {
    first_seen: BTreeMap<NodeId, Instant>,
    unreachable: BTreeSet<NodeId>,
}

/// What is worth a line in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Change {
    Unreachable,
    Reachable,
}

impl Reachability {
    fn update(&mut self, node: NodeId, is_reachable: bool, now: Instant) -> Option<Change> {
        let first_seen = *self.first_seen.entry(node).or_insert(now);
        if is_reachable {
            return self.unreachable.remove(&node).then_some(Change::Reachable);
        }
        // A node that was met just now has not had the time to answer.
        (now - first_seen >= LIVENESS_TIMEOUT && self.unreachable.insert(node)).then_some(Change::Unreachable)
    }
}

/// Whose clock has been told to be wrong.
#[derive(Debug, Default)]
struct ClockSkew {
    skewed: BTreeSet<u64>,
}

impl ClockSkew {
    /// Whether a clock is wrong, if that is news. Between right and wrong there is a gap, so that none goes to and fro.
    fn update(&mut self, node: u64, ahead_ms: i64) -> Option<bool> {
        let (skew, limit) = (u128::from(ahead_ms.unsigned_abs()), APART_MAX.as_millis());
        if skew > limit {
            return self.skewed.insert(node).then_some(true);
        }
        (skew <= limit / 2 && self.skewed.remove(&node)).then_some(false)
    }
}

/// Ends all that this node does in the cluster. It lives on to tell why it serves no more.
async fn stop_as_removed(inner: &Inner, index: u64) {
    tracing::error!(index, "{REMOVED}");
    inner.set_phase(Phase::Removed { index });
    let Some(running) = inner.running.get() else { return };
    running.batcher.close();
    inner.stop.cancel();
    running.shut_down_raft().await;
    inner.peers.transport().shutdown().await;
}

/// Stops serving at once, and leaves a directory from which a restart joins anew.
async fn stop_as_diverged(inner: &Inner, disk: &dyn Disk, index: u64) {
    tracing::error!(
        index,
        "the state of this node diverged from the majority; stopping. After a restart it rejoins as a new member"
    );
    inner.set_phase(Phase::Failed(Error::Diverged { index }));
    let Some(running) = inner.running.get() else { return };
    running.batcher.close();
    inner.stop.cancel();
    running.shut_down_raft().await;
    let directory = running.directory.lock().take();
    if let Some(directory) = directory {
        let _closed = directory.log.close();
    }
    if let Err(error) =
        DataDir::quarantine(disk, &format!("the state diverged from the other nodes at entry {index}"))
    {
        tracing::error!(%error, "cannot quarantine the data");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_later_index_removes_a_member() {
        let results = PingResults::default();
        assert_eq!(results.removed((true, 7)), None);
        *results.non_member_index.lock() = 7;
        assert_eq!(results.removed((false, 0)), None, "it has not seen itself become a member");
        assert_eq!(results.removed((true, 9)), None, "who said so had not seen it become a member");
        assert_eq!(results.removed((true, 7)), None, "the same index cannot say both");
        assert_eq!(results.removed((true, 6)), Some(7));
    }

    #[test]
    fn clock_skew_is_logged_once() {
        let mut clocks = ClockSkew::default();
        let changes = [900, 1001, 999, -1500, 500, -500, i64::MIN].map(|ahead| clocks.update(2, ahead));
        assert_eq!(changes, [None, Some(true), None, None, Some(false), None, Some(true)]);
    }

    #[test]
    fn an_unreachable_peer_is_logged_once() {
        let (mut reachability, node, start) = (Reachability::default(), NodeId(2), Instant::now());
        let mut update =
            |heard, seconds| reachability.update(node, heard, start + Duration::from_secs(seconds));
        let changes: Vec<_> = [
            (false, 0),
            (false, 1),
            (true, 2),
            (false, 5),
            (false, 6),
            (true, 3600),
            (true, 3601),
            (false, 3700),
        ]
        .into_iter()
        .map(|(heard, at)| update(heard, at))
        .collect();
        let (silent, back) = (Some(Change::Unreachable), Some(Change::Reachable));
        assert_eq!(changes, [None, None, None, silent, None, back, None, silent]);
    }
}
