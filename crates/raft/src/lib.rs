//! Consensus and the transport between nodes. This is the only crate that uses openraft.
//!
//! A node gives [`Raft`] its log, snapshot store, [`StateMachine`] and [`Transport`]. It proposes opaque bytes, and
//! every node receives them in the same order through [`StateMachine::apply`]. Interpreting and deduplicating them is
//! the node's job; durability is the storage crate's.
//!
//! ```text
//!   node ── propose, read_index, membership ──► Raft ──► openraft ──► log adapter ──► storage::Log
//!     ▲                                                     │   └───► apply adapter ─► StateMachine (the node's)
//!     │                                                     ▼
//!     └── PeerService: call, forward ◄── Transport ◄── peer connections: append, control, snapshot, forward, admin
//! ```
//!
//! | module | content |
//! |---|---|
//! | `protocol` | what Quorate adds to Raft, without I/O: leases, read index, commits in memory, failure detector, fast elections, watchdog |
//! | `adapters` | openraft's traits, and the tasks that run the protocol over real clocks, disks and connections |
//! | [`transport`], `wire` | connections between nodes, and their formats |
//!
//! Invariants:
//! - No openraft type appears in a public signature, on the wire or on disk.
//! - An append completes only after its fdatasync; votes and entries share one writer.
//! - Heartbeats, votes and read index requests never wait behind bulk data: each [`Channel`] has its own connection.
//! - Every queue between two nodes is bounded; a slow peer slows its sender down.
//! - Bytes from a peer never cause a panic.
//!
//! All tasks run on the tokio runtime that calls [`Transport::serve`] and [`Raft::start`]. Do not share it with client
//! connections, or a busy client can delay heartbeats.

mod adapters;
mod critical_tasks;
mod error;
#[cfg(any(test, fuzzing))]
pub mod fuzzing;
mod instruments;
mod machine;
mod metrics;
mod options;
mod protocol;
mod raft;
mod ticker;
pub mod transport;
mod types;
mod wire;

pub use quorate_raft_types::membership::VERSION as MEMBERSHIP_VERSION;
pub use quorate_raft_types::{Committed, Members, NodeInfo, Payload};
pub use quorate_storage::{Entry, Executor, LeaderId, Log, LogId, LogMemory, NodeId, SnapshotStore, Vote};

pub use self::{
    adapters::runtime::seed_simulation,
    adapters::snapshot_stream::CapturedSnapshot,
    critical_tasks::{CriticalTasks, Ended, ExitReason},
    error::{Error, ErrorKind, LeaderRejection},
    instruments::{Campaign, EntryTimes, Instruments},
    machine::{Capture, Fault, StateMachine},
    metrics::{FullDisk, Leadership, Metrics, Role, SnapshotStats},
    options::RaftOptions,
    protocol::lease::{Lease, LeaseRead},
    protocol::memory_rule::MEMORY_COMMIT_BOUND,
    raft::{Components, Raft, read_index::LeadershipAck},
    ticker::AlignedTicker,
    transport::{
        CallError, Channel, ForwardResponder, ForwardResponses, ForwardSender, Net, Peer, PeerIdentity,
        PeerService, Secrets, ServiceError, TcpNet, Transport, TransportOptions,
    },
    wire::handshake::VERSION_MAX as PROTOCOL_VERSION,
};
