//! The Sentinel emulation: Sentinel clients find the master before and after a failover.

use std::net::SocketAddr;
use std::time::Duration;

use quorate_resp::Value;
use quorate_testkit::{Client, Cluster, until, wait_until};
use redis::Commands;
use redis::sentinel::{SentinelClient, SentinelServerType};

use crate::{call, call_line, call_ok, sample, start_cluster, wait_for};

/// Returns the Sentinel addresses that the nodes advertise. The system chose their ports.
pub(crate) fn sentinels(cluster: &Cluster) -> Vec<SocketAddr> {
    wait_for("all nodes advertise their Sentinel ports", || {
        let status = cluster.nodes[0].get("/v1/cluster").ok()?;
        let nodes = status["nodes"].as_object()?;
        let address = |number: usize| -> Option<SocketAddr> {
            let node = nodes.values().find(|node| node["number"].as_u64() == Some(number as u64))?;
            node["addresses"]["sentinel"].as_str()?.parse().ok()
        };
        (1..=cluster.nodes.len()).map(address).collect()
    })
}

fn master(client: &mut Client) -> Option<SocketAddr> {
    let reply = client.call(&["SENTINEL", "get-master-addr-by-name", "myprimary"]).ok()?;
    let [host, port] = reply.as_array()? else { return None };
    format!("{}:{}", host.as_str()?, port.as_str()?).parse().ok()
}

/// Returns the role that a node reports.
fn role(cluster: &Cluster, i: usize) -> String {
    let reply = call(&mut cluster.client(i), &["ROLE"]);
    reply.as_array().and_then(|parts| parts.first()?.as_str()).expect("a role").to_owned()
}

/// Returns the payload of a subscriber's next message.
fn next_message(subscriber: &mut Client) -> String {
    let message = subscriber.receive().expect("a message");
    message.as_array().and_then(|parts| parts.get(2)?.as_str()).expect("a payload").to_owned()
}

#[test]
fn the_leader_is_the_master_where_there_are_sentinel_ports_and_its_successor_is_announced() {
    let mut cluster = start_cluster(3, &["--sentinel-bind", "127.0.0.1:0"]);
    let sentinels = sentinels(&cluster);
    let leader = cluster.leader();
    let survivor = (leader + 1) % 3;
    let mut sentinel = Client::connect(sentinels[survivor]).expect("a Sentinel port");
    until("the leader is the master", Duration::from_secs(30), || {
        (master(&mut sentinel)? == cluster.nodes[leader].resp).then_some(())
    });
    assert_eq!((role(&cluster, leader), role(&cluster, survivor)), ("master".into(), "slave".into()));
    // It is a replica only by name, and accepts writes like every node.
    call_ok(&mut cluster.client(survivor), &["SET", "through", "a replica"]);
    let mut subscriber = Client::connect(sentinels[survivor]).expect("a Sentinel port");
    subscriber.call(&["SUBSCRIBE", "+switch-master"]).expect("it subscribes");

    cluster.kill(leader);
    let successor = loop {
        let text = next_message(&mut subscriber);
        let words: Vec<_> = text.split(' ').collect();
        if words[0] == "myprimary" {
            assert_eq!(format!("{}:{}", words[1], words[2]), cluster.nodes[leader].resp.to_string());
            break format!("{}:{}", words[3], words[4]);
        }
    };
    let now = cluster.leader();
    assert_eq!(successor, cluster.nodes[now].resp.to_string());
    assert_eq!(master(&mut sentinel), Some(cluster.nodes[now].resp));
    assert_eq!(cluster.client(now).text(&["GET", "through"]).as_deref(), Some("a replica"));
    assert_eq!(role(&cluster, now), "master");
}

#[test]
fn every_node_is_the_master_of_its_own_clients_and_redirects_them_at_shutdown() {
    let mut cluster = start_cluster(3, &["--sentinel-bind", "127.0.0.1:0", "--roles", "any"]);
    let sentinels = sentinels(&cluster);
    for (i, address) in sentinels.iter().enumerate() {
        let mut client = Client::connect(*address).expect("a Sentinel port");
        // The Sentinel port refreshes its view of the node periodically.
        until("the node is the master", Duration::from_secs(30), || {
            (master(&mut client) == Some(cluster.nodes[i].resp)).then_some(())
        });
        assert_eq!(role(&cluster, i), "master");
    }
    let mut subscriber = Client::connect(sentinels[1]).expect("a Sentinel port");
    // Its last reports of them may be from their start.
    wait_until("the node has seen its peers serve", || {
        let replicas = call_line(&mut subscriber, "SENTINEL replicas myprimary");
        let is_up = |replica: &Value| {
            replica.as_array().is_some_and(|fields| fields.iter().any(|field| field.as_str() == Some("ok")))
        };
        replicas
            .as_array()
            .is_some_and(|replicas| replicas.iter().filter(|replica| is_up(replica)).count() == 2)
    });
    subscriber.call(&["SUBSCRIBE", "+switch-master"]).expect("it subscribes");
    cluster.stop(1);
    let (text, own) = (next_message(&mut subscriber), cluster.nodes[1].resp);
    assert!(text.contains(&format!("{} {}", own.ip(), own.port())), "{text}");
    assert!(!text.ends_with(&format!("{} {}", own.ip(), own.port())), "{text}");
}

