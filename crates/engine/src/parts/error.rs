//! The fatal errors of a node.

use std::sync::Arc;

use crate::cluster::older_cluster::OlderPeer;
use crate::host::binding::Unbound;
use crate::services::restore::RestoreError;

/// The reason that a node failed to start or stopped.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Error {
    /// The peer port cannot be bound.
    #[error("cannot listen for peers on {address}: {source}")]
    Bind {
        /// The address as given.
        address: String,
        /// The operating system's error.
        source: Arc<std::io::Error>,
    },
    /// The data directory cannot be used.
    #[error("data directory: {0}")]
    Storage(#[from] Arc<quorate_storage::Error>),
    /// Raft failed.
    #[error("consensus: {0}")]
    Raft(#[from] Arc<quorate_raft::Error>),
    /// This node's state diverged from the majority. Its data was quarantined, and after a restart it rejoins as a
    /// new member.
    #[error("the state of this node diverged from the other nodes at entry {index}")]
    Diverged {
        /// The log index.
        index: u64,
    },
    /// An operating system call failed, or a critical task exited.
    #[error("{what}: {source}")]
    System {
        /// The operation that failed.
        what: &'static str,
        /// The underlying error.
        source: Arc<std::io::Error>,
    },
}

impl Error {
    pub(crate) fn system(what: &'static str, source: impl Into<std::io::Error>) -> Error {
        Error::System { what, source: Arc::new(source.into()) }
    }

    /// Returns the storage error, with file and offset, if the cause is corruption.
    #[must_use]
    pub fn damage(&self) -> Option<&quorate_storage::Error> {
        let cause = match self {
            Self::Storage(error) => Some(&**error),
            Self::Raft(error) => error.storage(),
            _ => None,
        };
        cause.filter(|cause| cause.kind() == quorate_storage::ErrorKind::Corrupt)
    }
}

impl From<Unbound> for Error {
    fn from(Unbound { address, source }: Unbound) -> Error {
        Error::Bind { address, source: Arc::new(source) }
    }
}

impl From<OlderPeer> for Error {
    fn from(peer: OlderPeer) -> Error {
        Error::system("the cluster is too old", std::io::Error::new(std::io::ErrorKind::Unsupported, peer))
    }
}

impl From<RestoreError> for Error {
    fn from(error: RestoreError) -> Error {
        match error {
            RestoreError::Storage(error) => Error::Storage(Arc::new(error)),
            RestoreError::Unfinished(remedy) => {
                Error::system("the data directory holds an unfinished restore", remedy)
            }
            RestoreError::Install(source) => Error::system("cannot install the restored state", source),
        }
    }
}
