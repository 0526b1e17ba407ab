//! The members' reports of full disks, and what follows from them for this node.
//!
//! A node admits only requests that free data ([`crate::requests::disk_admission`]) while its own disk is full, or no
//! quorum has space. Its log borrows the snapshot reserve only once every responsive member does so, because writes
//! through any other member would take that space. A version without these reports never does.

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::Mutex;
use quorate_raft::{FullDisk, Members, NodeId};
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use crate::requests::disk_admission::{Purpose, SpareBytes};

/// The report of a node that admits only requests that free data.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct DiskReport {
    /// Whether its own disk is full. Only then are the other fields set.
    is_full: bool,
    spare_bytes: u64,
    low_water_bytes: u64,
}

impl DiskReport {
    fn new(disk: Option<FullDisk>) -> DiskReport {
        let FullDisk { spare_bytes, low_water_bytes } = disk.unwrap_or_default();
        DiskReport { is_full: disk.is_some(), spare_bytes, low_water_bytes }
    }

    fn disk(self) -> Option<FullDisk> {
        self.is_full
            .then_some(FullDisk { spare_bytes: self.spare_bytes, low_water_bytes: self.low_water_bytes })
    }
}

/// What this node knows of the cluster now.
pub(crate) struct Observed<'a> {
    pub(crate) me: NodeId,
    pub(crate) own_disk: Option<FullDisk>,
    /// On the leader: Raft has found that no quorum has space. That is earlier than the reports.
    pub(crate) is_quorum_full: bool,
    pub(crate) members: &'a Members,
    /// The members that reply to pings, and this node.
    pub(crate) responsive: BTreeSet<NodeId>,
}

/// What this node does about full disks.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Decision {
    /// `None` admits all requests.
    pub(crate) spare: Option<SpareBytes>,
    pub(crate) allows_lending: bool,
    /// A member is short of space, so the decision may change without a new report.
    pub(crate) is_unsettled: bool,
}

/// The last report of each node.
#[derive(Default)]
pub(crate) struct FullDisks {
    own: Mutex<Option<DiskReport>>,
    peers: Mutex<BTreeMap<NodeId, DiskReport>>,
    reported: Notify,
}

impl FullDisks {
    /// Returns this node's report.
    pub(crate) fn own(&self) -> Option<DiskReport> {
        *self.own.lock()
    }

    pub(crate) fn record(&self, peer: NodeId, report: Option<DiskReport>) {
        let mut peers = self.peers.lock();
        if let Some(report) = report {
            peers.insert(peer, report);
            self.reported.notify_one();
        } else {
            peers.remove(&peer);
        }
    }

    /// Waits until a peer reports that it is short of space.
    pub(crate) async fn reported(&self) {
        self.reported.notified().await;
    }

    /// Decides, and updates this node's report.
    pub(crate) fn decide(&self, observed: &Observed<'_>) -> Decision {
        let Observed { me, own_disk, is_quorum_full, members, ref responsive } = *observed;
        let mut reports = self.peers.lock().clone();
        reports.retain(|node, _| responsive.contains(node));
        let bytes = |disk: Option<FullDisk>, purpose: Purpose| {
            disk.map_or(u64::MAX, |disk| purpose.spare_bytes(disk))
        };
        let disk_of = |node: &NodeId| if *node == me { own_disk } else { reports.get(node)?.disk() };
        // The most that a majority of these voters can write. Without a responsive majority, disks are not the cause.
        let of_majority = |voters: &BTreeSet<NodeId>, purpose| {
            let mut spare: Vec<_> =
                voters.intersection(responsive).map(|node| bytes(disk_of(node), purpose)).collect();
            spare.sort_unstable();
            spare.into_iter().nth_back(voters.len() / 2).unwrap_or(u64::MAX)
        };
        let spare = SpareBytes::from_fn(|purpose| {
            members
                .voters
                .iter()
                .map(|voters| of_majority(voters, purpose))
                .fold(bytes(own_disk, purpose), u64::min)
        });
        let restricts = is_quorum_full || spare.of(Purpose::Flush) < u64::MAX;
        *self.own.lock() = restricts.then(|| DiskReport::new(own_disk));
        Decision {
            spare: restricts.then_some(spare),
            allows_lending: restricts
                && responsive.iter().all(|node| *node == me || reports.contains_key(node)),
            is_unsettled: restricts || !reports.is_empty(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn full(spare_bytes: u64) -> Option<FullDisk> {
        Some(FullDisk { spare_bytes, low_water_bytes: 0 })
    }

    /// Returns the spare bytes of node 1 of three, and whether it lends.
    fn decide(disks: &FullDisks, own_disk: Option<FullDisk>, responsive: &[u64]) -> (Option<u64>, bool) {
        let members = Members { voters: vec![(1..=3).map(NodeId).collect()], ..Members::default() };
        let responsive = responsive.iter().copied().map(NodeId).collect();
        let observed =
            Observed { me: NodeId(1), own_disk, is_quorum_full: false, members: &members, responsive };
        let decision = disks.decide(&observed);
        assert_eq!(disks.own().is_some(), decision.spare.is_some());
        (decision.spare.map(|spare| spare.of(Purpose::Deletion)), decision.allows_lending)
    }

    #[test]
    fn a_node_with_space_restricts_its_clients_only_when_no_quorum_has_space() {
        let disks = FullDisks::default();
        disks.record(NodeId(2), Some(DiskReport::new(full(20))));
        assert_eq!(decide(&disks, None, &[1, 2, 3]), (None, false));
        assert_eq!(decide(&disks, None, &[1, 2]), (Some(20), true));
        assert_eq!(decide(&disks, None, &[1]), (None, false));
        disks.record(NodeId(3), Some(DiskReport::new(full(30))));
        assert_eq!(decide(&disks, None, &[1, 2, 3]), (Some(30), true));
        disks.record(NodeId(3), None);
        assert_eq!(decide(&disks, None, &[1, 2, 3]), (None, false));
    }

    #[test]
    fn a_full_node_lends_only_when_no_member_admits_new_data() {
        let disks = FullDisks::default();
        disks.record(NodeId(2), Some(DiskReport::new(full(20))));
        assert_eq!(decide(&disks, full(10), &[1, 2, 3]), (Some(10), false));
        disks.record(NodeId(3), Some(DiskReport::new(None)));
        assert_eq!(decide(&disks, full(10), &[1, 2, 3]), (Some(10), true));
    }
}
