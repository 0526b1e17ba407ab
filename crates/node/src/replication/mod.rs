//! What passes between this node, the leader and the others: batches on their way into the log, barriers for reads, the
//! agreed time.
//!
//! What it leaves to others: consensus itself (`quorate_raft`), who is a member (`cluster`).
//!
//! May be used by the storeys above it.

pub(crate) mod cluster_clock;
pub(crate) mod forwarding;
pub(crate) mod health;
pub(crate) mod leader;
pub(crate) mod leader_probe;
pub(crate) mod ledger;
pub(crate) mod peers;
pub(crate) mod progress;
pub(crate) mod read_index;
