//! Converts openraft's metrics into [`Leadership`], [`Members`] and [`Metrics`], and updates the transport's addresses.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use openraft::{ServerState, async_runtime::WatchReceiver as _, metrics::RaftDataMetrics, vote::RaftVote};
use quorate_storage::NodeId;
use tokio::{
    sync::watch,
    time::{sleep, sleep_until},
};
use tokio_util::sync::CancellationToken;

use crate::{
    AlignedTicker, Fault, Leadership, Members, Metrics, Role, Transport,
    adapters::{ORaft, Shared},
    types::{self, TypeConfig},
};

/// Rate limit of metrics, which change with every append. Changes of the vote, leader or membership are published at
/// once.
const REPORT_INTERVAL: Duration = Duration::from_millis(100);
/// The same while the log is idle.
const IDLE_REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// Publishes leadership and membership without delay.
pub(crate) async fn publish_leadership(
    raft: ORaft,
    transport: Transport,
    leadership: watch::Sender<Leadership>,
    members: watch::Sender<Arc<Members>>,
    shared: Arc<Shared>,
    stopped: CancellationToken,
) {
    let mut reports = raft.server_metrics();
    loop {
        let (now, seen) = {
            let report = reports.borrow_and_update();
            let term = RaftVote::leader_id(&report.vote).term;
            let leader_is_me = report.state.is_leader();
            let leader = report.current_leader.map(NodeId);
            (Leadership { term, leader, leader_is_me }, types::members(report.membership_config.membership()))
        };
        members.send_if_modified(|known| {
            let is_new = **known != seen;
            if is_new {
                for (node, info) in seen.nodes.iter().filter(|(_, info)| !info.peer.is_empty()) {
                    transport.set_member(*node, info);
                }
                *known = Arc::new(seen);
            }
            is_new
        });
        let is_alone = |voters: &BTreeSet<NodeId>| voters.iter().all(|voter| *voter == shared.node);
        shared.completions.set_needs_others(!members.borrow().voters.iter().all(is_alone));
        leadership.send_if_modified(|known| std::mem::replace(known, now) != now);
        tokio::select! {
            () = stopped.cancelled() => return,
            changed = reports.changed() => if changed.is_err() { return },
        }
    }
}

/// Publishes the metrics at a bounded rate.
pub(crate) async fn publish_metrics(
    raft: ORaft,
    shared: Arc<Shared>,
    rounds: AlignedTicker,
    metrics: watch::Sender<Metrics>,
    stopped: CancellationToken,
) {
    let mut reports = raft.server_metrics();
    let mut data_metrics = raft.data_metrics();
    let positions = |of: &RaftDataMetrics<TypeConfig>| [of.last_log, of.last_applied, of.snapshot, of.purged];
    let mut last = None;
    loop {
        drop(reports.borrow_and_update());
        let now = positions(&data_metrics.borrow_and_update());
        let is_still = last.replace(now) == Some(now);
        let pause = async {
            if !is_still {
                return sleep(REPORT_INTERVAL).await;
            }
            tokio::select! {
                Ok(_) = data_metrics.wait_until(|figures| positions(figures) != now) => {}
                () = sleep_until(rounds.next(IDLE_REPORT_INTERVAL)) => {}
            }
        };
        metrics.send_replace(current_metrics(&raft, &shared));
        tokio::select! {
            () = stopped.cancelled() => return,
            () = pause => {}
            changed = reports.changed() => if changed.is_err() {
                // The last report says why Raft stopped.
                metrics.send_replace(current_metrics(&raft, &shared));
                return;
            },
        }
    }
}

/// Returns the current metrics.
pub(crate) fn current_metrics(raft: &ORaft, shared: &Shared) -> Metrics {
    let report = raft.metrics();
    let report = report.borrow_watched();
    let log = shared.log.state();
    let role = match (&report.running_state, report.state) {
        (Err(_), _) | (_, ServerState::Shutdown) => Role::Stopped,
        (_, ServerState::Learner) => Role::Learner,
        (_, ServerState::Follower) => Role::Follower,
        (_, ServerState::Candidate) => Role::Candidate,
        (_, ServerState::Leader) => Role::Leader,
    };
    let error = match &report.running_state {
        Ok(()) => None,
        Err(fatal) => Some(shared.fault.lock().clone().unwrap_or_else(|| Fault::new(fatal.to_string()))),
    };
    let position = |id: &Option<types::OLogId>| id.as_ref().map(types::log_id);
    let replication = report.replication.iter().flatten();
    let answers = report.heartbeat.iter().flatten();
    Metrics {
        node: shared.node,
        term: report.current_term,
        vote: types::vote(&report.vote),
        durable_vote: shared.votes.lock().durable,
        role,
        leader: report.current_leader.map(NodeId),
        last_log: report.last_log_index,
        committed: position(&report.local_committed),
        cluster_committed: position(&report.cluster_committed),
        applied: position(&report.last_applied)
            .max(position(&report.local_committed).min(*shared.applied.lock())),
        durable: log.durable,
        snapshot: position(&report.snapshot),
        snapshots: shared.snapshot_stats(),
        purged: position(&report.purged),
        replication: replication.map(|(node, id)| (NodeId(*node), position(id))).collect(),
        since_response: answers
            .map(|(node, at)| (NodeId(*node), at.as_ref().map(|at| elapsed(at))))
            .collect(),
        since_quorum_ack: report.last_quorum_acked.as_ref().map(|at| elapsed(at)),
        log_bytes: log.bytes,
        disk_full: shared.space.is_full(),
        entry_bytes_max: shared.space.entry_bytes_max(),
        // Only a leader receives these reports, so a former leader's are stale.
        full_peers: if role == Role::Leader { shared.full_peers.lock().clone() } else { BTreeSet::new() },
        error,
    }
}

type Instant = <<TypeConfig as openraft::RaftTypeConfig>::AsyncRuntime as openraft::AsyncRuntime>::Instant;

fn elapsed(at: &Instant) -> Duration {
    openraft::Instant::elapsed(at)
}
