//! Ends the backoffs towards a peer that has connected, so that a restarted node is contacted by its leader at once.
//!
//! The transport and openraft each back off from an unreachable peer, and their pauses would add up to a second.

use std::sync::Arc;

use tokio::sync::watch;

use crate::{Members, NodeId, Transport, adapters::Consensus};

/// Runs until it is dropped, or Raft has stopped.
pub(crate) async fn run(raft: Arc<Consensus>, transport: Transport, members: watch::Receiver<Arc<Members>>) {
    let mut arrivals = transport.arrivals();
    while arrivals.changed().await.is_ok() {
        let members = Arc::clone(&members.borrow());
        // A connection may have succeeded already, while the peer was too early in its start to take entries.
        let returned: Vec<NodeId> =
            members.nodes.keys().copied().filter(|node| transport.is_connected(*node)).collect();
        returned.iter().for_each(|node| transport.end_backoff(*node));
        if raft.trigger().reset_backoff(returned.iter().map(|node| node.0)).await.is_err() {
            return;
        }
    }
}
