//! Detection of dead peers, and their effect on the replicated state: their Pub/Sub subscriptions are removed,
//! and the memory ceiling no longer counts on them.
//!
//! The kernel closes the connections of a process that exits. Every node watches for that, so that a new leader already
//! knows that its predecessor is dead. A host that loses power closes nothing, and is detected by a timeout.
//!
//! A false positive is harmless: a live node registers its subscriptions and reports its memory again. Decisions whose
//! safety depends on a timeout, such as those on pending deliveries, do not use this detector.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_raft::{NodeId, Raft};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::Clients;
use crate::replication::peers::Peers;
use crate::requests::batcher::Batcher;
use quorate_machine::state::internal;
use quorate_machine::state::machine::Replicated;

/// How long a node is unreachable before it counts as having no clients.
const ABSENT_TIMEOUT: Duration = Duration::from_secs(5);
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Pings that must fail after a peer's last connection has closed. The first may use a connection that was reset too.
const PINGS: usize = 2;
const PING_TIMEOUT: Duration = Duration::from_millis(300);

/// Marks peers as dead whose connections have all closed and that reply to no ping.
pub(super) async fn detect(peers: Peers, raft: Raft) {
    let me = peers.transport().identity().node;
    let mut departures = peers.transport().departures();
    while departures.changed().await.is_ok() {
        let others = raft.members().nodes.into_keys().filter(|node| *node != me);
        join_all(others.map(|node| check(&peers, node))).await;
    }
}

async fn check(peers: &Peers, node: NodeId) {
    for _ in 0..PINGS {
        let transport = peers.transport();
        let has_left = transport.last_incarnation(node) > 0 && !transport.is_connected(node);
        if !has_left || peers.is_dead(node) || peers.ping(node, PING_TIMEOUT).await.is_ok() {
            return;
        }
    }
    peers.mark_dead(node);
}

/// Notes the members that have left. On the leader, also reports those that are dead or have long been unreachable.
pub(super) async fn report_absent_nodes(
    part: Arc<Clients>,
    raft: Raft,
    batcher: Arc<Batcher>,
    stop: CancellationToken,
) {
    let Clients { peers, shared, .. } = &*part;
    let mut rounds = peers.transport().ticker().every(CHECK_INTERVAL);
    let (mut leadership, mut deaths) = (raft.leadership(), peers.deaths());
    let (me, began) = (batcher.origin().node, Instant::now());
    loop {
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            _ = rounds.tick() => {}
            Ok(()) = deaths.changed() => {}
            Ok(()) = leadership.changed() => {}
        }
        part.note_members(raft.members().nodes.into_keys().collect());
        if !leadership.borrow().leader_is_me {
            continue;
        }
        for node in raft.members().nodes.into_keys().filter(|node| *node != me) {
            let is_absent = began.elapsed() >= ABSENT_TIMEOUT && !peers.replied_within(node, ABSENT_TIMEOUT);
            if !is_absent && !peers.is_dead(node) {
                continue;
            }
            let reports = |replicated: &Replicated| {
                let has_memory = replicated.memory.report_of(node).is_some();
                let subscriptions = replicated.state.subscriptions.has(node.0);
                [
                    subscriptions.then(|| internal::forget_subscriptions(node)),
                    has_memory.then(|| internal::voter_down(node)),
                ]
            };
            for report in shared.read_async(reports).await.into_iter().flatten() {
                // If the write fails, the next round repeats it.
                let _ = batcher.write_internal(report).await;
            }
        }
    }
}
