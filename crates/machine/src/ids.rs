//! Node ids and node numbers.
//!
//! A node's *id* is its number plus 1000 for each disk that it has lost: node 3 returns as 1003, then as 2003. So a node
//! that has forgotten its vote cannot vote again under the same id.

use quorate_raft_types::NodeId;

const ID_STRIDE: u64 = 1000;

/// The number of a node id.
pub fn number_of(id: NodeId) -> u32 {
    u32::try_from(id.0 % ID_STRIDE).unwrap_or(0)
}

/// The first id of a number.
pub fn first_id(number: u32) -> NodeId {
    NodeId(u64::from(number))
}

/// Returns the id under which a node rejoins after losing its disk.
pub fn rejoin_id(id: NodeId) -> NodeId {
    NodeId(id.0 + ID_STRIDE)
}
