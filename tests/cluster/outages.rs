//! What clients and the health checks of Redis' tools see of a node that cannot serve.

use std::io::ErrorKind::UnexpectedEof;
use std::time::{Duration, Instant};

use quorate_testkit::{Client, Cluster, wait_until};

use crate::disk::SmallDisks;
use crate::health::proxy::{Fault, Proxy};
use crate::{
    call_line, call_ok, config_get, error_text, info_number, other_nodes, prepare_cluster, start_cluster,
    start_nodes, wait_until_blocked, wait_until_info, wait_writable,
};

fn role(client: &mut Client) -> String {
    call_line(client, "ROLE").as_array().unwrap()[0].as_str().unwrap().to_owned()
}

fn is_closed(client: &mut Client) -> bool {
    client.receive_within(Duration::from_millis(50)).is_err()
}

#[test]
fn a_node_without_a_quorum_is_a_replica_until_it_serves_again() {
    let mut cluster = start_cluster(3, &[]);
    let node = cluster.leader();
    let [mut checker, mut remembering, mut unaware] = [(); 3].map(|()| cluster.client(node));
    other_nodes(node).into_iter().for_each(|other| cluster.kill(other));
    wait_until_info(&mut checker, "role:slave");
    wait_until_info(&mut checker, "master_link_status:down");
    wait_until("the link has been down for long", || {
        info_number(&mut checker, "master_link_down_since_seconds") >= 2
    });
    assert_eq!(config_get(&mut checker, "timeout"), "0");
    assert_eq!(role(&mut remembering), "slave");
    assert_eq!(unaware.text(&["PING"]).as_deref(), Some("PONG"), "a liveness probe passes");

    start_nodes(&mut cluster, &other_nodes(node));
    wait_writable(&cluster, node);
    wait_until("the node is a master", || role(&mut cluster.client(node)) == "master");
    wait_until("the client that remembers a replica has to ask again", || is_closed(&mut remembering));
    call_ok(&mut unaware, &["SET", "key", "value"]);
}

/// Returns a subscriber, a caching client and a blocked worker.
fn waiting_clients(cluster: &Cluster, node: usize) -> [Client; 3] {
    let [mut subscriber, mut cache, mut worker] = [(); 3].map(|()| cluster.client(node));
    call_line(&mut subscriber, "SUBSCRIBE news");
    call_ok(&mut cache, &["CLIENT", "TRACKING", "ON"]);
    worker.send(&[&["BLPOP", "jobs", "0"]]).unwrap();
    wait_until_blocked(cluster, node, 1);
    [subscriber, cache, worker]
}

/// Asserts that the node looks like a Redis that has crashed, except to a monitor.
fn assert_out(cluster: &Cluster, node: usize, waiting: [Client; 3], mut monitor: Client) {
    for mut client in waiting {
        assert_eq!(client.receive().map_err(|error| error.kind()), Err(UnexpectedEof));
    }
    let [mut reader, mut worker] = [(); 2].map(|()| cluster.client(node));
    let error = error_text(&call_line(&mut reader, "GET key")).expect("an error");
    assert!(error.starts_with("LOADING This node is out of service: "), "{error}");
    worker.send(&[&["BLPOP", "jobs", "0"]]).unwrap();
    for mut client in [reader, worker] {
        assert_eq!(client.receive().map_err(|error| error.kind()), Err(UnexpectedEof));
    }
    assert_eq!([role(&mut monitor), config_get(&mut monitor, "timeout")], ["slave", "0"]);
}

#[test]
fn a_leader_that_sees_no_peer_disconnects_the_clients_that_wait_for_it() {
    let cluster = start_cluster(3, &["--hold-max", "5s"]);
    let node = cluster.leader();
    let (waiting, monitor) = (waiting_clients(&cluster, node), cluster.client(node));
    other_nodes(node).into_iter().for_each(|other| cluster.pause(other, true));
    assert_out(&cluster, node, waiting, monitor);
    other_nodes(node).into_iter().for_each(|other| cluster.pause(other, false));
    cluster.wait_ready();
    assert_eq!(cluster.client(node).integer(&["RPUSH", "jobs", "job"]), 1);
}

#[test]
fn a_request_that_arrives_during_an_outage_waits_for_no_hold_max_of_its_own() {
    const HOLD_MAX: Duration = Duration::from_secs(14);
    let mut cluster = start_cluster(3, &["--hold-max", "14s"]);
    let node = cluster.follower();
    other_nodes(node).into_iter().for_each(|other| cluster.kill(other));
    wait_until_info(&mut cluster.client(node), "role:slave");
    let requests: [&[&str]; 3] = [&["GET", "key"], &["INCR", "key"], &["BLPOP", "jobs", "0"]];
    let (mut clients, sent) = (requests.map(|_| cluster.client(node)), Instant::now());
    clients.iter_mut().zip(requests).for_each(|(client, request)| client.send(&[request]).unwrap());
    for client in &mut clients {
        while let Ok(reply) = client.receive() {
            assert!(error_text(&reply).is_some(), "{reply:?}");
        }
    }
    assert!(sent.elapsed() < HOLD_MAX, "{:?}", sent.elapsed());
}

