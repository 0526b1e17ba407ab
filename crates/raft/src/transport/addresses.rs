//! Where other nodes are looked for. A node may be known by several addresses, and is looked for at
//!
//! 1. the one at which it was reached last,
//! 2. the one that it tells itself: each node tells it from its start on,
//! 3. the one that this node's own settings have for its number,
//! 4. the one in the membership.
//!
//! So hosts may move, all at once too: what the settings say leads to the first of them, and they tell the rest.
//!
//! What it leaves to others: connections, and the proof of who answers (`link`). An address that is old, wrong or another
//! node's by now costs time, and nothing else.
//!
//! Invariant: whatever is new about a node's address counts for more than where it was reached before.

use std::collections::BTreeMap;

use quorate_storage::NodeId;

use super::Transport;
use crate::NodeInfo;

/// What is known of all nodes.
#[derive(Debug, Default)]
pub(super) struct Addresses {
    /// By number, as the settings have it.
    configured: BTreeMap<u32, String>,
    nodes: BTreeMap<NodeId, NodeAddresses>,
}

/// The addresses of one node; empty where there is none.
#[derive(Debug, Default)]
struct NodeAddresses {
    /// 0 as long as the membership does not tell it.
    number: u32,
    reached: String,
    advertised: String,
    member: String,
}

impl Addresses {
    /// Where to look for a node, the best address first.
    pub(super) fn of(&self, node: NodeId) -> Vec<String> {
        let Some(place) = self.nodes.get(&node) else { return Vec::new() };
        let listed = self.configured.get(&place.number);
        let all = [Some(&place.reached), Some(&place.advertised), listed, Some(&place.member)];
        let mut found: Vec<String> = Vec::new();
        for address in all.into_iter().flatten().filter(|address| !address.is_empty()) {
            if !found.contains(address) {
                found.push(address.clone());
            }
        }
        found
    }

    /// Takes something new about a node; whether it is to be looked for elsewhere than before.
    fn update(&mut self, node: NodeId, change: impl FnOnce(&mut NodeAddresses)) -> bool {
        let before = self.of(node).into_iter().next();
        change(self.nodes.entry(node).or_default());
        self.of(node).into_iter().next() != before
    }

    fn member(&mut self, node: NodeId, number: u32, address: &str) -> bool {
        self.update(node, |place| {
            place.number = number;
            place.replace(|place| &mut place.member, address);
        })
    }

    fn advertised(&mut self, node: NodeId, address: &str) -> bool {
        self.update(node, |place| place.replace(|place| &mut place.advertised, address))
    }

    /// Notes that a node was reached at this address.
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
    /// Takes what this node's settings say: the node with this number is at this address, `host:port`.
    pub fn set_configured_address(&self, number: u32, address: &str) {
        self.inner.state.write().addresses.configured.insert(number, address.to_owned());
    }

    /// Takes what a node says of itself: that it is at this address, `host:port`.
    pub fn set_advertised_address(&self, node: NodeId, address: &str) {
        let moved = self.inner.state.write().addresses.advertised(node, address);
        self.reconnect_if_moved(node, moved);
    }

    /// Takes what the membership has of a node.
    pub(crate) fn set_member(&self, node: NodeId, info: &NodeInfo) {
        let moved = self.inner.state.write().addresses.member(node, info.number, &info.peer);
        self.reconnect_if_moved(node, moved);
    }

    /// The address at which a node is looked for first.
    #[must_use]
    pub fn address_of(&self, node: NodeId) -> Option<String> {
        self.inner.state.read().addresses.of(node).into_iter().next()
    }

    /// The address at which a node was reached last, and has proved who it is, if nothing newer is known of it.
    #[must_use]
    pub fn reached_at(&self, node: NodeId) -> Option<String> {
        let state = self.inner.state.read();
        state
            .addresses
            .nodes
            .get(&node)
            .map(|place| place.reached.clone())
            .filter(|reached| !reached.is_empty())
    }

    /// Has the next calls to a node make new connections, if it has moved.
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
        assert!(addresses.advertised(NODE, "told"));
        assert_eq!(addresses.of(NODE), ["told", "listed", "member"]);
        assert!(
            !addresses.advertised(NODE, "told") && !addresses.member(NODE, 3, "member"),
            "nothing is new"
        );
        addresses.configured.insert(3, "told".into());
        assert_eq!(addresses.of(NODE), ["told", "member"], "no address twice");
    }

    #[test]
    fn the_last_reached_address_comes_first_until_a_new_one_is_known() {
        let mut addresses = Addresses::default();
        addresses.configured.insert(3, "listed".into());
        addresses.member(NODE, 3, "member");
        addresses.reached(NODE, "member");
        assert_eq!(addresses.of(NODE), ["member", "listed"]);
        assert!(addresses.advertised(NODE, "told"));
        assert_eq!(addresses.of(NODE), ["told", "listed", "member"]);
        addresses.reached(NODE, "listed");
        assert!(!addresses.member(NODE, 3, "listed"), "the membership follows");
        assert_eq!(addresses.of(NODE), ["listed", "told"]);
        assert!(addresses.member(NODE, 3, "elsewhere"));
        assert_eq!(addresses.of(NODE), ["told", "listed", "elsewhere"]);
    }
}
