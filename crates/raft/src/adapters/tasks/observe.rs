//! Converts openraft's metrics into [`Leadership`], [`Members`] and [`Metrics`]. The transport's addresses and the log
//! cache follow them.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use openraft::{
    async_runtime::WatchReceiver as _,
    metrics::{RaftDataMetrics, RaftServerMetrics},
    vote::RaftVote,
};
use quorate_storage::NodeId;
use tokio::{
    sync::watch,
    time::{sleep, sleep_until},
};
use tokio_util::sync::CancellationToken;

use crate::{
    AlignedTicker, Leadership, Members, Metrics, Transport,
    adapters::{Consensus, now},
    types::{self, TypeConfig},
};

/// Rate limit of metrics, which change with every append. Changes of the vote, leader or membership are published at
/// once.
const REPORT_INTERVAL: Duration = Duration::from_millis(100);
/// The same while the log is idle.
const IDLE_REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// Returns what must be published at once. The report also has the time of the leader's last message, so on a follower it
/// changes with every append.
fn server_state(report: &RaftServerMetrics<TypeConfig>) -> impl PartialEq + Send + Sync + use<> {
    let memberships = [&report.membership_config, &report.committed_membership_config];
    (report.vote, report.state, report.current_leader, memberships.map(|membership| *membership.log_id()))
}

/// Publishes leadership and membership without delay, and signals each change of the [`server_state`].
pub(crate) async fn publish_leadership(
    raft: Arc<Consensus>,
    transport: Transport,
    leadership: watch::Sender<Leadership>,
    members: watch::Sender<Arc<Members>>,
    state_changes: watch::Sender<()>,
    stopped: CancellationToken,
) {
    let mut reports = raft.server_metrics();
    loop {
        let (published, now, seen) = {
            let report = reports.borrow_and_update();
            let term = RaftVote::leader_id(&report.vote).term;
            let leader_is_me = report.state.is_leader();
            let leader = report.current_leader.map(NodeId);
            update_memory_rule(&raft, &report);
            let members = types::members(report.membership_config.membership());
            (server_state(&report), Leadership { term, leader, leader_is_me }, members)
        };
        members.send_if_modified(|known| {
            let is_new = **known != seen;
            if is_new {
                for (node, info) in seen.nodes.iter().filter(|(_, info)| !info.peer.is_empty()) {
                    transport.set_member(*node, info);
                }
                let has_left = |peer| known.nodes.contains_key(&peer) && !seen.nodes.contains_key(&peer);
                raft.replication.traffic.close_streams(has_left);
                *known = Arc::new(seen);
            }
            is_new
        });
        let is_alone = |voters: &BTreeSet<NodeId>| voters.iter().all(|voter| *voter == raft.node);
        raft.replication.completions.set_needs_others(!members.borrow().voters.iter().all(is_alone));
        leadership.send_if_modified(|known| std::mem::replace(known, now) != now);
        state_changes.send_replace(());
        tokio::select! {
            () = stopped.cancelled() => return,
            changed = reports.wait_until(|report| server_state(report) != published) => if changed.is_err() { return },
        }
    }
}

fn update_memory_rule(raft: &Consensus, report: &RaftServerMetrics<TypeConfig>) {
    let membership = &report.membership_config;
    let voters = match membership.membership().get_joint_config().as_slice() {
        [voters] if report.state.is_leader() => voters.iter().copied().map(NodeId).collect(),
        _ => Vec::new(),
    };
    let (leader, index) = (types::vote(&report.vote).leader, membership.log_id().map_or(0, |id| id.index));
    raft.replication.durability.update(|rule| rule.set_voters(leader, index, voters, now()));
}

/// Publishes the metrics at a bounded rate.
pub(crate) async fn publish_metrics(
    raft: Arc<Consensus>,
    ticker: AlignedTicker,
    metrics: watch::Sender<Metrics>,
    mut state_changes: watch::Receiver<()>,
    stopped: CancellationToken,
) {
    let mut data_metrics = raft.data_metrics();
    let positions = |of: &RaftDataMetrics<TypeConfig>| [of.last_log, of.last_applied, of.snapshot, of.purged];
    let mut last = None;
    loop {
        state_changes.mark_unchanged();
        let now = positions(&data_metrics.borrow_and_update());
        let is_idle = last.replace(now) == Some(now);
        let pause = async {
            if !is_idle {
                return sleep(REPORT_INTERVAL).await;
            }
            tokio::select! {
                Ok(_) = data_metrics.wait_until(|report| positions(report) != now) => {}
                () = sleep_until(ticker.next(IDLE_REPORT_INTERVAL)) => {}
            }
        };
        let current = raft.current_metrics();
        raft.evict_unneeded(&current);
        metrics.send_replace(current);
        tokio::select! {
            () = stopped.cancelled() => return,
            () = pause => {}
            changed = state_changes.changed() => if changed.is_err() {
                // The last report says why Raft stopped.
                metrics.send_replace(raft.current_metrics());
                return;
            },
        }
    }
}
