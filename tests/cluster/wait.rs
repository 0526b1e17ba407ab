//! `WAIT` for more nodes than a majority, and push messages to blocked clients.

use std::time::{Duration, Instant};

use quorate_resp::Value;
use quorate_testkit::Client;

use crate::{call_ok, count, other_nodes, start_cluster, wait_until_blocked};

/// A write's reply implies a majority. `WAIT` for more returns only when that many nodes have the write.
#[test]
fn wait_for_all_nodes_returns_once_all_have_the_write() {
    let cluster = start_cluster(3, &[]);
    for node in 0..3 {
        let mut client = cluster.client(node);
        call_ok(&mut client, &["SET", "k", "v"]);
        assert_eq!(client.integer(&["WAIT", "2", "0"]), 2, "node {node}");
        assert!(client.integer(&["WAIT", "0", "0"]) >= 1, "a majority has it");
    }
    let absent = cluster.follower();
    cluster.pause(absent, true);
    let mut waiting: Vec<Client> = Vec::new();
    for node in other_nodes(absent) {
        let mut client = cluster.client(node);
        call_ok(&mut client, &["SET", "k", "w"]);
        assert_eq!(client.integer(&["WAIT", "1", "0"]), 1, "node {node}");
        let started = Instant::now();
        assert_eq!(client.integer(&["WAIT", "2", "200"]), 1, "node {node}");
        assert!(started.elapsed() >= Duration::from_millis(200));
        let both = Value::Array(vec![Value::Integer(1), Value::Integer(1)]);
        assert_eq!(client.call(&["WAITAOF", "1", "2", "50"]).expect("a reply"), both);
        for blocked in 1..=2 {
            let mut client = cluster.client(node);
            client.send(&[&["SET", "k", "x"], &["WAIT", "2", "0"]]).expect("an open connection");
            assert_eq!(client.receive().expect("a reply"), Value::Simple("OK".into()));
            wait_until_blocked(&cluster, node, blocked);
            waiting.push(client);
        }
    }
    cluster.pause(absent, false);
    for client in &mut waiting {
        assert_eq!(client.receive().expect("a reply"), Value::Integer(2));
    }
}

/// A blocked client receives its messages at once, in log order with its reply.
#[test]
fn a_blocked_clients_messages_and_reply_keep_log_order() {
    let cluster = start_cluster(3, &[]);
    for node in 0..3 {
        let mut waiting = cluster.client(node);
        let mut producer = cluster.client((node + 1) % 3);
        waiting.call(&["HELLO", "3"]).expect("a reply");
        waiting.call(&["SUBSCRIBE", "news"]).expect("a push");
        for round in 0..count(20, 1000) {
            waiting.send(&[&["BLPOP", "queue", "0"], &["ECHO", "behind"]]).expect("an open connection");
            wait_until_blocked(&cluster, node, 1);
            producer.call(&["PUBLISH", "news", "alone"]).expect("a reply");
            assert_eq!(next_message(&mut waiting), "alone");
            let number = round.to_string();
            let changes: [&[&str]; 3] =
                [&["PUBLISH", "news", "early"], &["RPUSH", "queue", &number], &["PUBLISH", "news", "late"]];
            if round % 2 == 0 {
                producer.send(&changes).expect("an open connection");
                changes.iter().for_each(|_| drop(producer.receive().expect("a reply")));
            } else {
                changes.iter().for_each(|change| drop(producer.call(change).expect("a reply")));
            }
            assert_eq!(next_message(&mut waiting), "early", "node {node}, round {round}");
            let popped = ["queue", &number].map(|part| Value::Bulk(part.to_owned().into())).to_vec();
            assert_eq!(
                waiting.receive().expect("a reply"),
                Value::Array(popped),
                "node {node}, round {round}"
            );
            // The reply to the next request is not ordered with later messages.
            let mut rest = [0, 1].map(|_| waiting.receive().expect("a reply or a push"));
            rest.sort_by_key(|value| matches!(value, Value::Push(_)));
            assert_eq!(rest[0], Value::Bulk("behind".into()));
            assert_eq!(text(&rest[1]), "late");
        }
    }
}

fn next_message(client: &mut Client) -> String {
    text(&client.receive().expect("a push"))
}

/// Returns the payload of a message.
fn text(value: &Value) -> String {
    match value {
        Value::Push(parts) if parts.len() == 3 => parts[2].as_str().unwrap_or_default().to_owned(),
        other => panic!("no message: {other:?}"),
    }
}
