//! After the faults end, an interrupted membership change must not block anything: every node can be promoted again,
//! and a node that lost its disk replaces its old membership automatically.

use std::time::Duration;

use quorate_engine::Node;
use quorate_engine::admin::Call;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Promotes learners, as an administrator would, until the cluster consists of exactly `voters` voters.
pub(crate) async fn restore(node: &Node, voters: u32) {
    loop {
        let status = node.status().await;
        let members = || status.nodes.values();
        if !status.joint
            && members().all(|one| one.voter && one.alive)
            && members().count() == voters as usize
        {
            return;
        }
        let is_alone = |number: u32| members().filter(|one| one.number == number).count() == 1;
        if let Some(learner) = members().find(|one| !one.voter && one.alive && is_alone(one.number)) {
            // The next status shows the result.
            let _ = node.admin(Call::Promote { nodes: vec![learner.id], force: true }).await;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
