//! Embed Quorate, a highly available, Redis-compatible in-memory store, in a Rust application.
//!
//! A [`Node`] is one member of a Raft cluster. Configure it with [`NodeOptions`], start it with [`Node::start`], and
//! send it Redis commands through a [`Client`]. The client runs in the same process, so the node listens only on its
//! peer port.
//!
//! Any node accepts reads and writes. By default, a write is acknowledged once a quorum has fsynced it, and reads are
//! linearizable. After an error, [`ClientError::had_no_effect`] reports whether the command is safe to retry.
//!
//! ```no_run
//! use quorate::{Components, Membership, Node, NodeOptions};
//!
//! #[tokio::main]
//! async fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     // A single-node cluster. With three nodes, give each its own number and address, and the same peers.
//!     let peers = [(1, "127.0.0.1:16379".to_owned())].into();
//!     let options = NodeOptions::new("data", Membership::Static { number: 1, peers }, "127.0.0.1:16379");
//!     let node = Node::start(options, Components::real()).await?;
//!     node.serving().await?;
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

mod apply;
mod clients;
mod cluster;
mod compat;
#[cfg(any(test, fuzzing))]
pub mod fuzzing;
mod host;
mod log;
mod membership;
#[doc(hidden)]
pub mod metrics;
mod node;
mod replication;
mod requests;
#[doc(hidden)]
pub mod session;
mod state;

pub use quorate_raft::{NodeId, Secrets};
pub use quorate_resp::Value;
pub use quorate_settings::ReadMode;
pub use quorate_storage::LogEngineKind;

pub use self::apply::first_password::FirstPassword;
pub use self::membership::admin;
pub use self::node::backup;
pub use self::node::client::{Client, ClientError, Watch};
pub use self::node::options::{Components, Membership, NodeOptions, belongs_to_cluster};
pub use self::node::{Error, Node, Phase};
pub use self::replication::health::{Bottleneck, NotReady};
pub use self::requests::batcher::Limits;

// Internals that our other crates need, and their released names. `tests/compat/surface.txt` lists every public item.
#[doc(hidden)]
pub use {
    self::host::allocator::{Allocator, ProcessMemory},
    self::host::clock,
    self::membership::level,
    self::node::binding::{BindAddress, Unbound, listen_at},
    self::node::declared::DeclaredFiles,
    self::node::formats::FORMATS,
    self::node::managed::ManagedMembership,
    self::node::options::Extensions,
    self::node::replay,
    self::node::retained,
    self::node::{LogStats, LogStats as LogFigures},
    self::node::{cluster_log, undo},
    self::requests::{batcher::Gauges, group},
    quorate_raft::{CriticalTasks, CriticalTasks as Essential, Ended, ExitReason, ExitReason as How},
    quorate_storage::disk::check_writable,
};
