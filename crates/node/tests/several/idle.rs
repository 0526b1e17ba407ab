//! A cluster in which nothing is written: its log stands still, and each node still knows that it is up to date.

use std::time::{Duration, Instant};

use quorate::session::ReadMode;
use quorate::{Node, NodeOptions};

use crate::site::{Site, in_memory};

const STALENESS_MAX: Duration = Duration::from_secs(3);

fn last_entry(nodes: &[Node]) -> Option<u64> {
    nodes.iter().map(|node| node.report().last_log).max()
}

#[tokio::test(flavor = "multi_thread")]
async fn local_reads_are_answered_long_after_the_last_entry_but_not_without_a_quorum() {
    let site = Site::new("idle");
    let mut nodes = Vec::new();
    for number in 1..=3 {
        let (read_mode, election) = (ReadMode::Local, Duration::from_secs(2));
        let options =
            NodeOptions { read_mode, election, staleness_max: STALENESS_MAX, ..site.options(number) };
        nodes.push(in_memory(options, number).await.0);
    }
    for node in &nodes {
        node.serving().await.expect("it serves");
    }
    nodes[0].client().set("key", "value").await.expect("it is set");

    // A start, or an election on a busy machine, makes entries: then it begins anew.
    let idle = async {
        let mut still = (last_entry(&nodes), Instant::now());
        loop {
            let is_long = still.1.elapsed() > STALENESS_MAX * 3 / 2;
            let mut answered = 0;
            for node in &nodes {
                answered += usize::from(node.client().get("key").await == Ok(Some("value".into())));
            }
            if last_entry(&nodes) != still.0 {
                still = (last_entry(&nodes), Instant::now());
            } else if is_long && answered == nodes.len() {
                return;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(50), idle).await.expect("all answer while the log stands still");

    // It goes on believing that it leads.
    let leader = nodes.iter().position(|node| node.report().leader == node.id().map(|id| id.0));
    let leader = nodes.remove(leader.expect("one leads"));
    for node in nodes {
        node.kill().await;
    }
    let refused = async {
        loop {
            match leader.client().get("key").await {
                Ok(_) => tokio::time::sleep(Duration::from_millis(50)).await,
                Err(error) => return error,
            }
        }
    };
    let refused = tokio::time::timeout(Duration::from_secs(50), refused).await.expect("it notices");
    assert_eq!(refused.code(), Some("CLUSTERDOWN"));
    leader.kill().await;
}
