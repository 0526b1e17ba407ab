//! Tests of what only the engine's node shows. `tests/` has those of the public API.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_engine::{NodeConfig, level};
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

#[tokio::test]
async fn locks_exclude_each_other_through_an_upgrade() {
    let (dir, ports) = (TempDir::new().unwrap(), quorate_testkit::process::free_ports(3));
    let peers = BTreeMap::from_iter((1..).zip(ports.iter().map(ToString::to_string)));
    let start = async |number: u32, feature_level| {
        let membership = Membership::Static { number, peers: peers.clone() };
        let builder = NodeBuilder::new(dir.path().join(number.to_string()), membership, &peers[&number]);
        let config = builder.segment_bytes(1 << 20).into_config(Components::real()).unwrap();
        Node::start_with(NodeConfig { feature_level, ..config }).await.unwrap()
    };
    let nodes = [start(1, level::LEVEL).await, start(2, level::LEVEL).await, start(3, level::MIN).await];
    for node in &nodes {
        node.serving().await.unwrap();
    }
    let client = nodes[0].client();
    let kept = client.lock("kept", 10 * TIMEOUT).await.unwrap();
    // An application of the previous release holds this one.
    let () =
        client.call(("HSETEX", "quorate:locks", "EX", 3600, "FIELDS", 1, "lock:old", "id")).await.unwrap();
    assert_eq!(client.call(("HEXISTS", "quorate:locks", "lock:kept")).await, Ok(true));

    let (holders, token, rounds_at_level) = (Cell::new(0), Cell::new(kept.token()), Cell::new(0));
    let contenders = join_all(nodes[..2].iter().cycle().take(4).map(async |node| {
        while rounds_at_level.get() < 20 {
            // Without a queue, so that attempts are on their way when the locks move.
            let Some(lock) = node.client().try_lock("job", TIMEOUT).await.unwrap() else { continue };
            assert!(holders.replace(1) == 0 && token.replace(lock.token()) < lock.token());
            let (has_hash,): (bool,) = lock.atomic([("EXISTS", "quorate:locks")]).await.unwrap();
            rounds_at_level.update(|rounds| rounds + u32::from(!has_hash));
            holders.set(0);
            lock.unlock().await.unwrap();
        }
    }));
    let upgrade = async {
        nodes[2].stop().await;
        start(3, level::LEVEL).await
    };
    let (_, upgraded) =
        tokio::time::timeout(TIMEOUT, async { tokio::join!(contenders, upgrade) }).await.unwrap();

    let () = client.call("FLUSHALL").await.unwrap();
    for name in ["kept", "old"] {
        assert!(client.try_lock(name, TIMEOUT).await.unwrap().is_none(), "{name}");
    }
    assert_eq!(kept.atomic([("INCR", "n")]).await, Ok((1,)));
    assert_eq!(kept.unlock().await, Ok(()));
    join_all(nodes.iter().chain([&upgraded]).map(Node::stop)).await;
}

#[tokio::test]
async fn a_stored_lock_has_left_its_hash_when_an_upgraded_node_serves() {
    let dir = TempDir::new().unwrap();
    let membership = Membership::Static { number: 1, peers: [(1, ANY_PORT.to_owned())].into() };
    let builder = NodeBuilder::new(dir.path(), membership, ANY_PORT).segment_bytes(1 << 20);
    let config = builder.into_config(Components::real()).unwrap();
    let old = Node::start_with(NodeConfig { feature_level: level::MIN, ..config }).await.unwrap();
    old.serving().await.unwrap();
    let held = old.client().lock("job", 10 * TIMEOUT).await.unwrap();
    old.stop().await;

    let client = Node::open(dir.path()).await.unwrap().client();
    assert_eq!(client.atomic((("DBSIZE",), ("FLUSHALL",))).await, Ok((0, ())));
    assert!(client.try_lock("job", TIMEOUT).await.unwrap().is_none());
    assert!(client.lock("other", TIMEOUT).await.unwrap().token() > held.token());
}
