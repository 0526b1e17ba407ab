//! Blocked, tracking and subscribed clients across failovers, pauses and snapshot installs.

use std::collections::BTreeSet;

use quorate_resp::Value;
use quorate_testkit::{Client, wait_until};

use crate::{count, reported, start_cluster, wait_for, wait_until_info};

fn bulk(text: &str) -> Value {
    Value::Bulk(text.to_owned().into())
}

fn popped(key: &str, element: &str) -> Value {
    Value::Array(vec![bulk(key), bulk(element)])
}

/// A client's cache never goes stale unnoticed: each change on any node causes one invalidation.
#[test]
fn a_tracking_client_gets_every_invalidation_while_the_leader_dies() {
    let mut cluster = start_cluster(3, &[]);
    let leader = cluster.leader();
    let (near, far) = ((leader + 1) % 3, (leader + 2) % 3);
    let (mut tracker, mut prefixes, mut writer) =
        (cluster.client(near), cluster.client(near), cluster.client(far));
    for (client, options) in [
        (&mut tracker, &["CLIENT", "TRACKING", "ON"][..]),
        (&mut prefixes, &["CLIENT", "TRACKING", "ON", "BCAST", "PREFIX", "k"]),
    ] {
        client.call(&["HELLO", "3"]).expect("a greeting");
        assert_eq!(client.text(options).as_deref(), Some("OK"));
    }
    let invalidation = |key: &str| Value::Push(vec![bulk("invalidate"), Value::Array(vec![bulk(key)])]);
    let rounds = count(60, 3_000);
    for round in 0..rounds {
        if round == rounds / 3 {
            cluster.kill(leader);
        }
        let (key, value) = (format!("key:{}", round % 7), round.to_string());
        let kept = tracker.call(&["GET", &key]).expect("a value");
        let expected = round.checked_sub(7).map_or(Value::Null, |before| bulk(&before.to_string()));
        assert_eq!(kept, expected, "{key}");
        assert_eq!(writer.text(&["SET", &key, &value]).as_deref(), Some("OK"));
        assert_eq!(tracker.receive().expect("a push"), invalidation(&key), "round {round}");
        assert_eq!(prefixes.receive().expect("a push"), invalidation(&key), "round {round}");
    }
}

/// A reader blocked on a follower receives every stream entry across a failover.
#[test]
fn a_reader_that_waits_on_a_follower_misses_no_entry_while_the_leader_dies() {
    let mut cluster = start_cluster(3, &[]);
    let leader = cluster.leader();
    let (near, far) = ((leader + 1) % 3, (leader + 2) % 3);
    let (mut reader, mut writer) = (cluster.client(near), cluster.client(far));
    let mut last = "0-0".to_owned();
    let rounds = count(40, 2_000);
    for round in 0..rounds {
        reader.send(&[&["XREAD", "BLOCK", "0", "STREAMS", "stream", &last]]).expect("an open connection");
        wait_until_info(&mut cluster.client(near), "blocked_clients:1");
        if round == rounds / 2 {
            cluster.kill(leader);
        }
        let id = writer.text(&["XADD", "stream", "*", "n", &round.to_string()]).expect("an id");
        let entry = Value::Array(vec![bulk(&id), Value::Array(vec![bulk("n"), bulk(&round.to_string())])]);
        let expected = Value::Array(vec![Value::Array(vec![bulk("stream"), Value::Array(vec![entry])])]);
        assert_eq!(reader.receive().expect("an entry"), expected, "round {round}");
        last = id;
    }
}

/// `CLIENT PAUSE` holds one node's requests. Already blocked clients are served, and held ones are served afterwards.
#[test]
fn client_pause_loses_no_blocked_client() {
    let cluster = start_cluster(3, &[]);
    let (mut early, mut late, mut pauser) = (cluster.client(0), cluster.client(0), cluster.client(0));
    early.send(&[&["BLPOP", "queue", "0"]]).expect("an open connection");
    let mut other = cluster.client(1);
    wait_until_info(&mut other, "quorate_waiters:1");
    assert_eq!(pauser.text(&["CLIENT", "PAUSE", "1500", "WRITE"]).as_deref(), Some("OK"));
    late.send(&[&["BLPOP", "queue", "0"]]).expect("an open connection");
    assert_eq!(other.integer(&["RPUSH", "queue", "a", "b"]), 2);
    assert_eq!(early.receive().expect("an element"), popped("queue", "a"));
    assert_eq!(late.receive().expect("an element"), popped("queue", "b"));
    assert_eq!(other.integer(&["EXISTS", "queue"]), 0);
}

