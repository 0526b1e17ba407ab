//! Managed membership: `peer-pattern`, `voters-file`, `peer-seed` and `announce-peer-ip`.
//!
//! The nodes share one peer port and have a loopback address each, as pods do.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use quorate_testkit::{Cluster, wait_until};

use crate::load::{Load, increments};
use crate::network::load_balancer;
use crate::{call_ok, count, make_leader, members, prepare_cluster, start_nodes};

#[test]
fn voters_follow_the_file_and_removed_nodes_rejoin() {
    let mut cluster = managed(5, 3);
    start_nodes(&mut cluster, &[0, 1, 2]);
    let load = Load::start(increments(&cluster, &[0, 1, 2], "counter"));
    load.throttle();

    // The new nodes read 5 before the old ones do.
    want(&cluster, &[3, 4], 5);
    start_nodes(&mut cluster, &[3, 4]);
    wait_members(&cluster, &[1, 2, 3], &[4, 5]);
    want(&cluster, &[0, 1, 2], 5);
    wait_members(&cluster, &[1, 2, 3, 4, 5], &[]);
    load.wait_more(count(20, 1_000));

    // The nodes are gone before the file changes.
    cluster.stop(3);
    cluster.stop(4);
    want(&cluster, &[0, 1, 2], 3);
    wait_members(&cluster, &[1, 2, 3], &[]);

    want(&cluster, &[0, 1, 2], 5);
    start_nodes(&mut cluster, &[3, 4]);
    wait_members(&cluster, &[1, 2, 3, 1004, 1005], &[]);
    assert!(!cluster.has_exited(3), "the node restarts within its process");
    assert!(cluster.nodes[3].data.join("aside-1/identity").exists(), "the old data is quarantined");
    cluster.wait_ready();
    load.stop_and_check(&cluster, &[0, 1, 2, 3, 4], "counter");
}

#[test]
fn a_leader_beyond_the_wanted_number_is_demoted_and_keeps_serving() {
    let mut cluster = managed(3, 3);
    start_nodes(&mut cluster, &[0, 1, 2]);
    make_leader(&cluster, 2);
    want(&cluster, &[0, 1, 2], 1);
    wait_members(&cluster, &[1], &[2, 3]);
    call_ok(&mut cluster.client(2), &["SET", "key", "value"]);
}

#[test]
fn a_change_without_a_quorum_is_rejected_with_the_reason() {
    let mut cluster = managed(3, 3);
    start_nodes(&mut cluster, &[0, 1, 2]);
    want(&cluster, &[0], 2);
    cluster.wait_logged(0, "invalid number of voters 2");
    cluster.kill(1);
    cluster.kill(2);
    want(&cluster, &[0], 1);
    let reason = "a change needs a quorum of the current 3 voters; start the unreachable ones: 2, 3";
    cluster.wait_logged(0, &format!("cannot change the number of voters to 1: {reason}"));
    wait_until("the doctor names the reason", || {
        cluster.nodes[0].get("/v1/doctor").is_ok_and(|report| report.to_string().contains(reason))
    });
    wait_members(&cluster, &[1, 2, 3], &[]);

    want(&cluster, &[1], 1);
    cluster.spawn(1);
    wait_until("the change is made with a quorum", || {
        member_ids(&cluster).is_some_and(|(voters, _)| voters == [1])
    });
}

#[test]
fn a_cluster_that_has_not_formed_follows_the_file() {
    let mut cluster = managed(1, 3);
    cluster.spawn(0);
    cluster.wait_logged(0, "waiting for all peers to form a new cluster");
    want(&cluster, &[0], 1);
    cluster.wait_ready();
    wait_members(&cluster, &[1], &[]);
}

#[test]
fn the_first_node_with_an_empty_disk_and_an_old_file_forms_no_second_cluster() {
    let mut cluster = grown();
    // No member can reach the node before it has introduced itself: its name leads nowhere.
    cluster.kill(0);
    cluster.lose_disk(0);
    move_to(&mut cluster, 0, 2);
    want(&cluster, &[0], 1);
    cluster.start_node(0);
    assert_eq!(cluster.client(0).text(&["GET", "key"]).as_deref(), Some("old"));
    wait_members(&cluster, &[2, 3, 1001], &[]);
}

#[test]
fn old_disks_do_not_serve_beside_a_new_cluster() {
    let mut cluster = grown();
    cluster.kill_all();
    cluster.lose_disk(0);
    want(&cluster, &[0], 1);
    cluster.start_node(0);
    for i in [1, 2] {
        cluster.spawn(i);
    }
    cluster.leader_among(&[1, 2]);
    for node in &cluster.nodes[1..] {
        wait_until("the old cluster is not ready", || {
            node.get("/readyz").is_err_and(|why| why.contains("node 1 serves another cluster"))
        });
    }
    cluster.nodes[0].get("/readyz").expect("the cluster that was there first is ready");

    // The operator decides for the old data.
    cluster.kill(0);
    cluster.lose_disk(0);
    want(&cluster, &[0], 3);
    cluster.start_node(0);
    assert_eq!(cluster.client(0).text(&["GET", "key"]).as_deref(), Some("old"));
}

