//! Writes whose clients have left. Partitions are covered by the simulation.

use std::assert_matches;
use std::io::Write;
use std::net::TcpStream;
use std::time::{Duration, Instant};

use quorate_testkit::wait_until;

use crate::{call_ok, sample, start_cluster, wait_until_info};

#[test]
fn a_node_that_was_frozen_drops_the_writes_of_departed_clients() {
    let cluster = start_cluster(3, &[]);
    for is_leader in [false, true] {
        cluster.wait_ready();
        let frozen = if is_leader { cluster.leader() } else { cluster.follower() };
        let other = (frozen + 1) % 3;
        let (mut departs, mut waits) = (cluster.client(frozen), cluster.client(frozen));
        call_ok(&mut departs, &["CONFIG", "RESETSTAT"]);
        call_ok(&mut waits, &["SET", "status", "new"]);
        cluster.pause(frozen, true);
        waits.send(&[&["INCR", "awaited"]]).unwrap();
        // One connection is established, and one stays in the listen backlog.
        for mut client in [departs, cluster.client(frozen)] {
            client.send(&[&["SET", "status", "running"]]).unwrap();
        }
        cluster.wait_logged(other, &format!("peer unreachable for 3 s node={}", frozen + 1));
        call_ok(&mut cluster.client(other), &["SET", "status", "done"]);
        // The freeze must be longer than a failover, which is four election timeouts.
        cluster.client(other).call(&["BLPOP", "nothing", "2"]).unwrap();
        cluster.pause(frozen, false);

        assert_matches!(waits.receive().unwrap(), quorate_resp::Value::Integer(_));
        wait_until_info(&mut waits, "errorstat_CLUSTERDOWN:count=2");
        assert_eq!(waits.text(&["GET", "status"]).as_deref(), Some("done"));
        cluster.wait_logged(frozen, "dropped writes that could not be replicated in time");
        let dropped = sample(&cluster, frozen, "quorate_client_incidents_total{kind=\"write-dropped\"}");
        assert!(dropped >= Some(2.0), "{dropped:?}");
    }
}

#[test]
fn fire_and_forget_writes_survive_a_short_pause() {
    const PAUSE: Duration = Duration::from_millis(700);
    let cluster = start_cluster(3, &[]);
    let (node, mut attempt) = (cluster.follower(), 0);
    // A busy machine may make the pause too long.
    wait_until("the writes have run after a short pause", || {
        attempt += 1;
        let (key, mut logger, began) = (format!("lines:{attempt}"), cluster.client(node), Instant::now());
        cluster.pause(node, true);
        logger.send(&[&["CLIENT", "REPLY", "OFF"], &["RPUSH", &key, "a"], &["RPUSH", &key, "b"]]).unwrap();
        drop(logger);
        // The length of the pause is the subject of the test.
        std::thread::park_timeout(PAUSE);
        cluster.pause(node, false);
        let popped = cluster.client(node).call(&["BLPOP", &key, "2"]).unwrap();
        let has_run = popped != quorate_resp::Value::Null;
        assert!(has_run || began.elapsed() > Duration::from_secs(5), "the writes were dropped");
        has_run
    });
}

#[test]
fn a_single_node_drops_nothing_after_a_long_pause() {
    let cluster = start_cluster(1, &[]);
    let mut departs = cluster.client(0);
    call_ok(&mut departs, &["SET", "key", "value"]);
    cluster.pause(0, true);
    for mut client in [departs, cluster.client(0)] {
        client.send(&[&["RPUSH", "lines", "a"]]).unwrap();
    }
    // The length of the pause is the subject of the test: it exceeds a failover.
    std::thread::park_timeout(Duration::from_secs(5));
    cluster.pause(0, false);
    let mut reader = cluster.client(0);
    wait_until("both writes have run", || reader.integer(&["LLEN", "lines"]) == 2);
}

#[test]
fn a_client_may_send_a_write_and_close() {
    let cluster = start_cluster(3, &[]);
    for node in 0..3 {
        cluster.client(node).send(&[&["GET", "count"], &["INCR", "count"], &["INCR", "count"]]).unwrap();
    }
    let mut client = cluster.client(0);
    wait_until("all writes have run", || client.text(&["GET", "count"]).as_deref() == Some("6"));
}

#[test]
fn a_write_whose_connection_is_reset_during_a_short_pause_is_dropped() {
    const PAUSE: Duration = Duration::from_millis(800);
    let cluster = start_cluster(3, &[]);
    let (node, mut other) = (cluster.follower(), cluster.client(cluster.leader()));
    // The reply to a request before the write meets the reset before any read does.
    let requests = ["SET a paid\r\n", "PING\r\nSET b paid\r\n"];
    let clients = requests.map(|_| TcpStream::connect(cluster.nodes[node].resp).unwrap());
    wait_until_info(&mut cluster.client(node), "connected_clients:3");
    cluster.pause(node, true);
    for (mut client, requests) in clients.into_iter().zip(requests) {
        client.write_all(requests.as_bytes()).unwrap();
        socket2::SockRef::from(&client).set_linger(Some(Duration::ZERO)).unwrap();
    }
    call_ok(&mut other, &["MSET", "a", "shipped", "b", "shipped"]);
    // The length of the pause is the subject of the test.
    std::thread::park_timeout(PAUSE);
    cluster.pause(node, false);
    let mut observer = cluster.client(node);
    wait_until_info(&mut observer, "connected_clients:1");
    // A node's writes are applied in order.
    call_ok(&mut observer, &["SET", "connected", "no"]);
    assert_eq!(["a", "b"].map(|key| other.text(&["GET", key]).unwrap()), ["shipped"; 2]);
}
