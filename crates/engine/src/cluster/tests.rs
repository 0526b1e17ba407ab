//! Starts whole nodes on simulated disks, for the unit tests of all layers.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_storage::disk::sim::SimDisk;
use quorate_testkit::process::free_ports;

use crate::clock::WallClock;
use crate::{Membership, Node, NodeConfig};

/// Returns a free loopback address for each of the nodes 1 to `count`.
pub(crate) fn free_addresses(count: u32) -> BTreeMap<u32, String> {
    (1..).zip(free_ports(count as usize).iter().map(ToString::to_string)).collect()
}

fn config(membership: Membership, address: &str) -> NodeConfig {
    NodeConfig { disk: Some(Arc::new(SimDisk::new(1))), ..NodeConfig::new("", membership, address) }
}

pub(crate) async fn start(membership: Membership, address: &str) -> Node {
    Node::start(config(membership, address)).await.expect("a node")
}

/// Starts a cluster of one, and waits until it serves.
pub(crate) async fn single_node(clock: impl WallClock) -> Node {
    let peers = free_addresses(1);
    let config = config(Membership::Static { number: 1, peers: peers.clone() }, &peers[&1]);
    let node = Node::start(NodeConfig { clock: Arc::new(clock), ..config }).await.expect("a node");
    node.serving().await.expect("it serves");
    node
}
