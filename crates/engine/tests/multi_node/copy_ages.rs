//! The ages of the members' copies, from which an operator learns what a take-over would lose.

use std::time::{Duration, Instant};

use quorate_engine::admin::Call;

use crate::site::{cluster, kill_all};

const TENURE: Duration = Duration::from_secs(8);

async fn until(what: &str, mut condition: impl AsyncFnMut() -> bool) {
    let poll = async {
        while !condition().await {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), poll).await.expect(what);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_loses_its_quorum_does_not_count_the_time_in_which_it_led() {
    let mut nodes = cluster("copy-ages", |config| config).await;
    let (node, leader) = (nodes.remove(0), |node: &quorate_engine::Node| node.report().leader);
    until("it follows, and has the leader's ages", async || {
        let _ = node.admin(Call::Transfer { to: Some(2) }).await;
        leader(&node) == Some(2) && !node.copy_ages_ms().is_empty()
    })
    .await;
    let mut led_since = Instant::now();
    until("it has led for long", async || {
        if leader(&node) != Some(1) {
            let _ = node.admin(Call::Transfer { to: Some(1) }).await;
            led_since = Instant::now();
        }
        led_since.elapsed() > TENURE
    })
    .await;

    let lost = Instant::now();
    kill_all(nodes).await;
    until("its copy ages", async || node.copy_ages_ms().get(&1) > Some(&0)).await;
    let age = Duration::from_millis(node.copy_ages_ms()[&1]);
    assert!(
        age < lost.elapsed() + TENURE * 3 / 4,
        "{age:?}, but the quorum was lost {:?} ago",
        lost.elapsed()
    );
    node.kill().await;
}
