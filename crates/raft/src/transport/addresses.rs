//! The address book of peers. A node's addresses are tried in this order:
//!
//! 1. the one at which it was last reached,
//! 2. the one that it advertises, as every node does from startup on,
//! 3. the one that this node's settings list for its number,
//! 4. the one in the membership.
//!
//! So all hosts can move at once: the settings lead to the first peers, which advertise the rest. A stale or wrong
//! address only costs time, because the handshake verifies the peer (`link`).
//!
//! Invariant: a new address outranks the one at which the node was last reached.

use std::{collections::BTreeMap, net::SocketAddr, time::Duration};

use quorate_storage::NodeId;

use super::Transport;
use crate::NodeInfo;

/// The known addresses of all nodes.
#[derive(Debug, Default)]
pub(super) struct Addresses {
    /// From the settings, by node number.
    configured: BTreeMap<u32, String>,
    nodes: BTreeMap<NodeId, NodeAddresses>,
}

/// The addresses of one node; empty where there is none.
#[derive(Debug, Default)]
struct NodeAddresses {
    /// 0 until the membership provides it.
    number: u32,
    reached: String,
    advertised: String,
    member: String,
}

impl Addresses {
    /// Returns a node's addresses, best first.
    pub(super) fn of(&self, node: NodeId) -> Vec<String> {
        let Some(entry) = self.nodes.get(&node) else { return Vec::new() };
        let listed = self.configured.get(&entry.number);
        let all = [Some(&entry.reached), Some(&entry.advertised), listed, Some(&entry.member)];
        let mut found: Vec<String> = Vec::new();
        for address in all.into_iter().flatten().filter(|address| !address.is_empty()) {
            if !found.contains(address) {
                found.push(address.clone());
            }
        }
        found
    }

    /// Updates a node's addresses. Returns whether the best one has changed.
    fn update(&mut self, node: NodeId, change: impl FnOnce(&mut NodeAddresses)) -> bool {
        let before = self.of(node).into_iter().next();
        change(self.nodes.entry(node).or_default());
        self.of(node).into_iter().next() != before
    }

    fn member(&mut self, node: NodeId, number: u32, address: &str) -> bool {
        self.update(node, |entry| {
            entry.number = number;
            entry.replace(|entry| &mut entry.member, address);
        })
    }

    fn advertised(&mut self, node: NodeId, address: &str) -> bool {
        self.update(node, |entry| entry.replace(|entry| &mut entry.advertised, address))
    }

    /// Records that a node was reached at this address.
    pub(super) fn reached(&mut self, node: NodeId, address: &str) {
        address.clone_into(&mut self.nodes.entry(node).or_default().reached);
    }
}

impl NodeAddresses {
    fn replace(&mut self, which: impl FnOnce(&mut NodeAddresses) -> &mut String, address: &str) {
        let known = which(self);
        if known != address {
            address.clone_into(known);
            if self.reached != address {
                self.reached.clear();
            }
        }
    }
}

impl Transport {
    /// Records the `host:port` that the settings list for a node number.
    pub fn set_configured_address(&self, number: u32, address: &str) {
        self.inner.state.write().addresses.configured.insert(number, address.to_owned());
    }

    /// Records the `host:port` that a node advertises.
    pub fn set_advertised_address(&self, node: NodeId, address: &str) {
        let moved = self.inner.state.write().addresses.advertised(node, address);
        self.reconnect_if_moved(node, moved);
    }

    /// Records what the node at `host_port` says that this name resolves to. For `lifetime`, that outranks DNS.
    pub fn set_resolved_address(&self, host_port: &str, resolved: SocketAddr, lifetime: Duration) {
        if !self.inner.dialer.report(host_port, resolved, lifetime) {
            return;
        }
        let nodes: Vec<NodeId> = {
            let addresses = &self.inner.state.read().addresses;
            let has_name = |node: &NodeId| addresses.of(*node).iter().any(|address| address == host_port);
            addresses.nodes.keys().copied().filter(has_name).collect()
        };
        // An attempt at the old address would run into its timeout first.
        self.inner.links.lock().retain(|(to, _), shared| {
            !nodes.contains(to) || shared.state.lock().link.as_ref().is_some_and(|link| !link.is_broken())
        });
    }

    /// Records a node's address from the membership.
    pub(crate) fn set_member(&self, node: NodeId, info: &NodeInfo) {
        let moved = self.inner.state.write().addresses.member(node, info.number, &info.peer);
        self.reconnect_if_moved(node, moved);
    }

    /// Returns the address that is tried first for a node.
    #[must_use]
    pub fn address_of(&self, node: NodeId) -> Option<String> {
        self.inner.state.read().addresses.of(node).into_iter().next()
    }

    /// Returns the address at which a node last completed a handshake, unless a newer one is known.
    #[must_use]
    pub fn reached_at(&self, node: NodeId) -> Option<String> {
        let state = self.inner.state.read();
        state
            .addresses
            .nodes
            .get(&node)
            .map(|entry| entry.reached.clone())
            .filter(|reached| !reached.is_empty())
    }

    fn reconnect_if_moved(&self, node: NodeId, moved: bool) {
        if moved {
            self.inner.links.lock().retain(|(to, _), _| *to != node);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: NodeId = NodeId(1003);

    #[test]
    fn the_order_is_advertised_then_configured_then_membership() {
        let mut addresses = Addresses::default();
        assert_eq!(addresses.of(NODE), Vec::<String>::new());
        addresses.configured.insert(3, "listed".into());
        assert!(addresses.member(NODE, 3, "member"));
        assert_eq!(addresses.of(NODE), ["listed", "member"], "by its number, whatever its id is");
        assert!(addresses.advertised(NODE, "advertised"));
        assert_eq!(addresses.of(NODE), ["advertised", "listed", "member"]);
        assert!(
            !addresses.advertised(NODE, "advertised") && !addresses.member(NODE, 3, "member"),
            "nothing is new"
        );
        addresses.configured.insert(3, "advertised".into());
        assert_eq!(addresses.of(NODE), ["advertised", "member"], "no address twice");
    }

    #[test]
    fn the_last_reached_address_comes_first_until_a_new_one_is_known() {
        let mut addresses = Addresses::default();
        addresses.configured.insert(3, "listed".into());
        addresses.member(NODE, 3, "member");
        addresses.reached(NODE, "member");
        assert_eq!(addresses.of(NODE), ["member", "listed"]);
        assert!(addresses.advertised(NODE, "advertised"));
        assert_eq!(addresses.of(NODE), ["advertised", "listed", "member"]);
        addresses.reached(NODE, "listed");
        assert!(!addresses.member(NODE, 3, "listed"), "the membership follows");
        assert_eq!(addresses.of(NODE), ["listed", "advertised"]);
        assert!(addresses.member(NODE, 3, "elsewhere"));
        assert_eq!(addresses.of(NODE), ["advertised", "listed", "elsewhere"]);
    }
}
