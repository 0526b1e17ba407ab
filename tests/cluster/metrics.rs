//! Metrics and slow requests follow what happens to a cluster.

use quorate_testkit::Cluster;
use serde_json::Value as Json;

use crate::{other_nodes, run_at, sample, start_cluster, wait_for};

fn wait_sample(cluster: &Cluster, i: usize, series: &str, expected: f64) {
    wait_for(series, || sample(cluster, i, series).filter(|value| *value == expected));
}

#[test]
fn commands_are_timed_by_class_and_an_idle_disk_is_probed() {
    let cluster = start_cluster(1, &[]);
    let mut client = cluster.client(0);
    wait_for("the feature level of script-max-steps", || {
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

    wait_for("an fsync that is not the log's", || {
        let all = sample(&cluster, 0, "quorate_fsync_duration_seconds_count")?;
        (all > sample(&cluster, 0, "quorate_log_groups_total")?).then_some(())
    });

    // A blocked client keeps the log busy, so it comes after the probe.
    let mut blocked = cluster.client(0);
    blocked.send(&[&["BLPOP", "nothing", "0"]]).expect("the request is sent");
    wait_sample(&cluster, 0, "quorate_blocked_clients", 1.0);
    client.call(&["SUBSCRIBE", "channel"]).expect("a confirmation");
    wait_sample(&cluster, 0, "quorate_subscribers", 1.0);
}

#[test]
fn a_dead_node_shows_in_the_fault_tolerance_and_costs_only_its_own_slow_requests() {
    let mut cluster = start_cluster(3, &[]);
    wait_sample(&cluster, 0, "quorate_failures_tolerated", 1.0);
    let mut client = cluster.client(1);
    client.text(&["CONFIG", "SET", "slowlog-log-slower-than", "0"]);
    wait_for("a write that is not merged with the one before it", || {
        client.text(&["SET", "secret-key", "secret-value"]);
        cluster.nodes[0].get("/v1/slow").ok().filter(|slow| slow["requests"][0]["command"] == "set")
    });

    cluster.kill(2);
    wait_sample(&cluster, 0, "quorate_peer_up{peer=\"3\"}", 0.0);
    wait_sample(&cluster, 0, "quorate_voters_reachable", 2.0);
    assert_eq!(sample(&cluster, 0, "quorate_failures_tolerated"), Some(0.0));
    assert!(sample(&cluster, 0, "quorate_peer_last_contact_seconds{peer=\"3\"}") >= Some(2.0));

    let slow = wait_for("the slow requests of node 2", || {
        let out = run_at(&cluster, 0, &["cluster", "slow", "--json"]).out;
        serde_json::from_str::<Json>(&out).ok().filter(|slow| slow["requests"][0]["node"] == 2)
    });
    assert_eq!(slow["missing"]["3"]["reason"], "unreachable", "{slow}");
    assert!(!slow.to_string().contains("secret"), "{slow}");
}

#[test]
fn an_election_is_counted_with_its_cause() {
    let mut cluster = start_cluster(3, &[]);
    let won = |cluster: &Cluster, cause: &str| -> f64 {
        let series = format!("quorate_elections_won_total{{cause=\"{cause}\"}}");
        (0..3).filter_map(|i| sample(cluster, i, &series)).sum()
    };
    assert!(won(&cluster, "startup") >= 1.0);
    // On a busy machine an election may need a second round, which counts as a timeout.
    wait_for("a transfer", || {
        // It may be too early for a transfer.
        let _ = cluster.nodes[0].request("POST", "/v1/leader/transfer", None);
        (won(&cluster, "transfer") >= 1.0).then_some(())
    });
    let is_counted = (0..5).any(|_| {
        let leader = cluster.leader();
        cluster.kill(leader);
        let others = other_nodes(leader);
        cluster.leader_among(&others);
        cluster.start_node(leader);
        won(&cluster, "leader_exited") >= 1.0
    });
    assert!(is_counted, "no election was attributed to the leader's exit");
}
