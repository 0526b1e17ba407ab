//! Cluster formation, joining, membership changes and peer addresses.
//!
//! `membership` decides which changes are safe, and `quorate_raft` implements joint consensus.

pub(crate) mod addresses;
pub(crate) mod administration;
pub(crate) mod directory_check;
pub(crate) mod formation;
pub(crate) mod former_cluster;
pub(crate) mod older_cluster;
#[cfg(test)]
pub(crate) mod tests;

pub(crate) use self::administration::{Cluster, LocalNode};
