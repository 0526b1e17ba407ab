//! The file `identity`: cluster id, node id and incarnation.
//!
//! It is a [`codec`](crate::codec) frame with magic `QRIDENTI`, replaced atomically while the data directory is locked.

use bincode::{Decode, Encode};
use quorate_settings::ClusterId;

use crate::{
    codec::{self, Kind},
    disk::{self, Disk},
    error::Error,
    id::NodeId,
};

pub(crate) const IDENTITY_PATH: &str = "identity";
pub(crate) const IDENTITY: Kind = Kind { magic: b"QRIDENTI", version: 1 };

/// A node's identity, and how often it has started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The cluster that the node belongs to, once it has been formed or joined.
    pub cluster_id: Option<ClusterId>,
    /// The node.
    pub node_id: NodeId,
    /// Incremented each time the data directory is opened, and durable before the node sends anything.
    pub incarnation: u64,
}

#[derive(Encode, Decode)]
struct IdentityV1 {
    cluster_id: Option<[u8; 16]>,
    node_id: u64,
    incarnation: u64,
}

impl Identity {
    pub(crate) fn encode(&self) -> Result<Vec<u8>, Error> {
        let stored = IdentityV1 {
            cluster_id: self.cluster_id.map(ClusterId::to_le_bytes),
            node_id: self.node_id.0,
            incarnation: self.incarnation,
        };
        codec::encode(IDENTITY, &stored)
    }

    pub(crate) fn decode(bytes: &[u8], file: &str) -> Result<Self, Error> {
        let stored: IdentityV1 = codec::decode(IDENTITY, bytes, file)?;
        Ok(Self {
            cluster_id: stored.cluster_id.map(ClusterId::from_le_bytes),
            node_id: NodeId(stored.node_id),
            incarnation: stored.incarnation,
        })
    }

    /// Reads the identity of a data directory without opening it.
    ///
    /// # Errors
    /// The file is unreadable or corrupt.
    pub fn load(disk: &dyn Disk) -> Result<Option<Self>, Error> {
        match disk.open(IDENTITY_PATH) {
            Ok(file) => {
                let bytes =
                    disk::read_all(file.as_ref()).map_err(|error| Error::io("read", IDENTITY_PATH, error))?;
                Self::decode(&bytes, IDENTITY_PATH).map(Some)
            }
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(Error::io("open", IDENTITY_PATH, error)),
        }
    }

    /// Loads or creates the identity for `node_id`, and increments the incarnation. A node that has no cluster yet has
    /// made no Raft promises, so its id may still change.
    pub(crate) fn open(disk: &dyn Disk, node_id: NodeId) -> Result<Self, Error> {
        let mut identity = Self::load(disk)?.unwrap_or(Self { cluster_id: None, node_id, incarnation: 0 });
        if identity.cluster_id.is_some() && identity.node_id != node_id {
            let expected = format!("node {node_id}");
            return Err(Error::Identity { expected, found: format!("node {}", identity.node_id) });
        }
        identity.node_id = node_id;
        identity.incarnation = identity.incarnation.saturating_add(1);
        identity.save(disk)?;
        Ok(identity)
    }

    pub(crate) fn save(&self, disk: &dyn Disk) -> Result<(), Error> {
        disk::replace(disk, IDENTITY_PATH, &self.encode()?)
            .map_err(|error| Error::io("write", IDENTITY_PATH, error))
    }
}
