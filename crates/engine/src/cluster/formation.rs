//! Cluster bootstrap: a node without an identity forms a cluster with its peers, once, or joins one.
//!
//! ```text
//! no identity ─┬─ static peers, all of them blank ── lowest number: FORM to all, then the first membership
//!             │                                     others: wait for FORM
//!             ├─ static peers, a cluster exists ─── this node lost its disk: JOIN under a new id
//!             └─ --join ─────────────────────────── JOIN under a new id
//! ```
//!
//! A cluster forms only when *every* listed peer replies, has checked its data directory, and belongs to no cluster. So
//! a node that lost its disk cannot form a second cluster. It cannot vote twice in a term either, because it rejoins
//! under an id that has never voted ([`crate::membership::rules`]). A node that has quarantined its data only joins,
//! and so does a node that members of a cluster are dialling, whether or not `peers` lists them
//! ([`crate::cluster::former_cluster`]).
//!
//! Invariant: every peer has made FORM durable before the first membership is written. After that, a node without an
//! identity has lost it.
//!
//! A restored cluster forms in the same way, with a snapshot in place of the first membership (`services::restore`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use quorate_raft::{CallError, NodeId, NodeInfo};
use quorate_settings::ClusterId;
use tokio::sync::{mpsc, oneshot};

use crate::cluster::{administration, former_cluster};
use crate::membership::admin::{Addresses, Refusal};
use crate::membership::lineage::Lineage;
use crate::membership::rules;
use crate::replication::peers::{DISCOVER, Discover, Discovered, FORM, Form, JOIN, Join, Joined, Peers};

const RPC_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_BACKOFF: Duration = Duration::from_millis(150);

/// How a node finds its cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Membership {
    /// Every node is given the same peer addresses by number; together they form the cluster, once.
    Static {
        /// This node's number.
        number: u32,
        /// Peer address by number, this node's included.
        peers: BTreeMap<u32, String>,
    },
    /// Joins an existing cluster as a learner.
    Join {
        /// Peer addresses of live members, tried in order.
        through: Vec<String>,
        /// The number to request; `None` takes the next free one.
        number: Option<u32>,
    },
}

impl Membership {
    /// Whether there is no address at which this node could find a cluster.
    pub(crate) fn has_no_addresses(&self) -> bool {
        match self {
            Self::Static { peers, .. } => peers.is_empty(),
            Self::Join { through, .. } => through.is_empty(),
        }
    }
}

/// A FORM for the startup task, which replies once the identity is durable.
pub(crate) struct FormRequest {
    pub(crate) cluster_id: ClusterId,
    pub(crate) lineage: Option<Lineage>,
    pub(crate) durable: oneshot::Sender<()>,
}

/// The restore of a node without an identity, as far as formation depends on it.
pub(crate) trait Restorer: Send {
    /// Returns whether the founder must call [`Self::read_source`] before it forms a cluster.
    fn has_unread_source(&self) -> bool;
    /// Tries once to stage the state that the cluster starts from, and updates [`Peers::restore`].
    fn read_source(&mut self) -> impl Future<Output = ()> + Send;
}

/// The self-description of a node without an identity.
pub(crate) struct Newcomer<'a> {
    pub(crate) membership: &'a Membership,
    /// Its advertised addresses.
    pub(crate) addresses: &'a Addresses,
    pub(crate) feature_level: u32,
    /// The state that an operator has staged. The node then joins no cluster of another origin.
    pub(crate) requested: Option<Lineage>,
}

/// The identity that this node has obtained.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct AssignedIdentity {
    pub(crate) cluster_id: ClusterId,
    pub(crate) node_id: NodeId,
    pub(crate) lineage: Option<Lineage>,
}

