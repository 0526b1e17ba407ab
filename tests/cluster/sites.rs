//! A standby site, switchover and take-over, with real processes and the command line. The simulation's site runs have
//! the faults, and `tests/docs/run --two-sites` has real hosts.

use quorate_testkit::{Cluster, Outcome};
use serde_json::json;

use crate::{
    call, cluster_status, error_text, finding_in, get, run_at, sample, set, start_cluster, wait_for,
    wait_writable,
};

/// Starts three voters, and adds standby nodes.
fn with_standby(count: usize) -> Cluster {
    let mut cluster = start_cluster(3, &[]);
    for _ in 0..count {
        let node = cluster.join();
        cluster.wait_ready();
        cluster.stop(node);
        cluster.add_args(node, &["--site", "second"]);
        cluster.start_node(node);
    }
    wait_for("all nodes know the sites", || {
        let is_known =
            |node| cluster_status(&cluster, node)["standby"].as_array().map(Vec::len) == Some(count);
        (0..3 + count).all(is_known).then_some(())
    });
    cluster
}

fn cluster_command(cluster: &Cluster, node: usize, args: &[&str]) -> Outcome {
    run_at(cluster, node, &[&["cluster"], args].concat())
}

#[test]
fn a_switchover_swaps_the_voters_and_the_standby() {
    let mut cluster = with_standby(3);
    let status = cluster_command(&cluster, 0, &["status"]).success().out;
    assert!(status.contains("node 4: standby") && !status.contains("promote"), "{status}");
    let info = cluster.client(cluster.leader()).text(&["INFO", "replication"]).unwrap();
    assert!(!info.contains(&format!("port={}", cluster.nodes[3].resp.port())), "{info}");
    assert_eq!(sample(&cluster, 0, "quorate_members"), Some(6.0));

    set(&cluster, 0, "key", "before");
    cluster_command(&cluster, 0, &["switchover", "4", "5"]).expect(3, "an even number");
    cluster_command(&cluster, 0, &["switchover", "4", "5", "6", "--wait", "60s"]).success();
    let status = cluster_status(&cluster, 0);
    assert!(status["leader"].as_u64() >= Some(4) && status["standby"] == json!([1, 2, 3]), "{status}");

    (0..3).for_each(|node| cluster.kill(node));
    assert_eq!(get(&cluster, 3, "key").as_deref(), Some("before"));
    set(&cluster, 4, "key", "after");
    wait_for("the copy of an unreachable node ages", || {
        (cluster_status(&cluster, 5)["copy_age_seconds"]["1"].as_u64() >= Some(4)).then_some(())
    });
}

#[test]
fn a_standby_takes_over_and_the_old_voters_rejoin_with_their_writes_listed() {
    let mut cluster = with_standby(1);
    cluster_command(&cluster, 3, &["take-over", "--reverse", "--yes"]).expect(3, "not fenced");
    cluster_command(&cluster, 3, &["take-over", "--yes"]).expect(3, "a majority of the voters is reachable");
    set(&cluster, 3, "kept", "1");
    cluster.stop(3);
    set(&cluster, 0, "stranded", "1");
    call(&mut cluster.client(0), &["WAIT", "2", "0"]);
    (0..3).for_each(|node| cluster.kill(node));
    cluster.spawn(3);

    let plan = wait_for("a plan", || {
        let outcome = cluster_command(&cluster, 3, &["take-over"]);
        outcome.out.contains("(newest)").then_some(outcome)
    });
    plan.expect(2, "nothing was changed");
    let stale = cluster.nodes[3].request("POST", "/v1/cluster/take-over", Some(json!({ "plan": "other" })));
    assert!(stale.unwrap_err().contains("the plan has changed"));
    cluster_command(&cluster, 3, &["take-over", "--yes"]).success();
    assert_eq!((get(&cluster, 3, "kept").as_deref(), get(&cluster, 3, "stranded")), (Some("1"), None));

    for node in 0..3 {
        cluster.spawn(node);
        wait_for("the node is fenced", || {
            finding_in(&cluster.nodes[node].get("/v1/doctor").ok()?, "node-fenced")
        });
    }
    // Clients neither wait for it nor take it for a starting node.
    let refusal = error_text(&call(&mut cluster.client(0), &["SET", "k", "v"])).unwrap();
    assert!(refusal.starts_with("CLUSTERDOWN") && refusal.ends_with("connect to another one"), "{refusal}");
    assert!(cluster.client(0).call(&["AUTH", "secret"]).is_err());
    let backup = cluster.nodes[0].data.with_extension("backup").display().to_string();
    run_at(&cluster, 0, &["backup", &backup]).expect(4, "a take-over has stopped it");
    cluster.stop(3);
    let preview = wait_for("the node lists its writes", || {
        Some(cluster_command(&cluster, 0, &["rejoin", "--dry-run"]).out).filter(|out| !out.is_empty())
    });
    assert!(preview.contains("\"stranded\"") && !preview.contains("\"kept\""), "{preview}");
    cluster_command(&cluster, 0, &["rejoin", "--yes"]).expect(4, "may have the only copy");
    cluster.spawn(3);
    wait_writable(&cluster, 3);
    for node in 0..3 {
        cluster_command(&cluster, node, &["rejoin", "--yes"]).success();
        assert!(cluster.nodes[node].data.join("aside-1/identity").exists());
    }
    cluster_command(&cluster, 3, &["switchover", "1001", "1002", "1003", "--wait", "60s"]).success();
    cluster.kill(3);
    assert_eq!((get(&cluster, 0, "kept").as_deref(), get(&cluster, 0, "stranded")), (Some("1"), None));
}
