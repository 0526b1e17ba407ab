//! Node addresses: hosts that move to other addresses, and ports with several addresses.

use std::net::{Ipv6Addr, SocketAddr, TcpListener, TcpStream};

use quorate_testkit::{Client, Cluster, Node, wait_until};

use crate::{call_ok, members, prepare_cluster, start_cluster};

/// Waits until every node reports the current peer address of all nodes.
fn wait_until_known(cluster: &Cluster) {
    wait_until("each node has all addresses", || {
        let is_right = |reporter: usize| {
            let status = cluster.nodes[reporter].get("/v1/cluster").unwrap_or_default();
            let is_current = |member: &serde_json::Value| {
                let has_address = |node: &Node| member["addresses"]["peer"] == node.peer.to_string();
                cluster.nodes.iter().any(|node| member["number"] == node.number && has_address(node))
            };
            members(&status).count() == cluster.nodes.len() && members(&status).all(is_current)
        };
        (0..cluster.nodes.len()).all(is_right)
    });
}

/// As after a move to another subnet, or a restore of virtual machines: no node has the address in the log.
#[test]
fn all_hosts_may_move_at_once() {
    let mut cluster = start_cluster(3, &[]);
    let joined = cluster.join();
    cluster.wait_ready();
    call_ok(&mut cluster.client(joined), &["SET", "key", "value"]);
    for i in 0..4 {
        cluster.stop(i);
    }
    cluster.move_peers(&[0, 1, 2, 3]);
    cluster.start_all();
    for i in 0..4 {
        assert_eq!(cluster.client(i).text(&["GET", "key"]).as_deref(), Some("value"));
    }
    wait_until_known(&cluster);
    let late = cluster.join();
    cluster.wait_ready();
    assert_eq!(cluster.client(late).text(&["GET", "key"]).as_deref(), Some("value"));
}

/// The other nodes' settings keep the old address, also at their next start.
#[test]
fn a_host_that_has_moved_advertises_its_new_address() {
    let mut cluster = start_cluster(3, &[]);
    for moved in [cluster.follower(), cluster.leader()] {
        cluster.stop(moved);
        cluster.move_peers(&[moved]);
        cluster.start_node(moved);
        assert!(cluster.client(moved).integer(&["INCR", "n"]) > 0);
        wait_until_known(&cluster);
    }
    cluster.kill_all();
    cluster.start_all();
    assert_eq!(cluster.client(0).integer(&["INCR", "n"]), 3);
    wait_until_known(&cluster);
}

/// As with Redis' `bind`: all addresses of a list are served, and one with a leading dash is optional.
#[test]
fn a_port_may_have_several_addresses() {
    let mut cluster = prepare_cluster(1, &[]);
    let node = &cluster.nodes[0];
    let (resp, admin, peer) = (node.resp, node.admin, node.peer);
    let second = |at: SocketAddr| SocketAddr::from(([127, 0, 0, 2], at.port()));
    // 2001:db8::1 is reserved for documentation, so no machine has it.
    let lists = [
        ("--resp-bind", format!("{resp} {} -[2001:db8::1]:{}", second(resp), resp.port())),
        ("--admin-bind", format!("{admin},{}", second(admin))),
        ("--peer-bind", format!("{peer} {}", second(peer))),
    ];
    for (flag, list) in &lists {
        cluster.add_args(0, &[flag, list]);
    }
    cluster.start_node(0);
    let localhost = |at: SocketAddr| SocketAddr::from((Ipv6Addr::LOCALHOST, at.port()));
    let has_ipv6 = TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).is_ok();
    for at in [Some(resp), Some(second(resp)), has_ipv6.then(|| localhost(resp))].into_iter().flatten() {
        let mut client = Client::connect(at).expect("it listens");
        assert_eq!(client.text(&["PING"]).as_deref(), Some("PONG"), "{at}");
    }
    for at in [second(admin), second(peer)].into_iter().chain(has_ipv6.then(|| localhost(admin))) {
        assert!(TcpStream::connect(at).is_ok(), "{at}");
    }
    let bind = cluster.client(0).call(&["CONFIG", "GET", "bind"]).expect("a setting");
    assert!(format!("{bind:?}").contains("127.0.0.1 127.0.0.2 -2001:db8::1"), "{bind:?}");
}