/// Retries until this node has an identity. `report` receives the reasons for a delay, and `formed` a peer's FORM.
/// Without `new_cluster_id`, this node can only join.
pub(crate) async fn obtain_identity(
    newcomer: &Newcomer<'_>,
    peers: &Peers,
    new_cluster_id: Option<ClusterId>,
    restorer: &mut impl Restorer,
    formed: &mut mpsc::Receiver<FormRequest>,
    mut report: impl FnMut(String),
) -> (AssignedIdentity, Option<oneshot::Sender<()>>) {
    loop {
        let attempt = match newcomer.membership {
            Membership::Static { number, peers: all } => {
                form_or_rejoin(*number, all, peers, new_cluster_id, newcomer, restorer, &mut report).await
            }
            Membership::Join { through, number } => {
                join(peers, through, *number, newcomer, &mut report).await
            }
        };
        if let Some(found) = attempt {
            return (found, None);
        }
        tokio::select! {
            () = tokio::time::sleep(RETRY_BACKOFF) => {}
            Some(FormRequest { cluster_id, lineage, durable }) = formed.recv() => {
                if let (Membership::Static { number, peers: all }, Some(_)) = (newcomer.membership, new_cluster_id)
                    && former_cluster::members(*number, all, peers).is_empty()
                {
                    let node_id = rules::first_id(*number);
                    return (AssignedIdentity { cluster_id, node_id, lineage }, Some(durable));
                }
            }
        }
    }
}

/// Sends FORM to all peers and returns the first membership, or `None` if a peer is not ready. Runs on the node with
/// the lowest number, once its own identity is durable.
pub(crate) async fn first_members(
    number: u32,
    all: &BTreeMap<u32, String>,
    peers: &Peers,
    cluster: ClusterId,
    addresses: &Addresses,
) -> Option<BTreeMap<NodeId, NodeInfo>> {
    let mut members = BTreeMap::new();
    let mine = NodeInfo { number, ..administration::info(addresses) };
    members.insert(rules::first_id(number), mine);
    for (other, address, reply) in discover(number, all, peers).await {
        // If the cluster has formed, this node has joined it, though it has the lowest number. A FORM would then give a
        // blank peer an identity that is not a member, and that peer would wait forever.
        let reply = reply.ok().filter(|reply| !reply.formed && !reply.undecided)?;
        let mut info = NodeInfo { number: other, ..administration::info(&reply.addresses) };
        info.peer.clone_from(address);
        members.insert(rules::first_id(other), info);
    }
    let form = Form { cluster, restore: peers.restore_status() };
    let others = all.iter().filter(|(other, _)| **other != number);
    let calls = others.map(|(_, address)| peers.call_address::<()>(address, FORM, &form, RPC_TIMEOUT));
    join_all(calls).await.iter().all(Result::is_ok).then_some(members)
}

/// Returns whether a peer reports that the cluster has formed.
pub(crate) async fn has_formed(number: u32, all: &BTreeMap<u32, String>, peers: &Peers) -> bool {
    discover(number, all, peers)
        .await
        .iter()
        .any(|(_, _, reply)| reply.as_ref().is_ok_and(|known| known.formed))
}

/// Queries the identity of every other peer. Returns each one's number, address and response.
async fn discover<'a>(
    number: u32,
    all: &'a BTreeMap<u32, String>,
    peers: &Peers,
) -> Vec<(u32, &'a String, Result<Discovered, CallError>)> {
    let query = &Discover { number: Some(number) };
    let others: Vec<_> = all.iter().filter(|(other, _)| **other != number).collect();
    let calls = others.iter().map(|(_, address)| peers.call_address(address, DISCOVER, query, RPC_TIMEOUT));
    others
        .iter()
        .zip(join_all(calls).await)
        .map(|((other, address), reply)| (**other, *address, reply))
        .collect()
}

/// Whether this node is the one that forms the cluster.
pub(crate) fn is_founder(number: u32, all: &BTreeMap<u32, String>) -> bool {
    all.keys().next() == Some(&number)
}

