//! Where the nodes are, whatever has become of their hosts' addresses.
//!
//! ```text
//! a node that starts ─ its settings, the membership ─► reaches others ─ tells them with each ping ─► where it is
//! the leader ─ where it has reached the others, and where it is itself ─► the membership ─► status, nodes that join
//! ```
//!
//! What it leaves to others: in which order a node's addresses are tried (`quorate_raft`'s transport), and what clients
//! are told ([`crate::cluster`]).
//!
//! Invariants: the leader writes down an address of another node only once it has reached the node there, which proves
//! who it is; an address of one machine alone never takes the place of one for all.
//!
//! Called by: the node's start, the peer service, and the cluster's care for its members.

use std::net::IpAddr;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_raft::{NodeId, Transport};

use crate::cluster::Cluster;
use crate::cluster::formation::Membership;
use crate::membership::admin::{Addresses, Call, Refusal};
use crate::replication::peers::{DISCOVER, Discover, Discovered, Peers};

/// How long another node has for an answer.
const RPC_TIMEOUT: Duration = Duration::from_secs(1);
/// The pause between two rounds of asking.
const RETRY_BACKOFF: Duration = Duration::from_millis(500);
/// Bytes of an address that a node tells: a name has 253 at most.
const ADDRESS_BYTES_MAX: usize = 300;

/// What a node tells others of its own peer port; nothing where nobody could connect.
pub(crate) fn advertised(announced: &str) -> &str {
    let (host, port) = announced.rsplit_once(':').unwrap_or_default();
    let is_connectable = !host.is_empty() && port != "0" && !ip(host).is_some_and(|ip| ip.is_unspecified());
    if is_connectable { announced } else { "" }
}

/// Reads what another node tells of its peer port, if it does. Those of version 0.1.0 do not.
pub(crate) fn parse_advertised(body: &[u8]) -> Option<&str> {
    let text = std::str::from_utf8(body).ok().filter(|text| text.len() <= ADDRESS_BYTES_MAX)?;
    (text.bytes().all(|byte| byte.is_ascii_graphic()) && !advertised(text).is_empty()).then_some(text)
}

/// Whether an address is to take the place of the one that the membership has.
fn should_replace(candidate: &str, known: &str) -> bool {
    let is_loopback = |address: &str| {
        let host = address.rsplit_once(':').unwrap_or_default().0;
        host == "localhost" || ip(host).is_some_and(|ip| ip.is_loopback())
    };
    !candidate.is_empty()
        && candidate != known
        && (known.is_empty() || !is_loopback(candidate) || is_loopback(known))
}

fn ip(host: &str) -> Option<IpAddr> {
    host.trim_matches(['[', ']']).parse().ok()
}

/// Has other nodes looked for where the settings say.
pub(crate) fn seed_transport(membership: &Membership, transport: &Transport) {
    if let Membership::Static { peers, .. } = membership {
        for (number, address) in peers {
            transport.set_configured_address(*number, address);
        }
    }
}

/// Finds out which nodes are at the addresses through which this one has joined, until `is_settled`: a leader
/// has been heard of. The settings do not say it, and all hosts may have moved.
pub(crate) async fn discover_peers(membership: Membership, peers: Peers, is_settled: impl Fn() -> bool) {
    let Membership::Join { through, number } = &membership else { return };
    let cluster = Some(format!("{:032x}", peers.transport().identity().cluster));
    let question = Discover { number: *number };
    while !is_settled() {
        let answers =
            through.iter().map(|address| peers.call_address(address, DISCOVER, &question, RPC_TIMEOUT));
        for (address, answer) in through.iter().zip(join_all(answers).await) {
            if let Ok(Discovered { number: Some(number), cluster: found, .. }) = answer
                && found == cluster
            {
                peers.transport().set_configured_address(number, address);
            }
        }
        tokio::time::sleep(RETRY_BACKOFF).await;
    }
}

impl Cluster {
    /// Whether the leader finds this node: it leads itself, or a connection of the leader is open.
    pub(crate) fn is_reached_by_leader(&self) -> bool {
        let leader = self.raft.leadership().borrow().leader;
        leader.is_some_and(|leader| leader == self.me || self.peers.transport().is_connected(leader))
    }

    /// As a node that no leader finds: has the leader told where this one is, as an administrator would do it. One of
    /// version 0.1.0 looks for nodes where the membership has them, and nowhere else; another may be where this node
    /// cannot reach it.
    pub(crate) async fn advertise_to_leader(&self) {
        let addresses = self.local.announced().clone();
        if advertised(&addresses.peer).is_empty() {
            return;
        }
        let others: Vec<_> = self.raft.members().nodes.into_keys().filter(|node| *node != self.me).collect();
        let reports = join_all(others.iter().map(|node| self.peers.report(*node, RPC_TIMEOUT))).await;
        let there = others.iter().zip(reports).filter_map(|(node, report)| Some((*node, report?.leader)));
        let there: Vec<(NodeId, Option<u64>)> = there.filter(|(_, leader)| leader.is_some()).collect();
        let leader = there.iter().find(|(node, leader)| *leader == Some(node.0));
        // Who does not lead passes it on.
        let asked = leader.map_or(&there[..], std::slice::from_ref);
        let call = Call::SetAddresses { node: self.me.0, addresses };
        // Where nothing comes of it, the next time does.
        let _answers =
            join_all(asked.iter().map(|(node, _)| self.peers.call(*node, &call, RPC_TIMEOUT))).await;
    }

    /// As the leader: writes into the membership where the nodes are now.
    pub(crate) async fn record_peer_addresses(&self) -> Result<(), Refusal> {
        for (node, info) in self.raft.members().nodes {
            let place = if node == self.me {
                advertised(&self.local.announced().peer).to_owned()
            } else {
                self.peers.transport().reached_at(node).unwrap_or_default()
            };
            if should_replace(&place, &info.peer) {
                let addresses = Addresses { peer: place.clone(), ..Addresses::default() };
                self.change(Call::SetAddresses { node: node.0, addresses }).await?;
                tracing::info!(%node, before = info.peer, now = place, "the peer address of a node has changed");
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_connectable_addresses_are_advertised() {
        for address in ["10.0.0.1:1", "[fd00::1]:1", "a.example:16379", "127.0.0.1:1"] {
            assert_eq!((advertised(address), parse_advertised(address.as_bytes())), (address, Some(address)));
        }
        for address in ["", "a.example", ":1", "a.example:0", "0.0.0.0:1", "[::]:1"] {
            assert_eq!((advertised(address), parse_advertised(address.as_bytes())), ("", None), "{address}");
        }
        for body in [&b"a b:1"[..], b"a\n:1", b"\xff:1", &[b'a'; 400]] {
            assert_eq!(parse_advertised(body), None);
        }
    }

    #[test]
    fn a_loopback_address_never_replaces_a_routable_one() {
        for (place, known, expected) in [
            ("b:1", "a:1", true),
            ("a:1", "a:1", false),
            ("", "a:1", false),
            ("127.0.0.1:1", "10.0.0.1:1", false),
            ("localhost:1", "a:1", false),
            ("[::1]:1", "127.0.0.1:1", true),
            ("127.0.0.1:1", "", true),
            ("10.0.0.1:1", "localhost:1", true),
        ] {
            assert_eq!(should_replace(place, known), expected, "{place} after {known}");
        }
    }
}
