//! Slow or lossy networks cost latency, not availability.

mod relay;

use std::sync::Arc;
use std::time::Duration;

use quorate_resp::Value;
use quorate_testkit::{Cluster, wait_until};

use self::relay::Network;
use crate::{QUORATE, calm, other_nodes, sample};

fn start(flags: &[&str]) -> (Cluster, Arc<Network>) {
    let mut cluster = Cluster::prepare(QUORATE, 3, flags);
    let network = Network::between(&mut cluster);
    cluster.start_all();
    (cluster, network)
}

/// With the default `heartbeat` and `election`.
#[test]
fn writes_and_failover_work_with_round_trips_of_200_ms_and_longer_ones_are_logged() {
    let (mut cluster, network) = start(&["--hold-max", "25s"]);
    network.set_round_trip(Duration::from_millis(200));
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let mut client = cluster.client(follower);
    for round in 1..=2 {
        assert_eq!(client.integer(&["INCR", "n"]), round);
        // An idle moment, in which only heartbeats confirm the leader.
        assert_eq!(client.call(&["BLPOP", "nothing", "1.5"]).ok(), Some(Value::Null));
    }
    cluster.kill(leader);
    assert_eq!(client.integer(&["INCR", "n"]), 3);
    assert_eq!(client.text(&["GET", "n"]).as_deref(), Some("3"));

    network.set_round_trip(Duration::from_millis(260));
    wait_until("a warning about the round trip", || {
        (0..3).any(|i| cluster.has_logged(i, "the round trip to a peer is too long"))
    });
}

#[test]
fn waiting_for_the_network_shows_in_the_stages_and_round_trips_but_not_in_the_slowlog() {
    let (cluster, network) = start(&["--heartbeat", "200ms", "--election", "3s", "--hold-max", "25s"]);
    let follower = cluster.follower();
    let mut client = cluster.client(follower);
    client.text(&["CONFIG", "SET", "slowlog-log-slower-than", "300000"]);
    network.set_round_trip(Duration::from_millis(400));
    client.text(&["WATCH", "k"]);
    assert_eq!(client.integer(&["SLOWLOG", "LEN"]), 0, "WATCH only waited for its read index");

    assert_eq!(client.integer(&["INCR", "n"]), 1);
    assert_eq!(client.text(&["GET", "n"]).as_deref(), Some("1"));
    let slow = cluster.nodes[follower].get("/v1/slow").expect("the slow requests");
    let stage = |command: &str, stage: &str| {
        let request = slow["requests"].as_array()?.iter().find(|request| request["command"] == command)?;
        request["stages"][stage].as_u64()
    };
    assert!(stage("incr", "forward_us") >= Some(300_000), "{slow}");
    assert!(stage("get", "read_index_us") >= Some(300_000), "{slow}");

    let peer = cluster.nodes[cluster.leader()].number;
    let pings =
        |suffix: &str| sample(&cluster, follower, &format!("quorate_peer_round_trip_seconds_{suffix}"));
    wait_until("a slow ping", || {
        let all = pings(&format!("count{{peer=\"{peer}\"}}"));
        pings(&format!("bucket{{le=\"0.262144\",peer=\"{peer}\"}}"))
            .is_some_and(|fast| all > Some(fast + 1.0))
    });
}

/// Sends one large write to the leader or to a follower, after the leader's large packets have begun to vanish.
fn lose_large_packets(through_leader: bool) -> (Cluster, usize) {
    let (cluster, network) = start(&calm(&["--hold-max", "50s"]));
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let mut client = cluster.client(follower);
    assert_eq!(client.integer(&["INCR", "n"]), 1);
    network.drop_large_packets_of(leader);
    let large = "x".repeat(4000);
    let mut stalled = cluster.client(leader);
    if through_leader {
        stalled.send(&[&["SET", "k", &large]]).expect("the request is sent");
    } else {
        assert_eq!(client.integer(&["APPEND", "k", &large]), 4000);
    }
    let others = other_nodes(leader);
    cluster.leader_among(&others);
    assert_eq!(client.integer(&["APPEND", "other", &large]), 4000);
    (cluster, leader)
}

#[test]
fn a_leader_whose_large_entries_are_lost_is_replaced() {
    let (cluster, leader) = lose_large_packets(true);
    cluster.wait_logged(leader, "check the MTU");
}

#[test]
fn a_leader_that_large_batches_do_not_reach_is_replaced() {
    let (cluster, leader) = lose_large_packets(false);
    cluster.wait_logged(leader, "check the MTU");
}