async fn form_or_rejoin(
    number: u32,
    all: &BTreeMap<u32, String>,
    peers: &Peers,
    new_cluster_id: Option<ClusterId>,
    newcomer: &Newcomer<'_>,
    restorer: &mut impl Restorer,
    report: &mut impl FnMut(String),
) -> Option<AssignedIdentity> {
    let mut missing = Vec::new();
    let mut unformed = BTreeMap::new();
    for (other, address, reply) in discover(number, all, peers).await {
        match reply {
            Ok(known) if known.number.is_some_and(|claimed| claimed != other) => {
                let claimed = known.number.unwrap_or_default();
                report(format!(
                    "{address} should be node {other} but identifies as node {claimed}; check the settings \
                     node and peers on both hosts"
                ));
                return None;
            }
            Ok(known) if known.formed => {
                return join_through(peers, address, Some(number), newcomer, report).await;
            }
            // Another one may still know of a cluster.
            Ok(known) if known.undecided => {
                missing.push(format!("node {other} at {address} (starting, or has lost its data)"));
            }
            Ok(known) => {
                unformed.insert(other, known);
            }
            Err(error) => missing.push(format!("node {other} at {address} ({error})")),
        }
    }
    let invitations: Vec<String> = peers.invitations.lock().values().cloned().collect();
    let former = former_cluster::members(number, all, peers);
    if !former.is_empty() {
        let mut refusal = String::new();
        let found =
            join(peers, &invitations, Some(number), newcomer, &mut |why| refusal = format!(" ({why})")).await;
        if found.is_none() {
            let ids = former.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
            report(format!(
                "this node has no data, but members of its former cluster are contacting it: {ids}; \
                 waiting to rejoin them{refusal}. If this persists, add them to peers. To form a new \
                 cluster instead, stop them and restart this node"
            ));
        }
        return found;
    }
    let Some(new_cluster_id) = new_cluster_id else {
        report(
            "this node has quarantined its data and is waiting for its former cluster, which no reachable \
             peer belongs to; to form a new cluster, remove aside-* from the data directories and restart"
                .into(),
        );
        return None;
    };
    if !missing.is_empty() {
        report(format!("waiting for all peers to form a new cluster; missing: {}", missing.join(", ")));
        return None;
    }
    if former_cluster::is_listening(number, all, peers) {
        report("checking whether this node belongs to an existing cluster".into());
        return None;
    }
    let mine = peers.restore_status();
    if !is_founder(number, all) {
        // A founder that restores at startup may not have read its source yet.
        let is_settled = |founder: &&Discovered| {
            !founder.restore.at_start || founder.restore.lineage.is_some() || founder.cluster.is_some()
        };
        let founder = unformed.values().next().filter(is_settled);
        report(match founder.map(|founder| mine.check(number, false, founder.restore)) {
            Some(Err(conflict)) => format!("cannot form a cluster: {conflict}"),
            _ => "waiting for the lowest-numbered node to form the cluster".into(),
        });
        return None;
    }
    if restorer.has_unread_source() {
        restorer.read_source().await;
        // That may have taken long, so query the peers again.
        return None;
    }
    let check =
        |(other, known): (&u32, &Discovered)| known.restore.check(*other, known.cluster.is_some(), mine);
    if let Err(conflict) = unformed.iter().try_for_each(check) {
        report(format!("cannot form a cluster: {conflict}"));
        return None;
    }
    let begun: BTreeSet<ClusterId> = unformed.into_values().filter_map(|known| known.cluster).collect();
    if begun.len() > 1 {
        let ids = Vec::from_iter(begun.iter().map(ClusterId::to_string)).join(", ");
        report(format!(
            "cannot form a cluster: the other nodes have different cluster IDs, and none of these \
             clusters has started: {ids}"
        ));
        return None;
    }
    // If this node sent FORM and then lost its disk, its peers accept no other cluster id. Reusing that id is safe:
    // nothing was ever written under it.
    let cluster_id = begun.first().map_or(Some(new_cluster_id), |id| id.known())?;
    Some(AssignedIdentity { cluster_id, node_id: rules::first_id(number), lineage: mine.lineage })
}

/// Tries once to join through each address, until one admits this node.
pub(crate) async fn join(
    peers: &Peers,
    through: &[String],
    number: Option<u32>,
    newcomer: &Newcomer<'_>,
    report: &mut impl FnMut(String),
) -> Option<AssignedIdentity> {
    for address in through {
        if let Some(found) = join_through(peers, address, number, newcomer, report).await {
            return Some(found);
        }
    }
    None
}

