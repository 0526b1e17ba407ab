//! The peer monitor: pings every member, and checks its reachability, clock, state digests and view of the membership.
//!
//! A change is logged once, so a node that is down for a day costs each peer two log lines. A node that has diverged
//! ([`crate::apply::divergence`]) or was removed stops serving before that is reported.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_raft::{CallError, NodeId, Raft};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::removal::RemovalReports;
use super::{Member, PING_INTERVAL};
use crate::apply::divergence::Comparison;
use crate::cluster::former_cluster;
use crate::host::clock::APART_MAX;
use crate::membership::rules;
use crate::metrics::EventKind;
use crate::parts::Replication;
use crate::replication::peers::LIVENESS_TIMEOUT;

/// Used until the clocks of a quorum are known, because a leader needs them to start.
const INITIAL_PING_INTERVAL: Duration = Duration::from_millis(100);

pub(super) async fn log_leader_changes(raft: Raft, stop: CancellationToken) {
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

pub(super) async fn run(member: Arc<Member>, replication: Arc<Replication>) {
    let (raft, me) = (replication.raft(), member.peers.transport().identity().node);
    let results = Arc::new(PingResults::default());
    let mut reachability = Reachability::default();
    // Peers that are unreachable after a graceful shutdown, and have caused no warning yet.
    let mut awaited = BTreeSet::new();
    let mut clocks = ClockSkew::default();
    let (mut next, mut has_freed_space) = (Instant::now(), false);
    loop {
        tokio::select! {
            () = member.tasks.stopping() => return,
            () = tokio::time::sleep_until(next) => {}
        }
        if next.elapsed() > PING_INTERVAL {
            reachability.resume(Instant::now());
        }
        let members = raft.members();
        let voters = rules::voters(&members);
        member.clock.retain_voters(&voters);
        let knows_time = !voters.is_empty() && member.clock.sampled() >= rules::others_in_quorum(&members);
        next = member.peers.transport().ticker().next(if knows_time {
            PING_INTERVAL
        } else {
            INITIAL_PING_INTERVAL
        });
        let peers: Vec<NodeId> = members.nodes.keys().copied().filter(|node| *node != me).collect();
        member.telemetry.record_ping_round(&peers, member.shared.applied());
        note_disk_lag(&member, &replication);
        let restarting = member.telemetry.restarting_members();
        for node in peers {
            let error = || results.errors.lock().remove(&node).unwrap_or_default();
            match reachability.update(node, member.peers.is_alive(node), Instant::now()) {
                Some(Change::Unreachable) => {
                    if rules::number_of(node) == rules::number_of(me) {
                        tracing::info!(%node, "this node's former id is still a member");
                    } else if restarting.contains(&node.0) {
                        tracing::info!(%node, "peer unreachable after a graceful shutdown");
                        awaited.insert(node);
                    } else {
                        tracing::warn!(%node, error = error(), "peer unreachable for {} s", LIVENESS_TIMEOUT.as_secs());
                    }
                    member.telemetry.record_event(EventKind::NodeUnreachable, node);
                }
                Some(Change::Reachable) => {
                    tracing::info!(%node, "peer reachable again");
                    awaited.remove(&node);
                    member.telemetry.record_event(EventKind::NodeReachable, node);
                }
                None if !restarting.contains(&node.0) && awaited.remove(&node) => {
                    tracing::warn!(%node, error = error(), "peer unreachable; it has not returned after a graceful shutdown");
                }
                None => {}
            }
            tokio::spawn(ping(member.clone(), raft.clone(), results.clone(), node, voters.contains(&node)));
        }
        for (node, ahead_ms) in replication.clocks_ahead() {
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
        if let Some(index) = results.removals.removed_at(&member, replication.identity().node, &members) {
            return member.stop_as_removed(index).await;
        }
        if raft.is_space_short() && !std::mem::replace(&mut has_freed_space, true) {
            member.tasks.spawn_tracked(member.storage.clone().free_retired_data());
        }
        let others: Vec<_> = voters.iter().copied().filter(|node| *node != me).collect();
        match member.divergence.compare(&others, voters.len() / 2 + 1) {
            Comparison::Consistent => {}
            Comparison::Disputed { index } => {
                tracing::error!(
                    index,
                    "state divergence detected: the nodes' digests differ at this entry, and no majority agrees"
                )
            }
            Comparison::Diverged { index } => return member.supervisor.stop_as_diverged(index).await,
        }
    }
}

/// Lets the readiness check distinguish a slow disk of this node from a problem of the cluster.
fn note_disk_lag(member: &Member, replication: &Replication) {
    let lag = member.telemetry.highest_applied_by_peers().saturating_sub(member.shared.applied());
    replication.note_disk_lag(if lag > 0 && member.telemetry.is_disk_slow() { lag } else { 0 });
}

async fn ping(member: Arc<Member>, raft: Raft, results: Arc<PingResults>, node: NodeId, is_voter: bool) {
    let sent = Instant::now();
    let pong = match member.peers.ping(node, PING_INTERVAL).await {
        Ok(pong) => pong,
        Err(error) => {
            results.errors.lock().insert(node, error.to_string());
            if matches!(error, CallError::Rejected { .. }) {
                former_cluster::invite(&member.peers, node, &member.config.announce.peer).await;
                member.take_over.meet(&member.peers.transport().address_of(node)).await;
            }
            return;
        }
    };
    member.telemetry.record_pong(node, pong.applied, sent);
    member.divergence.record_peer(node, pong.checks);
    member.peers.note_applied(node, pong.applied, member.shared.applied());
    // If this process was paused meanwhile, the sample is old.
    if is_voter && sent.elapsed() <= PING_INTERVAL {
        member.clock.sample(node, pong.wall, sent.elapsed());
    }
    if !pong.sender_is_member {
        results.removals.record(node, pong.applied);
    }
    let requested = Instant::now();
    let Some(report) = member.peers.peer_report(node, PING_INTERVAL).await else { return };
    member.peers.note_readiness(node, &report);
    member.telemetry.record_peer_report(node, &report.node);
    report.copy_ages_ms.into_iter().for_each(|ages| member.telemetry.record_leader_ages(ages));
    raft.record_snapshot_ticket(node, report.snapshot_ticket, requested);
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
        let mut update = |is_reachable, seconds| {
            reachability.update(node, is_reachable, start + Duration::from_secs(seconds))
        };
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
        .map(|(is_reachable, at)| update(is_reachable, at))
        .collect();
        let (down, back) = (Some(Change::Unreachable), Some(Change::Reachable));
        assert_eq!(changes, [None, None, None, down, None, back, None, down]);
    }
}
