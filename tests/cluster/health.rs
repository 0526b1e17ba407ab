//! Readiness and status report what a node and the cluster can do now.

pub(crate) mod proxy;

use std::time::{Duration, Instant};

use quorate_resp::Value;
use quorate_testkit::{Client, Cluster, STARTUP_TIMEOUT, until, wait_until};
use serde_json::json;

use self::proxy::{Fault, Proxy};
use crate::{
    call_ok, cluster_status, finding_in, make_leader, prepare_cluster, run_at, start_cluster, start_nodes,
    wait_for, wait_until_info,
};

const WITH_SENTINEL: [&str; 4] = ["--sentinel-bind", "127.0.0.1:0", "--roles", "any"];

#[test]
fn a_follower_that_reaches_a_leader_without_a_quorum_is_not_ready() {
    let mut cluster = start_cluster(5, &WITH_SENTINEL);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let mut sentinel = sentinel(&cluster, follower);
    let dying: Vec<_> = (0..5).filter(|i| ![leader, follower].contains(i)).collect();
    dying.iter().for_each(|i| cluster.kill(*i));
    for node in [follower, leader] {
        wait_not_ready(&cluster, node, "a majority of the voters must run");
    }
    assert_eq!(run_at(&cluster, follower, &["health"]).code, 4);
    wait_until("the Sentinel port names no master", || master_port(&mut sentinel).is_none());

    assert_eq!(cluster_status(&cluster, follower)["failures_tolerated"], 0);

    for (i, tolerated) in dying.into_iter().zip(0..) {
        cluster.start_node(i);
        wait_tolerated(&cluster, follower, tolerated);
    }
    cluster.wait_logged(follower, "ready again");
}

#[test]
fn a_follower_that_falls_behind_is_not_ready_and_says_why() {
    let mut cluster = prepare_cluster(3, &WITH_SENTINEL);
    cluster.add_args(2, &["--hold-max", "4s"]);
    let proxies = Proxy::start_all(&mut cluster);
    make_leader(&cluster, 0);
    proxies[2].set(Fault::BlockLog);
    call_ok(&mut cluster.client(0), &["SET", "key", "new"]);

    wait_not_ready(&cluster, 2, "too far behind the leader");
    let reply = format!("{:?}", cluster.client(2).call(&["GET", "key"]));
    assert!(reply.contains("Error") && reply.contains("too far behind the leader"), "{reply}");
    wait_for("the Sentinel port names another node", || {
        (master_port(&mut sentinel(&cluster, 2))? != cluster.nodes[2].resp.port().to_string()).then_some(())
    });
    wait_connected_slaves(&cluster, 0, 1);
    wait_tolerated(&cluster, 0, 0);

    proxies[2].set(Fault::None);
    cluster.wait_ready();
    assert_eq!(cluster.client(2).text(&["GET", "key"]).as_deref(), Some("new"));
    wait_connected_slaves(&cluster, 0, 2);
}

#[test]
fn a_follower_with_a_steady_lag_serves_reads_and_blames_no_clock() {
    let mut cluster = prepare_cluster(3, &[]);
    let proxies = Proxy::start_all(&mut cluster);
    make_leader(&cluster, 0);
    cluster.kill(2);
    proxies[2].set(Fault::DelayLog(Duration::from_millis(1800)));
    let (mut writer, reader) = (cluster.client(0), cluster.nodes[2].resp);
    cluster.spawn(2);
    std::thread::scope(|scope| {
        let reading = scope.spawn(|| {
            for _ in 0..3 {
                wait_for("the lagging node serves a read", || {
                    let reply = Client::connect(reader).ok()?.call(&["GET", "counter"]).ok()?;
                    matches!(reply, Value::Bulk(_)).then_some(())
                });
            }
        });
        // `until` paces the writes.
        until("the reads end", STARTUP_TIMEOUT * 3, || {
            writer.integer(&["INCR", "counter"]);
            reading.is_finished().then_some(())
        });
    });
    assert!(!cluster.has_logged(2, "clock skew detected"));
}

#[test]
fn no_node_is_ready_while_heartbeats_flow_and_nothing_commits() {
    let mut cluster = prepare_cluster(3, &[]);
    let proxies = Proxy::start_all(&mut cluster);
    let mut writer = cluster.client(cluster.leader());
    proxies.iter().for_each(|proxy| proxy.set(Fault::BlockLog));
    writer.send(&[&["SET", "key", "value"]]).expect("it is sent");
    wait_until("no node is ready", || cluster.nodes.iter().all(|node| node.get("/readyz").is_err()));
    proxies.iter().for_each(|proxy| proxy.set(Fault::None));
    cluster.wait_ready();
}

