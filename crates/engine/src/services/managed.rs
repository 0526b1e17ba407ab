//! Managed membership: the cluster follows a wanted number of voters, without an operator.
//!
//! This module has the options, and the task that changes the voters and removes surplus nodes. [`super::discovery`] finds the
//! other nodes. A removed node stops as any other; its server then quarantines the data and starts it again.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_raft::{AlignedTicker, NodeId};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::cluster::Cluster;
use crate::membership::admin::{Refusal, RefusalKind};

const RECONCILE_INTERVAL: Duration = Duration::from_millis(500);
/// A surplus node that is unreachable for this long is removed.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(10);
/// Rounds for which an obstacle must last before it is reported. Most end sooner, such as a node that is catching up.
const ROUNDS_BEFORE_REPORT: u32 = 4;

/// The options and state of managed membership.
#[derive(Debug)]
pub struct ManagedMembership {
    /// Peer addresses beyond those in [`crate::Membership`] at which a node of this cluster may run.
    pub other_addresses: Vec<String>,
    /// A peer address that leads to any one of the nodes, such as a load balancer's.
    pub seed: Option<String>,
    /// The IP address that this node's advertised peer address stands for.
    pub ip: Option<IpAddr>,
    pub(super) number: u32,
    pub(super) wanted_voters: watch::Receiver<u32>,
    /// Why the voters cannot be changed; empty if nothing prevents it.
    obstacle: Mutex<String>,
    /// By the number of each node that has reported this node's removal: a log index at which it had been removed.
    pub(super) removal_reports: Mutex<BTreeMap<u32, u64>>,
}

impl ManagedMembership {
    /// `number` is this node's. The nodes numbered 1 to `wanted_voters` vote.
    pub fn new(number: u32, wanted_voters: watch::Receiver<u32>) -> ManagedMembership {
        ManagedMembership {
            other_addresses: Vec::new(),
            seed: None,
            ip: None,
            number,
            wanted_voters,
            obstacle: Mutex::default(),
            removal_reports: Mutex::default(),
        }
    }

    pub(crate) fn wanted_voters(&self) -> u32 {
        *self.wanted_voters.borrow()
    }

    pub(crate) fn obstacle(&self) -> String {
        self.obstacle.lock().clone()
    }

    pub(crate) fn removal_reports(&self) -> BTreeMap<u32, u64> {
        self.removal_reports.lock().clone()
    }
}

/// Follows the wanted number of voters, until it is dropped.
pub(crate) async fn reconcile(managed: Arc<ManagedMembership>, cluster: Arc<Cluster>, ticker: AlignedTicker) {
    let mut ticker = ticker.every(RECONCILE_INTERVAL);
    let (mut last, mut rounds) = (None, 0_u32);
    let mut absences = Absences::default();
    loop {
        ticker.tick().await;
        let wanted = managed.wanted_voters();
        let obstacle = cluster.match_voters(wanted).await.err();
        rounds = if obstacle == last { rounds.saturating_add(1) } else { 0 };
        match &obstacle {
            None => managed.obstacle.lock().clear(),
            Some(refusal) if rounds == ROUNDS_BEFORE_REPORT => report(&managed, wanted, refusal),
            Some(_) => {}
        }
        last = obstacle;

        let overdue = absences.update(&cluster.absent_surplus(wanted), Instant::now());
        if !overdue.is_empty() {
            let nodes = Vec::from_iter(overdue.iter().map(ToString::to_string)).join(", ");
            match cluster.remove_learners(overdue).await {
                Ok(()) => tracing::info!(nodes, wanted, "removed unreachable nodes beyond voters-file"),
                Err(refusal) => tracing::debug!(%refusal, nodes, "cannot remove surplus nodes yet"),
            }
        }
    }
}

fn report(managed: &ManagedMembership, wanted: u32, refusal: &Refusal) {
    let reason = &refusal.detail;
    if refusal.kind == RefusalKind::Busy {
        tracing::info!("waiting to change the number of voters to {wanted}: {reason}");
    } else {
        tracing::warn!("cannot change the number of voters to {wanted}: {reason}");
    }
    managed.obstacle.lock().clone_from(reason);
}

/// Since when each surplus node has been unreachable.
#[derive(Debug, Default)]
struct Absences(BTreeMap<NodeId, Instant>);

impl Absences {
    /// Returns the nodes that have been absent for [`REMOVAL_TIMEOUT`] without interruption.
    fn update(&mut self, absent: &BTreeSet<NodeId>, now: Instant) -> BTreeSet<NodeId> {
        self.0.retain(|node, _| absent.contains(node));
        absent
            .iter()
            .copied()
            .filter(|node| now - *self.0.entry(*node).or_insert(now) >= REMOVAL_TIMEOUT)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_uninterrupted_absence_removes_a_node() {
        let (mut absences, start) = (Absences::default(), Instant::now());
        let (one, both) = (BTreeSet::from([NodeId(4)]), BTreeSet::from([NodeId(4), NodeId(5)]));
        assert!(absences.update(&both, start).is_empty());
        assert!(absences.update(&one, start + REMOVAL_TIMEOUT / 2).is_empty());
        assert_eq!(absences.update(&both, start + REMOVAL_TIMEOUT), one);
        assert_eq!(absences.update(&both, start + REMOVAL_TIMEOUT * 2), both);
    }
}
