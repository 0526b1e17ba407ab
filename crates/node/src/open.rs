//! [`Node::open`]: a single-node cluster in one call.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use quorate_engine::Stage;

use crate::{Components, Error, Membership, Node, NodeBuilder, Phase};

/// The system chooses a free port at each start.
const PEER_BIND: &str = "127.0.0.1:0";
/// The log allocates two segments in advance.
pub(crate) const SEGMENT_BYTES: u64 = 4 << 20;

impl Node {
    /// Starts a single-node cluster in a directory, which is created if necessary, and waits until it serves.
    ///
    /// Its peer port is a free port on loopback with a random secret, so no other process can use it. To add nodes later,
    /// start the same directory as node 1 with a [`NodeBuilder`], beside the new nodes. They become voters once all of them have
    /// caught up; if version 0.6.0 has created the directory, call [`Node::promote_peers`].
    ///
    /// If the future is dropped, the node stops in the background.
    ///
    /// # Errors
    /// The directory is in use, cannot be read or written, is corrupt, or belongs to a cluster with other members.
    pub async fn open(data_dir: impl Into<PathBuf>) -> Result<Node, Error> {
        let data_dir = data_dir.into();
        let secret: [u8; 32] = random_secret()?;
        let membership = Membership::Static { number: 1, peers: [(1, PEER_BIND.to_owned())].into() };
        let builder = NodeBuilder::new(&data_dir, membership, PEER_BIND)
            .secret(secret)
            .segment_bytes(SEGMENT_BYTES)
            .growing();
        let node = builder.start(Components::real()).await?;
        let error = match node.serves_alone().await {
            Ok(true) => return Ok(node),
            Ok(false) => {
                let problem = format!(
                    "{} has quarantined data, or belongs to a cluster with other members; start it with NodeBuilder \
                     and the addresses of its peers",
                    data_dir.display()
                );
                let source = Arc::new(io::Error::new(io::ErrorKind::InvalidInput, problem));
                Error::System { what: "cannot open a single node", source }
            }
            Err(error) => error,
        };
        node.stop().await;
        Err(error)
    }

    /// Waits until the node serves, or until it is known to need other nodes.
    async fn serves_alone(&self) -> Result<bool, Error> {
        let is_rejoining = || self.engine.stage() == Stage::Rejoining;
        // The sender lives as long as the node.
        let _ = self.phase().wait_for(|phase| !matches!(phase, Phase::Starting(_)) || is_rejoining()).await;
        if is_rejoining() {
            return Ok(false);
        }
        // Unlike `Node::serving`, this does not wait for a quorum.
        self.engine.serving().await?;
        if self.status().await.nodes.len() != 1 {
            return Ok(false);
        }
        self.serving().await.map(|()| true)
    }
}

pub(crate) fn random_secret<const BYTES: usize>() -> Result<[u8; BYTES], Error> {
    let mut secret = [0; BYTES];
    getrandom::fill(&mut secret).map_err(|error| Error::System {
        what: "cannot generate a secret",
        source: Arc::new(io::Error::other(error.to_string())),
    })?;
    Ok(secret)
}
