//! Tests of what only the engine's node shows. `tests/` has those of the public API.

use std::sync::Arc;
use std::time::Duration;

use tempfile::TempDir;

use crate::{Components, Membership, Node, NodeBuilder, ReadMode};

const TIMEOUT: Duration = Duration::from_secs(60);
const ANY_PORT: &str = "127.0.0.1:0";

/// Starts a single node, and waits until it serves.
async fn serving(configure: impl FnOnce(NodeBuilder) -> NodeBuilder) -> (Node, TempDir) {
    let dir = TempDir::new().unwrap();
    let membership = Membership::Static { number: 1, peers: [(1, ANY_PORT.to_owned())].into() };
    let builder = NodeBuilder::new(dir.path(), membership, ANY_PORT).segment_bytes(1 << 20);
    let node = configure(builder).start(Components::real()).await.unwrap();
    node.serving().await.unwrap();
    (node, dir)
}

#[tokio::test]
async fn the_builder_sets_engine_settings() {
    let (node, _dir) = serving(|builder| builder.leader_priority(100)).await;
    assert_eq!(Vec::from_iter(node.engine.leader_priorities().into_values()), [100]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_reads_by_lease_only_if_that_is_the_nodes_read_mode() {
    for (read_mode, expected) in [(ReadMode::default(), 0), (ReadMode::Lease, 1)] {
        let (node, _dir) = serving(|builder| builder.read_mode(read_mode)).await;
        let lease_reads = || {
            let metrics = node.engine.metrics();
            metrics.lease_reads_local + metrics.lease_reads_fallback
        };
        let client = node.client();
        client.set("key", "value").await.unwrap();
        let before = lease_reads();
        assert_eq!(client.get("key").await, Ok(Some("value".into())));
        assert_eq!(lease_reads() - before, expected, "{read_mode:?}");
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn reads_on_many_threads_are_all_counted_and_see_their_clients_writes() {
    let (node, _dir) = serving(|builder| builder.read_mode(ReadMode::Lease)).await;
    let shared = Arc::new(node.client());
    let tasks = Vec::from_iter((0..6).map(|task| {
        let client = if task % 2 == 0 { shared.clone() } else { node.client().into() };
        tokio::spawn(async move {
            for round in 0..10 {
                let (key, value) = (format!("key:{task}"), round.to_string());
                client.set(&key, &value).await.unwrap();
                for _ in 0..200 {
                    assert_eq!(client.get(&key).await, Ok(Some(value.clone().into())));
                }
            }
        })
    }));
    for task in tasks {
        task.await.unwrap();
    }
    let info = shared.execute(&["INFO", "stats", "commandstats"]).await.unwrap();
    let info = info.as_str().unwrap();
    assert!(info.contains("keyspace_hits:12000\r") && info.contains("cmdstat_get:calls=12000,"), "{info}");
    assert_eq!(node.engine.metrics().latency.commands["read"].counts.iter().sum::<u64>(), 12_000);
    node.stop().await;
}

/// Uses every kind of client, and stops the node. Returns a connection, which must not keep the data.
async fn use_and_stop(node: &Node) -> crate::Connection {
    node.serving().await.unwrap();
    let (client, connection) = (node.client(), node.connect());
    let _subscription = client.subscribe(&["news"]).await.unwrap();
    let _lock = client.lock(node.peer_addr().to_string(), TIMEOUT).await.unwrap();
    let (popped, ()) = tokio::join!(client.blpop(&["empty"], None), node.stop());
    assert!(popped.is_err());
    connection
}

#[tokio::test]
async fn a_stopped_node_frees_its_data() {
    let dir = TempDir::new().unwrap();
    let ports = ["peer", "resp", "admin", "probe", "sentinel"]
        .map(|port| format!("{port}-bind = '{ANY_PORT}'\n"))
        .concat();
    let (data, archive) = (dir.path().join("server"), dir.path().join("archive"));
    let settings = format!(
        "{ports}node = 1\npeers = '1={ANY_PORT}'\ndata-dir = {data:?}\narchive = {archive:?}\n\
         segment-bytes = '1mb'\ncluster-enabled = true"
    );
    let cluster = crate::testing::cluster(3).await;
    let nodes = [
        Node::open(dir.path().join("single")).await.unwrap(),
        crate::serve(&settings).await.unwrap().node().clone(),
        cluster.nodes()[0].clone(),
        cluster.nodes()[1].clone(),
    ];
    let mut stopped = Vec::new();
    for node in nodes {
        stopped.push((node.engine.data_liveness(), use_and_stop(&node).await));
    }
    drop(cluster);
    for (position, (data, _connection)) in stopped.iter().enumerate() {
        let freed = async {
            while data.strong_count() > 0 {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        assert!(tokio::time::timeout(TIMEOUT, freed).await.is_ok(), "the node at {position} keeps its data");
    }
}
