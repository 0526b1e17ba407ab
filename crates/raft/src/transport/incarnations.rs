//! What the connections of other nodes tell of them: how often each had started when it was heard last, and whether
//! it is there.
//!
//! A node whose data directory was put back, or copied, does not know what it did since. The others do.
//!
//! What it leaves to others: what follows from that. Invariant: a node without a name or a cluster counts as nobody.

use std::{collections::BTreeMap, net::IpAddr, sync::Arc, time::Duration};

use parking_lot::Mutex;
use quorate_storage::NodeId;
use tokio::sync::watch;

use super::{Channel, PeerIdentity, Transport};

/// Nodes that have connected, by id.
#[derive(Clone, Debug, Default)]
pub(super) struct Incarnations(Arc<Nodes>);

#[derive(Debug, Default)]
struct Nodes {
    peers: Mutex<BTreeMap<NodeId, PeerRecord>>,
    /// Told when the last connection of a node has ended.
    departures: watch::Sender<()>,
}

#[derive(Clone, Copy, Debug, Default)]
struct PeerRecord {
    /// The highest number of starts that it told.
    incarnation: u64,
    connections: usize,
    /// The source address of its last connection.
    source: Option<IpAddr>,
}

impl Incarnations {
    /// Notes a connection for as long as what it returns lives.
    pub(super) fn connected(&self, peer: PeerIdentity, source: IpAddr) -> Option<Connected> {
        if peer.cluster == 0 || peer.node.0 == 0 {
            return None;
        }
        let mut nodes = self.0.peers.lock();
        let heard = nodes.entry(peer.node).or_default();
        heard.incarnation = heard.incarnation.max(peer.incarnation);
        heard.connections += 1;
        heard.source = Some(source);
        Some(Connected { incarnations: self.clone(), node: peer.node })
    }

    /// The address from which a node last connected.
    pub(super) fn source(&self, node: NodeId) -> Option<IpAddr> {
        self.of(node).source
    }

    fn of(&self, node: NodeId) -> PeerRecord {
        self.0.peers.lock().get(&node).copied().unwrap_or_default()
    }
}

/// A connection of a node that is open.
pub(super) struct Connected {
    incarnations: Incarnations,
    node: NodeId,
}

impl Drop for Connected {
    fn drop(&mut self) {
        let nodes = &self.incarnations.0;
        let mut heard = nodes.peers.lock();
        let Some(heard) = heard.get_mut(&self.node) else { return };
        heard.connections -= 1;
        if heard.connections == 0 {
            nodes.departures.send_replace(());
        }
    }
}

impl Transport {
    /// How often a node had started when it was heard last, since this one runs; 0 if it was not.
    #[must_use]
    pub fn last_incarnation(&self, node: NodeId) -> u64 {
        self.inner.incarnations.of(node).incarnation
    }

    /// Whether a connection of that node is open. One of a host that is gone is closed after a while.
    #[must_use]
    pub fn is_connected(&self, node: NodeId) -> bool {
        self.inner.incarnations.of(node).connections > 0
    }

    /// Tells whenever the last connection of any node has ended.
    #[must_use]
    pub fn departures(&self) -> watch::Receiver<()> {
        self.inner.incarnations.0.departures.subscribe()
    }

    /// Whether nobody listens any more where the node did: each of its addresses refuses at once.
    pub(crate) async fn is_refused(&self, node: NodeId, within: Duration) -> bool {
        let Ok(target) = self.target(node, Channel::Control) else { return false };
        for place in target.addresses {
            if !self.inner.dialer.is_refused(&place, within).await {
                return false;
            }
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_incarnation_is_remembered_and_presence_is_not() {
        let incarnations = Incarnations::default();
        let peer = |node, incarnation| PeerIdentity { cluster: 7, node: NodeId(node), incarnation };
        let connected = |peer| incarnations.connected(peer, IpAddr::from([127, 0, 0, 1]));
        let told =
            |node| (incarnations.of(NodeId(node)).incarnation, incarnations.of(NodeId(node)).connections);
        let (old, new) = (connected(peer(1, 4)), connected(peer(1, 5)));
        assert_eq!((told(1), told(2)), ((5, 2), (0, 0)));
        drop(new);
        assert_eq!(told(1), (5, 1));
        drop(old);
        assert_eq!(told(1), (5, 0));
        assert!(connected(peer(0, 1)).is_none(), "it has no name");
        assert!(connected(PeerIdentity { cluster: 0, ..peer(3, 1) }).is_none(), "it has no cluster");
    }
}
