//! The parts of a node. Each owns its state, starts its own tasks, and is given the layers and parts that it uses.
//!
//! | part | responsibility | parts that it uses |
//! |---|---|---|
//! | [`Tasks`] | the runtime, and the signal that stops all tasks | – |
//! | [`Lifecycle`] | the stage of this run | – |
//! | [`Storage`] | the data directory | tasks |
//! | [`Replication`] | Raft, with the write path and the read path | storage, telemetry |
//! | [`Memory`] | the memory limit and memory pressure | lifecycle, replication |
//! | [`Status`] | readiness, and the node's report | lifecycle, replication, storage |
//! | [`Telemetry`] | metrics, events, and reports of all members | status, storage |
//! | [`Clients`] | what the cluster must know of this node's clients | lifecycle, replication, telemetry |
//! | [`Supervisor`] | every way in which the node ends | clients, storage, telemetry |
//! | [`Member`] | discovery, pings and removal | status, telemetry, supervisor |
//! | [`LogAccess`] | the log and snapshots, for backups, the archive and undo | lifecycle, replication, storage |
//! | [`Bootstrap`] | during the start: the identity and the first membership | lifecycle, storage, memory |
//! | [`CatchUp`] | during the start: the first read index | lifecycle, replication, memory, supervisor |
//!
//! All read their settings from [`NodeConfig`]. No part can name the node: `node/inner.rs` wires them.

mod bootstrap;
mod catch_up;
mod clients;
pub(crate) mod config;
mod error;
mod lifecycle;
mod log_access;
mod membership;
mod memory;
mod replication;
pub(crate) mod services;
mod status;
mod storage;
mod supervisor;
mod tasks;
mod telemetry;

pub(crate) use self::bootstrap::Bootstrap;
pub(crate) use self::catch_up::CatchUp;
pub(crate) use self::clients::Clients;
pub use self::config::NodeConfig;
pub use self::error::Error;
pub(crate) use self::lifecycle::{Departure, Lifecycle, REMOVED, Transition};
pub use self::lifecycle::{Phase, Stage};
pub(crate) use self::log_access::LogAccess;
pub use self::log_access::{backup, cluster_log, retained};
pub(crate) use self::membership::Member;
pub(crate) use self::memory::Memory;
pub(crate) use self::replication::{Replication, ReplicationCell};
pub(crate) use self::status::Status;
pub(crate) use self::storage::Storage;
pub(crate) use self::supervisor::Supervisor;
pub(crate) use self::tasks::Tasks;
pub(crate) use self::telemetry::Telemetry;
