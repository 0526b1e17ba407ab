//! An idle cluster: the log does not grow, and each node still knows that it is up to date.

use std::time::{Duration, Instant};

use quorate_engine::admin::Call;
use quorate_engine::session::{Backend, ReadMode};
use quorate_engine::{Membership, Node, NodeConfig};
use quorate_resp::Value;

use crate::site::{Site, cluster, in_memory, kill_all};

const STALENESS_MAX: Duration = Duration::from_secs(3);

fn last_entry(nodes: &[Node]) -> Option<u64> {
    nodes.iter().map(|node| node.report().last_log).max()
}

#[tokio::test(flavor = "multi_thread")]
async fn local_reads_are_served_long_after_the_last_entry_but_not_without_a_quorum() {
    let (read_mode, election, staleness_max) = (ReadMode::Local, Duration::from_secs(2), STALENESS_MAX);
    let mut nodes =
        cluster("idle", |config| NodeConfig { read_mode, election, staleness_max, ..config }).await;
    nodes[0].execute(&["SET", "key", "value"]).await.expect("it is set");

    // Startup, or an election on a busy machine, adds entries. Start over if so.
    let idle = async {
        let mut still = (last_entry(&nodes), Instant::now());
        loop {
            let is_long = still.1.elapsed() > STALENESS_MAX * 3 / 2;
            let mut served = 0;
            for node in &nodes {
                served += usize::from(node.execute(&["GET", "key"]).await == Ok(Value::Bulk("value".into())));
            }
            if last_entry(&nodes) != still.0 {
                still = (last_entry(&nodes), Instant::now());
            } else if is_long && served == nodes.len() {
                return;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(50), idle).await.expect("all serve while the log is idle");

    // The leader still believes that it leads.
    let leader = nodes.iter().position(|node| node.report().leader == node.id().map(|id| id.0));
    let leader = nodes.remove(leader.expect("one leads"));
    kill_all(nodes).await;
    let refused = async {
        loop {
            match leader.execute(&["GET", "key"]).await {
                Ok(_) => tokio::time::sleep(Duration::from_millis(50)).await,
                Err(error) => return error,
            }
        }
    };
    let refused = tokio::time::timeout(Duration::from_secs(50), refused).await.expect("it notices");
    assert!(refused.to_string().starts_with("CLUSTERDOWN "), "{refused}");
    leader.kill().await;
}

/// A cluster of one.
async fn single_node(name: &str) -> Node {
    let mut config = Site::new(name).config(1);
    if let Membership::Static { peers, .. } = &mut config.membership {
        peers.retain(|number, _| *number == 1);
    }
    let (node, _) = in_memory(config, 1).await;
    node.serving().await.expect("it serves");
    node
}

#[tokio::test(flavor = "multi_thread")]
async fn eviction_continues_without_writes() {
    let node = single_node("evicting").await;
    let keys = (0..5_000).flat_map(|key| [format!("key:{key}"), "value".to_owned()]);
    let fill: Vec<String> = std::iter::once("MSET".to_owned()).chain(keys).collect();
    node.execute(&fill).await.expect("they are set");
    let limit = ["CONFIG", "SET", "maxmemory-policy", "allkeys-random", "maxmemory", "1060000"];
    node.execute(&limit).await.expect("it is set");
    let evicted = async {
        while node.report().keys > 1_000 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(50), evicted).await.expect("it does not wait for an idle tick");
    node.kill().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_has_the_time_of_its_request() {
    let node = single_node("saved").await;
    let requested = node.with_state(|state| state.clock.0) + 2_000;
    while node.time().0 < requested {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    node.admin(Call::Snapshot { node: None }).await.expect("a snapshot");
    let Ok(Value::Integer(saved)) = node.execute(&["LASTSAVE"]).await else { panic!("a time") };
    assert!(saved >= (requested - 500) / 1_000, "{saved} s is before {requested} ms");
    node.kill().await;
}
