//! What clients and operators get from a node that is starting, has no quorum, or runs a long script.

use std::assert_matches;
use std::time::{Duration, Instant};

use quorate_resp::Value;
use quorate_testkit::{Client, wait_until};

use crate::{
    call_ok, error_text, finding_in, info_number, start_cluster, wait_for, wait_until_blocked,
    wait_until_info,
};

/// A starting node holds requests for this long.
const START_PAUSE_MAX: Duration = Duration::from_secs(3);

#[test]
fn clients_see_a_short_restart_as_a_pause() {
    let mut cluster = start_cluster(3, &[]);
    let node = cluster.follower();
    // A busy machine may make a start long.
    wait_until("a start without an error", || {
        cluster.stop(node);
        let started = Instant::now();
        cluster.spawn(node);
        let reply = cluster.client(node).call(&["INCR", "starts"]).expect("a reply");
        assert!(matches!(reply, Value::Integer(_)) || started.elapsed() >= START_PAUSE_MAX, "{reply:?}");
        cluster.wait_ready();
        matches!(reply, Value::Integer(_))
    });
}

#[test]
fn without_a_quorum_a_client_gets_an_error_that_redis_has_or_is_disconnected() {
    // The requests arrive between the end of readiness and the enforcement of the outage.
    let mut cluster = start_cluster(3, &["--staleness-max", "2s", "--hold-max", "8s"]);
    let node = cluster.follower();
    let mut clients: [Client; 4] = std::array::from_fn(|_| cluster.client(node));
    (0..3).filter(|other| *other != node).for_each(|other| cluster.kill(other));
    wait_until("the node has lost its leader", || cluster.nodes[node].get("/readyz").is_err());
    let requests: [&[&[&str]]; 4] = [
        &[&["GET", "key"]],
        &[&["SUBSCRIBE", "news"]],
        &[&["WATCH", "key"]],
        &[&["CLIENT", "REPLY", "OFF"], &["INCR", "key"], &["CLIENT", "REPLY", "ON"]],
    ];
    clients.iter_mut().zip(requests).for_each(|(client, requests)| client.send(requests).unwrap());
    assert_matches!(clients[0].receive(), Ok(Value::Error(text)) if text.starts_with(b"CLUSTERDOWN "));
    for client in &mut clients {
        assert_eq!(client.receive().map_err(|error| error.kind()), Err(std::io::ErrorKind::UnexpectedEof));
    }
}

#[test]
fn a_shutdown_without_a_quorum_waits_for_drain_max_only_once() {
    const DRAIN_MAX: Duration = Duration::from_secs(8);
    let mut cluster = start_cluster(3, &["--drain-max", "8s", "--hold-max", "60s"]);
    let node = cluster.leader();
    let mut worker = cluster.client(node);
    worker.send(&[&["BLPOP", "jobs", "0"]]).unwrap();
    wait_until_blocked(&cluster, node, 1);
    (0..3).filter(|other| *other != node).for_each(|other| cluster.kill(other));
    wait_until("the node has lost its quorum", || cluster.nodes[node].get("/readyz").is_err());
    let began = Instant::now();
    cluster.stop(node);
    assert!(began.elapsed() < 2 * DRAIN_MAX, "{:?}", began.elapsed());
}

#[test]
fn a_removed_node_disconnects_the_clients_that_wait_for_it() {
    let cluster = start_cluster(3, &[]);
    let node = cluster.follower();
    let (mut subscriber, mut worker) = (cluster.client(node), cluster.client(node));
    subscriber.call(&["SUBSCRIBE", "news"]).unwrap();
    worker.send(&[&["BLPOP", "jobs", "0"]]).unwrap();
    wait_until_blocked(&cluster, node, 1);
    let path = format!("/v1/nodes/{}?force=true", cluster.nodes[node].number);
    cluster.nodes[cluster.leader()].request("DELETE", &path, None).expect("the node is removed");
    for client in [&mut subscriber, &mut worker] {
        assert_eq!(client.receive().map_err(|error| error.kind()), Err(std::io::ErrorKind::UnexpectedEof));
    }
}

#[test]
fn logins_info_the_doctor_and_a_shutdown_do_not_wait_for_a_script() {
    assert_nothing_waits_for("EVAL", false);
}

#[test]
fn logins_info_the_doctor_and_a_shutdown_do_not_wait_for_a_read_only_script() {
    assert_nothing_waits_for("EVAL_RO", false);
}

#[test]
fn logins_info_the_doctor_and_a_shutdown_do_not_wait_for_a_script_in_a_transaction() {
    assert_nothing_waits_for("EVAL_RO", true);
}

fn assert_nothing_waits_for(eval: &str, is_queued: bool) {
    let mut cluster = start_cluster(1, &["--drain-max", "1s"]);
    let mut runaway = cluster.client(0);
    call_ok(&mut runaway, &["CLIENT", "SETNAME", "report"]);
    call_ok(&mut runaway, &["CONFIG", "SET", "script-max-steps", "10000000000", "requirepass", "secret"]);
    let transaction: [&[&str]; 4] =
        [&["MULTI"], &["SELECT", "0"], &[eval, "while true do end", "0"], &["EXEC"]];
    runaway.send(if is_queued { &transaction } else { &transaction[2..3] }).unwrap();
    let finding = wait_for("the doctor names the script", || {
        finding_in(&cluster.nodes[0].get("/v1/doctor/full").expect("a diagnosis"), "long-command")
    });
    assert_eq!(finding["sources"][0], format!("{eval} \"while true do end\" from 127.0.0.1 (report)"));
    let mut writer = cluster.client(0);
    call_ok(&mut writer, &["AUTH", "secret"]);
    writer.send(&[&["SET", "key", "value"]]).unwrap();
    let trouble = wait_for("the node is not ready", || cluster.nodes[0].get("/readyz").err());
    assert!(trouble.contains(&format!("{eval} is still running")), "{trouble}");

    let mut client = cluster.client(0);
    assert_matches!(client.call(&["HELLO", "2", "AUTH", "default", "secret"]), Ok(Value::Array(_)));
    assert_eq!(client.text(&["PING"]).as_deref(), Some("PONG"));
    assert!(client.text(&["INFO"]).is_some_and(|info| info.contains("connected_clients:3")));
    cluster.stop(0);
}

