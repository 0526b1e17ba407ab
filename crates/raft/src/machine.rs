//! The state machine interface that the node implements.

use std::sync::Arc;

use bytes::Bytes;
use quorate_raft_types::{Committed, LogId, Members};

/// The replicated state machine, implemented by the node.
///
/// Calls never overlap. The state must be a pure function of the input. It need not be durable: after a restart it
/// receives the latest snapshot through `install`, then the entries after it.
pub trait StateMachine: Send + 'static {
    /// Applies committed entries in log order, without gaps. It runs on the thread that sends heartbeats, so long
    /// computations must use `tokio::task::block_in_place`.
    ///
    /// # Errors
    /// A fault: nothing more is applied, and Raft stops on this node.
    fn apply(&mut self, entries: Vec<Committed>) -> Result<(), Fault>;

    /// Captures the current state, for another thread to write while `apply` continues. Must be O(1).
    fn capture(&mut self) -> Box<dyn Capture>;

    /// Replaces the state with a verified snapshot. The blocks arrive in the order of the capture.
    ///
    /// # Errors
    /// As for `apply`. The state is undefined afterwards.
    fn install(
        &mut self,
        last: LogId,
        members: &Members,
        blocks: &mut dyn Iterator<Item = Result<Bytes, Fault>>,
    ) -> Result<(), Fault>;
}

/// A captured state that is being written as a snapshot. It is dropped when the write ends.
pub trait Capture: Send {
    /// Returns the next block, of at most 16 MiB. It runs off the apply path, so it may be slow.
    fn next_block(&mut self) -> Option<Bytes>;

    /// Returns the cluster time of the state for the manifest, in milliseconds since the Unix epoch.
    fn cluster_time_ms(&self) -> u64 {
        0
    }

    /// Returns whether the memory that it holds is needed soon, so that the snapshot must not be paced.
    fn is_urgent(&self) -> bool {
        false
    }
}

/// A fatal error of the state machine or the log: a broken invariant, corruption or an I/O error. It stops the node.
#[derive(Clone, Debug)]
pub struct Fault(Arc<dyn std::error::Error + Send + Sync>);

impl Fault {
    /// Creates a fault from an error or a text.
    pub fn new(cause: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Self {
        Self(Arc::from(cause.into()))
    }

    /// Returns the storage error that caused it, if any.
    #[must_use]
    pub fn storage(&self) -> Option<&quorate_storage::Error> {
        let first = &*self.0 as &(dyn std::error::Error + 'static);
        std::iter::successors(Some(first), |cause| cause.source()).find_map(|cause| {
            // The log shares one error among all its callbacks.
            let shared = cause.downcast_ref::<Arc<quorate_storage::Error>>().map(|error| &**error);
            shared.or_else(|| cause.downcast_ref())
        })
    }
}

impl std::fmt::Display for Fault {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}

impl std::error::Error for Fault {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        Some(&*self.0)
    }
}

/// Only clones of one fault are equal.
impl PartialEq for Fault {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for Fault {}
