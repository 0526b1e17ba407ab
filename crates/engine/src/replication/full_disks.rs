//! The members' reports of full disks, and what follows from them for this node.
//!
//! A node admits only requests that free data ([`crate::requests::disk_admission`]) while its own disk is full, or no
//! quorum has space. Its log borrows the snapshot reserve only once every responsive member does so, because writes
//! through any other member would take that space. A version without these reports never does.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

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
    /// By how much more its log has grown than its data has shrunk, since its disk is full.
    futile_bytes: u64,
}

impl DiskReport {
    fn new(disk: Option<FullDisk>, futile_bytes: u64) -> DiskReport {
        let FullDisk { spare_bytes, low_water_bytes } = disk.unwrap_or_default();
        DiskReport { is_full: disk.is_some(), spare_bytes, low_water_bytes, futile_bytes }
    }

    fn bytes_for(self, purpose: Purpose) -> u64 {
        let disk = FullDisk { spare_bytes: self.spare_bytes, low_water_bytes: self.low_water_bytes };
        if self.is_full { purpose.spare_bytes(disk, self.futile_bytes) } else { u64::MAX }
    }
}

/// What this node knows of the cluster now.
pub(crate) struct Observed<'a> {
    pub(crate) me: NodeId,
    pub(crate) own_disk: Option<FullDisk>,
    /// The size of this node's log plus that of the data. A deletion lowers it if it frees more than it logs.
    pub(crate) stored_bytes: u64,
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
    /// The least [`Observed::stored_bytes`] since this node's disk is full.
    least_stored_bytes: Mutex<Option<u64>>,
    /// Whether this node admits only requests that free data.
    restricts: AtomicBool,
    reported: Notify,
}

impl FullDisks {
    /// Returns this node's report.
    pub(crate) fn own(&self) -> Option<DiskReport> {
        *self.own.lock()
    }

    /// Returns whether this node admits only requests that free data. Cheap enough for every write.
    pub(crate) fn restricts(&self) -> bool {
        self.restricts.load(Relaxed)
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
        let Observed { me, own_disk, stored_bytes, is_quorum_full, members, ref responsive } = *observed;
        let mut reports = self.peers.lock().clone();
        reports.retain(|node, _| responsive.contains(node));
        let mut least = self.least_stored_bytes.lock();
        *least = own_disk.map(|_| least.unwrap_or(u64::MAX).min(stored_bytes));
        let own = DiskReport::new(own_disk, least.map_or(0, |least| stored_bytes - least));
        let report_of =
            |node: &NodeId| if *node == me { own } else { reports.get(node).copied().unwrap_or_default() };
        // The most that a majority of these voters can write. Without a responsive majority, disks are not the cause.
        let of_majority = |voters: &BTreeSet<NodeId>, purpose| {
            let mut spare: Vec<_> =
                voters.intersection(responsive).map(|node| report_of(node).bytes_for(purpose)).collect();
            spare.sort_unstable();
            spare.into_iter().nth_back(voters.len() / 2).unwrap_or(u64::MAX)
        };
        let spare = SpareBytes::from_fn(|purpose| {
            members
                .voters
                .iter()
                .map(|voters| of_majority(voters, purpose))
                .fold(own.bytes_for(purpose), u64::min)
        });
        let restricts = is_quorum_full || spare.of(Purpose::Flush) < u64::MAX;
        *self.own.lock() = restricts.then_some(own);
        self.restricts.store(restricts, Relaxed);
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
        let observed = Observed {
            me: NodeId(1),
            own_disk,
            stored_bytes: 0,
            is_quorum_full: false,
            members: &members,
            responsive,
        };
        let decision = disks.decide(&observed);
        assert_eq!(disks.own().is_some(), decision.spare.is_some());
        (decision.spare.map(|spare| spare.of(Purpose::Change)), decision.allows_lending)
    }

    #[test]
    fn a_node_with_space_restricts_its_clients_only_when_no_quorum_has_space() {
        let disks = FullDisks::default();
        disks.record(NodeId(2), Some(DiskReport::new(full(20), 0)));
        assert_eq!(decide(&disks, None, &[1, 2, 3]), (None, false));
        assert_eq!(decide(&disks, None, &[1, 2]), (Some(20), true));
        assert_eq!(decide(&disks, None, &[1]), (None, false));
        disks.record(NodeId(3), Some(DiskReport::new(full(30), 0)));
        assert_eq!(decide(&disks, None, &[1, 2, 3]), (Some(30), true));
        disks.record(NodeId(3), None);
        assert_eq!(decide(&disks, None, &[1, 2, 3]), (None, false));
    }

    #[test]
    fn a_full_node_lends_only_when_no_member_admits_new_data() {
        let disks = FullDisks::default();
        disks.record(NodeId(2), Some(DiskReport::new(full(20), 0)));
        assert_eq!(decide(&disks, full(10), &[1, 2, 3]), (Some(10), false));
        disks.record(NodeId(3), Some(DiskReport::new(None, 0)));
        assert_eq!(decide(&disks, full(10), &[1, 2, 3]), (Some(10), true));
    }

    #[test]
    fn changes_that_free_nothing_get_half_of_the_space() {
        let (disks, me) = (FullDisks::default(), NodeId(1));
        let members = Members { voters: vec![[me].into()], ..Members::default() };
        let spare = |own_disk, stored_bytes| {
            let (members, responsive) = (&members, [me].into());
            let observed =
                Observed { me, own_disk, stored_bytes, is_quorum_full: false, members, responsive };
            let spare = disks.decide(&observed).spare?;
            Some([Purpose::Change, Purpose::Limit].map(|purpose| spare.of(purpose)))
        };
        assert_eq!(spare(full(100), 1000), Some([100, 100]));
        assert_eq!(spare(full(50), 1050), Some([0, 50]));
        assert_eq!(spare(full(40), 900), Some([40, 40]), "deletions have freed more than the log has taken");
        assert_eq!(spare(full(10), 900), Some([10, 10]), "other files have taken the space");
        assert_eq!(spare(None, 2000), None);
        assert_eq!(spare(full(100), 3000), Some([100, 100]));
    }
}
