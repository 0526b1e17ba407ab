//! The emulated shard as one client sees it, in the reply formats of Redis Cluster.
//!
//! Invariants: each address appears once; a TLS client is given only TLS ports; a node that reports the master as down
//! gives no slot map, so that the client tries another node.

use quorate_commands::{Error, SLOTS};
use quorate_resp::Reply;

use crate::sentinel::view::{Member, View};

const NO_MASTER: &str = "CLUSTERDOWN The cluster is down";

/// The shard of the leader, and with `cluster-all-masters` the single slots of the other nodes.
#[derive(Debug)]
pub(super) struct Shard {
    pub(super) id: String,
    /// The id of the node that replies.
    pub(super) own_id: String,
    /// The id under which its address is listed. It is another node's if they share a load balancer.
    listed_id: String,
    epoch: u64,
    is_down: bool,
    /// The master, then the other nodes.
    nodes: Vec<ShardNode>,
}

#[derive(Debug)]
struct ShardNode {
    id: String,
    host: String,
    /// The port for the requesting client.
    port: u16,
    plain_port: Option<u16>,
    tls_port: Option<u16>,
    offset: u64,
    is_alive: bool,
    accepts_clients: bool,
    evidence: Evidence,
    /// Whether the slot map names it.
    is_listed: bool,
    /// The first and the last slot of a master.
    slots: Option<(u16, u16)>,
}

/// The evidence that a client can connect to a node, the weakest first. Pings and readiness reports can be a second old,
/// so only Raft may know yet that a restarted node runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Evidence {
    None,
    /// A leader has an offset for each node that has stored an entry in its term. Other nodes assume their own for all.
    HasOffset,
    Leads,
    IsAlive,
    AcceptsClients,
}

impl Evidence {
    fn of(view: &View, member: &Member) -> Evidence {
        if member.accepts_clients {
            Evidence::AcceptsClients
        } else if member.alive {
            Evidence::IsAlive
        } else if view.leader == Some(member.id) {
            Evidence::Leads
        } else if member.offset > 0 {
            Evidence::HasOffset
        } else {
            Evidence::None
        }
    }
}

impl Shard {
    /// `tls_port` gives the advertised TLS port of a node, or 0.
    pub(super) fn of(view: &View, all_masters: bool, uses_tls: bool, tls_port: impl Fn(u64) -> u16) -> Shard {
        let node = |member: &Member| {
            let tls_port = Some(tls_port(member.id)).filter(|port| *port != 0);
            Some(ShardNode {
                id: view.run_id(member.id),
                host: member.address.host.clone(),
                port: if uses_tls { tls_port? } else { member.address.port },
                // A node without a plaintext port advertises its TLS port as its address.
                plain_port: Some(member.address.port).filter(|port| Some(*port) != tls_port),
                tls_port,
                offset: member.offset,
                is_alive: member.alive,
                accepts_clients: member.accepts_clients,
                evidence: Evidence::of(view, member),
                is_listed: true,
                slots: None,
            })
        };
        // If the client cannot connect to the master, this node stands in: every node accepts writes.
        let members = view.master().into_iter().chain(view.member(view.me)).chain(view.replicas());
        let mut nodes: Vec<ShardNode> = Vec::new();
        for node in members.filter_map(node) {
            // Nodes behind one load balancer advertise the same address, and clients identify nodes by address.
            if nodes.iter().all(|known| (&known.host, known.port) != (&node.host, node.port)) {
                nodes.push(node);
            }
        }
        // Clients compare the replies of several nodes.
        if let Some((master, others)) = nodes.split_first_mut() {
            others.sort_by(|a, b| a.id.cmp(&b.id));
            assign_slots(master, others, all_masters);
        }
        let own = view.member(view.me).and_then(node);
        let listed =
            own.and_then(|own| nodes.iter().find(|known| (&known.host, known.port) == (&own.host, own.port)));
        let own_shard = listed.filter(|node| node.slots.is_some_and(|(first, _)| first > 0));
        Shard {
            listed_id: listed.map_or_else(|| view.run_id(view.me), |node| node.id.clone()),
            id: own_shard.map_or_else(|| view.run_id(0), |node| node.id.clone()),
            own_id: view.run_id(view.me),
            epoch: view.epoch,
            is_down: view.is_down || view.master().is_none() || nodes.is_empty(),
            nodes,
        }
    }

    /// `CLUSTER SLOTS`
    pub(super) fn slots(&self, reply: &mut Reply) -> Result<(), Error> {
        self.check_up()?;
        reply.array(self.masters().count());
        for (master, slots) in self.masters() {
            let nodes: Vec<_> = self.shard_of(master).filter(|node| node.is_listed).collect();
            reply.array(2 + nodes.len());
            write_slot_range(slots, reply);
            for node in nodes {
                reply.array(4);
                reply.bulk(node.host.as_bytes());
                reply.integer(node.port.into());
                reply.bulk(node.id.as_bytes());
                reply.map(0);
            }
        }
        Ok(())
    }

    /// `CLUSTER SHARDS`
    pub(super) fn shards(&self, reply: &mut Reply) -> Result<(), Error> {
        self.check_up()?;
        reply.array(self.masters().count());
        for (master, slots) in self.masters() {
            reply.map(2);
            reply.bulk(b"slots");
            reply.array(2);
            write_slot_range(slots, reply);
            reply.bulk(b"nodes");
            reply.array(self.shard_of(master).count());
            self.shard_of(master).for_each(|node| write_node(node, reply));
        }
        Ok(())
    }

