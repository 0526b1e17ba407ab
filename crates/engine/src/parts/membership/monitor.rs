//! Background tasks that supervise a node: critical tasks, leadership, peer reachability, clock skew, state divergence
//! and removal. They also report subscriptions, and on the leader propose node timeouts.
//!
//! A change is logged once, so a node that is down for a day costs each peer two log lines. A node that has diverged
//! ([`crate::apply::divergence`]) or was removed stops serving before that is reported.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_commands::State;
use quorate_raft::{CallError, NodeId, Raft};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::apply::divergence::Comparison;
use crate::cluster::former_cluster;
use crate::host::clock::APART_MAX;
use crate::membership::rules;
use crate::metrics::EventKind;
use crate::node::removal::{self, RemovalReports};
use crate::node::{Error, Inner, Node, Transition, last_copy};
use crate::replication::leader::{Leader, Proposal};
use crate::replication::peers::LIVENESS_TIMEOUT;
use crate::requests::batcher::Batcher;
use crate::requests::internal_requests;
use quorate_machine::log::batch::{self, Origin};
use quorate_machine::state::machine::Replicated;

/// How often each peer is pinged, to check that it is reachable and to sample its clock.
pub(super) const PING_INTERVAL: Duration = Duration::from_secs(1);
/// Used until the clocks of a quorum are known, because a leader needs them to start.
const INITIAL_PING_INTERVAL: Duration = Duration::from_millis(100);

/// Stops the node when a critical task exits. The process keeps running, to report the cause.
pub(crate) async fn stop_on_task_exit(inner: Arc<Inner>) {
    let ended = tokio::select! {
        // Check the stop first: a normal shutdown also ends the tasks.
        biased;
        () = inner.stop.cancelled() => return,
        ended = inner.critical_tasks.ended() => ended,
    };
    // Most tasks exit because Raft has stopped, so prefer Raft's error.
    let consensus = inner.running.get().and_then(|running| running.raft.metrics().error);
    let error = match consensus {
        Some(error) => Error::Raft(Arc::new(quorate_raft::Error::Stopped(error))),
        None => Error::System {
            what: "a critical task exited unexpectedly",
            source: Arc::new(std::io::Error::other(ended)),
        },
    };
    fail(inner, error).await;
}

/// Stops the node because of `error`.
pub(crate) async fn fail(inner: Arc<Inner>, error: Error) {
    tracing::error!(%error, "fatal error; stopping the node");
    inner.lifecycle.advance(Transition::Failed(error));
    inner.blocked_clients.close();
    if let Some(running) = inner.running.get() {
        running.batcher.close();
    }
    inner.stop.cancel();
    if let Some(running) = inner.running.get() {
        running.shut_down_raft().await;
    }
    last_copy::notify_peers_of_loss(&inner).await;
    inner.peers.transport().shutdown().await;
}

/// Returns when Raft has stopped by itself.
pub(crate) async fn wait_for_raft_exit(raft: Raft) {
    let mut metrics = raft.metrics_watch();
    // The channel closes if Raft stops without reporting an error.
    let _ended = metrics.wait_for(|metrics| metrics.error.is_some()).await;
}

pub(crate) async fn log_leader_changes(raft: Raft, stop: CancellationToken) {
    let mut leadership = raft.leadership();
    let mut last = None;
    loop {
        let now = *leadership.borrow_and_update();
        if now.leader != last {
            last = now.leader;
            match now.leader {
                // The leader's own task logs this case.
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

/// Writes ended subscriptions to the log.
pub(crate) async fn report_subscriptions(inner: Arc<Inner>, pipeline: Arc<Batcher>) {
    let me = pipeline.origin().node.0;
    let reporting = async {
        // Until then, the applied log may lack the subscriptions of an earlier incarnation.
        inner.lifecycle.wait_for_start().await;
        if inner.shared.read_async(|replicated| replicated.state.subscriptions.has(me)).await {
            inner.context.notifications.request_recount();
        }
        internal_requests::count_subscriptions(&inner.context.notifications, &pipeline).await;
    };
    inner.stop.run_until_cancelled(reporting).await;
}

/// On the leader: proposes a node timeout for unreachable nodes. It removes their blocked clients before more elements
/// are popped for them, and returns their pending deliveries.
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
        // A new leader needs time to hear from its peers.
        if leading_since.get_or_insert_with(Instant::now).elapsed() < LIVENESS_TIMEOUT {
            continue;
        }
        // For each origin: whether it has blocked clients, or only pending deliveries.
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
                // If the proposal is rejected, the next round repeats it.
                leader.propose(Proposal { data: batch::node_timeout(origin), on_rejected: Box::new(|_| ()) });
            }
        }
    }
}

