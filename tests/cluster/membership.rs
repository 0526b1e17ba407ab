//! Membership changes under load.

use quorate_resp::Value;
use quorate_testkit::{Client, Cluster, Running, wait_until};
use serde_json::{Value as Json, json};

use crate::load::{Load, increments};
use crate::{cluster_status, count, members, start_cluster, wait_for};

#[test]
fn nodes_join_are_promoted_together_and_the_leader_is_removed_under_load() {
    let mut cluster = start_cluster(3, &[]);
    let steps = count(100, 5_000);

    let load = Load::start(increments(&cluster, &[0, 1, 2], "counter"));
    load.wait(steps);
    let (fourth, fifth) = (cluster.join(), cluster.join());
    let joined = [fourth as u64 + 1, fifth as u64 + 1];
    wait_for("both are learners that serve", || {
        let status = cluster.nodes[1].get("/v1/cluster").ok()?;
        joined.iter().all(|id| status["nodes"][id.to_string()]["role"] == "learner").then_some(())
    });
    cluster.wait_ready();
    assert_eq!(voters(&cluster, 0), [1, 2, 3]);
    // Promoting only one would give an even number of voters.
    let even = cluster.nodes[0].request("POST", &format!("/v1/nodes/{}/promote", joined[0]), None);
    assert!(even.as_ref().is_err_and(|rejection| rejection.starts_with("409")), "{even:?}");
    retry_request(&cluster, fifth, "POST", "/v1/voters", Some(json!({ "nodes": joined })));
    assert_eq!(voters(&cluster, 0), [1, 2, 3, 4, 5]);
    load.wait_more(steps);
    load.stop_and_check(&cluster, &[0, 1, 2, 3, 4], "counter");

    let leader = cluster.leader();
    let other = (0..3).find(|i| *i != leader).expect("three of them");
    let stay: Vec<_> = (0..5).filter(|i| ![leader, other].contains(i)).collect();
    let load = Load::start(increments(&cluster, &stay, "second"));
    load.wait(steps);
    let alone = cluster.nodes[stay[0]].request("DELETE", &format!("/v1/nodes/{}", leader + 1), None);
    assert!(alone.as_ref().is_err_and(|rejection| rejection.starts_with("409")), "four voters: {alone:?}");
    let both = format!("/v1/nodes?nodes={},{}", leader + 1, other + 1);
    retry_request(&cluster, fourth, "DELETE", &both, None);
    load.wait_more(steps);
    load.stop_and_check(&cluster, &stay, "second");
    let expected: Vec<_> = stay.iter().map(|i| *i as u64 + 1).collect();
    assert_eq!(voters(&cluster, stay[0]), expected);
    assert!(stay.contains(&cluster.leader_among(&stay)), "the removed leader leads no more");

    // A removed node serves no stale data, reports why, and stops contacting the others.
    for gone in [leader, other] {
        let stale =
            Client::connect(cluster.nodes[gone].resp).and_then(|mut client| client.call(&["GET", "second"]));
        assert!(matches!(stale, Err(_) | Ok(Value::Error(_))), "a removed node replied {stale:?}");
        check_removed(&cluster, gone);
    }
    // It also finds out after a restart.
    cluster.kill(other);
    cluster.spawn(other);
    check_removed(&cluster, other);
    cluster.nodes[stay[0]].get("/readyz").expect("the others are well");
}

