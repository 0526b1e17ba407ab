//! How nodes become a cluster, and how it changes: formation, joining, changes of membership, where each node is.
//!
//! What it leaves to others: which changes are safe (`membership`), joint consensus (`quorate_raft`).
//!
//! May be used by the node alone.

pub(crate) mod addresses;
pub(crate) mod administration;
pub(crate) mod directory_check;
pub(crate) mod formation;
pub(crate) mod former_cluster;

pub(crate) use self::administration::{Cluster, LocalNode};
