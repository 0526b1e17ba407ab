//! Two situations in which one node may hold the only copy of acknowledged writes.
//!
//! **Its files were deleted.** The data is then only in memory. The node keeps serving, because stopping would lose it,
//! and reports the missing file. A backup of it needs neither its disk nor a quorum.
//!
//! **The cluster has lost writes that this node has applied.** Raft stops, because the logs contradict each other. The
//! node leaves its data directory as it is, and notifies its peers before it exits, at every start. They report the loss
//! until that member runs again or is replaced.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_raft::NodeId;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::sync::OnceCell;

use crate::membership::admin::NodeReport;
use crate::node::{Inner, Node};

/// The report section that carries a [`Witness`]. Older versions reject it.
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

/// What this node knows of either situation.
#[derive(Debug, Default)]
pub(crate) struct LastCopy {
    missing_file: Mutex<Option<String>>,
    witnesses: Mutex<BTreeMap<u64, Witness>>,
    notified: OnceCell<()>,
}

impl LastCopy {
    /// Returns a data file that was missing at the last check.
    pub(super) fn missing_file(&self) -> Option<String> {
        self.missing_file.lock().clone()
    }

    /// Returns the last lost entry that each witness has, by node ID, as long as it is a member.
    pub(super) fn lost_writes(&self, is_member: impl Fn(NodeId) -> bool) -> BTreeMap<u64, u64> {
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
    pub(super) fn record_report(&self, node: NodeId, report: &NodeReport) {
        let has_rejoined = |witness: &Witness| {
            witness.node == node.0 && report.ready && report.incarnation > witness.incarnation
        };
        self.witnesses.lock().retain(|_, witness| !has_rejoined(witness));
    }
}

impl Node {
    /// Returns a file in the data directory that was deleted or moved, and that the next start needs.
    pub fn missing_file(&self) -> Option<String> {
        self.inner.last_copy.missing_file()
    }
}

/// Checks that the data files exist, until the node stops.
pub(super) async fn watch_files(inner: Arc<Inner>) {
    let mut rounds = inner.peers.transport().ticker().every(CHECK_INTERVAL);
    let watching = async {
        loop {
            rounds.tick().await;
            check_files(&inner).await;
        }
    };
    inner.stop.run_until_cancelled(watching).await;
}

/// Returns whether a data file is missing now, and logs a change.
pub(super) async fn check_files(inner: &Inner) -> bool {
    let parts = inner.running.get().and_then(|running| {
        running.directory.lock().as_ref().map(|open| (open.log.clone(), open.snapshots.clone()))
    });
    let Some((log, snapshots)) = parts else { return false };
    let missing = inner.blocking().run(move || quorate_storage::missing_file(&log, &snapshots)).await;
    // A node that has stopped may be quarantining its files.
    if inner.stop.is_cancelled() {
        return false;
    }
    let before = std::mem::replace(&mut *inner.last_copy.missing_file.lock(), missing.clone());
    match (before, &missing) {
        (None, Some(file)) => tracing::error!(
            file,
            "files in data-dir were deleted or moved, and a restart would lose this node's data; save it with \
             `quorate backup` before you stop the node"
        ),
        (Some(_), None) => tracing::info!("data-dir has all files that the node needs again"),
        _ => {}
    }
    missing.is_some()
}

/// Notifies the peers if Raft has stopped because the cluster has lost writes. Call it before the peer port closes.
pub(super) async fn notify_peers_of_loss(inner: &Arc<Inner>) {
    let Some(running) = inner.running.get() else { return };
    let Some(entry) = running.raft.lost_entry() else { return };
    let (node, incarnation) = (running.identity.node.0, running.identity.incarnation);
    let notice = serde_json::to_value(Witness { node, incarnation, entry: entry.index }).unwrap_or_default();
    let me = Node { inner: inner.clone() };
    let notify = || async move {
        me.collect_reports::<()>(SECTION, notice, NOTICE_TIMEOUT).await;
    };
    inner.last_copy.notified.get_or_init(notify).await;
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_loss_is_reported_until_its_witness_runs_again_or_is_replaced() {
        let known = LastCopy::default();
        for node in 1..=3 {
            known.record_witness(json!({ "node": node, "incarnation": 5, "entry": 100 + node }), NodeId(1));
        }
        known.record_witness(Value::Null, NodeId(1));
        let report = |incarnation, ready| NodeReport { incarnation, ready, ..NodeReport::default() };
        known.record_report(NodeId(2), &report(5, true));
        known.record_report(NodeId(2), &report(6, false));
        assert_eq!(known.lost_writes(|_| true), [(2, 102), (3, 103)].into());
        known.record_report(NodeId(2), &report(6, true));
        assert_eq!(known.lost_writes(|_| true), [(3, 103)].into());
        assert_eq!(known.lost_writes(|node| node != NodeId(3)), [].into());
    }
}
