//! Traffic between nodes, on top of Raft (`quorate_raft`): forwarding to the leader, the read index, and cluster time.

pub(crate) mod cluster_clock;
pub(crate) mod forwarding;
pub(crate) mod full_disks;
pub(crate) mod health;
pub(crate) mod leader;
pub(crate) mod leader_probe;
pub(crate) mod lease_reads;
pub(crate) mod ledger;
pub(crate) mod out;
pub(crate) mod peers;
pub(crate) mod progress;
pub(crate) mod read_index;