/// Sentinel clients and HAProxy would leave it, and clients would resend the writes that it has committed.
#[test]
fn a_leader_behind_a_long_read_keeps_its_role_and_its_clients() {
    /// Longer than it takes to notice an outage and to transfer leadership.
    const LONG: Duration = Duration::from_secs(7);
    let cluster =
        start_cluster(3, &["--sentinel-bind", "127.0.0.1:0", "--election", "2s", "--hold-max", "4s"]);
    let leader = cluster.leader();
    let (mut reader, mut writer) = (cluster.client(leader), cluster.client(leader));
    call_ok(&mut reader, &["CONFIG", "SET", "script-max-steps", "10000000000"]);
    reader.send(&[&["EVAL_RO", "while true do end", "0"]]).unwrap();
    wait_for("the script runs", || {
        finding_in(&cluster.nodes[leader].get("/v1/doctor/full").ok()?, "long-command")
    });
    writer.send(&[&["INCR", "n"]]).unwrap();
    wait_not_ready(&cluster, leader, "EVAL_RO is still running");
    let (mut observer, began) = (cluster.client(leader), Instant::now());
    wait_until("the read has lasted long", || {
        let info = observer.text(&["INFO", "replication"]).unwrap();
        assert!(info.contains("role:master"), "{info}");
        began.elapsed() > LONG
    });
    assert_eq!(cluster.client(cluster.follower()).integer(&["INCR", "n"]), 2);
}

#[test]
fn a_follower_that_cannot_forward_writes_is_not_ready() {
    let mut cluster = prepare_cluster(3, &[]);
    let proxies = Proxy::start_all(&mut cluster);
    let follower = cluster.follower();
    proxies.iter().for_each(|proxy| proxy.set(Fault::BlockForwardedWrites));
    let mut writer = cluster.client(follower);
    writer.send(&[&["SET", "key", "value"]]).expect("it is sent");
    wait_until("a follower is not ready", || {
        let mut causes = cluster.nodes.iter().filter_map(|node| node.get("/readyz").err());
        causes.any(|cause| cause.contains("writes from this node do not reach the log"))
    });
    proxies.iter().for_each(|proxy| proxy.set(Fault::None));
    cluster.wait_ready();
}

#[test]
fn disks_can_be_replaced_one_after_another_as_soon_as_each_node_is_ready() {
    let mut cluster = start_cluster(3, &[]);
    call_ok(&mut cluster.client(0), &["SET", "key", "value"]);
    for i in 0..3 {
        cluster.kill(i);
        cluster.lose_disk(i);
        cluster.spawn(i);
        wait_for("the node is ready", || cluster.nodes[i].get("/readyz").ok());
        let status = cluster_status(&cluster, i);
        assert_eq!(status["nodes"][(1001 + i).to_string()]["voter"], true, "{status}");
    }
    assert_eq!(cluster.client(0).text(&["GET", "key"]).as_deref(), Some("value"));
}

#[test]
fn a_dead_node_is_not_a_connected_replica() {
    let mut cluster = start_cluster(3, &WITH_SENTINEL);
    wait_connected_slaves(&cluster, 0, 2);
    cluster.kill(2);
    wait_connected_slaves(&cluster, 0, 1);
    let mut client = cluster.client(0);
    client.integer(&["INCR", "counter"]);
    assert_eq!(client.integer(&["WAIT", "1", "0"]), 1);
    let Ok(Value::Array(role)) = client.call(&["ROLE"]) else { panic!("a role") };
    assert!(matches!(&role[2], Value::Array(replicas) if replicas.len() == 1), "{role:?}");
    let mut sentinel = sentinel(&cluster, 0);
    wait_for("the Sentinel port counts one replica", || {
        sentinel.text(&["INFO", "sentinel"])?.contains(",slaves=1,").then_some(())
    });
    cluster.spawn(2);
    wait_connected_slaves(&cluster, 0, 2);
}

#[test]
fn subscribers_of_a_dead_process_are_forgotten_without_a_timeout() {
    /// The node timeout takes at least four seconds.
    const SOONER: Duration = Duration::from_secs(3);
    let mut cluster = start_cluster(3, &[]);
    for is_leader in [false, true] {
        // A busy machine may spoil an attempt.
        let attempts = (0..4).map(|_| {
            cluster.wait_ready();
            let dying = if is_leader { cluster.leader() } else { cluster.follower() };
            let (mut subscriber, mut counter) = (cluster.client(dying), cluster.client((dying + 1) % 3));
            subscriber.call(&["SUBSCRIBE", "channel"]).expect("it subscribes");
            assert_eq!(counter.integer(&["PUBLISH", "channel", "hello"]), 1);
            cluster.kill(dying);
            let killed = Instant::now();
            wait_until("it is forgotten", || counter.integer(&["PUBLISH", "channel", "hello"]) == 0);
            let took = killed.elapsed();
            cluster.spawn(dying);
            took
        });
        let mut times = Vec::new();
        let is_soon = attempts.inspect(|took| times.push(*took)).any(|took| took < SOONER);
        assert!(is_soon, "leader: {is_leader}, {times:?}");
    }
}

