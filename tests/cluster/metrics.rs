//! Metrics and slow requests follow what happens to a cluster.

use quorate_testkit::process::STARTUP_TIMEOUT;
use quorate_testkit::{Cluster, until};
use serde_json::Value as Json;

use crate::{QUORATE, calm};

/// Returns the value of a series on a node, if it has that series.
pub(crate) fn sample(cluster: &Cluster, i: usize, series: &str) -> Option<f64> {
    let metrics = cluster.nodes[i].get("/metrics").ok()?;
    metrics.as_str()?.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' ')?.parse().ok())
}

fn wait_for(cluster: &Cluster, i: usize, series: &str, expected: f64) {
    until(series, STARTUP_TIMEOUT, || sample(cluster, i, series).filter(|value| *value == expected));
}

#[test]
fn commands_are_timed_by_class_and_an_idle_disk_is_probed() {
    let cluster = Cluster::start(QUORATE, 1, &calm(&[]));
    let mut client = cluster.client(0);
    until("the feature level of script-max-steps", STARTUP_TIMEOUT, || {
        let reply = client.call(&["CONFIG", "SET", "script-max-steps", "100000"]).expect("a reply");
        reply.as_error().is_none().then_some(())
    });
    let calls = |class: &str| {
        let series = format!("quorate_command_duration_seconds_count{{class=\"{class}\"}}");
        sample(&cluster, 0, &series).expect("every class has a series")
    };
    let classes = ["read", "write", "transaction", "script"];
    let before = classes.map(calls);
    let commands: [&[&str]; 8] = [
        &["SET", "k", "v"],
        &["GET", "k"],
        &["GET", "k"],
        &["MULTI"],
        &["INCR", "n"],
        &["EXEC"],
        &["EVAL", "while true do end", "0"],
        &["PING"],
    ];
    for command in commands {
        client.call(command).expect("a reply");
    }
    let added: Vec<f64> =
        classes.into_iter().zip(before).map(|(class, before)| calls(class) - before).collect();
    assert_eq!(added, [2.0, 1.0, 1.0, 1.0]);
    assert_eq!(sample(&cluster, 0, "quorate_script_aborts_total"), Some(1.0));
    for stage in ["commit", "fsync", "apply", "read_index"] {
        let count = sample(&cluster, 0, &format!("quorate_{stage}_duration_seconds_count"));
        assert!(count >= Some(1.0), "{stage}: {count:?}");
    }

    until("an fsync that is not the log's", STARTUP_TIMEOUT, || {
        let all = sample(&cluster, 0, "quorate_fsync_duration_seconds_count")?;
        (all > sample(&cluster, 0, "quorate_log_groups_total")?).then_some(())
    });

    // A blocked client keeps the log busy, so it comes after the probe.
    let mut blocked = cluster.client(0);
    blocked.send(&[&["BLPOP", "nothing", "0"]]).expect("the request is sent");
    wait_for(&cluster, 0, "quorate_blocked_clients", 1.0);
    client.call(&["SUBSCRIBE", "channel"]).expect("a confirmation");
    wait_for(&cluster, 0, "quorate_subscribers", 1.0);
}

#[test]
fn a_dead_node_shows_in_the_fault_tolerance_and_costs_only_its_own_slow_requests() {
    let mut cluster = Cluster::start(QUORATE, 3, &calm(&[]));
    wait_for(&cluster, 0, "quorate_failures_tolerated", 1.0);
    let mut client = cluster.client(1);
    client.text(&["CONFIG", "SET", "slowlog-log-slower-than", "0"]);
    until("a write that is not merged with the one before it", STARTUP_TIMEOUT, || {
        client.text(&["SET", "secret-key", "secret-value"]);
        cluster.nodes[0].get("/v1/slow").ok().filter(|slow| slow["requests"][0]["command"] == "set")
    });

    cluster.kill(2);
    wait_for(&cluster, 0, "quorate_peer_up{peer=\"3\"}", 0.0);
    wait_for(&cluster, 0, "quorate_voters_reachable", 2.0);
    assert_eq!(sample(&cluster, 0, "quorate_failures_tolerated"), Some(0.0));
    assert!(sample(&cluster, 0, "quorate_peer_last_contact_seconds{peer=\"3\"}") >= Some(2.0));

    let url = format!("http://{}", cluster.nodes[0].admin);
    let slow = until("the slow requests of node 2", STARTUP_TIMEOUT, || {
        let output =
            cluster.binary_command().args(["cluster", "slow", "--json", "--url", &url]).output().ok()?;
        serde_json::from_slice::<Json>(&output.stdout).ok().filter(|slow| slow["requests"][0]["node"] == 2)
    });
    assert_eq!(slow["missing"]["3"]["reason"], "unreachable", "{slow}");
    assert!(!slow.to_string().contains("secret"), "{slow}");
}

#[test]
fn an_election_is_counted_with_its_cause() {
    let mut cluster = Cluster::start(QUORATE, 3, &calm(&[]));
    let won = |cluster: &Cluster, cause: &str| -> f64 {
        let series = format!("quorate_elections_won_total{{cause=\"{cause}\"}}");
        (0..3).filter_map(|i| sample(cluster, i, &series)).sum()
    };
    assert!(won(&cluster, "startup") >= 1.0);
    // On a busy machine an election may need a second round, which counts as a timeout.
    until("a transfer", STARTUP_TIMEOUT, || {
        let _may_be_early = cluster.nodes[0].request("POST", "/v1/leader/transfer", None);
        (won(&cluster, "transfer") >= 1.0).then_some(())
    });
    let is_counted = (0..5).any(|_| {
        let leader = cluster.leader();
        cluster.kill(leader);
        let others: Vec<_> = (0..3).filter(|i| *i != leader).collect();
        cluster.leader_among(&others);
        cluster.spawn(leader);
        cluster.wait_ready();
        won(&cluster, "leader_exited") >= 1.0
    });
    assert!(is_counted, "no election was attributed to the leader's exit");
}
