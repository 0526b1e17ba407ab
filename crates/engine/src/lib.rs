//! A node: sessions, batching, replication and membership around the state machine.
//!
//! The server, the tools and the simulator use this crate. It has no API guarantee: applications use the library
//! `quorate`, which wraps [`Node`]. The types that it re-exports are part of its API.

mod apply;
mod clients;
mod cluster;
#[cfg(any(test, fuzzing))]
pub mod fuzzing;
mod host;
mod membership;
pub mod metrics;
mod node;
mod parts;
mod replication;
mod requests;
mod services;
pub mod session;

pub use quorate_machine::level;
pub use quorate_raft::{CriticalTasks, Net, NodeId, Secrets, TcpNet};
pub use quorate_resp::Value;
pub use quorate_settings::ReadMode;
pub use quorate_storage::LogEngineKind;
pub use quorate_storage::disk::check_writable;

pub use self::apply::first_password::FirstPassword;
pub use self::host::allocator::{Allocator, ProcessMemory};
pub use self::host::binding::{BindAddress, Unbound, listen_at};
pub use self::host::clock;
pub use self::membership::rules::promotion_advice;
pub use self::membership::{admin, take_over};
pub use self::node::formats::FORMATS;
pub use self::node::in_process::{ExecuteError, STOPPED};
pub use self::node::{LogStats, Node};
pub use self::parts::config::{Membership, belongs_to_cluster, random_seed};
pub use self::parts::{
    ArchiveEnd, ArchivePart, ArchivedHistory, Error, NodeConfig, Phase, Stage, backup, cluster_log, retained,
};
pub use self::replication::health::{Bottleneck, NotReady};
pub use self::requests::batcher::{Gauges, Limits, STOPPING};
pub use self::requests::group;
pub use self::services::declared::DeclaredFiles;
pub use self::services::managed::ManagedMembership;
