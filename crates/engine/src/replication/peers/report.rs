//! The report that nodes fetch from each other once a second, and the readiness that follows from it.

use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::membership::admin::NodeReport;
use crate::replication::full_disks::DiskReport;
use crate::replication::out::PeerState;

/// A node's report to its peers: the public report, and further fields that older versions neither send nor read.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct PeerReport {
    #[serde(flatten)]
    pub(crate) node: NodeReport,
    #[serde(default)]
    pub(crate) leader_priority: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) disk: Option<DiskReport>,
    /// How many voters do not reply to its pings.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(crate) unreachable_voters: usize,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) snapshot_ticket: Option<u64>,
    /// Whether apply is paused at its memory limit, or it is out. It should then not lead.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_paused: bool,
    /// See [`PeerState::Unsteady`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_unsteady: bool,
    /// See [`PeerState::Leaderless`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_leaderless: bool,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) site: String,
    /// From a leader with a quorum: the age of each copy that is behind, as pairs of node id and milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) copy_ages_ms: Option<Vec<(u64, u64)>>,
}

/// The readiness in a node's last report.
#[derive(Debug, Clone, Copy)]
pub(super) struct Readiness {
    /// False while it is starting, draining or partitioned.
    pub(super) takes_clients: bool,
    pub(super) state: PeerState,
    pub(super) received: Instant,
}

impl Readiness {
    pub(super) fn of(report: &PeerReport, received: Instant) -> Readiness {
        let takes_clients = report.node.ready && !report.node.draining;
        let state = match (takes_clients, report.is_unsteady) {
            _ if report.is_leaderless => PeerState::Leaderless,
            (true, false) => PeerState::Ready,
            (true, true) => PeerState::Unsteady,
            (false, _) => PeerState::Unavailable,
        };
        Readiness { takes_clients, state, received }
    }
}

fn is_zero(count: &usize) -> bool {
    *count == 0
}
