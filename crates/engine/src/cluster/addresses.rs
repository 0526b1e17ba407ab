//! Keeps the members' peer addresses current when hosts move.
//!
//! ```text
//! a starting node ─ its settings, the membership ─► reaches its peers ─► advertises its address with each ping
//! the leader ─ its own address, and those where it reached the others ─► the membership ─► status, joining nodes
//! ```
//!
//! `quorate_raft`'s transport decides in which order a node's addresses are tried.
//!
//! Invariants: the leader records another node's address only after reaching the node there, which proves its identity.
//! A loopback address never replaces a routable one.

use std::net::IpAddr;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_raft::{NodeId, Transport};

use crate::cluster::Cluster;
use crate::cluster::formation::Membership;
use crate::membership::admin::{Addresses, Call, Refusal};
use crate::replication::peers::{DISCOVER, Discover, Discovered, Peers};

const RPC_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_BACKOFF: Duration = Duration::from_millis(500);
/// The longest advertised address. A DNS name has at most 253 bytes.
const ADDRESS_BYTES_MAX: usize = 300;

/// Returns the peer address to advertise, or "" if no peer could connect to it.
pub(crate) fn advertised(announced: &str) -> &str {
    let (host, port) = announced.rsplit_once(':').unwrap_or_default();
    let is_connectable = !host.is_empty() && port != "0" && !ip(host).is_some_and(|ip| ip.is_unspecified());
    if is_connectable { announced } else { "" }
}

/// Parses the peer address that another node advertises.
pub(crate) fn parse_advertised(body: &[u8]) -> Option<&str> {
    let text = std::str::from_utf8(body).ok().filter(|text| text.len() <= ADDRESS_BYTES_MAX)?;
    (text.bytes().all(|byte| byte.is_ascii_graphic()) && !advertised(text).is_empty()).then_some(text)
}

/// Returns whether `candidate` should replace the address in the membership.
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

/// Gives the transport the peer addresses from the settings.
pub(crate) fn seed_transport(membership: &Membership, transport: &Transport) {
    if let Membership::Static { peers, .. } = membership {
        for (number, address) in peers {
            transport.set_configured_address(*number, address);
        }
    }
}

/// Discovers which nodes are at the join addresses, until `is_settled` (a leader is known). The settings do not name
/// them, and all hosts may have moved.
pub(crate) async fn discover_peers(membership: Membership, peers: Peers, is_settled: impl Fn() -> bool) {
    let Membership::Join { through, number } = &membership else { return };
    let cluster = Some(peers.transport().identity().cluster);
    let query = Discover { number: *number };
    while !is_settled() {
        let calls = through.iter().map(|address| peers.call_address(address, DISCOVER, &query, RPC_TIMEOUT));
        for (address, reply) in through.iter().zip(join_all(calls).await) {
            if let Ok(Discovered { number: Some(number), cluster: found, .. }) = reply
                && found == cluster
            {
                peers.transport().set_configured_address(number, address);
            }
        }
        tokio::time::sleep(RETRY_BACKOFF).await;
    }
}

impl Cluster {
    /// Returns whether this node is the leader or has an open connection from it.
    pub(crate) fn is_reached_by_leader(&self) -> bool {
        let leader = self.raft.leadership().borrow().leader;
        leader.is_some_and(|leader| leader == self.me || self.peers.transport().is_connected(leader))
    }

    /// Sends this node's address to a leader that cannot reach it, as an administrator would. The leader may be
    /// where this node cannot reach it either.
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
        // Followers forward the call.
        let targets = leader.map_or(&there[..], std::slice::from_ref);
        let call = Call::SetAddresses { node: self.me.0, addresses };
        // A failure is retried in the next round.
        let _ = join_all(targets.iter().map(|(node, _)| self.peers.call(*node, &call, RPC_TIMEOUT))).await;
    }

    /// Records the members' current peer addresses in the membership. Runs on the leader.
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
