//! Notices that the cluster has lost writes which one node has applied.
//!
//! Raft stops on that node, because the logs contradict each other. The node leaves its data directory as it is, and
//! notifies its peers before it exits, at every start. They report the loss until that member runs again or is replaced,
//! and repeat the notice to each other, so that it outlasts their restarts.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_raft::NodeId;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::sync::OnceCell;

use super::{Tasks, Telemetry};
use crate::membership::admin::NodeReport;

/// The report section that carries a [`Witness`].
pub(super) const SECTION: &str = "lost-writes";
/// How long a witness waits for a peer to take its notice.
const NOTICE_TIMEOUT: Duration = Duration::from_secs(1);
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A member that has applied entries which the cluster has lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Witness {
    node: u64,
    incarnation: u64,
    /// The last of these entries.
    entry: u64,
}

/// The notices that this node has received, and whether it has sent its own.
#[derive(Debug, Default)]
pub(super) struct LostWrites {
    witnesses: Mutex<BTreeMap<u64, Witness>>,
    /// The notices of witnesses that have rejoined, which a peer may still repeat.
    outdated: Mutex<Vec<Witness>>,
    notified: OnceCell<()>,
}

impl LostWrites {
    /// Returns the last lost entry that each witness has, by node ID, as long as it is a member.
    pub(super) fn by_member(&self, is_member: impl Fn(NodeId) -> bool) -> BTreeMap<u64, u64> {
        let witnesses = self.witnesses.lock();
        witnesses
            .values()
            .filter(|witness| is_member(NodeId(witness.node)))
            .map(|witness| (witness.node, witness.entry))
            .collect()
    }

    /// Takes a notice. `me` has logged its own error.
    pub(super) fn record_witness(&self, argument: Value, me: NodeId) {
        let witness = serde_json::from_value::<Witness>(argument).ok();
        let is_news = |witness: &Witness| witness.node != me.0 && !self.outdated.lock().contains(witness);
        let Some(witness @ Witness { node, entry, .. }) = witness.filter(is_news) else {
            return;
        };
        if self.witnesses.lock().insert(node, witness).is_none() {
            tracing::error!(
                node,
                entry,
                "the cluster has lost writes that another node has applied; save them on that node with \
                 `quorate recover`"
            );
        }
    }

    /// Takes a peer's report. A witness that is ready after a restart has the cluster's log.
    fn record_report(&self, node: NodeId, report: &NodeReport) {
        let has_rejoined = |witness: &Witness| report.ready && report.incarnation > witness.incarnation;
        let mut witnesses = self.witnesses.lock();
        if witnesses.get(&node.0).is_some_and(has_rejoined) {
            self.outdated.lock().extend(witnesses.remove(&node.0));
        }
    }
}

impl Telemetry {
    /// Watches for data that only one node has: checks that the data files exist, and repeats the notices of witnesses.
    pub(crate) fn start_last_copy_watch(self: &Arc<Self>, tasks: &Tasks) {
        let this = self.clone();
        tasks.spawn(async move {
            let mut rounds = this.peers.transport().ticker().every(CHECK_INTERVAL);
            loop {
                rounds.tick().await;
                this.storage.check_files().await;
                this.repeat_notices().await;
            }
        });
    }

    /// Takes a peer's report, which may show that a witness has rejoined.
    pub(crate) fn record_peer_report(&self, node: NodeId, report: &NodeReport) {
        self.records.lost_writes.record_report(node, report);
    }

    /// Notifies the peers if Raft has stopped because the cluster has lost writes. Call it before the peer port closes.
    pub(crate) async fn notify_peers_of_loss(&self) {
        let Some(replication) = self.replication.get() else { return };
        let Some(entry) = replication.raft().lost_entry() else { return };
        let (node, incarnation) = (replication.identity().node.0, replication.identity().incarnation);
        let witness = Witness { node, incarnation, entry: entry.index };
        self.records.lost_writes.notified.get_or_init(|| self.send_notice(witness)).await;
    }

    async fn repeat_notices(&self) {
        let Some(replication) = self.replication.get() else { return };
        let witnesses: Vec<Witness> = self.records.lost_writes.witnesses.lock().values().copied().collect();
        for witness in witnesses {
            if replication.raft().members().nodes.contains_key(&NodeId(witness.node)) {
                self.send_notice(witness).await;
            }
        }
    }

    async fn send_notice(&self, witness: Witness) {
        let notice = serde_json::to_value(witness).unwrap_or_default();
        self.collect_reports::<()>(SECTION, notice, NOTICE_TIMEOUT).await;
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_loss_is_reported_until_its_witness_runs_again_or_is_replaced() {
        let known = LostWrites::default();
        for node in 1..=3 {
            known.record_witness(json!({ "node": node, "incarnation": 5, "entry": 100 + node }), NodeId(1));
        }
        known.record_witness(Value::Null, NodeId(1));
        let report = |incarnation, ready| NodeReport { incarnation, ready, ..NodeReport::default() };
        known.record_report(NodeId(2), &report(5, true));
        known.record_report(NodeId(2), &report(6, false));
        assert_eq!(known.by_member(|_| true), [(2, 102), (3, 103)].into());
        known.record_report(NodeId(2), &report(6, true));
        known.record_witness(json!({ "node": 2, "incarnation": 5, "entry": 102 }), NodeId(1));
        assert_eq!(known.by_member(|_| true), [(3, 103)].into());
        assert_eq!(known.by_member(|node| node != NodeId(3)), [].into());
    }
}
