//! The replies of `CLUSTER` for given facts. `tests/cluster/cluster_mode.rs` has real nodes.

use quorate_resp::Protocol;

use super::*;
use crate::sentinel::view::tests::facts;

/// Node 2 of three, whose leader is node 1.
struct Fixture {
    topology: Topology,
    facts: NodeFacts,
    is_out: bool,
    local_port: u16,
}

impl Fixture {
    fn new(roles: Roles) -> Fixture {
        let topology = Topology {
            roles,
            all_masters: false,
            tls: Some(TlsPort { bound: 6380, advertised: 7002 }),
            peer_tls_ports: RwLock::default(),
        };
        Fixture { topology, facts: facts(), is_out: false, local_port: 6379 }
    }

    /// The reply, with `|` for line ends and `#N` for the id of node N.
    fn send(&self, request: &str) -> String {
        let id = |node: u64| format!("{node:08x}{}", self.facts.cluster);
        let request =
            (0..=3).fold(request.to_owned(), |text, node| text.replace(&format!("#{node}"), &id(node)));
        let args: Vec<_> = ["CLUSTER"].into_iter().chain(request.split(' ')).map(str::as_bytes).collect();
        let query = Query {
            facts: self.facts.clone(),
            admission: Admission::Open,
            is_out: self.is_out,
            client: &ClientOrigin {
                laddr: format!("10.0.0.2:{}", self.local_port),
                ..ClientOrigin::default()
            },
        };
        let mut reply = Reply::new(Protocol::Resp2);
        if let Err(error) = self.topology.execute(|| query, Args::new(&args), &mut reply) {
            return error.to_string();
        }
        let text = String::from_utf8_lossy(reply.as_bytes()).replace("\r\n", "|");
        (0..=3).fold(text, |text, node| text.replace(&id(node), &format!("#{node}")))
    }

    /// Checks `CLUSTER SLOTS` against nodes with their ports, the master first.
    #[track_caller]
    fn check_slots(&self, nodes: &[(u64, u16)]) {
        let node = |(node, port): &(u64, u16)| format!("*4|$8|10.0.0.{node}|:{port}|$40|#{node}|*0|");
        let listed: String = nodes.iter().map(node).collect();
        assert_eq!(self.send("SLOTS"), format!("*1|*{}|:0|:16383|{listed}", 2 + nodes.len()));
    }
}

#[test]
fn the_master_of_the_sentinel_view_owns_all_slots() {
    Fixture::new(Roles::Any).check_slots(&[(2, 6379), (1, 6379), (3, 6379)]);
    let mut node = Fixture::new(Roles::Leader);
    node.check_slots(&[(1, 6379), (2, 6379), (3, 6379)]);
    (node.facts.leader, node.facts.members[0].alive) = (Some(3), false);
    node.check_slots(&[(3, 6379), (2, 6379)]);
    let lines = "#3 10.0.0.3:6379@0 master - 0 0 7 connected 0-16383\n\
                 #1 10.0.0.1:6379@0 slave,fail #3 0 0 7 disconnected\n\
                 #2 10.0.0.2:6379@0 myself,slave #3 0 0 7 connected\n";
    assert!(node.send("nodes").contains(lines), "{}", node.send("nodes"));
    assert!(
        node.send("SHARDS")
            .contains("#1|$2|ip|$8|10.0.0.1|$8|endpoint|$8|10.0.0.1|$4|role|$7|replica|$6|health|$4|fail|")
    );
    assert!(node.send("INFO").contains("|cluster_state:ok|"));
}

#[test]
fn the_slot_map_names_replicas_even_while_all_of_them_seem_to_be_starting() {
    let mut node = Fixture::new(Roles::Leader);
    node.facts.leader = Some(2);
    node.facts.members.iter_mut().for_each(|member| member.closed = true);
    node.check_slots(&[(2, 6379), (1, 6379), (3, 6379)]);
}

#[test]
fn the_slot_map_omits_a_failed_leader_while_the_other_node_seems_to_be_starting() {
    // Node 1 has failed, and node 3 has restarted. Its first reply to a ping may still be missing.
    for has_replied in [true, false] {
        for (roles, leader, durable) in [(Roles::Leader, 2, [Some(0), Some(9)]), (Roles::Any, 3, [None; 2])] {
            let mut node = Fixture::new(roles);
            (node.facts.leader, node.facts.applied) = (Some(leader), 9);
            let [failed, _, restarted] = &mut node.facts.members[..] else { panic!("not three members") };
            (failed.alive, restarted.alive, restarted.closed) = (false, has_replied, true);
            [failed.durable, restarted.durable] = durable;
            node.check_slots(&[(2, 6379), (3, 6379)]);

            node.topology.all_masters = true;
            let slots = node.send("SLOTS");
            assert!(slots.starts_with("*2|") && !slots.contains("#1"), "{slots}");
        }
    }
}

