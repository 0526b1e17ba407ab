//! More than 16 databases on real nodes.

use std::assert_matches;

use quorate_resp::Value;
use quorate_testkit::Cluster;

use crate::{call_ok, start_cluster, wait_until_info};

#[test]
fn further_databases_are_replicated_serve_blocked_clients_and_survive_a_restart() {
    let mut cluster = start_cluster(3, &[]);
    let in_database = |cluster: &Cluster, node: usize, db: &str| {
        let mut client = cluster.client(node);
        assert_eq!(client.text(&["SELECT", db]).as_deref(), Some("OK"), "node {node}");
        client
    };
    let mut admin = cluster.client(0);
    call_ok(&mut admin, &["CONFIG", "SET", "databases", "256"]);
    let (mut worker, mut producer) = (in_database(&cluster, 1, "255"), in_database(&cluster, 2, "255"));
    worker.send(&[&["BLPOP", "jobs", "0"]]).expect("an open connection");
    wait_until_info(&mut admin, "quorate_waiters:1");
    assert_matches!(admin.call(&["CONFIG", "SET", "databases", "16"]), Ok(Value::Error(_)));
    producer.integer(&["RPUSH", "jobs", "first", "second"]);
    assert_matches!(worker.receive(), Ok(Value::Array(reply)) if reply[1].as_str() == Some("first"));
    wait_until_info(&mut admin, "quorate_hand_overs:0");

    // One node restarts from a snapshot, and the others from the log.
    call_ok(&mut admin, &["SAVE"]);
    assert_eq!(producer.integer(&["COPY", "jobs", "jobs", "DB", "16"]), 1);
    cluster.kill_all();
    cluster.start_all();
    for (node, db) in (0..3).flat_map(|node| [(node, "16"), (node, "255")]) {
        let first = in_database(&cluster, node, db).text(&["LINDEX", "jobs", "0"]);
        assert_eq!(first.as_deref(), Some("second"), "node {node}, database {db}");
    }
}
