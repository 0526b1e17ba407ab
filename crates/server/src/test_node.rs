//! A cluster of one node in the test's own process, for tests of the background services and the admin API.

use std::path::Path;

use quorate_engine::{Membership, Node, NodeConfig};

/// Starts the node, and waits until it serves.
pub(crate) async fn start(data_dir: &Path) -> Node {
    let peers = [(1, "127.0.0.1:1".to_owned())].into();
    let config = NodeConfig::new(data_dir, Membership::Static { number: 1, peers }, "127.0.0.1:0");
    let node = Node::start(config).await.expect("the node starts");
    node.serving().await.expect("the node serves");
    node
}
