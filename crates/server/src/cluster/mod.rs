//! Emulation of a Redis Cluster with one shard (`cluster-enabled`), for clients that are configured for a cluster.
//!
//! The master of the Sentinel [`View`] owns all slots, and the other nodes are its replicas. With `cluster-all-masters`,
//! each of them is the master of one slot instead. The emulation only reports this topology: every node still serves every
//! command, so there are no redirections and no cross-slot errors.
//!
//! Called by sessions, for `CLUSTER`.

mod shard;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;
use quorate_commands::{Args, Error, key_slot};
use quorate_engine::Node;
use quorate_engine::session::{Admission, Backend as _, ClientOrigin, ClusterEmulation, NodeFacts};
use quorate_resp::Reply;

use self::shard::Shard;
use crate::sentinel::view::View;
use crate::{Roles, ServeOptions};

/// How often the other nodes are queried for their TLS ports, which can change when they restart.
const TLS_POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The same while a member has not replied yet.
const TLS_FIRST_POLL_INTERVAL: Duration = Duration::from_millis(200);

const HELP: [&str; 12] = [
    "CLUSTER <subcommand> [<arg> ...]. Quorate emulates a cluster with one shard. Subcommands are:",
    "COUNT-FAILURE-REPORTS <node-id>: always 0.",
    "HELP: print this help.",
    "INFO: the state of the cluster.",
    "KEYSLOT <key>: the hash slot of a key.",
    "LINKS: always empty.",
    "MYID: the id of this node.",
    "MYSHARDID: the id of the shard.",
    "NODES: all nodes, as text.",
    "REPLICAS <node-id>: the replicas of the master.",
    "SHARDS: the shard and its nodes.",
    "SLOTS: the slot range and the nodes that serve it.",
];

/// The emulation on one node.
pub(crate) struct Emulation {
    node: Node,
    topology: Topology,
}

/// This node's port for TLS clients.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TlsPort {
    pub(crate) bound: u16,
    pub(crate) advertised: u16,
}

/// Turns the facts of a node into replies.
#[derive(Debug)]
struct Topology {
    roles: Roles,
    all_masters: bool,
    tls: Option<TlsPort>,
    /// The advertised TLS ports of the other nodes, by id; 0 for a node without one.
    peer_tls_ports: RwLock<BTreeMap<u64, u16>>,
}

/// The state of the node when a client sends `CLUSTER`.
struct Query<'a> {
    facts: NodeFacts,
    admission: Admission,
    is_out: bool,
    client: &'a ClientOrigin,
}

impl Emulation {
    pub(crate) fn new(node: Node, options: &ServeOptions, tls: Option<TlsPort>) -> Arc<Emulation> {
        let (roles, all_masters) = (options.roles, options.cluster_all_masters);
        Arc::new(Emulation {
            node,
            topology: Topology { roles, all_masters, tls, peer_tls_ports: RwLock::default() },
        })
    }

    /// Keeps the TLS ports of the other nodes up to date, for as long as it is awaited.
    pub(crate) async fn poll_tls_ports(self: Arc<Self>) {
        loop {
            let (replies, facts) = (self.node.cluster_tls_ports().await, self.node.facts());
            let is_complete = {
                let mut ports = self.topology.peer_tls_ports.write();
                ports.extend(replies);
                ports.retain(|id, _| facts.others().any(|member| member.id == *id));
                !facts.members.is_empty() && ports.len() == facts.others().count()
            };
            tokio::time::sleep(if is_complete { TLS_POLL_INTERVAL } else { TLS_FIRST_POLL_INTERVAL }).await;
        }
    }
}

impl ClusterEmulation for Emulation {
    fn answer(&self, client: &ClientOrigin, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
        let node = &self.node;
        let query =
            || Query { facts: node.facts(), admission: node.admission(), is_out: node.is_out(), client };
        self.topology.execute(query, args, reply)
    }

    fn tls_port(&self) -> u16 {
        self.topology.tls_port()
    }
}

impl Topology {
    fn shard(&self, query: &Query<'_>) -> Shard {
        let Query { facts, admission, is_out, client } = query;
        let view = View::of(facts, *admission, *is_out, self.roles, facts.last_leader);
        let local_port = client.laddr.rsplit_once(':').and_then(|(_, port)| port.parse().ok());
        let uses_tls = self.tls.is_some_and(|tls| local_port == Some(tls.bound));
        let peers = self.peer_tls_ports.read();
        let tls_port = |id| if id == facts.node { self.tls_port() } else { *peers.get(&id).unwrap_or(&0) };
        Shard::of(&view, self.all_masters, uses_tls, tls_port)
    }

    fn execute<'a>(
        &self,
        query: impl FnOnce() -> Query<'a>,
        args: Args<'_>,
        reply: &mut Reply,
    ) -> Result<(), Error> {
        let name = String::from_utf8_lossy(&args[1][..args[1].len().min(128)]);
        let subcommand = name.to_ascii_lowercase();
        let arguments = |count: usize| {
            if args.len() == 2 + count {
                Ok(())
            } else {
                Err(Error::WrongArity(format!("cluster|{subcommand}").into()))
            }
        };
        let shard = |count: usize| arguments(count).map(|()| self.shard(&query()));
        match subcommand.as_str() {
            "slots" => shard(0)?.slots(reply)?,
            "shards" => shard(0)?.shards(reply)?,
            "nodes" => reply.verbatim("txt", shard(0)?.nodes().as_bytes()),
            "info" => reply.verbatim("txt", shard(0)?.info().as_bytes()),
            "myid" => reply.bulk(shard(0)?.own_id.as_bytes()),
            "myshardid" => reply.bulk(shard(0)?.id.as_bytes()),
            "replicas" | "slaves" => shard(1)?.replicas(&args[2], reply)?,
            "count-failure-reports" => shard(1)?.position(&args[2]).map(|_| reply.integer(0))?,
            "keyslot" => arguments(1).map(|()| reply.integer(key_slot(&args[2]).into()))?,
            "links" => arguments(0).map(|()| reply.array(0))?,
            "help" => {
                arguments(0)?;
                reply.array(HELP.len());
                HELP.iter().for_each(|line| reply.simple(line));
            }
            "addslots" | "addslotsrange" | "bumpepoch" | "delslots" | "delslotsrange" | "failover"
            | "flushslots" | "forget" | "meet" | "replicate" | "reset" | "saveconfig"
            | "set-config-epoch" | "setslot" => {
                return Err(Error::text(format!(
                    "ERR CLUSTER {} is not supported: Quorate emulates one fixed shard. Use `quorate cluster` \
                     to manage nodes",
                    name.to_ascii_uppercase()
                )));
            }
            "countkeysinslot" | "getkeysinslot" => {
                return Err(Error::text(format!(
                    "ERR CLUSTER {} is not supported: Quorate does not index keys by slot. Use SCAN",
                    name.to_ascii_uppercase()
                )));
            }
            _ => {
                return Err(Error::UnknownSubcommand { sub: name.into_owned(), container: "CLUSTER".into() });
            }
        }
        Ok(())
    }

    fn tls_port(&self) -> u16 {
        self.tls.map_or(0, |tls| tls.advertised)
    }
}
