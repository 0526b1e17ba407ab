//! Raft's ids, log entries and membership as plain values, with the membership's encoding.
//!
//! Storage, consensus, the state machine and recovery share them. The crate does no I/O.

mod codec;
mod committed;
mod id;
#[cfg(test)]
#[path = "../../../tests/released/kept.rs"]
mod kept;
mod members;
pub mod membership;

pub use self::codec::FormatError;
pub use self::committed::{Committed, Payload};
pub use self::id::{ENTRY_OVERHEAD_BYTES, Entry, EntryKind, LeaderId, LogId, NodeId, Vote};
pub use self::members::{Members, NodeInfo};
