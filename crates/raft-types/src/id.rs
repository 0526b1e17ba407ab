//! Node ids, log ids, votes and entries.
//!
//! They are our own types, so that no format depends on the consensus library. Payloads are opaque.

use std::fmt;

use bytes::Bytes;

/// A cluster member's id, unique for its lifetime. A node that lost its disk rejoins under a new id.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeId(pub u64);

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// A term and the node voted for in it. Ordered by term, then node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LeaderId {
    /// Raft term.
    pub term: u64,
    /// The candidate or leader of that term.
    pub node: u64,
}

/// The id of a log entry. Ordered by leader, then index, as Raft orders logs by recency (§5.4.1).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LogId {
    /// The leader that proposed the entry.
    pub leader: LeaderId,
    /// Its position in the log, from 0.
    pub index: u64,
}

impl LogId {
    /// The log id of `index` proposed by `node` in `term`.
    #[must_use]
    pub const fn new(term: u64, node: u64, index: u64) -> Self {
        Self { leader: LeaderId { term, node }, index }
    }
}

impl fmt::Display for LogId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "T{}-N{}.{}", self.leader.term, self.leader.node, self.index)
    }
}

/// Raft's hard state. Ordered by leader; of two equal leaders the committed one (granted by a quorum) is greater.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Vote {
    /// The candidate voted for, and its term.
    pub leader: LeaderId,
    /// Whether a quorum is known to have granted it, so that it is the leader of the term.
    pub committed: bool,
}

/// The type of an entry, stored as one byte. Storage preserves unknown values and leaves them to the caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum EntryKind {
    /// A new leader's empty entry.
    Blank = 0,
    /// A batch of client requests.
    Batch = 1,
    /// A change of the membership.
    Membership = 2,
}

impl EntryKind {
    /// The kind that a stored byte stands for, if this version knows it.
    #[must_use]
    pub const fn from_byte(byte: u8) -> Option<Self> {
        match byte {
            0 => Some(Self::Blank),
            1 => Some(Self::Batch),
            2 => Some(Self::Membership),
            _ => None,
        }
    }
}

impl From<EntryKind> for u8 {
    fn from(kind: EntryKind) -> Self {
        kind as Self
    }
}

/// One entry of the log. Cloning it shares the payload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Its log id.
    pub id: LogId,
    /// An [`EntryKind`], or a later version's byte.
    pub kind: u8,
    /// Opaque to storage.
    pub payload: Bytes,
}

impl Entry {
    /// Returns the size that all byte limits use: the payload plus the on-disk headers.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.payload.len().saturating_add(ENTRY_OVERHEAD_BYTES)
    }
}

/// Size of the record header and entry header that precede a payload.
pub const ENTRY_OVERHEAD_BYTES: usize = 56;
