//! The preferred leader: `leader-priority`.

use std::time::Duration;

use quorate_testkit::{Cluster, until};
use serde_json::json;

use crate::{call_ok, prepare_cluster};

/// Allows for the backoff after several unplanned elections on a busy machine.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(180);

fn wait_until_leader(cluster: &Cluster, node: usize) {
    until("the preferred node leads", TRANSFER_TIMEOUT, || (cluster.leader() == node).then_some(()));
}

#[test]
fn leadership_moves_to_the_highest_priority_that_is_running() {
    let mut cluster = prepare_cluster(3, &[]);
    cluster.add_args(1, &["--leader-priority", "50"]);
    cluster.add_args(2, &["--leader-priority", "100"]);
    cluster.start_all();
    wait_until_leader(&cluster, 2);
    call_ok(&mut cluster.client(0), &["SET", "key", "value"]);
    until("the status has the priorities", TRANSFER_TIMEOUT, || {
        let status = cluster.nodes[0].get("/v1/cluster").ok()?;
        (status["leader_priorities"] == json!({ "2": 50, "3": 100 })).then_some(())
    });

    cluster.stop(2);
    wait_until_leader(&cluster, 1);

    // A restart applies a changed priority.
    cluster.add_args(2, &["--leader-priority", "0"]);
    cluster.start_node(2);
    until("the status has the changed priority", TRANSFER_TIMEOUT, || {
        let status = cluster.nodes[0].get("/v1/cluster").ok()?;
        (status["leader_priorities"] == json!({ "2": 50 })).then_some(())
    });
    assert_eq!(cluster.client(2).text(&["GET", "key"]).as_deref(), Some("value"));
}
