//! Helpers of all cluster tests: the nodes' settings, commands of the binary, and common requests.

use std::path::Path;
use std::process::Command;

use quorate_resp::Value;
use quorate_testkit::{Client, Cluster, Outcome, STARTUP_TIMEOUT, until, wait_until};
use serde_json::{Value as Json, json};

pub(crate) const QUORATE: &str = env!("CARGO_BIN_EXE_quorate");

/// Returns the count for a quick run, or for a long one (`QUORATE_LONG=1`).
pub(crate) fn count(quick: u64, long: u64) -> u64 {
    if std::env::var_os("QUORATE_LONG").is_some_and(|value| value == "1") { long } else { quick }
}

/// Returns the nodes' flags, followed by `more`. A quick run shares its machine with builds, so it gets longer
/// timeouts. A long run uses the defaults.
pub(crate) fn calm<'a>(more: &[&'a str]) -> Vec<&'a str> {
    let quick = ["--heartbeat", "100ms", "--election", "800ms", "--hold-max", "25s"];
    let base: &[&str] = if count(0, 1) == 0 { &quick } else { &[] };
    [base, more].concat()
}

/// Starts a cluster with the [`calm`] flags and `more`.
pub(crate) fn start_cluster(nodes: u32, more: &[&str]) -> Cluster {
    Cluster::start(QUORATE, nodes, &calm(more))
}

/// As [`start_cluster`], without starting the nodes.
pub(crate) fn prepare_cluster(nodes: u32, more: &[&str]) -> Cluster {
    Cluster::prepare(QUORATE, nodes, &calm(more))
}

/// Starts these nodes, and waits until every running node is ready.
pub(crate) fn start_nodes(cluster: &mut Cluster, nodes: &[usize]) {
    nodes.iter().for_each(|node| cluster.spawn(*node));
    cluster.wait_ready();
}

/// Returns the other two nodes of a cluster of three.
pub(crate) fn other_nodes(node: usize) -> Vec<usize> {
    (0..3).filter(|other| *other != node).collect()
}

/// Polls `condition` until it returns a value, for up to [`STARTUP_TIMEOUT`].
pub(crate) fn wait_for<T>(what: &str, condition: impl FnMut() -> Option<T>) -> T {
    until(what, STARTUP_TIMEOUT, condition)
}

/// Waits until a node exits by itself, and returns its exit code.
pub(crate) fn wait_exit(cluster: &mut Cluster, node: usize) -> Option<i32> {
    wait_for("the node exits", || cluster.exit_status(node)).code()
}

pub(crate) fn path_text(path: &Path) -> &str {
    path.to_str().expect("a UTF-8 path")
}

pub(crate) fn copy_dir(from: &Path, to: &Path) {
    Outcome::of(Command::new("cp").arg("-a").args([from, to])).success();
}

/// Runs the binary.
pub(crate) fn run(cluster: &Cluster, args: &[&str]) -> Outcome {
    Outcome::of(cluster.binary_command().args(args))
}

/// Runs the binary against the admin API of a node.
pub(crate) fn run_at(cluster: &Cluster, node: usize, args: &[&str]) -> Outcome {
    run(cluster, &[args, &["--url", &cluster.nodes[node].admin.to_string()]].concat())
}

/// Runs `quorate restore` with the flags of a node.
pub(crate) fn run_restore(cluster: &Cluster, node: usize, args: &[&str]) -> Outcome {
    Outcome::of(cluster.binary_command().arg("restore").args(args).args(cluster.flags(node)))
}

/// Returns a number from a node's report.
pub(crate) fn reported(cluster: &Cluster, node: usize, field: &str) -> u64 {
    cluster.nodes[node].get("/v1/node").expect("a report")[field].as_u64().expect("a number")
}

pub(crate) fn cluster_status(cluster: &Cluster, node: usize) -> Json {
    cluster.nodes[node].get("/v1/cluster").expect("a status")
}

/// Iterates over the nodes in a cluster status.
pub(crate) fn members(status: &Json) -> impl Iterator<Item = &Json> {
    status["nodes"].as_object().into_iter().flat_map(|nodes| nodes.values())
}

/// Returns the value of a series on a node, if it has that series.
pub(crate) fn sample(cluster: &Cluster, node: usize, series: &str) -> Option<f64> {
    let metrics = cluster.nodes[node].get("/metrics").ok()?;
    metrics.as_str()?.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' ')?.parse().ok())
}

/// Returns the finding with this id in a report of the doctor.
pub(crate) fn finding_in(report: &Json, id: &str) -> Option<Json> {
    report["findings"].as_array()?.iter().find(|finding| finding["id"] == id).cloned()
}

/// Has all nodes take a snapshot, through the admin API of one.
pub(crate) fn snapshot_all(cluster: &Cluster, via: usize) {
    cluster.nodes[via].request("POST", "/v1/snapshots", Some(json!({}))).expect("snapshots");
}

pub(crate) fn make_leader(cluster: &Cluster, node: usize) {
    wait_until("the node leads", || {
        cluster.nodes[node].request("POST", "/v1/leader/transfer", Some(json!({ "to": node + 1 }))).is_ok()
            && cluster.leader() == node
    });
}

/// Reads a key through a node.
pub(crate) fn get(cluster: &Cluster, node: usize, key: &str) -> Option<String> {
    cluster.client(node).text(&["GET", key])
}

/// Writes a key through a node.
#[track_caller]
pub(crate) fn set(cluster: &Cluster, node: usize, key: &str, value: &str) {
    call_ok(&mut cluster.client(node), &["SET", key, value]);
}

pub(crate) fn wait_writable(cluster: &Cluster, node: usize) {
    wait_until(&format!("node {node} accepts writes"), || {
        cluster.client(node).call(&["SET", "writable", "1"]).is_ok_and(|reply| reply == ok())
    });
}

pub(crate) fn ok() -> Value {
    Value::Simple("OK".into())
}

/// Returns the text of an error reply.
pub(crate) fn error_text(reply: &Value) -> Option<String> {
    reply.as_error().map(|text| String::from_utf8_lossy(text).into_owned())
}

/// Sends a command, and returns its reply.
#[track_caller]
pub(crate) fn call(client: &mut Client, args: &[&str]) -> Value {
    client.call(args).expect("the node replies")
}

/// Sends a command whose arguments are separated by spaces.
pub(crate) fn call_line(client: &mut Client, line: &str) -> Value {
    call(client, &line.split(' ').collect::<Vec<_>>())
}

/// Sends a command, and asserts that the reply is `OK`.
#[track_caller]
pub(crate) fn call_ok(client: &mut Client, args: &[&str]) {
    assert_eq!(client.text(args).as_deref(), Some("OK"), "{:?}", args[0]);
}

pub(crate) fn config_get(client: &mut Client, name: &str) -> String {
    let Value::Array(pair) = call(client, &["CONFIG", "GET", name]) else { panic!("no value of {name}") };
    pair[1].as_str().expect("a text").to_owned()
}

/// Returns a numeric field of `INFO`.
pub(crate) fn info_number(client: &mut Client, name: &str) -> i64 {
    let info = client.text(&["INFO", "everything"]).expect("a text");
    let value = info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')?.parse().ok());
    value.unwrap_or_else(|| panic!("INFO has no number {name}"))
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
