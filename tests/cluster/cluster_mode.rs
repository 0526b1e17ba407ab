//! The Redis Cluster emulation on real nodes. `tests/clients/libraries` has real cluster clients.

use std::assert_matches;
use std::io::{Read, Write};
use std::net::SocketAddr;

use quorate_resp::Value;
use quorate_testkit::{Authority, Client, Cluster, wait_until};

use crate::{start_cluster, tls, wait_for};

/// The addresses in `CLUSTER SLOTS`, the master first.
fn slots(client: &mut Client) -> Option<Vec<SocketAddr>> {
    let Value::Array(ranges) = client.call(&["CLUSTER", "SLOTS"]).expect("a reply") else { return None };
    let [Value::Array(range)] = &ranges[..] else { panic!("not one range: {ranges:?}") };
    assert_eq!(range[..2], [Value::Integer(0), Value::Integer(16_383)]);
    let address = |node: &Value| {
        let Value::Array(parts) = node else { return None };
        let Value::Integer(port) = parts[1] else { return None };
        format!("{}:{port}", parts[0].as_str()?).parse().ok()
    };
    range[2..].iter().map(address).collect()
}

#[test]
fn all_nodes_report_the_leader_as_master_and_its_successor_after_a_failure() {
    let mut cluster = start_cluster(3, &["--cluster-enabled", "yes"]);
    let check = |cluster: &Cluster, nodes: &[usize]| {
        let mut clients: Vec<_> = nodes.iter().map(|i| cluster.client(*i)).collect();
        wait_until("all nodes report the leader and its live replicas", || {
            let leader = cluster.leader_among(nodes);
            let order = std::iter::once(&leader).chain(nodes.iter().filter(|i| **i != leader));
            let expected: Vec<_> = order.map(|i| cluster.nodes[*i].resp).collect();
            clients.iter_mut().all(|client| slots(client).as_ref() == Some(&expected))
        });
    };
    check(&cluster, &[0, 1, 2]);

    let mut client = cluster.client(cluster.follower());
    let info = client.text(&["INFO"]).expect("a text");
    for line in ["redis_mode:cluster", "cluster_enabled:1", "role:slave"] {
        assert!(info.lines().any(|found| found == line), "{line}: {info}");
    }
    let hello = client.call(&["HELLO"]).expect("a reply");
    assert_matches!(&hello, Value::Array(fields) if fields[9].as_str() == Some("cluster"));
    for request in [&["READONLY"][..], &["MSET", "a", "1", "b", "2"], &["READWRITE"], &["ASKING"]] {
        assert_eq!(client.text(request).as_deref(), Some("OK"), "{request:?}");
    }

    let leader = cluster.leader();
    cluster.kill(leader);
    check(&cluster, &(0..3).filter(|i| *i != leader).collect::<Vec<_>>());
}

#[test]
fn tls_clients_are_given_the_tls_port_of_each_node() {
    let flags = ["--cluster-enabled", "yes", "--tls-port", "127.0.0.1:0", "--tls-auth-clients", "no"];
    let mut cluster = tls::prepare(&Authority::new("ours"), &flags);
    cluster.add_args(2, &["--cluster-announce-tls-port", "7003"]);
    cluster.start_all();
    let ports = [tls::port(&cluster, 0), tls::port(&cluster, 1), 7003];
    wait_until("the reply has the three TLS ports", || {
        let mut stream = tls::tls_client(&cluster, 0, "127.0.0.1").expect("a handshake");
        stream.write_all(b"CLUSTER NODES\r\nQUIT\r\n").and_then(|()| stream.flush()).expect("it is sent");
        let mut reply = Vec::new();
        let _ = stream.read_to_end(&mut reply);
        let reply = String::from_utf8_lossy(&reply);
        ports.iter().all(|port| reply.contains(&format!(" 127.0.0.1:{port}@0 ")))
    });
    let plain = wait_for("a slot map", || slots(&mut cluster.client(0)));
    assert!(plain.iter().all(|address| cluster.nodes.iter().any(|node| node.resp == *address)), "{plain:?}");
}
