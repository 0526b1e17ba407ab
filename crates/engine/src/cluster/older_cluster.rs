//! Keeps a node out of a cluster whose members are older than the previous release.
//!
//! Such a member cannot apply [`level::MIN`], below which this version serves no client. A node looks for one before it
//! writes anything, and again for as long as its cluster is below that level, because the member may start later.
//!
//! Invariant: an older node that strays into a cluster at that level stops no other node. It stops by itself, at the entry
//! that raised the level.

use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use quorate_machine::level;
use tokio::time::{Instant, timeout_at};

use crate::membership::admin::NodeReport;
use crate::replication::peers::{Peers, REPORT};

const RPC_TIMEOUT: Duration = Duration::from_secs(2);
/// The wait for the other peers once a current one has replied, so that a host that is down barely delays a start.
const STRAGGLER_TIMEOUT: Duration = Duration::from_millis(200);

/// A peer with which this version cannot share a cluster.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "the node at {address} runs version {version}, but this version shares a cluster only with {previous}; either \
     reinstall the old version here and upgrade all nodes to {previous} first, or stop all nodes once, including that \
     one, and start them on this version",
    previous = level::PREVIOUS_RELEASE
)]
pub(crate) struct OlderPeer {
    address: String,
    version: String,
}

/// The reports of the peers that have replied, with their addresses.
pub(crate) struct Survey(Vec<(String, NodeReport)>);

/// Queries the nodes at `addresses`.
pub(crate) async fn survey(peers: &Peers, addresses: &[String]) -> Survey {
    let query = async |address: &String| {
        let report = peers.call_address::<NodeReport>(address, REPORT, &(), RPC_TIMEOUT).await;
        Some((address.clone(), report.ok()?))
    };
    let mut queries: FuturesUnordered<_> = addresses.iter().map(query).collect();
    let (mut reports, mut deadline) = (Vec::new(), Instant::now() + RPC_TIMEOUT);
    while let Ok(Some(reply)) = timeout_at(deadline, queries.next()).await {
        if reply.as_ref().is_some_and(|(_, report)| !is_older(report)) {
            deadline = deadline.min(Instant::now() + STRAGGLER_TIMEOUT);
        }
        reports.extend(reply);
    }
    Survey(reports)
}

fn is_older(report: &NodeReport) -> bool {
    report.feature_level < level::MIN
}

impl Survey {
    /// Returns any older peer.
    pub(crate) fn older(self) -> Option<OlderPeer> {
        let (address, report) = self.0.into_iter().find(|(_, report)| is_older(report))?;
        Some(OlderPeer { address, version: report.version })
    }

    /// The same for a node that does not know its cluster's level: a peer is a stray if others serve and it does not.
    pub(crate) fn older_unless_stray(mut self) -> Option<OlderPeer> {
        let is_serving = self.0.iter().any(|(_, report)| report.ready);
        self.0.retain(|(_, report)| report.ready == is_serving);
        self.older()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_older_peer_counts_unless_the_cluster_serves_without_it() {
        let (older, current) = (level::MIN - 1, level::MIN);
        for (peers, expected) in [
            (&[][..], None),
            (&[(current, true), (current, false)], None),
            (&[(older, true), (older, true)], Some("0")),
            (&[(current, true), (older, true)], Some("1")),
            (&[(current, false), (older, false)], Some("1")),
            (&[(older, false), (older, true)], Some("1")),
            (&[(current, true), (older, false)], None),
        ] {
            let reports = peers.iter().enumerate().map(|(address, &(feature_level, ready))| {
                (address.to_string(), NodeReport { feature_level, ready, ..NodeReport::default() })
            });
            assert_eq!(
                Survey(reports.collect()).older_unless_stray().map(|peer| peer.address).as_deref(),
                expected,
                "{peers:?}"
            );
        }
    }
}