    /// The text of `CLUSTER NODES`.
    pub(super) fn nodes(&self) -> String {
        self.nodes.iter().map(|node| self.line(node) + "\n").collect()
    }

    /// `CLUSTER REPLICAS node-id`
    pub(super) fn replicas(&self, id: &[u8], reply: &mut Reply) -> Result<(), Error> {
        let master = self.position(id)?;
        if self.nodes[master].slots.is_none() {
            return Err(Error::text("ERR The specified node is not a master"));
        }
        reply.array(self.shard_of(master).count() - 1);
        self.shard_of(master).skip(1).for_each(|node| reply.bulk(self.line(node).as_bytes()));
        Ok(())
    }

    /// The text of `CLUSTER INFO`.
    pub(super) fn info(&self) -> String {
        let (state, ok, failed) = if self.is_down { ("fail", 0, SLOTS) } else { ("ok", SLOTS, 0) };
        let (known, size, epoch) = (self.nodes.len(), self.masters().count().max(1), self.epoch);
        format!(
            "cluster_state:{state}\r\ncluster_slots_assigned:{SLOTS}\r\ncluster_slots_ok:{ok}\r\n\
             cluster_slots_pfail:0\r\ncluster_slots_fail:{failed}\r\ncluster_known_nodes:{known}\r\n\
             cluster_size:{size}\r\ncluster_current_epoch:{epoch}\r\ncluster_my_epoch:{epoch}\r\n\
             cluster_stats_messages_sent:0\r\ncluster_stats_messages_received:0\r\n\
             total_cluster_links_buffer_limit_exceeded:0\r\n"
        )
    }

    /// The position of a node; the master's is 0.
    pub(super) fn position(&self, id: &[u8]) -> Result<usize, Error> {
        self.nodes.iter().position(|node| node.id.as_bytes() == id).ok_or_else(|| {
            Error::text(format!("ERR Unknown node {}", String::from_utf8_lossy(&id[..id.len().min(128)])))
        })
    }

    /// The positions of the masters, with their slots.
    fn masters(&self) -> impl Iterator<Item = (usize, (u16, u16))> {
        self.nodes.iter().enumerate().filter_map(|(position, node)| Some((position, node.slots?)))
    }

    /// A master, then its replicas. Only the first master has any.
    fn shard_of(&self, master: usize) -> impl Iterator<Item = &ShardNode> {
        let replicas = self.nodes.iter().filter(move |node| master == 0 && node.slots.is_none());
        std::iter::once(&self.nodes[master]).chain(replicas)
    }

    fn check_up(&self) -> Result<(), Error> {
        if self.is_down { Err(Error::text(NO_MASTER)) } else { Ok(()) }
    }

    /// A line of `CLUSTER NODES`. There is no cluster bus, so its port is 0.
    fn line(&self, node: &ShardNode) -> String {
        let ShardNode { id, host, port, is_alive, accepts_clients, .. } = node;
        let myself = if *id == self.listed_id { "myself," } else { "" };
        let (role, master, slots, has_failed) = match node.slots {
            Some((0, last)) => ("master", "-", format!(" 0-{last}"), self.is_down),
            Some((slot, _)) => ("master", "-", format!(" {slot}"), !accepts_clients),
            None => ("slave", &*self.nodes[0].id, String::new(), !accepts_clients),
        };
        let fail = if has_failed { ",fail" } else { "" };
        let link = if *is_alive { "connected" } else { "disconnected" };
        format!("{id} {host}:{port}@0 {myself}{role}{fail} {master} 0 0 {} {link}{slots}", self.epoch)
    }
}

/// The slot map omits nodes that cannot serve, but never all of them: clients forget the nodes that are not listed, and
/// could not query any node after the master has failed. It then lists those most likely to run, because node-redis waits
/// for a connection to every listed node, and does not reload the map meanwhile.
fn assign_slots(master: &mut ShardNode, others: &mut [ShardNode], all_masters: bool) {
    let strongest = others.iter().map(|node| node.evidence).max();
    let mut last = SLOTS - 1;
    for node in others.iter_mut().rev() {
        node.is_listed = Some(node.evidence) == strongest;
        if all_masters && node.is_listed {
            node.slots = Some((last, last));
            last -= 1;
        }
    }
    master.slots = Some((0, last));
}

fn write_slot_range((first, last): (u16, u16), reply: &mut Reply) {
    reply.integer(first.into());
    reply.integer(last.into());
}

/// A node in the reply of `CLUSTER SHARDS`.
fn write_node(node: &ShardNode, reply: &mut Reply) {
    let health = match (node.accepts_clients, node.is_alive) {
        (true, _) => "online",
        (false, true) => "loading",
        (false, false) => "fail",
    };
    let role = if node.slots.is_some() { "master" } else { "replica" };
    let texts =
        [("id", &*node.id), ("ip", &node.host), ("endpoint", &node.host), ("role", role), ("health", health)];
    let numbers = [
        ("port", node.plain_port.map(i64::from)),
        ("tls-port", node.tls_port.map(i64::from)),
        ("replication-offset", i64::try_from(node.offset).ok()),
    ];
    let numbers: Vec<_> = numbers.iter().filter_map(|(name, value)| Some((name, (*value)?))).collect();
    reply.map(texts.len() + numbers.len());
    for (name, value) in texts {
        reply.bulk(name.as_bytes());
        reply.bulk(value.as_bytes());
    }
    for (name, value) in numbers {
        reply.bulk(name.as_bytes());
        reply.integer(value);
    }
}
