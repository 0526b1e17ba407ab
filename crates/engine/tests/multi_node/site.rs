//! Addresses and data directories for a cluster of three nodes.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_engine::{Membership, Node, NodeConfig};
use quorate_storage::disk::sim::SimDisk;
use quorate_testkit::process::free_ports;

pub(crate) struct Site {
    dir: PathBuf,
    peers: BTreeMap<u32, String>,
}

impl Site {
    /// Starts with an empty directory, which nodes keep across restarts.
    pub(crate) fn new(name: &str) -> Site {
        let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
        // Remove what an earlier run has left.
        let _ = std::fs::remove_dir_all(&dir);
        Site { dir, peers: (1..).zip(free_ports(3).iter().map(ToString::to_string)).collect() }
    }

    /// The configuration of one node, small enough for a test.
    pub(crate) fn config(&self, number: u32) -> NodeConfig {
        let membership = Membership::Static { number, peers: self.peers.clone() };
        let dir = self.dir.join(number.to_string());
        let mut config = NodeConfig::new(dir, membership, self.peers[&number].clone());
        config.segment_bytes = 1 << 20;
        config
    }
}

/// Starts a node on a disk in memory.
pub(crate) async fn in_memory(config: NodeConfig, seed: u32) -> (Node, SimDisk) {
    let disk = SimDisk::new(seed.into());
    let config = NodeConfig { disk: Some(Arc::new(disk.clone())), ..config };
    (Node::start(config).await.expect("a node"), disk)
}

/// Starts three nodes on disks in memory, and waits until they serve.
pub(crate) async fn cluster(name: &str, configure: impl Fn(NodeConfig) -> NodeConfig) -> Vec<Node> {
    let (site, mut nodes) = (Site::new(name), Vec::new());
    for number in 1..=3 {
        nodes.push(in_memory(configure(site.config(number)), number).await.0);
    }
    all_serving(&nodes).await;
    nodes
}

pub(crate) async fn all_serving(nodes: impl IntoIterator<Item = &Node>) {
    for node in nodes {
        node.serving().await.expect("it serves");
    }
}

pub(crate) async fn kill_all(nodes: impl IntoIterator<Item = Node>) {
    for node in nodes {
        node.kill().await;
    }
}

pub(crate) async fn stop_all(nodes: impl IntoIterator<Item = Node>) {
    for node in nodes {
        node.stop().await;
    }
}