#[test]
fn redis_rs_finds_master_and_replicas_through_sentinels_and_the_master_after_that() {
    let mut cluster = start_cluster(3, &["--sentinel-bind", "127.0.0.1:0", "--roles", "leader"]);
    let through: Vec<String> = sentinels(&cluster).iter().map(|at| format!("redis://{at}")).collect();
    let client = |kind| SentinelClient::build(through.clone(), "myprimary".to_owned(), None, kind);
    let mut masters = client(SentinelServerType::Master).expect("addresses of Sentinels");
    let mut replicas = client(SentinelServerType::Replica).expect("addresses of Sentinels");
    let leader = cluster.leader();
    let found = |client: &mut SentinelClient| {
        let client = client.get_client().ok()?;
        Some((client.get_connection_info().addr().to_string(), client.get_connection().ok()?))
    };
    let connected = Duration::from_secs(30);
    let (at, mut connection) = until("a connection to the master", connected, || found(&mut masters));
    assert_eq!(at, cluster.nodes[leader].resp.to_string());
    let () = connection.set("key", 7).expect("the master takes a write");
    let (at, mut connection) = until("a connection to a replica", connected, || found(&mut replicas));
    assert_ne!(at, cluster.nodes[leader].resp.to_string());
    assert_eq!(connection.get::<_, i64>("key").expect("a replica reads"), 7);

    cluster.kill(leader);
    let (at, mut connection) = wait_for("a connection to the next master", || {
        // Clients are sent to the old master until it is known to be down.
        found(&mut masters).filter(|(at, _)| *at != cluster.nodes[leader].resp.to_string())
    });
    assert_eq!(at, cluster.nodes[cluster.leader()].resp.to_string());
    assert_eq!(connection.incr::<_, _, i64>("key", 1).expect("it takes a write"), 8);
}

#[test]
fn clients_are_sent_to_the_port_that_a_node_has_since_its_last_start() {
    let mut cluster = start_cluster(3, &["--sentinel-bind", "127.0.0.1:0", "--roles", "leader"]);
    let moved = cluster.follower();
    let mut sentinel = Client::connect(sentinels(&cluster)[(moved + 1) % 3]).expect("a Sentinel port");
    cluster.stop(moved);
    cluster.move_clients(moved);
    cluster.start_node(moved);
    let address = cluster.nodes[moved].resp.to_string();
    wait_until("the node is found at its new port", || {
        let replicas = sentinel.call(&["SENTINEL", "REPLICAS", "mymaster"]).expect("a list");
        format!("{replicas:?}").contains(&address)
    });
}

/// Returns the flags of the replica at `address`.
fn flags(sentinel: &mut Client, address: &str) -> Option<String> {
    let replicas = sentinel.call(&["SENTINEL", "REPLICAS", "mymaster"]).ok()?;
    replicas.as_array()?.iter().find_map(|replica| {
        let field =
            |name| replica.as_array()?.chunks(2).find(|pair| pair[0].as_str() == Some(name))?[1].as_str();
        field("flags").filter(|_| field("name") == Some(address)).map(str::to_owned)
    })
}

#[test]
fn a_draining_node_is_reported_as_a_down_replica() {
    let cluster = start_cluster(3, &["--sentinel-bind", "127.0.0.1:0"]);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let address = cluster.nodes[follower].resp.to_string();
    let mut sentinel = Client::connect(sentinels(&cluster)[leader]).expect("a Sentinel port");
    let mut becomes = |expected: &str| {
        wait_for(expected, || (flags(&mut sentinel, &address)? == expected).then_some(()));
    };
    becomes("slave");
    let status = cluster.nodes[leader].get("/v1/cluster").expect("a status");
    let nodes = status["nodes"].as_object().expect("nodes");
    let is_it = |node: &serde_json::Value| node["number"].as_u64() == Some(follower as u64 + 1);
    let id = nodes.iter().find(|(_, node)| is_it(node)).expect("the follower").0;
    let drain = format!("/v1/nodes/{id}/drain");
    cluster.nodes[leader].request("PUT", &drain, None).expect("it drains");
    becomes("s_down,slave,disconnected");
    cluster.nodes[leader].request("DELETE", &drain, None).expect("it serves again");
    becomes("slave");
}

#[test]
fn the_doctor_reports_clients_that_find_no_master() {
    let cluster = start_cluster(1, &["--sentinel-bind", "127.0.0.1:0"]);
    let connect = || Client::connect(sentinels(&cluster)[0]).expect("a connection");
    let failed = || sample(&cluster, 0, "quorate_request_outcomes_total{outcome=\"failed\"}");
    let mut served = connect();
    for _ in 0..10 {
        call_line(&mut served, "AUTH unneeded");
        call_line(&mut served, "SENTINEL master other");
        wait_for("a known name resolves", || master(&mut served));
    }
    drop(served);
    assert_eq!(failed(), Some(0.0), "the errors of a client that finds its master are harmless");

    call_line(&mut connect(), "SENTINEL master other");
    wait_until("a client that gives up counts once", || failed() == Some(1.0));

    let mut client = connect();
    let finding = wait_for("the doctor finds the failed lookups", || {
        for line in ["SENTINEL get-master-addr-by-name other", "SENTINEL master other", "AUTH default2 wrong"]
        {
            call_line(&mut client, line);
        }
        crate::finding_in(&cluster.nodes[0].get("/v1/doctor").ok()?, "requests-failing")
    });
    for text in ["critical", "`sentinel-names`", "Sentinel logins"] {
        assert!(finding.to_string().contains(text), "{finding}");
    }
}
