//! Clock skew: no single node's clock determines cluster time.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, Instant};

use quorate_engine::admin::Call;
use quorate_engine::clock::{SystemClock, WallClock};
use quorate_engine::{Node, NodeConfig, Value};
use quorate_keyspace::Millis;

use crate::site::{Site, all_serving, kill_all};

const DAY_MS: i64 = 24 * 3600 * 1000;

/// The system clock plus an offset in milliseconds.
#[derive(Clone, Default)]
struct SkewedClock(Arc<AtomicI64>);

impl WallClock for SkewedClock {
    fn now(&self) -> Millis {
        Millis(SystemClock.now().0 + self.0.load(Ordering::Relaxed))
    }
}

async fn start(site: &Site, number: u32, election: Duration, ahead_ms: i64) -> Node {
    start_with(site, number, election, SkewedClock(Arc::new(ahead_ms.into()))).await
}

async fn start_with(site: &Site, number: u32, election: Duration, clock: SkewedClock) -> Node {
    let config = NodeConfig { election, clock: Arc::new(clock), ..site.config(number) };
    Node::start(config).await.expect("a node")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_whose_clock_is_ahead_after_a_full_restart_expires_nothing() {
    let site = Site::new("clocks");
    let (soon, late) = (Duration::from_millis(300), Duration::from_millis(600));
    let mut nodes = Vec::new();
    for number in 1..=3 {
        nodes.push(start(&site, number, late, 0).await);
    }
    all_serving(&nodes).await;
    let set = nodes[0].execute(&["SET", "key", "value", "EX", "3600"]).await;
    set.expect("it is set");
    // The last leader is the first to campaign after a restart.
    while nodes[0].status().await.leader != Some(1) {
        let _ = nodes[0].admin(Call::Transfer { to: Some(1) }).await;
    }
    kill_all(nodes.drain(..)).await;

    // It queries the others' clocks before they are up, and wins the election before it has had time to query them
    // again.
    nodes.push(start(&site, 1, soon, DAY_MS).await);
    while nodes[0].status().await.nodes.get(&2).is_none_or(|other| other.trouble.is_empty()) {
        tokio::task::yield_now().await;
    }
    for number in [2, 3] {
        nodes.push(start(&site, number, late, 0).await);
    }
    for node in &nodes {
        node.serving().await.expect("it serves");
        assert_eq!(node.execute(&["GET", "key"]).await, Ok(Value::Bulk("value".into())));
    }
    kill_all(nodes).await;
}

/// The last timestamp is in every log, but does not say how long ago it was written.
#[tokio::test(flavor = "multi_thread")]
async fn keys_expire_during_a_full_outage() {
    let (site, election) = (Site::new("stood"), Duration::from_millis(500));
    let mut nodes = Vec::new();
    for number in 1..=3 {
        nodes.push(start(&site, number, election, 0).await);
    }
    all_serving(&nodes).await;
    nodes[0].execute(&["SET", "key", "value", "EX", "3600"]).await.expect("it is set");
    while nodes[0].status().await.leader != Some(1) {
        let _ = nodes[0].admin(Call::Transfer { to: Some(1) }).await;
    }
    kill_all(nodes.drain(..)).await;
    // A day later, and without the last leader.
    for number in [2, 3] {
        nodes.push(start(&site, number, election, DAY_MS).await);
    }
    for node in &nodes {
        node.serving().await.expect("it serves");
        assert_eq!(node.execute(&["GET", "key"]).await, Ok(Value::Null));
    }
    kill_all(nodes).await;
}

/// A cluster with these wall clocks.
async fn cluster(name: &str, clocks: [SkewedClock; 3]) -> Vec<Node> {
    let site = Site::new(name);
    let mut nodes = Vec::new();
    for (number, clock) in (1..).zip(clocks) {
        nodes.push(start_with(&site, number, Duration::from_millis(500), clock).await);
    }
    all_serving(&nodes).await;
    nodes
}

/// Sets a key with this TTL, and returns how long it takes to expire.
async fn time_to_expire(nodes: &[Node], time: Duration, meanwhile: impl AsyncFn()) -> Duration {
    let began = Instant::now();
    nodes[0].execute(&["SET", "lock", "mine", "PX", &time.as_millis().to_string()]).await.expect("it is set");
    let expired = async {
        while nodes[1].execute(&["GET", "lock"]).await != Ok(Value::Null) {
            meanwhile().await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), expired).await.expect("it expires");
    began.elapsed()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lock_lasts_its_time_however_often_the_leadership_moves() {
    let nodes = cluster("transfers", Default::default()).await;
    let transfer = async || {
        for node in &nodes {
            let to = node.id().map(|id| id.0);
            // Some come too early after the last.
            let _ = node.admin(Call::Transfer { to }).await;
        }
    };
    let lived = time_to_expire(&nodes, Duration::from_secs(3), transfer).await;
    assert!(lived >= Duration::from_millis(2800), "a lock of 3 s ended after {lived:?}");
    kill_all(nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn time_advances_with_one_node_down_and_the_clock_of_another_a_day_behind() {
    let behind = SkewedClock(Arc::new((-DAY_MS).into()));
    let mut nodes = cluster("behind", [SkewedClock::default(), behind, SkewedClock::default()]).await;
    nodes.pop().expect("three nodes").kill().await;
    // A blocked client times out too.
    let wait = nodes[0].execute(&["BLPOP", "nothing", "1"]);
    assert_eq!(tokio::time::timeout(Duration::from_secs(60), wait).await, Ok(Ok(Value::Null)));
    let lived = time_to_expire(&nodes, Duration::from_secs(1), async || tokio::task::yield_now().await).await;
    assert!(lived >= Duration::from_millis(900), "a lock of 1 s ended after {lived:?}");
    for observer in &nodes {
        let status = observer.status().await;
        let ahead = |node: u64| status.nodes[&node].clock_ahead_ms.expect("it is known");
        assert!(ahead(1).abs() < DAY_MS / 2 && ahead(2) < -DAY_MS / 2, "{} and {}", ahead(1), ahead(2));
    }
    kill_all(nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_expire_in_time_after_all_clocks_were_ahead() {
    let clock = SkewedClock::default();
    let nodes = cluster("ahead", [0; 3].map(|_| clock.clone())).await;
    for ahead_ms in [DAY_MS, 0] {
        clock.0.store(ahead_ms, Ordering::Relaxed);
        let seen = async {
            for node in &nodes {
                // Wait until each node has sampled all clocks.
                let has_seen = || {
                    let clocks = node.clocks_ahead();
                    let is_near = |ahead: &i64| (ahead - ahead_ms).abs() < DAY_MS / 2;
                    clocks.len() == 3 && clocks.values().all(is_near)
                };
                while !has_seen() {
                    tokio::time::sleep(Duration::from_millis(10)).await;
                }
            }
        };
        tokio::time::timeout(Duration::from_secs(60), seen).await.expect("clocks are sampled");
    }
    // If cluster time were still a day ahead, it would stall until the clocks caught up.
    time_to_expire(&nodes, Duration::from_secs(1), async || tokio::task::yield_now().await).await;
    kill_all(nodes).await;
}

/// The leader slews its time by up to a sixteenth. Its successor must continue from there.
#[tokio::test(flavor = "multi_thread")]
async fn followers_keep_up_with_the_time_of_a_leader_that_writes_nothing() {
    let clock = SkewedClock::default();
    let nodes = cluster("keep-up", [0; 3].map(|_| clock.clone())).await;
    clock.0.store(DAY_MS, Ordering::Relaxed);
    // How far cluster time has approached the clocks, on the slowest node.
    let gained = || {
        let own = |node: &Node| node.clocks_ahead().get(&node.id()?.0).copied();
        nodes.iter().map(|node| own(node).map_or(0, |ahead| DAY_MS - ahead)).min().unwrap_or_default()
    };
    let last_entry = || nodes.iter().map(|node| node.report().last_log).max();
    let without_entries = async {
        let mut still = (last_entry(), gained());
        while gained() < still.1 + 200 {
            tokio::time::sleep(Duration::from_millis(20)).await;
            if last_entry() != still.0 {
                still = (last_entry(), gained());
            }
        }
    };
    tokio::time::timeout(Duration::from_secs(50), without_entries).await.expect("time moves on all nodes");
    kill_all(nodes).await;
}
