//! A stopped node frees everything. This test has a process of its own, because it counts threads and descriptors.

use std::fs;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate::{Components, Membership, Node, NodeBuilder};
use tempfile::TempDir;

const TIMEOUT: Duration = Duration::from_secs(60);

fn descriptors() -> usize {
    fs::read_dir("/proc/self/fd").unwrap().count()
}

/// Returns the names of this process's threads. sled keeps one pool for all of its databases.
fn threads() -> Vec<String> {
    let tasks = fs::read_dir("/proc/self/task").unwrap();
    let names = tasks.filter_map(|task| fs::read_to_string(task.ok()?.path().join("comm")).ok());
    names.filter(|name| !name.starts_with("sled-io")).collect()
}

/// Makes the node's state, which has the data, keep a clone of `marker`.
fn mark_state(node: &Node, marker: &Arc<()>) {
    let marker = marker.clone();
    node.observe_batches(move |_, _, _| drop(marker.clone()));
}

async fn use_and_stop(node: Node, marker: &Arc<()>) -> i64 {
    mark_state(&node, marker);
    node.serving().await.unwrap();
    let client = node.client();
    let starts = client.incr("starts", 1).await.unwrap();
    let _subscription = client.subscribe(&["news"]).await.unwrap();
    let _lock = client.lock(starts.to_string(), TIMEOUT).await.unwrap();
    let (popped, ()) = tokio::join!(client.blpop(&["empty"], None), node.stop());
    assert!(popped.is_err());
    starts
}

#[tokio::test]
async fn a_hundred_starts_and_stops_leave_no_thread_descriptor_or_data() {
    let (dir, marker) = (TempDir::new().unwrap(), Arc::new(()));
    let before = (threads(), descriptors(), 1);
    for start in 1..=100 {
        let node = Node::open(dir.path().join("single")).await.unwrap();
        assert_eq!(use_and_stop(node, &marker).await, start);
    }

    // Members of a cluster also have connections.
    let sockets = [(); 3].map(|()| std::net::TcpListener::bind("127.0.0.1:0").unwrap());
    let addresses = sockets.map(|socket| socket.local_addr().unwrap().to_string());
    let mut nodes = Vec::new();
    for (number, address) in (1..).zip(&addresses) {
        let membership = Membership::Static { number, peers: (1..).zip(addresses.clone()).collect() };
        let builder = NodeBuilder::new(dir.path().join(number.to_string()), membership, address);
        nodes.push(builder.segment_bytes(1 << 20).start(Components::real()).await.unwrap());
    }
    use_and_stop(nodes.remove(0), &marker).await;
    use_and_stop(nodes.remove(0), &marker).await;
    mark_state(&nodes[0], &marker);
    nodes.remove(0).stop().await;

    let deadline = Instant::now() + TIMEOUT;
    let now = || (threads(), descriptors(), Arc::strong_count(&marker));
    while now() != before && Instant::now() < deadline {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert_eq!(now(), before);
}