#[test]
fn a_node_with_a_full_disk_disconnects_them_while_a_peer_is_ready() {
    let Some(disks) = SmallDisks::mount(3, 24 << 20) else { return };
    let cluster = disks.cluster(&["--segment-bytes=1mb", "--hold-max=5s"]);
    let node = cluster.follower();
    let (waiting, monitor) = (waiting_clients(&cluster, node), cluster.client(node));
    disks.fill(node);
    wait_until("the disk is full", || {
        let _ = cluster.client(cluster.leader()).call(&["SET", "filler", &"x".repeat(100_000)]);
        cluster.nodes[node].get("/readyz").is_err()
    });
    assert_out(&cluster, node, waiting, monitor);
}

#[test]
fn a_problem_that_all_nodes_share_sends_no_client_away() {
    /// Longer than it takes to enforce an outage.
    const LONG: Duration = Duration::from_secs(4);
    let mut cluster = prepare_cluster(3, &["--hold-max", "5s"]);
    let proxies = Proxy::start_all(&mut cluster);
    let node = cluster.follower();
    let [mut subscriber, ..] = waiting_clients(&cluster, node);
    let mut checkers = [0, 1, 2].map(|node| cluster.client(node));
    proxies.iter().for_each(|proxy| proxy.set(Fault::BlockLog));
    let mut writer = cluster.client(node);
    writer.send(&[&["SET", "key", "value"]]).unwrap();
    let mut unready_since = None;
    wait_until("no node has been ready for long", || {
        assert_eq!(checkers.each_mut().map(role), ["master"; 3]);
        if cluster.nodes.iter().all(|node| node.get("/readyz").is_err()) {
            unready_since.get_or_insert_with(Instant::now);
        }
        unready_since.is_some_and(|since| since.elapsed() > LONG)
    });
    assert!(!is_closed(&mut subscriber));
}

#[test]
fn a_read_waits_its_turn_behind_a_bulk_job_that_outlasts_hold_max() {
    const HOLD_MAX: Duration = Duration::from_secs(2);
    const SCRIPT: &str = "for i = 1, 100000 do end return redis.call('INCR', KEYS[1])";
    let cluster = start_cluster(1, &["--hold-max", "2s"]);
    let (mut job, mut reader, mut scripts) = (cluster.client(0), cluster.client(0), 8);
    // The job grows until it is long enough on this machine.
    wait_until("a read has waited for longer than hold-max", || {
        scripts *= 2;
        call_ok(&mut job, &["MULTI"]);
        (0..scripts).for_each(|_| drop(job.call(&["EVAL", SCRIPT, "1", "done"]).unwrap()));
        job.send(&[&["EXEC"]]).unwrap();
        let mut longest = Duration::ZERO;
        while job.receive_within(Duration::from_millis(1)).unwrap().is_none() {
            let sent = Instant::now();
            reader.integer(&["EXISTS", "done"]);
            longest = longest.max(sent.elapsed());
        }
        longest > HOLD_MAX + HOLD_MAX / 4
    });
}

#[test]
fn a_long_transaction_of_short_reads_sends_no_client_away() {
    /// Longer than it takes to enforce an outage, and to end its requests.
    const LONG: Duration = Duration::from_secs(7);
    let cluster = start_cluster(3, &["--hold-max", "2s", "--election", "500ms"]);
    let node = cluster.follower();
    let (mut reader, mut writer, mut reads) = (cluster.client(node), cluster.client(cluster.leader()), 16);
    let word = "x".repeat(300);
    call_ok(&mut writer, &["SET", "word", &word]);
    // The transaction grows until it is long enough on this machine.
    wait_until("a transaction has been long", || {
        reader
            .send(&[vec![&["MULTI"][..]], vec![&["LCS", "word", "word", "LEN"][..]; reads]].concat())
            .unwrap();
        (0..=reads).for_each(|_| drop(reader.receive().unwrap()));
        let began = Instant::now();
        reader.send(&[&["EXEC"]]).unwrap();
        while reader.receive_within(Duration::from_millis(100)).expect("it is not disconnected").is_none() {
            writer.call(&["INCR", "n"]).unwrap();
        }
        reads = (reads as f64 * (1.3 * LONG.div_duration_f64(began.elapsed())).min(16.0)) as usize;
        began.elapsed() > LONG
    });
}

#[test]
fn a_failover_changes_no_role() {
    let mut cluster = start_cluster(3, &[]);
    let (leader, survivor) = (cluster.leader(), cluster.follower());
    let (mut checker, mut writer) = (cluster.client(survivor), cluster.client(survivor));
    cluster.kill(leader);
    writer.send(&[&["SET", "key", "value"]]).unwrap();
    while writer.receive_within(Duration::from_millis(10)).unwrap().is_none() {
        assert_eq!(role(&mut checker), "master");
    }
    cluster.start_node(leader);
    assert_eq!([role(&mut checker), role(&mut cluster.client(leader))], ["master"; 2]);
}

#[test]
fn a_learner_that_reaches_nobody_reports_its_link_as_down() {
    let mut cluster = start_cluster(1, &["--roles", "leader"]);
    let learner = cluster.join();
    let mut checker = cluster.client(learner);
    wait_until_info(&mut checker, "master_link_status:up");
    cluster.pause(0, true);
    wait_until_info(&mut checker, "master_link_status:down");
    wait_until_info(&mut checker, "master_last_io_seconds_ago:-1");
    cluster.pause(0, false);
    wait_until_info(&mut checker, "master_link_status:up");
}
