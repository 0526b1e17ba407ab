//! Critical tasks: if any of them exits, its node fails and the others keep serving.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::FutureExt;
use quorate_engine::{Node, Phase};

use crate::site::Site;

/// A sample of the tasks, so that a lost name is noticed.
const KNOWN: [&str; 7] = [
    "batches",
    "leader",
    "ledger",
    "peer port",
    "read index",
    "openraft::core::raft_core::RaftCore",
    "openraft::core::sm::worker::Worker",
];

/// How long anything may take on a busy machine.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);

type Nodes = BTreeMap<u32, Node>;

async fn within<T>(what: &str, work: impl Future<Output = T>) -> T {
    let done = tokio::time::timeout(STEP_TIMEOUT, work).await;
    done.unwrap_or_else(|_| panic!("timed out after {STEP_TIMEOUT:?} waiting until {what}"))
}

/// Returns whether ending this task made its node fail. It does not if the task was about to return anyway.
async fn has_failed(node: &Node, task: &str) -> bool {
    while node.critical_tasks().runs(task) {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    node.critical_tasks().ended().now_or_never().is_some()
}

/// Returns the leader, once all nodes agree on it.
async fn leader(nodes: &Nodes) -> u32 {
    loop {
        let reported: BTreeSet<_> = nodes.values().map(|node| node.report().leader).collect();
        let leads =
            |node: &Node| node.id().map(|id| id.0).is_some_and(|id| reported == BTreeSet::from([Some(id)]));
        if let Some((number, _)) = nodes.iter().find(|(_, node)| leads(node)) {
            return *number;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_fails_if_any_critical_task_exits_and_the_others_keep_serving() {
    let site = Site::new("critical-tasks");
    let start = async |number| Node::start(site.config(number)).await.expect("a node");
    let mut nodes = Nodes::new();
    for number in 1..=3 {
        nodes.insert(number, start(number).await);
    }
    for node in nodes.values() {
        within("it serves", node.serving()).await.expect("it serves");
    }
    let mut ended = BTreeSet::new();
    loop {
        let number = within("all agree on a leader", leader(&nodes)).await;
        let node = nodes.remove(&number).expect("it leads");
        // Some tasks have already finished.
        let is_next = |task: &&str| !ended.contains(*task) && node.critical_tasks().end(task);
        let Some(task) = node.critical_tasks().names().into_iter().find(is_next) else {
            nodes.insert(number, node);
            break;
        };
        if !within(&format!("{task} ends"), has_failed(&node, task)).await {
            nodes.insert(number, node);
            continue;
        }
        ended.insert(task);
        let mut phase = node.phase();
        let failed = phase.wait_for(|phase| matches!(phase, Phase::Failed(_)));
        let failed = within(&format!("the node fails without {task}"), failed).await.expect(task).clone();
        assert!(node.serving().await.is_err(), "{task}: {failed:?}");
        for other in nodes.values() {
            other.execute(&["SET", "task", task]).await.expect(task);
        }
        within(&format!("the node stops without {task}"), node.stop()).await;
        let again = start(number).await;
        within("it serves again", again.serving()).await.expect(task);
        nodes.insert(number, again);
    }
    assert!(KNOWN.iter().all(|task| ended.contains(task)), "{ended:?}");
    for node in nodes.values() {
        node.stop().await;
    }
}
