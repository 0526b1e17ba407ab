//! Helpers of all cluster tests: the nodes' settings, and common requests.

use quorate_resp::Value;
use quorate_testkit::{Client, Cluster, wait_until};

pub(crate) const QUORATE: &str = env!("CARGO_BIN_EXE_quorate");

/// Returns the count for a quick run, or for a long one (`QUORATE_LONG=1`).
pub(crate) fn count(quick: u64, long: u64) -> u64 {
    if std::env::var_os("QUORATE_LONG").is_some_and(|value| value == "1") { long } else { quick }
}

/// Returns the nodes' flags, followed by `more`. A quick run shares its machine with builds, so it gets longer
/// timeouts. A long run uses the defaults.
pub(crate) fn calm(more: &[&'static str]) -> Vec<&'static str> {
    let quick = ["--heartbeat", "100ms", "--election", "800ms", "--hold-max", "25s"];
    let base: &[&str] = if count(0, 1) == 0 { &quick } else { &[] };
    [base, more].concat()
}

/// Starts a cluster with the [`calm`] flags and `more`.
pub(crate) fn start_cluster(nodes: u32, more: &[&'static str]) -> Cluster {
    Cluster::start(QUORATE, nodes, &calm(more))
}

/// As [`start_cluster`], without starting the nodes.
pub(crate) fn prepare_cluster(nodes: u32, more: &[&'static str]) -> Cluster {
    Cluster::prepare(QUORATE, nodes, &calm(more))
}

/// Sends a command whose arguments are separated by spaces.
pub(crate) fn call_line(client: &mut Client, line: &str) -> Value {
    client.call(&line.split(' ').collect::<Vec<_>>()).expect("the node replies")
}

/// Sends a command, and asserts that the reply is `OK`.
#[track_caller]
pub(crate) fn call_ok(client: &mut Client, args: &[&str]) {
    assert_eq!(client.text(args).as_deref(), Some("OK"), "{:?}", args[0]);
}

/// Waits until a node's `INFO` has this line.
pub(crate) fn wait_until_info(client: &mut Client, line: &str) {
    wait_until(line, || {
        client.text(&["INFO", "everything"]).expect("a text").lines().any(|found| found == line)
    });
}

/// Waits until a node has `wanted` blocked clients.
pub(crate) fn wait_until_blocked(cluster: &Cluster, node: usize, wanted: usize) {
    wait_until_info(&mut cluster.client(node), &format!("blocked_clients:{wanted}"));
}
