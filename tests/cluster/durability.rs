//! `acknowledge = memory`. Appends bypass the page cache, so `kill -9` loses what a power cut would lose.

use std::collections::BTreeSet;

use quorate_resp::Value;
use quorate_testkit::{Cluster, wait_until};
use serde_json::Value as Json;

use crate::load::{Load, Written, check_written, recorded_writes};
use crate::{call_line, call_ok, ok, run_at, sample, start_cluster, start_nodes, wait_for, wait_until_info};

const LOSS_LINE: &str = "acknowledged writes may be missing";

fn start_memory_cluster() -> Cluster {
    let cluster = start_cluster(3, &[]);
    let mut client = cluster.client(0);
    wait_until("the cluster has the feature level", || {
        call_line(&mut client, "CONFIG SET acknowledge memory") == ok()
    });
    for node in 0..3 {
        wait_until_info(&mut cluster.client(node), "quorate_acknowledge:memory");
    }
    cluster
}

fn durability(cluster: &Cluster, node: usize) -> Json {
    wait_for("the status", || cluster.nodes[node].get("/v1/cluster").ok())["durability"].clone()
}

fn markers(cluster: &Cluster) -> usize {
    cluster.nodes.iter().filter(|node| node.data.join("log/unsynced").exists()).count()
}

/// Starts a writer on each node, and returns once writes commit from memory.
fn write_to_memory(cluster: &Cluster, name: &str, written: &Written) -> Load {
    let commits =
        || -> u64 { (0..3).filter_map(|node| durability(cluster, node)["memory_commits"].as_u64()).sum() };
    let before = commits();
    let load =
        Load::start((0..3).map(|node| recorded_writes(cluster, node, &format!("{name}.{node}"), written)));
    wait_until("writes commit from memory", || commits() > before && markers(cluster) == 3);
    load
}

/// Kills all nodes under load, right after `WAITAOF` has confirmed the key `fsynced`, and leaves them all in doubt.
fn crash_all(cluster: &mut Cluster) {
    // On a busy machine a node may stall, and remove its marker just before the crash.
    for attempt in 0..5 {
        let load = write_to_memory(cluster, &format!("crash{attempt}"), &Written::default());
        let mut client = cluster.client(0);
        call_ok(&mut client, &["SET", "fsynced", "yes"]);
        let reply = call_line(&mut client, "WAITAOF 1 1 0");
        cluster.kill_all();
        load.stop();
        let Value::Array(counts) = reply else { panic!("{reply:?}") };
        assert!(matches!(counts[..], [Value::Integer(1), Value::Integer(1..=2)]), "{counts:?}");
        if markers(cluster) == 3 {
            return;
        }
        cluster.start_all();
    }
    panic!("no crash left all nodes in doubt");
}

fn wait_until_sure(cluster: &Cluster, node: usize) {
    wait_until("the doubt ends", || durability(cluster, node)["in_doubt"] == false);
}

/// Asserts that all nodes have the same keys and the same loss report.
fn check_reported(cluster: &Cluster) {
    let state = |node: usize| {
        wait_until_sure(cluster, node);
        cluster.wait_logged(node, LOSS_LINE);
        let Value::Array(keys) = call_line(&mut cluster.client(node), "KEYS *") else { panic!("no keys") };
        let keys: BTreeSet<_> = keys.iter().map(|key| format!("{key:?}")).collect();
        (keys, durability(cluster, node)["loss"].clone())
    };
    let first = state(0);
    assert!(
        first.1["after_ms"].as_i64().expect("a report") < first.1["reported_ms"].as_i64().expect("a report")
    );
    assert_eq!(state(1), first);
    assert_eq!(state(2), first);
    assert_eq!(cluster.client(0).text(&["GET", "fsynced"]).as_deref(), Some("yes"));
}

fn prints(cluster: &Cluster, arguments: &[&str], text: &str) -> bool {
    run_at(cluster, 0, arguments).out.contains(text)
}

#[test]
fn the_crash_of_one_node_and_a_graceful_restart_of_all_lose_nothing() {
    let (mut cluster, written) = (start_memory_cluster(), Written::default());
    for name in ["leader", "follower"] {
        let load = write_to_memory(&cluster, name, &written);
        let node = if name == "leader" { cluster.leader() } else { cluster.follower() };
        cluster.kill(node);
        load.wait_more(20);
        load.stop();
        cluster.start_node(node);
        wait_until_sure(&cluster, node);
        check_written(&cluster, node, &written);
    }
    assert!(prints(&cluster, &["cluster", "accept-loss"], "nothing changed"));

    write_to_memory(&cluster, "graceful", &written).stop();
    (0..3).for_each(|node| cluster.stop(node));
    assert_eq!(markers(&cluster), 0);
    // No node is in doubt, so a majority is enough.
    start_nodes(&mut cluster, &[0, 1]);
    check_written(&cluster, 0, &written);
    assert_eq!(durability(&cluster, 0)["loss"], Json::Null);
    assert!(!cluster.has_logged(0, LOSS_LINE));
}

#[test]
fn a_crash_of_all_nodes_is_reported_until_the_report_is_cleared() {
    let mut cluster = start_memory_cluster();
    crash_all(&mut cluster);
    cluster.start_all();
    check_reported(&cluster);
    assert!(sample(&cluster, 1, "quorate_loss_reported_timestamp_seconds").is_some_and(|time| time > 0.0));
    assert!(prints(&cluster, &["cluster", "status"], "may be missing"));
    wait_until("the doctor reports the loss", || prints(&cluster, &["doctor", "--json"], "write-loss"));
    let stats = cluster.nodes[0].get("/v1/stats").expect("statistics");
    assert!(stats.to_string().contains("write_loss"), "{stats}");

    let mut client = cluster.client(0);
    call_ok(&mut client, &["CONFIG", "SET", "loss-reported-ms", "0"]);
    wait_until_info(&mut client, "quorate_loss_after_ms:0");
}

#[test]
fn a_majority_in_doubt_waits_until_the_loss_is_accepted() {
    let mut cluster = start_memory_cluster();
    crash_all(&mut cluster);
    (0..2).for_each(|node| cluster.spawn(node));
    // The line comes after several election timeouts.
    cluster.wait_logged(0, "quorate cluster accept-loss");
    let reason = cluster.nodes[0].get("/readyz").expect_err("the node is not ready");
    assert!(reason.contains("in doubt"), "{reason}");
    wait_until("the doctor names the cause", || prints(&cluster, &["doctor", "--json"], "voters-in-doubt"));

    assert!(prints(&cluster, &["cluster", "accept-loss"], "the loss is accepted"));
    cluster.wait_ready();
    call_ok(&mut cluster.client(1), &["SET", "resumed", "yes"]);
    cluster.start_node(2);
    check_reported(&cluster);
}
