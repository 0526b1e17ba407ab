//! Wire and disk formats, separate from the in-memory types. Little-endian throughout.

pub(crate) mod frame;
pub(crate) mod handshake;
#[cfg(test)]
#[path = "../../../../tests/released/kept.rs"]
pub(crate) mod kept;
pub(crate) mod message;

pub(crate) use quorate_raft_types::membership;
