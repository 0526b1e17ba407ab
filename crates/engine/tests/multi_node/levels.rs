//! Mixed versions: the oldest member determines the feature level, and no node serves below `level::MIN`.

use std::time::Duration;

use quorate_engine::admin::Call;
use quorate_engine::{Node, Phase, level};

use crate::site::{Site, all_serving, in_memory, stop_all};

/// How many entries are written while the level must not change, slowly enough for the leader to check its members
/// several times. An idle cluster writes only one per minute.
const ENTRIES: u64 = 16;
const OLD_LEVEL: u32 = level::MIN;
const TOO_OLD_LEVEL: u32 = level::MIN - 1;

async fn start(site: &Site, number: u32, feature_level: u32) -> Node {
    let mut config = site.config(number);
    config.feature_level = feature_level;
    // Slower than in production: tests share a small machine.
    config.heartbeat = Duration::from_millis(100);
    config.election = Duration::from_millis(1500);
    Node::start(config).await.expect("a node")
}

async fn write_slowly(node: &Node) {
    node.execute(&["SET", "key", "value"]).await.expect("it is set");
    tokio::time::sleep(Duration::from_millis(250)).await;
}

async fn levels(nodes: &[&Node]) -> Vec<u32> {
    let mut levels = Vec::new();
    for node in nodes {
        levels.push(node.status().await.feature_level);
    }
    levels
}

async fn failure_of(node: &Node) -> String {
    let mut phase = node.phase();
    let failed =
        phase.wait_for(|phase| matches!(phase, Phase::Failed(_))).await.expect("the node fails").clone();
    let Phase::Failed(error) = failed else { unreachable!("waited for") };
    error.to_string()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_cluster_has_its_level_before_it_serves() {
    let site = Site::new("first-level");
    let mut nodes = Vec::new();
    for number in 1..=3 {
        nodes.push(in_memory(site.config(number), number).await.0);
    }
    for node in &nodes {
        node.serving().await.expect("it serves");
        assert_eq!(levels(&[node]).await, [level::LEVEL]);
    }
    stop_all(nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_oldest_version_holds_the_level_back_until_it_is_upgraded() {
    let site = Site::new("levels");
    let (one, two) = (start(&site, 1, level::LEVEL).await, start(&site, 2, level::LEVEL).await);
    let old = start(&site, 3, OLD_LEVEL).await;
    all_serving([&one, &two, &old]).await;
    let from = one.report().applied;
    while [&one, &two, &old].iter().any(|node| node.report().applied < from + ENTRIES) {
        write_slowly(&one).await;
    }
    assert_eq!(levels(&[&one, &two, &old]).await, [OLD_LEVEL; 3]);

    // A member that is unreachable holds it back as well.
    old.stop().await;
    let from = one.report().applied;
    while one.report().applied < from + ENTRIES {
        write_slowly(&one).await;
    }
    assert_eq!(levels(&[&one, &two]).await, [OLD_LEVEL; 2]);

    let new = start(&site, 3, level::LEVEL).await;
    while levels(&[&one, &two, &new]).await != [level::LEVEL; 3] {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    // From the snapshot and from the log, the level is the same.
    one.admin(Call::Snapshot { node: None }).await.expect("snapshots of all nodes");
    new.stop().await;
    let again = start(&site, 3, level::LEVEL).await;
    again.serving().await.expect("it serves");
    assert_eq!(levels(&[&again]).await, [level::LEVEL]);
    again.stop().await;

    // The older version refuses to start on data that it cannot apply.
    let older = start(&site, 3, OLD_LEVEL).await;
    let error = failure_of(&older).await;
    let wanted = format!("the cluster has feature level {}", level::LEVEL);
    assert!(error.contains(&wanted), "{error}");
    stop_all([one, two, older]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_stops_before_it_creates_its_directory_beside_an_older_one() {
    let site = Site::new("older-peer");
    let old = start(&site, 1, TOO_OLD_LEVEL).await;
    let new = start(&site, 2, level::LEVEL).await;
    let error = failure_of(&new).await;
    assert!(error.contains(level::PREVIOUS_RELEASE) && error.contains("stop all nodes once"), "{error}");
    assert!(!site.config(2).data_dir.exists());
    stop_all([old, new]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_has_started_first_does_not_raise_the_level_beyond_older_ones() {
    let site = Site::new("older-later");
    let new = start(&site, 1, level::LEVEL).await;
    while !site.config(1).data_dir.exists() {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let old = tokio::join!(start(&site, 2, TOO_OLD_LEVEL), start(&site, 3, TOO_OLD_LEVEL));
    let error = failure_of(&new).await;
    assert!(error.contains("stop all nodes once"), "{error}");
    assert_eq!(levels(&[&old.0, &old.1]).await, [0, 0]);
    stop_all([new, old.0, old.1]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stray_older_node_does_not_keep_a_cluster_from_starting() {
    let site = Site::new("stray");
    let mut nodes = Vec::new();
    for number in 1..=3 {
        nodes.push(start(&site, number, level::LEVEL).await);
    }
    all_serving(&nodes).await;
    stop_all(nodes).await;
    std::fs::remove_dir_all(site.config(3).data_dir).expect("it is deleted");
    let stray = start(&site, 3, TOO_OLD_LEVEL).await;
    let (one, two) = (start(&site, 1, level::LEVEL).await, start(&site, 2, level::LEVEL).await);
    all_serving([&one, &two]).await;
    one.execute(&["SET", "key", "value"]).await.expect("it is set");
    stop_all([one, two, stray]).await;
}