#[test]
fn a_node_that_restarts_without_a_quorum_is_loading_and_ends_logins_promptly() {
    const HOLD_MAX: Duration = Duration::from_secs(3);
    let mut cluster = start_cluster(3, &[]);
    cluster.kill_all();
    cluster.add_args(0, &["--hold-max", "3s"]);
    cluster.spawn(0);
    wait_until("the error names its cause, and ends its connection", || {
        let mut client = cluster.client(0);
        let text = error_text(&client.call(&["LLEN", "jobs"]).unwrap()).expect("an error");
        assert!(text.starts_with("LOADING "), "{text}");
        text.contains("no contact with a leader") && client.receive_within(Duration::from_millis(50)).is_err()
    });
    // Some libraries poll this until the server has loaded its data.
    let mut worker = cluster.client(0);
    assert!(worker.text(&["INFO"]).is_some_and(|info| info.contains("\nloading:1")));
    for login in [&["AUTH", "secret"][..], &["HELLO", "3", "AUTH", "default", "secret"]] {
        // A busy machine may delay one attempt.
        wait_until("a login ends before hold-max", || {
            let sent = Instant::now();
            let reply = cluster.client(0).call(login).map_err(|error| error.kind());
            assert_eq!(reply, Err(std::io::ErrorKind::UnexpectedEof));
            sent.elapsed() < HOLD_MAX
        });
    }
    cluster.spawn(1);
    wait_until_info(&mut worker, "loading:0");
    assert_eq!(worker.integer(&["LLEN", "jobs"]), 0);
}

#[test]
fn a_closed_client_s_pipeline_ends_at_a_write_that_the_starting_node_has_rejected() {
    let mut cluster = start_cluster(3, &["--hold-max", "60s"]);
    cluster.kill_all();
    cluster.spawn(0);
    let mut recovering = cluster.client(0);
    assert!(error_text(&recovering.call(&["RPUSH", "later", "0"]).unwrap()).is_some());
    let pipeline = |key| [vec!["RPUSH", key, "0"], vec!["WATCH", "w"], vec!["RPUSH", key, "1"]];
    let [mut open, closed] = ["open", "closed"].map(|key| {
        let mut client = cluster.client(0);
        client.send(&pipeline(key).each_ref().map(Vec::as_slice)).unwrap();
        client
    });
    drop(closed);
    cluster.spawn(1);

    // This client sees the error, so its pipeline continues.
    let replies: [Value; 3] = std::array::from_fn(|_| open.receive().unwrap());
    assert_matches!(replies[2], Value::Integer(_));
    // This one has seen it before it sends more.
    recovering.send(&[&["RPUSH", "later", "1"], &["WATCH", "w"], &["RPUSH", "later", "2"]]).unwrap();
    drop(recovering);
    let mut observer = cluster.client(0);
    wait_until("the closed connections have ended", || info_number(&mut observer, "connected_clients") == 2);
    // On a busy machine, the node may have started before the first write.
    assert_matches!(observer.call(&["LLEN", "closed"]).unwrap(), Value::Integer(0 | 2));
    assert_eq!(observer.call(&["LLEN", "later"]).unwrap(), Value::Integer(2));
}

#[test]
fn connections_that_wait_behind_a_script_take_no_thread_each() {
    const CONNECTIONS: usize = 100;
    const ENDLESS: &str = "while true do end";
    let cases: [(&str, &[&[&str]], &str); 4] = [
        ("EVAL_RO", &[&["EVAL_RO", ENDLESS, "0"]], "eval_ro"),
        ("EVAL", &[&["GET", "key"]], "get"),
        ("EVAL", &[&["MULTI"], &["PING"], &["EXEC"]], "exec"),
        ("EVAL", &[&["MEMORY", "STATS"]], "memory|stats"),
    ];
    for (eval, requests, name) in cases {
        let cluster = start_cluster(1, &["--threads", "2", "--read-mode", "local", "--staleness-max", "10m"]);
        let mut runaway = cluster.client(0);
        let tasks = format!("/proc/{}/task", info_number(&mut runaway, "process_id"));
        let threads = || std::fs::read_dir(&tasks).expect("the node's threads").count();
        call_ok(&mut runaway, &["CONFIG", "SET", "script-max-steps", "10000000000"]);
        runaway.send(&[&[eval, ENDLESS, "0"]]).unwrap();
        wait_for("the script runs", || {
            finding_in(&cluster.nodes[0].get("/v1/doctor/full").expect("a diagnosis"), "long-command")
        });
        let before = threads();
        let mut clients: Vec<_> = (0..CONNECTIONS).map(|_| cluster.client(0)).collect();
        clients.iter_mut().for_each(|client| client.send(requests).unwrap());
        // This needs a free connection thread too.
        let (mut observer, field) = (cluster.client(0), format!(" cmd={name} "));
        wait_until("the node has read the requests", || {
            observer.text(&["CLIENT", "LIST"]).is_some_and(|list| list.matches(&field).count() >= CONNECTIONS)
        });
        let after = threads();
        assert!(after < before + 20, "{name} behind {eval}: {before} threads, and then {after}");
    }
}
