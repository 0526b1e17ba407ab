//! While a peer is down, a node logs only that it is unreachable, and that it is reachable again. The doctor logs its
//! finding once in the whole cluster. A graceful shutdown logs no error.

use quorate_resp::Value;
use quorate_testkit::{Cluster, wait_until};

use crate::load::{Load, Written, recorded_writes};
use crate::start_cluster;

/// How long the leader runs without the node.
const SECONDS: u64 = 16;

#[test]
fn peers_log_only_two_lines_about_a_node_that_is_down() {
    let mut cluster = start_cluster(3, &[]);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let number = cluster.nodes[leader].number;
    let count_lines = |cluster: &Cluster, what: &str| {
        let lines = cluster.log_tail(number);
        lines.lines().filter(|line| line.contains(what) && !line.contains("doctor: ")).count()
    };
    let count_findings = |cluster: &Cluster, change: &str| {
        let logs: String = cluster.nodes.iter().map(|node| cluster.log_tail(node.number)).collect();
        let parts = [change, "node-unreachable", &format!("node={}", follower + 1)];
        let is_wanted = |line: &&str| parts.iter().all(|part| line.contains(part));
        logs.lines().filter(is_wanted).count()
    };
    let about = format!("node={}", follower + 1);

    cluster.kill(follower);
    wait_until("the leader misses the node", || count_lines(&cluster, "peer unreachable") > 0);
    let mut client = cluster.client(leader);
    for _ in 0..SECONDS {
        // Each call adds a log entry at its start and at its end.
        assert_eq!(
            client.call(&["BLPOP", "nothing", "1"]).ok(),
            Some(Value::Null),
            "the cluster keeps serving"
        );
    }
    assert_eq!(count_lines(&cluster, " WARN "), 1, "{}", cluster.log_tail(number));
    assert_eq!(count_lines(&cluster, &about), 1, "{}", cluster.log_tail(number));
    wait_until("the doctor logs it", || count_findings(&cluster, "doctor: finding raised") > 0);
    assert_eq!(count_findings(&cluster, "doctor: finding raised"), 1, "{}", cluster.log_tail(number));

    cluster.spawn(follower);
    wait_until("the leader reaches the node", || count_lines(&cluster, "peer reachable again") > 0);
    assert_eq!(count_lines(&cluster, &about), 2, "{}", cluster.log_tail(number));
}

#[test]
fn a_graceful_shutdown_under_load_logs_no_error() {
    let (mut cluster, written) = (start_cluster(3, &[]), Written::default());
    for round in 0..6 {
        let stopped = round % 3;
        let writer =
            |number| recorded_writes(&cluster, (stopped + 1) % 3, &format!("{round}.{number}"), &written);
        let load = Load::start((0..8).map(writer));
        load.wait_more(50);
        cluster.stop(stopped);
        load.stop();
        assert!(
            !cluster.has_logged(stopped, " ERROR "),
            "{}",
            cluster.log_tail(cluster.nodes[stopped].number)
        );
        cluster.start_node(stopped);
    }
}
