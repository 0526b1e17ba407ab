//! Without a quorum, a node fails requests rather than serving stale data.

use std::time::{Duration, Instant};

use quorate_resp::Value;
use quorate_testkit::{Client, Cluster};

use crate::{QUORATE, other_nodes, start_nodes, wait_for};

/// How long requests are held in these tests.
const HOLD: Duration = Duration::from_secs(2);

#[test]
fn a_node_with_dead_peers_serves_nothing_until_they_restart() {
    let mut cluster = Cluster::start(QUORATE, 3, &["--hold-max", "2s"]);
    for left in [cluster.leader(), cluster.follower()] {
        let others = other_nodes(left);
        let before = incremented(&cluster, left);
        for other in &others {
            cluster.kill(*other);
        }
        let unknown = assert_unavailable(&cluster, left);
        start_nodes(&mut cluster, &others);
        assert_recovered(&cluster, left, before, unknown);
    }
}

#[test]
fn a_node_with_paused_peers_serves_nothing_until_they_resume() {
    let cluster = Cluster::start(QUORATE, 3, &["--hold-max", "2s"]);
    for left in [cluster.leader(), cluster.follower()] {
        let others = other_nodes(left);
        let before = incremented(&cluster, left);
        for other in &others {
            cluster.pause(*other, true);
        }
        let unknown = assert_unavailable(&cluster, left);
        for other in &others {
            cluster.pause(*other, false);
        }
        assert_recovered(&cluster, left, before, unknown);
    }
}

#[test]
fn local_reads_fail_beyond_the_staleness_limit() {
    let cluster = Cluster::start(QUORATE, 3, &["--staleness-max", "3s"]);
    let left = cluster.follower();
    let before = incremented(&cluster, left);
    let mut client = cluster.client(left);
    assert_eq!(client.call(&["CLIENT", "READMODE", "LOCAL"]).ok(), Some(Value::Simple("OK".into())));
    assert_eq!(client.call(&["GET", "counter"]).ok(), Some(Value::Bulk(before.to_string().into())));
    for other in other_nodes(left) {
        cluster.pause(other, true);
    }
    // Local reads may succeed for a while, and are correct, since no write can commit.
    wait_for("local reads are rejected", || match client.call(&["GET", "counter"]) {
        Ok(Value::Error(text)) if text.starts_with(b"CLUSTERDOWN ") => Some(()),
        Ok(Value::Bulk(text)) if text == before.to_string().as_bytes() => None,
        other => panic!("a local read gave {other:?}"),
    });
    for other in other_nodes(left) {
        cluster.pause(other, false);
    }
    assert_recovered(&cluster, left, before, 0);
}

fn is_outage(error: &[u8]) -> bool {
    error.starts_with(b"CLUSTERDOWN ") || error.starts_with(b"LOADING This node is out of service")
}

/// Asserts that reads are rejected, and writes rejected or disconnected. Returns the number of writes of unknown
/// outcome.
fn assert_unavailable(cluster: &Cluster, node: usize) -> i64 {
    let mut unknown = 0;
    for round in 0..2 {
        let address = cluster.nodes[node].resp;
        let mut clients: Vec<_> =
            (0..3).map(|_| Client::connect(address).expect("a lonely node takes connections")).collect();
        let requests: [&[&str]; 3] = [&["GET", "counter"], &["INCR", "counter"], &["DBSIZE"]];
        let started = Instant::now();
        for (client, request) in clients.iter_mut().zip(requests) {
            client.send(&[request]).expect("an open connection");
        }
        for (client, request) in clients.iter_mut().zip(requests) {
            match client.receive() {
                Ok(Value::Error(text)) => {
                    assert!(is_outage(&text), "{request:?} gave {text:?}");
                }
                Err(error) if request[0] == "INCR" && error.kind() == std::io::ErrorKind::UnexpectedEof => {
                    unknown += 1;
                }
                other => panic!("round {round}: {request:?} gave {other:?} without a quorum"),
            }
        }
        // The bound covers the hold, one read index attempt that began just before its end, and a slow machine.
        assert!(started.elapsed() < HOLD * 4, "{:?} is not within the hold", started.elapsed());
    }
    unknown
}

/// Increments the counter and returns it. Retries rejections, which the short hold makes likely on a busy machine.
fn incremented(cluster: &Cluster, node: usize) -> i64 {
    wait_for("a node with a quorum takes a write", || match cluster.client(node).call(&["INCR", "counter"]) {
        Ok(Value::Integer(now)) => Some(now),
        Ok(Value::Error(text)) if is_outage(&text) => None,
        other => panic!("INCR gave {other:?} with a quorum"),
    })
}

/// Reads the counter, retrying rejections.
fn seen(cluster: &Cluster, node: usize) -> i64 {
    wait_for("a node with a quorum reads", || match cluster.client(node).call(&["GET", "counter"]) {
        Ok(Value::Bulk(text)) => String::from_utf8_lossy(&text).parse().ok(),
        Ok(Value::Error(text)) if is_outage(&text) => None,
        other => panic!("GET gave {other:?} with a quorum"),
    })
}

/// Asserts that the node recovers by itself, with every acknowledged write and no rejected one.
fn assert_recovered(cluster: &Cluster, node: usize, before: i64, unknown: i64) {
    let now = incremented(cluster, node);
    let right = before + 1..=before + 1 + unknown;
    assert!(right.contains(&now), "the counter shows {now} instead of {right:?}");
    for other in 0..3 {
        let seen = seen(cluster, other);
        assert!(seen >= now, "node {other} shows {seen} after {now} was acknowledged");
    }
}