impl Node {
    /// Returns how many milliseconds each voter's wall clock is ahead of cluster time (negative if behind), by node id,
    /// as far as this node knows.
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

/// Pings the other members, and checks their reachability, clocks, state digests and view of the membership.
pub(crate) async fn monitor_peers(inner: Arc<Inner>, raft: Raft) {
    let me = inner.peers.transport().identity().node;
    let results = Arc::new(PingResults::default());
    let mut reachability = Reachability::default();
    // Peers that are unreachable after a graceful shutdown, and have caused no warning yet.
    let mut awaited = BTreeSet::new();
    let mut clocks = ClockSkew::default();
    let node = Node { inner: inner.clone() };
    let (mut next, mut has_freed_space) = (Instant::now(), false);
    loop {
        tokio::select! {
            () = inner.stop.cancelled() => return,
            () = tokio::time::sleep_until(next) => {}
        }
        if next.elapsed() > PING_INTERVAL {
            reachability.resume(Instant::now());
        }
        let members = raft.members();
        let voters = rules::voters(&members);
        inner.clock.retain_voters(&voters);
        let knows_time = !voters.is_empty() && inner.clock.sampled() >= rules::others_in_quorum(&members);
        next = inner.peers.transport().ticker().next(if knows_time {
            PING_INTERVAL
        } else {
            INITIAL_PING_INTERVAL
        });
        let peers: Vec<NodeId> = members.nodes.keys().copied().filter(|node| *node != me).collect();
        inner.telemetry.peers.lock().start_round(&peers, inner.shared.applied(), Instant::now());
        note_disk_lag(&inner);
        let restarting = inner.telemetry.shutdowns.restarting();
        for node in peers {
            let error = || results.errors.lock().remove(&node).unwrap_or_default();
            match reachability.update(node, inner.peers.is_alive(node), Instant::now()) {
                Some(Change::Unreachable) => {
                    if rules::number_of(node) == rules::number_of(me) {
                        tracing::info!(%node, "this node's former id is still a member");
                    } else if restarting.contains(&node.0) {
                        tracing::info!(%node, "peer unreachable after a graceful shutdown");
                        awaited.insert(node);
                    } else {
                        tracing::warn!(%node, error = error(), "peer unreachable for {} s", LIVENESS_TIMEOUT.as_secs());
                    }
                    inner.record_event(EventKind::NodeUnreachable, node);
                }
                Some(Change::Reachable) => {
                    tracing::info!(%node, "peer reachable again");
                    awaited.remove(&node);
                    inner.record_event(EventKind::NodeReachable, node);
                }
                None if !restarting.contains(&node.0) && awaited.remove(&node) => {
                    tracing::warn!(%node, error = error(), "peer unreachable; it has not returned after a graceful shutdown");
                }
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
        if let Some(index) = results.removals.removed_at(&inner, me, &members) {
            return removal::stop_as_removed(&inner, index).await;
        }
        if raft.is_space_short() && !std::mem::replace(&mut has_freed_space, true) {
            let node = inner.clone();
            inner.tasks.spawn(async move { removal::free_retired_data(&node).await });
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
            Comparison::Diverged { index } => return stop_as_diverged(&inner, index).await,
        }
    }
}

/// Lets the readiness check tell a slow disk of this node from a problem of the cluster.
fn note_disk_lag(inner: &Inner) {
    let Some(running) = inner.running.get() else { return };
    let lag = inner.telemetry.peers.lock().highest_applied().saturating_sub(inner.shared.applied());
    running.contact.disk_lag.store(if lag > 0 && inner.telemetry.is_disk_slow() { lag } else { 0 }, Relaxed);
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
    inner.telemetry.peers.lock().record_reply(node, pong.applied, sent, Instant::now());
    inner.divergence.record_peer(node, pong.checks);
    inner.peers.note_applied(node, pong.applied, inner.shared.applied());
    // If this process was paused meanwhile, the sample is old.
    if is_voter && sent.elapsed() <= PING_INTERVAL {
        inner.clock.sample(node, pong.wall, sent.elapsed());
    }
    if !pong.sender_is_member {
        results.removals.record(node, pong.applied);
    }
    let requested = Instant::now();
    let Some(report) = inner.peers.peer_report(node, PING_INTERVAL).await else { return };
    inner.peers.note_readiness(node, &report.node);
    inner.last_copy.record_report(node, &report.node);
    if let Some(running) = inner.running.get() {
        running.raft.record_snapshot_ticket(node, report.snapshot_ticket, requested);
    }
}

#[derive(Debug, Default)]
struct PingResults {
    /// Why the last ping to each node failed.
    errors: Mutex<BTreeMap<NodeId, String>>,
    removals: RemovalReports,
}

/// Tracks which peers are unreachable, so that each change is logged once.
#[derive(Debug, Default)]
struct Reachability {
    first_seen: BTreeMap<NodeId, Instant>,
    unreachable: BTreeSet<NodeId>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Change {
    Unreachable,
    Reachable,
}

impl Reachability {
    /// Gives every peer time to reply again, after a pause of this process in which it sent no pings.
    fn resume(&mut self, now: Instant) {
        self.first_seen.values_mut().for_each(|seen| *seen = now);
    }

    fn update(&mut self, node: NodeId, is_reachable: bool, now: Instant) -> Option<Change> {
        let first_seen = *self.first_seen.entry(node).or_insert(now);
        if is_reachable {
            return self.unreachable.remove(&node).then_some(Change::Reachable);
        }
        // A new peer has not yet had time to reply.
        (now - first_seen >= LIVENESS_TIMEOUT && self.unreachable.insert(node)).then_some(Change::Unreachable)
    }
}

/// Tracks which clocks were reported as skewed.
#[derive(Debug, Default)]
struct ClockSkew {
    skewed: BTreeSet<u64>,
}

impl ClockSkew {
    /// Returns whether the clock is skewed, if that has changed. Hysteresis prevents flapping.
    fn update(&mut self, node: u64, ahead_ms: i64) -> Option<bool> {
        let (skew, limit) = (u128::from(ahead_ms.unsigned_abs()), APART_MAX.as_millis());
        if skew > limit {
            return self.skewed.insert(node).then_some(true);
        }
        (skew <= limit / 2 && self.skewed.remove(&node)).then_some(false)
    }
}

async fn stop_as_diverged(inner: &Inner, index: u64) {
    tracing::error!(
        index,
        "the state of this node diverged from the majority; stopping. After a restart it rejoins as a new member"
    );
    let reason = format!("the state diverged from the other nodes at entry {index}");
    removal::stop_and_quarantine(inner, Error::Diverged { index }, &reason).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_skew_is_logged_once() {
        let mut clocks = ClockSkew::default();
        let changes = [900, 1001, 999, -1500, 500, -500, i64::MIN].map(|ahead| clocks.update(2, ahead));
        assert_eq!(changes, [None, Some(true), None, None, Some(false), None, Some(true)]);
    }

    #[test]
    fn a_pause_of_this_node_does_not_make_its_peers_unreachable() {
        let (mut reachability, node, start) = (Reachability::default(), NodeId(2), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        reachability.update(node, true, at(0));
        reachability.resume(at(60));
        let changes = [60, 62, 63].map(|seconds| reachability.update(node, false, at(seconds)));
        assert_eq!(changes, [None, None, Some(Change::Unreachable)]);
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
