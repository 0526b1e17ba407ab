//! The seam to the replicated state: what the node implements, and what it is given.

use std::sync::Arc;

use bytes::Bytes;
use quorate_storage::{Entry, LogId};

use crate::{Error, Members, types};

/// The replicated state machine, implemented by the node.
///
/// Called by one task at a time, never concurrently with itself. Its state must be a pure function of what it was given.
/// It is not durable by itself: after a restart it gets the latest snapshot by `install`, then the entries after it.
pub trait StateMachine: Send + 'static {
    /// Applies committed entries in log order: a chunk of those that are ready. The indexes have no gaps. It runs where
    /// heartbeats are sent from: before it computes for long, it has to give its thread to the other tasks
    /// (`tokio::task::block_in_place`).
    ///
    /// # Errors
    /// An `Err` is a fault: nothing is applied any more and Raft stops on this node.
    fn apply(&mut self, entries: Vec<Committed>) -> Result<(), Fault>;

    /// The state as it is now, to be written by another thread while `apply` goes on. Called on the apply path, so it
    /// must be O(1).
    fn capture(&mut self) -> Box<dyn Capture>;

    /// Replaces all state by a verified snapshot. The blocks come in order, as the capture gave them.
    ///
    /// # Errors
    /// As for `apply`. The state may be anything afterwards.
    fn install(
        &mut self,
        last: LogId,
        members: &Members,
        blocks: &mut dyn Iterator<Item = Result<Bytes, Fault>>,
    ) -> Result<(), Fault>;
}

/// A captured state on its way to the disk. Dropped when written, or when writing failed.
pub trait Capture: Send {
    /// The next block, of at most 16 MiB; `None` at the end. May compute for long: it does not run on the apply path.
    fn next_block(&mut self) -> Option<Bytes>;

    /// The agreed time of the state, in milliseconds since the Unix epoch; goes into the manifest.
    fn cluster_time_ms(&self) -> u64 {
        0
    }
}

/// A committed entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Committed {
    /// Its place in the log.
    pub id: LogId,
    /// What it carries.
    pub payload: Payload,
}

/// For those who read a log without consensus.
impl TryFrom<Entry> for Committed {
    type Error = Error;

    fn try_from(entry: Entry) -> Result<Self, Error> {
        types::o_entry(entry).map(crate::adapters::machine::committed)
    }
}

/// What an entry carries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Payload {
    /// Nothing: a new leader's first entry.
    Blank,
    /// The membership that holds from here on.
    Members(Members),
    /// Proposed bytes, shared with the log and the network.
    Data(Bytes),
}

/// A broken invariant, damage, or an I/O error inside the state machine, or of the log. It stops the node.
#[derive(Clone, Debug)]
pub struct Fault(Arc<dyn std::error::Error + Send + Sync>);

impl Fault {
    /// A fault with its cause, or a text.
    pub fn new(cause: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Self {
        Self(Arc::from(cause.into()))
    }

    /// What storage said, if that is the cause.
    #[must_use]
    pub fn storage(&self) -> Option<&quorate_storage::Error> {
        let first = &*self.0 as &(dyn std::error::Error + 'static);
        std::iter::successors(Some(first), |cause| cause.source()).find_map(|cause| {
            // The log shares its errors among those who wait.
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

/// Whether they are one fault, told twice.
impl PartialEq for Fault {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for Fault {}
