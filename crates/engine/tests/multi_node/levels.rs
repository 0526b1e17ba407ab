//! Mixed versions: the oldest member determines the feature level.

use std::time::Duration;

use quorate_engine::admin::Call;
use quorate_engine::{Node, Phase, level};

use crate::site::{Site, all_serving, in_memory, stop_all};

/// How many entries are written while the level must not change, slowly enough for the leader to check its members
/// several times. An idle cluster writes only one per minute.
const ENTRIES: u64 = 16;
/// The last level that reports Redis 7.2.
const OLD_LEVEL: u32 = 4;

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

/// Checks the reported version of Redis, and that its features are available exactly with it.
async fn check_redis_version(node: &Node, is_7_4: bool) {
    let info = node.execute(&["INFO", "server"]).await.expect("a reply");
    let version = if is_7_4 { "redis_version:7.4.0" } else { "redis_version:7.2.4" };
    assert!(info.as_str().is_some_and(|info| info.contains(version)), "{info:?}");
    assert_eq!(node.execute(&["CLIENT", "KILL", "MAXAGE", "3600"]).await.is_ok(), is_7_4);
    assert_eq!(node.execute(&["CONFIG", "SET", "databases", "32"]).await.is_ok(), is_7_4);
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
    check_redis_version(&one, false).await;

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
    check_redis_version(&one, true).await;
    // From the snapshot and from the log, the level is the same.
    one.admin(Call::Snapshot { node: None }).await.expect("snapshots of all nodes");
    new.stop().await;
    let again = start(&site, 3, level::LEVEL).await;
    again.serving().await.expect("it serves");
    assert_eq!(levels(&[&again]).await, [level::LEVEL]);
    again.stop().await;

    // The older version refuses to start on data that it cannot apply.
    let older = start(&site, 3, OLD_LEVEL).await;
    let mut phase = older.phase();
    let failed =
        phase.wait_for(|phase| matches!(phase, Phase::Failed(_))).await.expect("the node fails").clone();
    let Phase::Failed(error) = failed else { unreachable!("waited for") };
    let wanted = format!("the cluster has feature level {}", level::LEVEL);
    assert!(error.to_string().contains(&wanted), "{error}");
    stop_all([one, two, older]).await;
}
