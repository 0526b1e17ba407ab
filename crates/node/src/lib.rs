//! Embed Quorate, a highly available, Redis-compatible in-memory store, in a Rust application.
//!
//! A [`Node`] is one member of a Raft cluster. Start a single one with [`Node::open`], or a member of a larger cluster
//! with a [`NodeBuilder`]. Its [`Client`] runs Redis commands, and provides [`Subscription`]s and [`Lock`]s. The client
//! runs in the same process, so the node listens only on its peer port. [`Node::connect`] serves a Redis client library
//! from memory.
//!
//! Any node accepts reads and writes. By default, a write is acknowledged once a quorum has fsynced it, and reads are
//! linearizable. After an error, [`ClientError::had_no_effect`] reports whether the command is safe to retry.
//!
//! ```no_run
//! #[tokio::main]
//! async fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     let node = quorate::Node::open("data").await?;
//!
//!     let client = node.client();
//!     client.set("greeting", "hello").await?;
//!     let reply = client.execute(&["HSET", "user:7", "name", "Ada"]).await?;
//!     println!("{reply:?}");
//!     node.stop().await;
//!     Ok(())
//! }
//! ```
//!
//! [`admin`] changes the membership, and [`backup`] saves and restores the data. Only the items in this documentation
//! are meant for applications.
//!
//! # Features
//! - `server` adds `serve`, which runs a node with the Redis port, the admin API and continuous backup.
//! - `ring` (default) selects that provider of rustls. Without it, TLS uses the provider that the application has installed.

pub mod admin;
pub mod backup;
mod builder;
mod connection;
mod internals;
mod node;
mod open;
mod released;
#[cfg(feature = "server")]
mod server;

#[doc(inline)]
pub use quorate_engine::{
    Bottleneck, Client, ClientError, Error, FirstPassword, Limits, Lock, Membership, Message, NodeOptions,
    NotReady, Phase, Subscription, SubscriptionError, Watch, belongs_to_cluster, compat::Components,
};
pub use quorate_raft::{NodeId, Secrets};
pub use quorate_resp::Value;
pub use quorate_settings::ReadMode;
pub use quorate_storage::LogEngineKind;

pub use self::builder::NodeBuilder;
pub use self::connection::Connection;
pub use self::node::Node;
#[cfg(feature = "server")]
pub use self::server::{ServeError, Server, serve};

// The rest are internals that earlier releases exported. `tests/compat/surface.txt` lists every public item.

#[doc(hidden)]
pub use {
    self::internals::NodeInternals,
    quorate_engine::{
        Allocator, BindAddress, DeclaredFiles, FORMATS, Gauges, LogStats, LogStats as LogFigures,
        ManagedMembership, ProcessMemory, Unbound, check_writable, compat::Extensions, listen_at,
    },
    quorate_raft::{CriticalTasks, CriticalTasks as Essential, Ended, ExitReason, ExitReason as How},
};

#[doc(hidden)]
pub mod clock {
    pub use quorate_engine::clock::{APART_MAX, GRANT, LeaderClock, SharedClock, SystemClock, WallClock};
}

#[doc(hidden)]
pub mod cluster_log {
    pub use quorate_engine::cluster_log::{
        LogRange, MalformedEntries, SnapshotFile, decode_entries, encode_entries,
    };
}

#[doc(hidden)]
pub mod group {
    pub use quorate_engine::group::{
        Act, BlockedClientHandle, Failure, Group, Queued, RequestGroup, Seat, Slot, Style, Transaction, Wake,
        Watched,
    };
}

#[doc(hidden)]
pub mod level {
    pub use quorate_engine::level::LEVEL;
}

#[doc(hidden)]
pub mod metrics {
    pub use quorate_engine::metrics::{
        DiskMetrics, ElectionCause, Event, EventKind, Histogram, Latencies, MemoryMetrics, MemoryParts,
        MissingReport, NodeMetrics, PeerMetrics, Reports, SlowRequest, SlowRequests, Stages,
    };
}

#[doc(hidden)]
pub mod replay {
    pub use quorate_recovery::replay::{
        Call, Cause, Data, Dataset, Entry, Key, LogId, Observer, OwnedCall, Position, Replay, ReplayError,
        Step, entry_time_ms, is_state_check, may_flush,
    };
}

#[doc(hidden)]
pub mod retained {
    pub use quorate_engine::retained::{
        Entry, Holds, LeaderId, LogId, Retained, StoredSnapshot, entry_time_ms,
    };
}

#[doc(hidden)]
pub mod session {
    pub use quorate_engine::session::{
        Answers, BufferUsage, COUNTED_CHUNK_BYTES_MIN, ClientAccount, ClientOrigin, ClientRegistry,
        ClusterEmulation, CommandStats, ConnectedClient, Flow, GROUP_BYTES_MAX, GROUP_READS_MAX,
        GROUP_REQUESTS_MAX, HISTOGRAM_BUCKETS, LatencyMonitor, Log, Lost, MemberFacts, Names, NodeFacts,
        OUTPUT_BYTES_PAUSE, OUTPUT_BYTES_UNCOUNTED, OutputLimits, PUSH_BYTES_MAX, Pause, PauseScope,
        REDIS_VERSION, Rate, ReadMode, Reader, Registration, ServerContext, Session, SlowEntry, Slowlog,
        Stats, StatsIndex, TRANSACTION_BYTES_MAX, Target, Targets, Tunables,
    };

    pub use quorate_engine::compat::{Admission, Backend};

    pub use self::{
        ConnectedClient as Client, InMemoryBackend as Solo, LatencyMonitor as Delays,
        PUSH_BYTES_MAX as MAIL_BYTES_MAX, ServerContext as Front,
    };
    pub use crate::released::InMemoryBackend;
}

#[doc(hidden)]
pub mod undo {
    pub use quorate_recovery::undo::{
        Batch, FailedRestore, Fate, KeyRestore, MalformedRestores, Plan, PlannedKey, REQUEST_BYTES_MAX,
        REQUEST_KEYS_MAX, RestoreOutcome, Scope, Target, decode_restores,
    };
}
