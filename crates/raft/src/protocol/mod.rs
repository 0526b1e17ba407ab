//! The protocol that Quorate adds to Raft.

pub(crate) mod election_backoff;
pub(crate) mod failure_detector;
pub(crate) mod lease_holders;