async fn join_through(
    peers: &Peers,
    address: &str,
    number: Option<u32>,
    newcomer: &Newcomer<'_>,
    report: &mut impl FnMut(String),
) -> Option<AssignedIdentity> {
    if let Some(requested) = newcomer.requested {
        // Joining would drop the restored state, and the operator would take the cluster's data for it.
        let known =
            peers.call_address::<Discovered>(address, DISCOVER, &Discover { number }, RPC_TIMEOUT).await;
        match known {
            Ok(known) if known.restore.lineage == Some(requested) => {}
            Ok(_) => {
                report(format!(
                    "this node was restored to {requested}, but {address} belongs to a cluster with other data; \
                     save that cluster's data with quorate backup, stop it and move its data directories away; or, to \
                     join it, check the source of the restore with quorate verify, delete restore/ in this node's \
                     data directory and restart it"
                ));
                return None;
            }
            Err(error) => {
                report(format!("cannot reach {address}: {error}"));
                return None;
            }
        }
    }
    let addresses = newcomer.addresses.clone();
    let join = Join { number, addresses, feature_level: newcomer.feature_level };
    match peers.call_address::<Result<Joined, Refusal>>(address, JOIN, &join, Duration::from_secs(20)).await {
        Ok(Ok(joined)) => {
            let cluster_id = joined.cluster.known()?;
            Some(AssignedIdentity { cluster_id, node_id: NodeId(joined.node), lineage: joined.lineage })
        }
        Ok(Err(refusal)) => {
            report(format!("cannot join through {address} yet: {refusal}"));
            None
        }
        Err(error) => {
            report(format!("cannot reach {address}: {error}"));
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::tests::{free_addresses, start};

    #[tokio::test(flavor = "multi_thread")]
    async fn a_node_that_has_joined_gives_no_identity_to_a_blank_peer() {
        let mut all = free_addresses(4);
        let start = async |number, membership| start(membership, &all[&number]).await;
        let listing = |number, listed: &[u32]| Membership::Static {
            number,
            peers: listed.iter().map(|listed| (*listed, all[listed].clone())).collect(),
        };
        // Node 3 stays blank, because node 4 never starts.
        let three = start(3, listing(3, &[3, 4])).await;
        let two = start(2, listing(2, &[2])).await;
        let one = start(1, Membership::Join { through: vec![all[&2].clone()], number: Some(1) }).await;
        let serving = tokio::time::timeout(Duration::from_secs(60), one.serving()).await;
        serving.expect("it joins").expect("it serves");

        all.remove(&4);
        let peers = &one.inner.common.peers;
        let cluster = peers.transport().identity().cluster;
        assert!(first_members(1, &all, peers, cluster, &Addresses::default()).await.is_none());
        assert_eq!(three.inner.common.peers.transport().identity().cluster, ClusterId::NONE);
        for node in [one, two, three] {
            node.kill().await;
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_cluster_forms_although_its_founder_lost_its_disk() {
        let peers = free_addresses(3);
        let start =
            async |number| start(Membership::Static { number, peers: peers.clone() }, &peers[&number]).await;
        let (two, three) = (start(2).await, start(3).await);
        // The only message that node 1 sent before it lost its disk.
        let form = Form { cluster: ClusterId(7), restore: Default::default() };
        // The first reply is lost, because a node closes its connections when it gets an identity.
        while three.inner.common.peers.call_address::<()>(&peers[&2], FORM, &form, RPC_TIMEOUT).await.is_err()
        {
            tokio::task::yield_now().await;
        }

        let nodes = [start(1).await, two, three];
        for node in &nodes {
            let serving = tokio::time::timeout(Duration::from_secs(60), node.serving()).await;
            serving.expect("the cluster forms").expect("it serves");
            assert_eq!(node.status().await.cluster, form.cluster.to_string());
        }
        for node in nodes {
            node.kill().await;
        }
    }
}
