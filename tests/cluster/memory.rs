//! Nodes that approach their memory limit all reject more data, before the kernel would kill them.

use quorate_resp::Value;
use quorate_testkit::{STARTUP_TIMEOUT, until, wait_until};

use crate::start_cluster;

#[test]
fn nodes_that_run_out_of_memory_refuse_more_data_and_live() {
    let cluster = start_cluster(3, &["--process-memory-max", "200mb"]);
    let mut client = cluster.client(0);
    let value = "x".repeat(1 << 20);
    let mut number = 0;
    let refusal = until("a refusal", STARTUP_TIMEOUT * 2, || {
        number += 1;
        assert!(number < 1000, "five times the memory was taken");
        error_text(client.call(&["SET", &number.to_string(), &value]))
    });
    assert!(refusal.starts_with("OOM"), "{refusal}");
    // Every node rejects such writes, and still serves commands that add no data.
    for node in 0..3 {
        let mut client = cluster.client(node);
        until("a refusal", STARTUP_TIMEOUT, || error_text(client.call(&["SET", "1", &value])));
        assert_eq!(client.integer(&["STRLEN", "1"]), 1 << 20);
        assert_eq!(client.integer(&["EXISTS", "1"]), 1);
    }
    client.call(&["FLUSHALL"]).expect("what makes room is let in");
    wait_until("room for data", || error_text(client.call(&["SET", "a", "b"])).is_none());
}

/// Returns the text of an error reply.
fn error_text(reply: std::io::Result<Value>) -> Option<String> {
    match reply.expect("the node lives") {
        Value::Error(text) => Some(String::from_utf8_lossy(&text).into_owned()),
        _ => None,
    }
}