/// Node 2 forms the cluster, so the lowest number in `peers` belongs to a node that joins.
#[test]
fn nodes_added_to_peers_are_named_until_they_are_promoted() {
    let mut cluster = prepare_cluster(3, &[]);
    let all = peers(&cluster, &[0, 1, 2]);
    cluster.add_args(1, &["--peers", &peers(&cluster, &[1])]);
    cluster.start_node(1);
    call_ok(&mut cluster.client(1), &["SET", "key", "value"]);
    cluster.stop(1);
    cluster.add_args(1, &["--peers", &all]);
    cluster.start_all();
    assert_eq!(cluster.client(0).text(&["GET", "key"]).as_deref(), Some("value"));

    cluster.wait_logged(1, "quorate cluster promote 1 3");
    let run = |words: &[&str]| run_at(&cluster, 1, &[&["cluster"], words].concat()).out;
    let table = run(&["status"]);
    assert!(table.contains("failures tolerated: 0\n") && table.contains("cluster promote 1 3\n"), "{table}");
    run(&["promote", "1", "3", "--wait", "60s"]);
    wait_until("the cluster survives a failure", || {
        let table = run(&["status"]);
        table.contains("failures tolerated: 1\n") && !table.contains("promote")
    });
    wait_until("JSON says the same", || run(&["status", "--json"]).contains(r#""failures_tolerated":1"#));
}

#[test]
fn the_first_node_of_a_cluster_that_grew_by_joins_rejoins_it_with_an_empty_disk() {
    let mut cluster = grown(1, 2);
    let id = cluster_status(&cluster, 0)["cluster"].clone();
    cluster.kill(0);
    cluster.lose_disk(0);
    cluster.start_node(0);
    assert_eq!(cluster_status(&cluster, 0)["cluster"], id);
    assert_eq!(cluster.client(0).text(&["GET", "key"]).as_deref(), Some("value"));
}

#[test]
fn peers_with_empty_disks_form_no_cluster_while_a_former_member_runs() {
    let mut cluster = grown(2, 1);
    for i in 0..2 {
        cluster.kill(i);
        cluster.lose_disk(i);
    }
    (0..2).for_each(|i| cluster.spawn(i));
    for i in 0..2 {
        wait_not_ready(&cluster, i, "members of its former cluster are contacting it: 3");
        assert_eq!(cluster_status(&cluster, i)["cluster"], "");
    }
    // Apply the remedy that the message names.
    cluster.kill_all();
    start_nodes(&mut cluster, &[0, 1]);
    assert_eq!(cluster.client(0).text(&["GET", "key"]), None);
}

/// Returns a cluster with one key, formed by `formed` nodes and joined by `joined` more. All are voters.
fn grown(formed: u32, joined: usize) -> Cluster {
    let mut cluster = start_cluster(formed, &[]);
    call_ok(&mut cluster.client(0), &["SET", "key", "value"]);
    let nodes: Vec<_> = (0..joined).map(|_| cluster.join() + 1).collect();
    cluster.wait_ready();
    wait_for("they are promoted", || {
        cluster.nodes[0].request("POST", "/v1/voters", Some(json!({ "nodes": nodes }))).ok()
    });
    wait_until("all know it", || {
        (0..cluster.nodes.len()).all(|i| cluster_status(&cluster, i)["joint"] == false)
    });
    cluster
}

fn peers(cluster: &Cluster, listed: &[usize]) -> String {
    let entries: Vec<_> = listed.iter().map(|i| format!("{}={}", i + 1, cluster.nodes[*i].peer)).collect();
    entries.join(",")
}

/// Waits until `/readyz` and the log both name this cause.
fn wait_not_ready(cluster: &Cluster, i: usize, cause: &str) {
    wait_for(&format!("node {i} is not ready: {cause}"), || {
        cluster.nodes[i].get("/readyz").err().filter(|why| why.contains(cause))
    });
    cluster.wait_logged(i, cause);
}

fn wait_tolerated(cluster: &Cluster, i: usize, failures: u64) {
    wait_until(&format!("the cluster survives {failures} more failures"), || {
        cluster_status(cluster, i)["failures_tolerated"] == failures
    });
}

fn wait_connected_slaves(cluster: &Cluster, i: usize, count: usize) {
    wait_until_info(&mut cluster.client(i), &format!("connected_slaves:{count}"));
}

fn sentinel(cluster: &Cluster, i: usize) -> Client {
    wait_for("the node announces its Sentinel port", || {
        let status = cluster_status(cluster, i);
        Client::connect(status["nodes"][(i + 1).to_string()]["addresses"]["sentinel"].as_str()?.parse().ok()?)
            .ok()
    })
}

/// The port of the master that a Sentinel port names, if it names one.
fn master_port(sentinel: &mut Client) -> Option<String> {
    match sentinel.call(&["SENTINEL", "get-master-addr-by-name", "mymaster"]).ok()? {
        Value::Array(address) => Some(address.get(1)?.as_str()?.to_owned()),
        _ => None,
    }
}