/// A node that catches up by a snapshot gets the other nodes' blocked clients with it, and serves each once. Its own
/// clients may have missed events, so they are disconnected rather than left waiting.
#[test]
fn blocked_clients_and_subscriptions_survive_a_snapshot_install() {
    let small = ["--segment-bytes", "1mb", "--snapshot-log-bytes", "1mb", "--log-kept-bytes-max", "1mb"];
    let cluster = start_cluster(3, &small);
    let (leader, late) = (cluster.leader(), cluster.follower());
    let third = (0..3).find(|node| *node != leader && *node != late).expect("three nodes");
    let (mut waiting, mut listening) = (cluster.client(third), cluster.client(third));
    let (mut lost, mut lagging) = (cluster.client(late), cluster.client(late));
    lost.send(&[&["BLPOP", "late", "0"]]).expect("an open connection");
    for listener in [&mut listening, &mut lagging] {
        listener.call(&["SUBSCRIBE", "news"]).expect("a reply");
    }
    let mut client = cluster.client(leader);
    wait_until_info(&mut client, "quorate_waiters:1");
    let missed_from = reported(&cluster, late, "last_log");
    cluster.pause(late, true);
    wait_until_info(&mut client, "quorate_waiters:0");
    waiting.send(&[&["BLPOP", "queue", "0"]]).expect("an open connection");
    wait_until_info(&mut client, "quorate_waiters:1");
    let large = "x".repeat(100_000);
    wait_for("the others' logs begin after what the late node has", || {
        assert_eq!(client.text(&["SET", "large", &large]).as_deref(), Some("OK"));
        let begins = |i: usize| cluster.nodes[i].get("/v1/node").ok()?["first_log"].as_u64();
        [leader, third].iter().all(|i| begins(*i).is_some_and(|first| first > missed_from + 1)).then_some(())
    });
    assert_eq!(client.text(&["SET", "last", "1"]).as_deref(), Some("OK"));
    cluster.pause(late, false);
    cluster.wait_ready();

    let mut producer = cluster.client(late);
    wait_until("the late node has caught up", || producer.text(&["GET", "last"]).as_deref() == Some("1"));
    assert!(
        lagging.receive().is_err(),
        "a subscriber of the late node has missed messages, and learns of it"
    );
    assert_eq!(producer.integer(&["RPUSH", "queue", "a", "b"]), 2);
    assert_eq!(waiting.receive().expect("an element"), popped("queue", "a"));
    assert_eq!(client.integer(&["LLEN", "queue"]), 1);
    // The late node's client is disconnected or blocks again, so the element is either delivered or still in the list.
    assert_eq!(producer.integer(&["RPUSH", "late", "x"]), 1);
    match lost.receive() {
        Ok(reply) => {
            assert_eq!(reply, popped("late", "x"));
            assert_eq!(client.integer(&["LLEN", "late"]), 0);
        }
        Err(_) => assert_eq!(client.integer(&["LLEN", "late"]), 1),
    }
    wait_for("the one listener that is left is counted", || {
        let numbers = producer.call(&["PUBSUB", "NUMSUB", "news"]).expect("a reply");
        (numbers == Value::Array(vec![bulk("news"), Value::Integer(1)])).then_some(())
    });
    assert_eq!(producer.integer(&["PUBLISH", "news", "late"]), 1);
    let message = Value::Array(vec![bulk("message"), bulk("news"), bulk("late")]);
    assert_eq!(listening.receive().expect("a message"), message);
}

/// `CLIENT LIST` on any node shows the clients of all nodes.
#[test]
fn clients_of_all_nodes_are_seen_from_each() {
    let cluster = start_cluster(3, &[]);
    let mut clients: Vec<_> = (0..3).map(|node| cluster.client(node)).collect();
    for (node, client) in clients.iter_mut().enumerate() {
        client.call(&["CLIENT", "SETNAME", &format!("worker{node}")]).expect("a reply");
    }
    for client in &mut clients {
        let id = |line: &str| line.strip_prefix("id=")?.split(' ').next().map(str::to_owned);
        wait_until("all are seen", || {
            let list = client.text(&["CLIENT", "LIST", "TYPE", "normal"]).expect("a list");
            let ids: BTreeSet<_> = list.lines().filter_map(id).collect();
            let is_there = |node: usize| list.contains(&format!(" name=worker{node} "));
            ids.len() == list.lines().count() && (0..3).all(is_there)
        });
        // And each by its id.
        let list = client.text(&["CLIENT", "LIST"]).expect("a list");
        for line in list.lines().filter(|line| line.contains(" name=worker")) {
            let one = client.text(&["CLIENT", "LIST", "ID", &id(line).expect("an id")]).expect("a list");
            let name = line.split(' ').find(|field| field.starts_with("name=")).expect("a name");
            assert!(one.lines().count() == 1 && one.contains(name), "{one}");
        }
    }
}

#[test]
fn client_kill_maxage_closes_the_old_connections_of_all_nodes() {
    let cluster = start_cluster(3, &[]);
    let mut old: Vec<_> = (0..3).map(|node| cluster.client(node)).collect();
    wait_until("all three connections are a second old", || {
        let is_old =
            |client: &mut Client| !client.text(&["CLIENT", "INFO"]).expect("a line").contains(" age=0 ");
        old.iter_mut().all(is_old)
    });
    let mut admin = cluster.client(0);
    assert_eq!(admin.integer(&["CLIENT", "KILL", "MAXAGE", "3600"]), 0);
    assert_eq!(admin.integer(&["CLIENT", "KILL", "MAXAGE", "1"]), 3);
    assert!(old.iter_mut().all(|client| client.receive().is_err()));
    assert_eq!(admin.text(&["PING"]).as_deref(), Some("PONG"));
}
