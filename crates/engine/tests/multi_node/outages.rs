//! Callers in the process of a node that is out.

use std::time::{Duration, Instant};

use quorate_engine::NodeConfig;

use crate::site::{cluster, kill_all};

#[tokio::test(flavor = "multi_thread")]
async fn a_read_that_is_waiting_when_an_outage_is_enforced_keeps_its_hold_max() {
    const HOLD_MAX: Duration = Duration::from_secs(8);
    let configure = |mut config: NodeConfig| {
        config.limits.hold = HOLD_MAX;
        config
    };
    let mut nodes = cluster("in-process-outage", configure).await;
    kill_all(nodes.split_off(1)).await;
    while nodes[0].readiness().is_ok() {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let began = Instant::now();
    nodes[0].execute(&["GET", "key"]).await.expect_err("there is no quorum");
    assert!(began.elapsed() >= HOLD_MAX, "{:?}", began.elapsed());
    kill_all(nodes).await;
}
