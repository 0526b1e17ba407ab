//! Automatic snapshots of several nodes.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_engine::NodeConfig;
use quorate_engine::session::Backend;

use crate::site::{cluster, kill_all};

const TIMEOUT: Duration = Duration::from_secs(120);

#[tokio::test(flavor = "multi_thread")]
async fn nodes_whose_snapshots_are_due_together_take_them_one_after_the_other() {
    let nodes =
        cluster("snapshot-turns", |config| NodeConfig { snapshot_log_bytes: 1 << 20, ..config }).await;
    // How many nodes have a snapshot, at each moment.
    let mut counts = BTreeSet::new();
    let observing = async {
        // A stalled host can make reports stale, and the nodes then rightly stop waiting. So it gets more rounds.
        while counts.len() < 4 {
            let written = || nodes.iter().map(|node| node.facts().snapshots);
            let before: Vec<u64> = written().collect();
            counts.clear();
            nodes[0].execute(&["SET", "large", &"x".repeat(1200 << 10)]).await.expect("it is set");
            nodes[0].execute(&["DEL", "large"]).await.expect("it is deleted");
            let mut ticks = tokio::time::interval(Duration::from_millis(400));
            while !counts.contains(&3) {
                ticks.tick().await;
                counts.insert(written().zip(&before).filter(|(now, before)| now > before).count());
            }
        }
    };
    tokio::time::timeout(TIMEOUT, observing).await.expect("the nodes take their snapshots at three times");
    kill_all(nodes).await;
}
