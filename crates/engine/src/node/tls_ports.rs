//! Discovery of the other nodes' TLS ports, for the Redis Cluster emulation.
//!
//! The membership holds one client address per node, which is the plaintext one on a node that has both.

use futures_util::future::join_all;

use crate::node::Node;
use crate::session::remote_clients;

impl Node {
    /// The id and the advertised TLS port of each other node that replies. The port is 0 if the node has none, or does
    /// not emulate a Redis Cluster.
    pub async fn cluster_tls_ports(&self) -> Vec<(u64, u16)> {
        let query = async |node: quorate_raft::NodeId| {
            let answers = self.inner.peers.client_ops(node, remote_clients::encode(&[b"TLSPORT"])).await?;
            Some((node.0, u16::try_from(*answers.first()?).ok()?))
        };
        join_all(self.reachable_peers().into_iter().map(query)).await.into_iter().flatten().collect()
    }
}