#[test]
fn the_slot_map_names_all_replicas_while_all_of_them_lag() {
    let mut node = Fixture::new(Roles::Leader);
    node.facts.leader = Some(2);
    for member in &mut node.facts.members {
        (member.alive, member.durable) = (false, Some(100 * member.id));
    }
    node.check_slots(&[(2, 6379), (1, 6379), (3, 6379)]);
}

#[test]
fn with_all_masters_each_serving_follower_has_one_slot() {
    let mut node = Fixture::new(Roles::Leader);
    node.topology.all_masters = true;
    let range = |first, last, node| format!("*3|:{first}|:{last}|*4|$8|10.0.0.{node}|:6379|$40|#{node}|*0|");
    let ranges = [range(0, 16381, 1), range(16382, 16382, 2), range(16383, 16383, 3)];
    assert_eq!(node.send("SLOTS"), format!("*3|{}", ranges.concat()));
    assert!(node.send("INFO").contains("|cluster_size:3|"));
    assert_eq!(node.send("SHARDS").matches("|master|").count(), 3);
    assert_eq!([node.send("REPLICAS #2"), node.send("MYSHARDID")], ["*0|", "$40|#2|"]);

    (node.facts.leader, node.facts.members[0].alive) = (Some(3), false);
    assert_eq!(node.send("SLOTS"), format!("*2|{}{}", range(0, 16382, 3), range(16383, 16383, 2)));
    let lines = "#3 10.0.0.3:6379@0 master - 0 0 7 connected 0-16382\n\
                 #1 10.0.0.1:6379@0 slave,fail #3 0 0 7 disconnected\n\
                 #2 10.0.0.2:6379@0 myself,master - 0 0 7 connected 16383\n";
    assert!(node.send("NODES").contains(lines), "{}", node.send("NODES"));
}

#[test]
fn behind_one_load_balancer_the_only_line_is_myself() {
    let mut node = Fixture::new(Roles::Leader);
    node.facts.members.iter_mut().for_each(|member| member.resp = "10.0.0.9:6379".into());
    let nodes = node.send("NODES");
    assert!(nodes.contains("|#1 10.0.0.9:6379@0 myself,master ") && !nodes.contains("slave"), "{nodes}");
}

#[test]
fn a_node_without_a_quorum_gives_no_slot_map() {
    let mut node = Fixture::new(Roles::Leader);
    node.is_out = true;
    node.facts.members.iter_mut().for_each(|member| member.alive = false);
    for request in ["SLOTS", "SHARDS"] {
        assert_eq!(node.send(request), "CLUSTERDOWN The cluster is down");
    }
    assert!(node.send("INFO").contains("|cluster_state:fail|"));
    assert!(node.send("NODES").contains(" master,fail "));
    (node.is_out, node.facts) = (false, NodeFacts::default());
    assert_eq!(node.send("SLOTS"), "CLUSTERDOWN The cluster is down");
}

#[test]
fn a_tls_client_is_given_only_tls_ports() {
    let mut node = Fixture::new(Roles::Leader);
    node.local_port = 6380;
    node.topology.peer_tls_ports.write().extend([(1, 0), (3, 7003)]);
    node.check_slots(&[(2, 7002), (3, 7003)]);
    node.topology.peer_tls_ports.write().insert(1, 7001);
    node.check_slots(&[(1, 7001), (2, 7002), (3, 7003)]);
    assert!(node.send("SHARDS").contains("$4|port|:6379|$8|tls-port|:7001|"));
    node.local_port = 6379;
    node.check_slots(&[(1, 6379), (2, 6379), (3, 6379)]);
}

#[test]
fn nodes_behind_one_address_appear_as_one() {
    let mut node = Fixture::new(Roles::Leader);
    node.facts.members.iter_mut().for_each(|member| member.resp = "10.0.0.1:6000".into());
    node.check_slots(&[(1, 6000)]);
}

#[test]
fn other_subcommands_reply_or_say_what_to_use() {
    let node = Fixture::new(Roles::Leader);
    for (request, start) in [
        ("MYID", "$40|#2|"),
        ("MYSHARDID", "$40|#0|"),
        ("KEYSLOT {foo}bar", ":12182|"),
        ("KEYSLOT", "ERR wrong number of arguments for 'cluster|keyslot' command"),
        ("SLOTS 1", "ERR wrong number of arguments for 'cluster|slots' command"),
        ("REPLICAS #1", "*2|"),
        ("SLAVES #2", "ERR The specified node is not a master"),
        ("REPLICAS x", "ERR Unknown node x"),
        ("COUNT-FAILURE-REPORTS #3", ":0|"),
        ("LINKS", "*0|"),
        ("HELP", "*12|+CLUSTER "),
        ("meet 10.0.0.9 6379", "ERR CLUSTER MEET is not supported"),
        ("COUNTKEYSINSLOT 1", "ERR CLUSTER COUNTKEYSINSLOT is not supported"),
        ("what", "ERR unknown subcommand 'what'. Try CLUSTER HELP."),
    ] {
        assert!(node.send(request).starts_with(start), "{request}: {}", node.send(request));
    }
}
