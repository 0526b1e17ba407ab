//! This node's copy of the replicated state, and the one task that changes it: it applies the log, entry by entry.
//!
//! What it leaves to others: what a command does (`quorate_commands`), what stands in the log and who put it there
//! (`replication`, `quorate_raft`).
//!
//! May be used by the storeys above it, which look at the state and never change it.

pub(crate) mod divergence;
pub(crate) mod execution;
pub(crate) mod first_password;
pub(crate) mod machine;
pub(crate) mod reading;
pub(crate) mod reclaim;
pub(crate) mod shared;
pub(crate) mod traced;
pub(crate) mod voter_memory;
