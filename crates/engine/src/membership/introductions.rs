//! The latest introduction of each node that this node has met, and what follows from them.
//!
//! Nodes with managed membership introduce themselves to each other, whether or not they belong to the same cluster
//! ([`crate::services::discovery`]). An introduction always describes its sender, so none is second-hand.
//!
//! Invariant: there is one entry per node number.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use quorate_raft::NodeId;
use quorate_settings::ClusterId;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::membership::rules;

/// An introduction describes its node for this long. Ready nodes repeat theirs three times as often.
pub(crate) const INTRODUCTION_TIMEOUT: Duration = Duration::from_secs(15);

/// A node's description of itself: both the request and the response of an exchange.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Introduction {
    pub(crate) number: u32,
    /// Its advertised peer address.
    pub(crate) address: String,
    /// What that address resolves to now, whatever a DNS cache says.
    pub(crate) resolved: Option<SocketAddr>,
    /// Its cluster's id, once it has one.
    pub(crate) cluster: Option<ClusterId>,
    /// Its id in that cluster.
    pub(crate) node: u64,
    /// Whether it has checked its data directory and found it empty.
    pub(crate) is_blank: bool,
    pub(crate) is_ready: bool,
    pub(crate) wanted_voters: u32,
    /// Whether it has any entry or snapshot, once it runs under its id.
    pub(crate) has_log: Option<bool>,
    /// In a response: a log index at which the requester had been removed.
    pub(crate) removed_at: Option<u64>,
}

/// The introductions that this node has received.
#[derive(Debug, Default)]
pub(crate) struct Introductions {
    latest: BTreeMap<u32, (Introduction, Instant)>,
    /// Whether the first search for other nodes is still running. No cluster may form until it ends.
    pub(crate) is_searching: bool,
    /// Whether this node has been ready since it started.
    pub(crate) has_served: bool,
}

impl Introductions {
    /// Keeps an introduction. Returns `false` if its number is invalid.
    pub(crate) fn record(&mut self, introduction: &Introduction, now: Instant) -> bool {
        let is_valid = (1..=rules::NUMBER_MAX).contains(&introduction.number);
        if is_valid {
            self.latest.insert(introduction.number, (introduction.clone(), now));
        }
        is_valid
    }

    fn current(&self, now: Instant) -> impl Iterator<Item = &Introduction> {
        self.latest.values().filter(move |(_, at)| now - *at < INTRODUCTION_TIMEOUT).map(|(node, _)| node)
    }

    /// Whether the node at `address` has introduced itself.
    pub(crate) fn has_met(&self, address: &str) -> bool {
        self.latest.values().any(|(node, _)| node.address == address)
    }

    /// Returns the nodes that belong to a cluster, or may do so because their data directory is not empty. A member
    /// counts until it reports otherwise: it may only be restarting.
    pub(crate) fn with_data(&self, now: Instant) -> Vec<NodeId> {
        let members = self.latest.values().map(|(node, _)| node).filter(|node| node.cluster.is_some());
        let undecided = self.current(now).filter(|node| node.cluster.is_none() && !node.is_blank);
        members
            .map(|node| NodeId(node.node))
            .chain(undecided.map(|node| rules::first_id(node.number)))
            .collect()
    }

    /// Returns how many voters each node of `cluster` wants.
    pub(crate) fn wanted_voters(&self, cluster: ClusterId, now: Instant) -> BTreeMap<NodeId, u32> {
        let members = self.current(now).filter(|node| node.cluster == Some(cluster));
        members.map(|node| (NodeId(node.node), node.wanted_voters)).collect()
    }

    /// Returns the number of a ready node of another cluster, if this node of `cluster` must leave the clients to it.
    ///
    /// The cluster that is ready first keeps serving. If both have become ready, for example during a network
    /// partition, the lower cluster id wins.
    pub(crate) fn rival(&self, cluster: ClusterId, now: Instant) -> Option<u32> {
        let takes_precedence = |theirs: ClusterId| theirs < cluster || (theirs > cluster && !self.has_served);
        let mut ready = self.current(now).filter(|node| node.is_ready);
        ready.find(|node| node.cluster.is_some_and(takes_precedence)).map(|node| node.number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(node: u64, cluster: u128, is_ready: bool) -> Introduction {
        let (number, cluster) = (rules::number_of(NodeId(node)), Some(ClusterId(cluster)));
        Introduction { number, node, cluster, is_ready, wanted_voters: 3, ..Introduction::default() }
    }

    #[test]
    fn a_member_has_data_until_it_reports_an_empty_disk() {
        let (mut met, now) = (Introductions::default(), Instant::now());
        met.record(&member(1004, 7, false), now);
        met.record(&Introduction { number: 5, ..Introduction::default() }, now);
        assert!(!met.record(&Introduction { number: 1000, ..Introduction::default() }, now));
        assert_eq!(met.with_data(now), [NodeId(1004), NodeId(5)]);
        let later = now + INTRODUCTION_TIMEOUT;
        assert_eq!(met.with_data(later), [NodeId(1004)]);
        met.record(&Introduction { number: 4, is_blank: true, ..Introduction::default() }, later);
        assert_eq!(met.with_data(later), []);
    }

    #[test]
    fn only_recent_members_of_the_cluster_want_voters() {
        let (mut met, now) = (Introductions::default(), Instant::now());
        met.record(&member(1002, 7, true), now);
        met.record(&member(3, 8, true), now);
        assert_eq!(met.wanted_voters(ClusterId(7), now), [(NodeId(1002), 3)].into());
        assert_eq!(met.wanted_voters(ClusterId(7), now + INTRODUCTION_TIMEOUT), BTreeMap::new());
    }

    #[test]
    fn of_two_clusters_the_first_or_else_the_lower_one_serves() {
        let now = Instant::now();
        for (theirs, is_ready, has_served, yields) in [
            (7, true, false, false),
            (6, false, false, false),
            (6, true, false, true),
            (8, true, false, true),
            (6, true, true, true),
            (8, true, true, false),
        ] {
            let mut met = Introductions { has_served, ..Introductions::default() };
            met.record(&member(2, theirs, is_ready), now);
            assert_eq!(met.rival(ClusterId(7), now), yields.then_some(2), "{theirs} {is_ready} {has_served}");
            assert_eq!(met.rival(ClusterId(7), now + INTRODUCTION_TIMEOUT), None);
        }
    }
}
