//! Notices that the cluster has lost writes which one node has applied.
//!
//! Raft stops on that node, because the logs contradict each other. The node leaves its data directory as it is, and
//! notifies its peers before it exits, at every start. They report the loss until that member runs again or is replaced.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_raft::NodeId;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::sync::OnceCell;

use super::Telemetry;
use crate::membership::admin::NodeReport;

/// The report section that carries a [`Witness`]. Older versions reject it.
pub(super) const SECTION: &str = "lost-writes";
/// How long a witness waits for a peer to take its notice.
const NOTICE_TIMEOUT: Duration = Duration::from_secs(1);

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
pub(crate) struct LostWrites {
    witnesses: Mutex<BTreeMap<u64, Witness>>,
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
        let Some(witness @ Witness { node, entry, .. }) = witness.filter(|witness| witness.node != me.0)
        else {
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
    pub(crate) fn record_report(&self, node: NodeId, report: &NodeReport) {
        let has_rejoined = |witness: &Witness| {
            witness.node == node.0 && report.ready && report.incarnation > witness.incarnation
        };
        self.witnesses.lock().retain(|_, witness| !has_rejoined(witness));
    }
}

impl Telemetry {
    /// Notifies the peers if Raft has stopped because the cluster has lost writes. Call it before the peer port closes.
    pub(crate) async fn notify_peers_of_loss(&self) {
        let Some(replication) = self.replication.get() else { return };
        let Some(entry) = replication.raft.lost_entry() else { return };
        let (node, incarnation) = (replication.identity.node.0, replication.identity.incarnation);
        let notice =
            serde_json::to_value(Witness { node, incarnation, entry: entry.index }).unwrap_or_default();
        let notify = || async move {
            self.collect_reports::<()>(SECTION, notice, NOTICE_TIMEOUT).await;
        };
        self.records.lost_writes.notified.get_or_init(notify).await;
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
        assert_eq!(known.by_member(|_| true), [(3, 103)].into());
        assert_eq!(known.by_member(|node| node != NodeId(3)), [].into());
    }
}
