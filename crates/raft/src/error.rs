//! The crate's errors, classified by how the caller should react.

use quorate_raft_types::FormatError;
use quorate_storage::NodeId;

/// Why a cluster operation failed, or has an unknown outcome.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The operation requires the leader.
    #[error("this node is not the leader{}", hint(.leader))]
    NotLeader {
        /// The leader, if known; never this node.
        leader: Option<NodeId>,
    },
    /// Only one membership change may run at a time.
    #[error("another membership change is in progress")]
    InProgress,
    /// The change would endanger the cluster, or is impossible.
    #[error("rejected: {0}")]
    Unsafe(String),
    /// The operation timed out; it may still complete.
    #[error("timed out after {0:?}; the operation may still complete")]
    Timeout(std::time::Duration),
    /// This node's Raft has stopped, with the reason.
    #[error("Raft has stopped on this node: {0}")]
    Stopped(crate::Fault),
    /// There is no leader or no quorum now.
    #[error("temporarily unavailable: {0}")]
    Unavailable(String),
    /// The node already belongs to a cluster.
    #[error("the cluster is already formed")]
    AlreadyFormed,
    /// An option is invalid.
    #[error("invalid option {name}: {reason}")]
    Option {
        /// Name of the option.
        name: &'static str,
        /// Why it is invalid.
        reason: String,
    },
    /// Stored or received bytes cannot be decoded by this version.
    #[error("cannot read {what}: {reason}")]
    Format {
        /// The structure that was being decoded.
        what: &'static str,
        /// Why decoding failed.
        reason: String,
    },
    /// The state machine reported a fault.
    #[error("state machine: {0}")]
    Machine(#[from] crate::Fault),
    /// An I/O error or corrupt data.
    #[error(transparent)]
    Storage(#[from] quorate_storage::Error),
}

fn hint(leader: &Option<NodeId>) -> String {
    leader.map(|leader| format!("; the leader is node {leader}")).unwrap_or_default()
}

/// How to react to an [`Error`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ErrorKind {
    /// Send the request to the leader.
    Redirect,
    /// Try again later.
    Retry,
    /// The outcome is unknown: check before retrying.
    Unknown,
    /// Change the request or the options.
    Fix,
    /// Stop this node.
    Fault,
}

impl Error {
    /// Returns the storage error that caused this one, if any.
    #[must_use]
    pub fn storage(&self) -> Option<&quorate_storage::Error> {
        match self {
            Self::Storage(error) => Some(error),
            Self::Stopped(fault) | Self::Machine(fault) => fault.storage(),
            _ => None,
        }
    }

    /// Returns how the caller should react.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::NotLeader { .. } => ErrorKind::Redirect,
            Self::InProgress | Self::Unavailable(_) => ErrorKind::Retry,
            Self::Timeout(_) => ErrorKind::Unknown,
            Self::Unsafe(_) | Self::AlreadyFormed | Self::Option { .. } => ErrorKind::Fix,
            Self::Stopped(_) | Self::Machine(_) | Self::Storage(_) | Self::Format { .. } => ErrorKind::Fault,
        }
    }
}

impl From<FormatError> for Error {
    fn from(FormatError { what, reason }: FormatError) -> Self {
        Self::Format { what, reason }
    }
}

/// Why a proposal or a read index request was rejected.
///
/// Except for [`LeaderRejection::Discarded`] and [`LeaderRejection::Stopped`], this call put nothing into any log. An
/// earlier proposal of the same bytes may still commit: the node detects duplicates by its own sequence numbers.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LeaderRejection {
    /// This node is not the leader.
    #[error("this node is not the leader{}", hint(.leader))]
    NotLeader {
        /// The leader, if known; never this node.
        leader: Option<NodeId>,
    },
    /// This node is or just was the leader, but no quorum confirms it, or it is transferring leadership.
    #[error("the leader cannot accept the request now: {0}")]
    Retry(&'static str),
    /// Another leader's entry replaced it in this node's log; it may still commit.
    #[error("the entry was discarded after a leader change; its outcome is unknown")]
    Discarded {
        /// The new leader, if known.
        leader: Option<NodeId>,
    },
    /// Raft has stopped on this node; the outcome is unknown.
    #[error("Raft has stopped on this node")]
    Stopped,
}
