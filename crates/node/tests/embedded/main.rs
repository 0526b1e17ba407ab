//! An embedded node and its in-process client.

mod cancellation;
mod client;
mod connections;
mod direct_reads;
mod locks;
mod modes;
mod server;
mod sharing;
mod site;
mod start;
mod stop;
mod subscriptions;
mod testing;
mod typed;

use std::assert_matches;
use std::io::ErrorKind;
use std::net::TcpListener;
use std::path::Path;
use std::time::Duration;

use quorate::{Components, Error, Membership, Node, NodeBuilder, NodeOptions, Phase};

/// Returns the options of a single-node cluster with a new data directory.
fn single_node(name: &str) -> NodeOptions {
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
    // Remove what an earlier run has left.
    let _ = std::fs::remove_dir_all(&dir);
    let peers = site::free_peers(1);
    let address = peers[&1].clone();
    NodeOptions::new(dir.join("node"), Membership::Static { number: 1, peers }, address)
}

/// Starts a node, and waits until it serves.
async fn serving(options: NodeOptions) -> Node {
    let node = Node::start(options, Components::real()).await.expect("a node");
    node.serving().await.expect("it serves");
    node
}

#[tokio::test]
async fn an_address_that_is_taken_is_an_error() {
    let options = single_node("taken");
    let _listener = TcpListener::bind(&options.peer_bind).expect("it was free a moment ago");
    let started = Node::start(options, Components::real()).await;
    assert!(started.is_err_and(|error| error.to_string().contains("cannot")), "an error, and no panic");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_builder_sets_options() {
    let options = single_node("builder");
    let rdb_file = options.data_dir.with_file_name("dump.rdb");
    let builder = NodeBuilder::from(options).rdb_file(Some(rdb_file.clone()));
    let node = builder.start(Components::real()).await.expect("a node");
    node.serving().await.expect("it serves");
    node.client().execute(&["SAVE"]).await.expect("it is saved");
    assert!(rdb_file.exists());
    node.stop().await;
}

#[tokio::test]
async fn the_builder_rejects_what_the_server_rejects() {
    let options = single_node("bounds");
    let builder = || NodeBuilder::from(options.clone());
    let mut unlisted = options.clone();
    unlisted.membership = Membership::Static { number: 4, peers: [(1, "127.0.0.1:1".into())].into() };
    for (builder, expected) in [
        (unlisted.into(), "peers: this node (node 4) is not in the list"),
        (builder().secret(""), "secret: the secret is too short: expected at least 16 bytes"),
        (builder().secret("fifteen letters"), "secret: the secret is too short"),
        (builder().leader_priority(101), "leader-priority: 101 is out of range: must be from 0 to 100"),
        (
            builder().heartbeat(Duration::from_millis(4)),
            "heartbeat: 4ms is out of range: must be at least 5ms",
        ),
        (builder().batch_requests_max(0), "batch-requests-max: 0 is out of range: must be at least 1"),
        (
            builder().election(Duration::from_millis(149)),
            "election: 149ms is less than three heartbeats of 50ms",
        ),
    ] {
        let error = builder.start(Components::real()).await.expect_err("an error");
        assert!(error.to_string().starts_with(&format!("invalid setting: {expected}")), "{error}");
        assert_matches!(error, Error::System { source, .. } if source.kind() == ErrorKind::InvalidInput);
    }
    assert!(!options.data_dir.exists());
}

/// An empty cluster must not take the place of one whose data is still there.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_quarantined_data_forms_no_cluster() {
    let options = single_node("aside");
    let aside = options.data_dir.join("aside-1");
    std::fs::create_dir_all(&aside).expect("a directory for the test");
    std::fs::write(aside.join("reason"), "for the test").expect("written");
    let node = Node::start(options.clone(), Components::real()).await.expect("a node");
    let mut phase = node.phase();
    let waits = |phase: &Phase| !matches!(phase, Phase::Starting(why) if !why.contains("quarantined"));
    let settled = phase.wait_for(waits).await.expect("it lives").clone();
    assert_matches!(settled, Phase::Starting(_));
    node.stop().await;

    std::fs::remove_dir_all(&aside).expect("it is there");
    let node = serving(options).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_waits_for_an_element_of_a_list() {
    let options = single_node("embedded");
    let node = serving(options).await;

    let (consumer, producer) = (node.client(), node.client());
    let nothing = consumer.blpop(&["none"], Some(Duration::ZERO)).await;
    assert_eq!(nothing, Ok(None));
    let wait = tokio::spawn(async move { consumer.blpop(&["none", "queue"], None).await });
    loop {
        let info = producer.execute(&["INFO", "quorate"]).await.expect("a text");
        if info.as_str().expect("a text").contains("quorate_waiters:1\r\n") {
            break;
        }
        tokio::task::yield_now().await;
    }
    producer.execute(&["RPUSH", "queue", "a", "b"]).await.expect("it is pushed");
    let popped = wait.await.expect("it ends").expect("an element");
    assert_eq!(popped, Some(("queue".into(), "a".into())));
    let at_once = producer.blpop(&["queue"], None).await.expect("an element");
    assert_eq!(at_once, Some(("queue".into(), "b".into())));
    producer.set("queue", "text").await.expect("it is set");
    let refused = producer.blpop(&["queue"], None).await.expect_err("it is no list");
    assert_eq!(refused.code(), Some("WRONGTYPE"));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_streamed_backup_has_the_state_at_its_start() {
    let options = single_node("streamed");
    let file = options.data_dir.with_file_name("backup");
    let node = serving(options).await;
    node.client().set("before", &vec![7_u8; 2 << 20]).await.expect("a write");
    let mut stream = node.stream_backup().await.expect("a backup");
    node.client().set("after", &vec![7_u8]).await.expect("a write");
    assert!(node.stream_backup().await.is_err(), "one at a time");

    let mut bytes = Vec::new();
    while let Some(chunk) = stream.next_chunk().await.expect("a chunk") {
        bytes.extend_from_slice(&chunk);
    }
    std::fs::write(&file, bytes).expect("written");
    let contents = quorate::backup::verify(&file, false).expect("a valid file");
    assert_eq!(contents.state.map(|counts| counts.keys), Some(1));
    assert!(node.stream_backup().await.is_ok(), "the capture is released");
    node.stop().await;
}

#[tokio::test]
async fn a_streamed_backup_outlives_its_node() {
    let node = serving(single_node("outlived")).await;
    for key in 0..32 {
        node.client().set(key.to_string(), vec![7_u8; 1 << 20]).await.expect("a write");
    }
    let mut stream = node.stream_backup().await.expect("a backup");
    node.stop().await;
    drop(node);
    while stream.next_chunk().await.expect("a chunk").is_some() {}
}
