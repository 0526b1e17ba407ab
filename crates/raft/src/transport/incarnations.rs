//! Tracks incoming connections: each peer's highest incarnation, and whether it is connected.
//!
//! A node whose data directory was rolled back or cloned cannot detect that itself, but its peers can. Peers without a
//! node id or a cluster id are ignored.

use std::{collections::BTreeMap, net::IpAddr, sync::Arc, time::Duration};

use parking_lot::Mutex;
use quorate_settings::ClusterId;
use quorate_storage::NodeId;
use tokio::sync::watch;

use super::{Channel, PeerIdentity, Transport};

/// Nodes that have connected, by id.
#[derive(Clone, Debug, Default)]
pub(super) struct Incarnations(Arc<Nodes>);

#[derive(Debug, Default)]
struct Nodes {
    peers: Mutex<BTreeMap<NodeId, PeerRecord>>,
    /// Notified when a peer's last connection closes.
    departures: watch::Sender<()>,
    /// Notified when a peer opens its first connection.
    arrivals: watch::Sender<()>,
}

#[derive(Clone, Copy, Debug, Default)]
struct PeerRecord {
    /// The highest incarnation in any of its handshakes.
    incarnation: u64,
    connections: usize,
    /// The source address of its last connection.
    source: Option<IpAddr>,
}

impl Incarnations {
    /// Counts a connection until the returned guard is dropped.
    pub(super) fn connected(&self, peer: PeerIdentity, source: IpAddr) -> Option<Connected> {
        if peer.cluster == ClusterId::NONE || peer.node.0 == 0 {
            return None;
        }
        let mut nodes = self.0.peers.lock();
        let record = nodes.entry(peer.node).or_default();
        record.incarnation = record.incarnation.max(peer.incarnation);
        record.connections += 1;
        record.source = Some(source);
        if record.connections == 1 {
            self.0.arrivals.send_replace(());
        }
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

/// Guard of an open incoming connection.
pub(super) struct Connected {
    incarnations: Incarnations,
    node: NodeId,
}

impl Drop for Connected {
    fn drop(&mut self) {
        let nodes = &self.incarnations.0;
        let mut record = nodes.peers.lock();
        let Some(record) = record.get_mut(&self.node) else { return };
        assert!(record.connections > 0, "every open connection is counted");
        record.connections -= 1;
        if record.connections == 0 {
            nodes.departures.send_replace(());
        }
    }
}

impl Transport {
    /// Returns the highest incarnation that a node has presented since this one started, or 0.
    #[must_use]
    pub fn last_incarnation(&self, node: NodeId) -> u64 {
        self.inner.incarnations.of(node).incarnation
    }

    /// Returns whether that node has an open connection to this one. A dead host's connections time out.
    #[must_use]
    pub fn is_connected(&self, node: NodeId) -> bool {
        self.inner.incarnations.of(node).connections > 0
    }

    /// Subscribes to the closing of any peer's last connection.
    #[must_use]
    pub fn departures(&self) -> watch::Receiver<()> {
        self.inner.incarnations.0.departures.subscribe()
    }

    /// Subscribes to the opening of any peer's first connection.
    pub(crate) fn arrivals(&self) -> watch::Receiver<()> {
        self.inner.incarnations.0.arrivals.subscribe()
    }

    /// Lets the next call to a node connect at once.
    pub(crate) fn end_backoff(&self, node: NodeId) {
        let links = self.inner.links.lock();
        for (_, shared) in links.iter().filter(|((to, _), _)| *to == node) {
            let mut state = shared.state.lock();
            (state.failures, state.not_before) = (0, None);
        }
    }

    /// Returns whether all addresses of the node refuse connections.
    pub(crate) async fn is_refused(&self, node: NodeId, within: Duration) -> bool {
        let Ok(target) = self.target(node, Channel::Control) else { return false };
        for address in target.addresses {
            if !self.inner.dialer.is_refused(&address, within).await {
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
        let peer =
            |node, incarnation| PeerIdentity { cluster: ClusterId(7), node: NodeId(node), incarnation };
        let connected = |peer| incarnations.connected(peer, IpAddr::from([127, 0, 0, 1]));
        let known =
            |node| (incarnations.of(NodeId(node)).incarnation, incarnations.of(NodeId(node)).connections);
        let (old, new) = (connected(peer(1, 4)), connected(peer(1, 5)));
        assert_eq!((known(1), known(2)), ((5, 2), (0, 0)));
        drop(new);
        assert_eq!(known(1), (5, 1));
        drop(old);
        assert_eq!(known(1), (5, 0));
        assert!(connected(peer(0, 1)).is_none(), "it has no name");
        assert!(
            connected(PeerIdentity { cluster: ClusterId(0), ..peer(3, 1) }).is_none(),
            "it has no cluster"
        );
    }
}
