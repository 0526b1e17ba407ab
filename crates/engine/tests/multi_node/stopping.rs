//! Leadership transfer when the leader is stopped or demoted.

use std::time::Duration;

use quorate_engine::NodeConfig;
use quorate_engine::admin::Call;
use tokio::time::Instant;

use crate::site::{cluster, stop_all};

/// A transfer to a stopped node times out after four times this.
const ELECTION: Duration = Duration::from_millis(2500);

#[tokio::test(flavor = "multi_thread")]
async fn the_last_leader_does_not_wait_for_a_stopped_successor() {
    let mut nodes = cluster("stopping", |config| NodeConfig { election: ELECTION, ..config }).await;
    let leader = nodes[0].report().leader;
    nodes.sort_by_key(|node| node.id().map(|id| id.0) == leader);
    let began = Instant::now();
    stop_all(nodes).await;
    assert!(began.elapsed() < 4 * ELECTION, "{:?}", began.elapsed());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_demoted_leader_transfers_leadership_first_whichever_node_gets_the_request() {
    let nodes = cluster("demoted", |config| config).await;
    for is_sent_to_leader in [false, true] {
        let leader = nodes[0].report().leader.expect("a node that serves knows its leader");
        let is_receiver =
            |node: &&quorate_engine::Node| (node.id().map(|id| id.0) == Some(leader)) == is_sent_to_leader;
        let receiver = nodes.iter().find(is_receiver).expect("one of the three");
        let done = receiver.admin(Call::Demote { nodes: vec![leader], force: true }).await;
        assert!(done.as_ref().is_ok_and(|done| done.changed), "{done:?}");
        while nodes.iter().any(|node| node.report().leader.is_none_or(|now| now == leader)) {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
    stop_all(nodes).await;
}