#[test]
fn nodes_find_each_other_through_the_seed_while_their_names_do_not_resolve() {
    let mut cluster = managed(3, 3);
    let backends = Arc::new(Mutex::new(Vec::new()));
    let current = Arc::clone(&backends);
    let seed = load_balancer(move || current.lock().expect("not poisoned").clone()).to_string();
    for (subnet, expected) in [(2, None), (3, Some("value"))] {
        let moved = (0..3).map(|i| move_to(&mut cluster, i, subnet)).collect();
        *backends.lock().expect("not poisoned") = moved;
        (0..3).for_each(|i| cluster.add_args(i, &["--peer-seed", &seed]));
        cluster.start_all();
        assert_eq!(cluster.client(1).text(&["GETSET", "key", "value"]).as_deref(), expected);
        cluster.kill_all();
    }
}

/// Prepares `nodes` nodes whose files request `voters`. The pattern leads to subnet 1.
fn managed(nodes: u32, voters: u32) -> Cluster {
    let mut cluster = prepare_cluster(nodes, &[]);
    for i in 0..cluster.nodes.len() {
        let own = address(&cluster, i, 1);
        let pattern = own.to_string().replace(&format!(".{}:", i + 1), ".{1}:");
        let file = voters_file(&cluster, i).display().to_string();
        cluster.add_args(i, &["--peers", "", "--peer-pattern", &pattern, "--voters-file", &file]);
        cluster.add_args(i, &["--peer-bind", &own.to_string()]);
        want(&cluster, &[i], voters);
    }
    cluster
}

/// Starts a cluster that formed with one voter, holds a key, and has grown to three voters.
fn grown() -> Cluster {
    let mut cluster = managed(3, 1);
    cluster.start_node(0);
    call_ok(&mut cluster.client(0), &["SET", "key", "old"]);
    want(&cluster, &[0, 1, 2], 3);
    start_nodes(&mut cluster, &[1, 2]);
    for node in &cluster.nodes {
        wait_until("every node has the new voters", || {
            node.get("/v1/cluster").is_ok_and(|status| {
                status["joint"] == false && ["2", "3"].iter().all(|id| status["nodes"][id]["voter"] == true)
            })
        });
    }
    cluster
}

/// A loopback address that no other test uses: the port is this cluster's, and the network this process's.
fn address(cluster: &Cluster, i: usize, subnet: u8) -> SocketAddr {
    let network = (std::process::id() % 250 + 1) as u8;
    (Ipv4Addr::new(127, network, subnet, i as u8 + 1), cluster.nodes[0].peer.port()).into()
}

/// Gives a node an address that the pattern does not lead to, as with an outdated DNS record.
fn move_to(cluster: &mut Cluster, i: usize, subnet: u8) -> SocketAddr {
    let new = address(cluster, i, subnet);
    cluster.add_args(i, &["--peer-bind", &new.to_string(), "--announce-peer-ip", &new.ip().to_string()]);
    new
}

fn voters_file(cluster: &Cluster, i: usize) -> PathBuf {
    cluster.dir().join(format!("voters-{i}"))
}

/// Replaces the nodes' files atomically.
fn want(cluster: &Cluster, nodes: &[usize], voters: u32) {
    for i in nodes {
        let new = cluster.dir().join("voters.new");
        fs::write(&new, format!("{voters}\n")).expect("written");
        fs::rename(new, voters_file(cluster, *i)).expect("renamed");
    }
}

/// Returns the ids of the voters and of the learners, as the first node sees them outside a joint configuration.
fn member_ids(cluster: &Cluster) -> Option<(Vec<u64>, Vec<u64>)> {
    let status = cluster.nodes[0].get("/v1/cluster").ok().filter(|status| status["joint"] == false)?;
    let mut ids: Vec<u64> = members(&status).filter_map(|node| node["id"].as_u64()).collect();
    ids.sort_unstable();
    Some(ids.into_iter().partition(|id| status["nodes"][id.to_string()]["voter"] == true))
}

fn wait_members(cluster: &Cluster, voters: &[u64], learners: &[u64]) {
    let expected = Some((voters.to_vec(), learners.to_vec()));
    wait_until(&format!("the voters are {voters:?} and the learners {learners:?}"), || {
        member_ids(cluster) == expected
    });
}
