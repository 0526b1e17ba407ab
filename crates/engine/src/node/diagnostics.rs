//! The observations for `quorate doctor` that are not metrics.

use std::collections::BTreeMap;

use quorate_raft::NodeId;

use crate::node::Node;

impl Node {
    /// Probes whether a peer accepts connections while a large message does not get to it and back.
    pub async fn drops_large_packets(&self, peer: u64) -> bool {
        self.inner.peers.transport().drops_large_packets(NodeId(peer)).await
    }

    /// Returns how often authenticated clients have sent commands that are not in the command table, by name.
    pub fn unknown_commands(&self) -> BTreeMap<String, u64> {
        self.inner.context.unknown_commands.reported()
    }
}