#[test]
fn a_change_of_voters_is_finished_though_its_leader_dies_in_the_middle() {
    let mut cluster = start_cluster(3, &[]);
    let leader = cluster.leader();
    let (away, demoted) = ((leader + 1) % 3, (leader + 2) % 3);
    let is_joint = |cluster: &Cluster| cluster.nodes[demoted].get("/v1/cluster").ok()?["joint"].as_bool();
    // Without this node the new voters have no majority, so the first step does not commit.
    cluster.kill(away);
    let (url, id) = (cluster.nodes[leader].admin.to_string(), (demoted + 1).to_string());
    let demote = ["cluster", "--url", &url, "demote", &id, "--force", "--wait", "60s"];
    let command = Running::start(cluster.binary_command().args(demote));
    wait_for("the change has begun", || is_joint(&cluster)?.then_some(()));
    drop(command);
    cluster.kill(leader);
    cluster.spawn(leader);
    cluster.spawn(away);
    wait_for("the change is finished", || (!is_joint(&cluster)?).then_some(()));
    retry_request(&cluster, away, "POST", &format!("/v1/nodes/{id}/promote"), None);
    wait_until("all vote again", || voters(&cluster, demoted).len() == 3);
}

/// Checks that a removed node is alive but not ready, rejects clients with the reason, and has no peer connections.
fn check_removed(cluster: &Cluster, gone: usize) {
    let node = &cluster.nodes[gone];
    wait_for("a removed node notices", || {
        let unready = node.get("/readyz").err()?;
        unready.contains("has been removed from its cluster").then_some(())
    });
    node.get("/livez").expect("it is alive");
    let status = node.get("/v1/cluster").expect("a status");
    let member = &status["nodes"][(gone + 1).to_string()];
    assert_eq!((&member["role"], &status["quorum"]), (&json!("outsider"), &json!(false)), "{status}");
    let rejected = node.request("POST", "/v1/leader/transfer", None);
    assert!(rejected.as_ref().is_err_and(|text| text.starts_with("503")), "{rejected:?}");
    let reply = Client::connect(node.resp).and_then(|mut client| client.call(&["SET", "second", "0"]));
    let text = format!("{reply:?}");
    assert!(text.contains("CLUSTERDOWN This node has been removed"), "{text}");
    let pid = node.get("/v1/node").expect("a report")["pid"].as_u64().expect("a process id");
    let peers: Vec<_> = cluster.nodes.iter().map(|node| node.peer.port()).collect();
    wait_until("a removed node keeps no connection to another", || {
        let held = connections(pid);
        held.iter().all(|port| !peers.contains(port))
    });
}

/// Returns the remote ports of a process's open TCP connections.
fn connections(pid: u64) -> Vec<u16> {
    let sockets: Vec<_> = std::fs::read_dir(format!("/proc/{pid}/fd"))
        .expect("our own child's descriptors")
        .filter_map(|entry| std::fs::read_link(entry.ok()?.path()).ok()?.into_os_string().into_string().ok())
        .collect();
    let table = std::fs::read_to_string("/proc/net/tcp").expect("the table of connections");
    // The columns are local address, remote address, state (01 is established) and, later, the socket's inode.
    let remote_port = |line: &str| {
        let fields: Vec<_> = line.split_whitespace().collect();
        let (_, port) = fields.get(2)?.split_once(':')?;
        let is_open = fields[3] == "01" && sockets.contains(&format!("socket:[{}]", fields.get(9)?));
        is_open.then(|| u16::from_str_radix(port, 16).ok()).flatten()
    };
    table.lines().skip(1).filter_map(remote_port).collect()
}

/// Repeats an admin request until it succeeds, since a node may be busy or still catching up.
fn retry_request(cluster: &Cluster, node: usize, method: &str, path: &str, body: Option<Json>) -> Json {
    let request = || cluster.nodes[node].request(method, path, body.clone());
    let attempt = || request().inspect_err(|error| println!("{method} {path}: {error}")).ok();
    wait_for(&format!("{method} {path} succeeds"), attempt)
}

/// Returns the voters' ids, as node `i` reports them.
fn voters(cluster: &Cluster, i: usize) -> Vec<u64> {
    let status = cluster_status(cluster, i);
    let mut ids: Vec<_> = members(&status)
        .filter(|node| node["voter"] == true)
        .filter_map(|node| node["id"].as_u64())
        .collect();
    ids.sort_unstable();
    ids
}
