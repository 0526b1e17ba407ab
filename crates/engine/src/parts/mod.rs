//! The parts of a node. Each keeps its fields private, offers operations, and starts its own tasks.
//!
//! A part's constructor names the parts that it holds. They all precede it in this table, so a stopped node is freed.
//!
//! | part | responsibility | parts that it holds, apart from tasks |
//! |---|---|---|
//! | [`Tasks`] | the runtime, and the signal that stops all tasks | – |
//! | [`Lifecycle`] | the stage of this run | – |
//! | [`Storage`] | the data directory | – |
//! | [`Replication`] | Raft, with the write path and the read path | storage |
//! | [`Memory`] | the memory limit and memory pressure | lifecycle, replication |
//! | [`Status`] | readiness, and the node's report | lifecycle, storage, replication |
//! | [`Cluster`] | admin operations; from a lower layer | status, as a [`LocalNode`](crate::cluster::LocalNode) |
//! | [`Telemetry`] | metrics, events, and reports of all members | lifecycle, storage, replication, status |
//! | [`Clients`] | what the cluster must know of this node's clients | lifecycle, replication, telemetry |
//! | [`Supervisor`] | every way in which the node ends | lifecycle, storage, replication, cluster, telemetry |
//! | [`TakeOver`] | take-overs and fences | lifecycle, storage, replication, supervisor |
//! | [`Member`] | discovery, pings and removal | lifecycle, storage, replication, status, cluster, telemetry, supervisor, take_over |
//! | [`LogAccess`] | the log and snapshots, for backups, the archive and undo | lifecycle, storage, replication, cluster |
//! | [`Bootstrap`] | during the start: the identity and the first membership | lifecycle, storage, memory, take_over |
//! | [`CatchUp`] | during the start: the first read index | lifecycle, replication, memory, supervisor |
//! | [`DeclaredTarget`] | applying the declared files | lifecycle, replication, telemetry |
//!
//! The settings and the state of the lower layers come from [`Common`]. Replication and the cluster exist only once Raft
//! runs, so the parts that are built earlier hold a cell for them. No part can name the node: `node/inner.rs` builds them.

mod bootstrap;
mod catch_up;
mod clients;
mod common;
pub(crate) mod config;
mod declared;
mod error;
mod lifecycle;
mod log_access;
mod membership;
mod memory;
mod replication;
mod status;
mod storage;
mod supervisor;
mod take_over;
mod tasks;
mod telemetry;

use std::sync::{Arc, OnceLock};

pub(crate) use self::bootstrap::Bootstrap;
pub(crate) use self::catch_up::CatchUp;
pub(crate) use self::clients::Clients;
pub(crate) use self::common::Common;
pub use self::config::NodeConfig;
pub(crate) use self::declared::DeclaredTarget;
pub use self::error::Error;
pub(crate) use self::lifecycle::{Departure, Lifecycle, NOT_STARTED, REMOVED, Transition};
pub use self::lifecycle::{Phase, Stage};
pub(crate) use self::log_access::LogAccess;
pub use self::log_access::{backup, cluster_log, retained};
pub(crate) use self::membership::Member;
pub(crate) use self::memory::Memory;
pub(crate) use self::replication::Replication;
pub(crate) use self::status::Status;
pub(crate) use self::storage::Storage;
pub(crate) use self::supervisor::Supervisor;
pub(crate) use self::take_over::TakeOver;
pub use self::take_over::{ArchiveEnd, ArchivePart, ArchivedHistory};
pub(crate) use self::tasks::Tasks;
pub(crate) use self::telemetry::Telemetry;
use crate::cluster::Cluster;

/// Empty until the node has an identity and Raft runs.
pub(crate) type ReplicationCell = Arc<OnceLock<Arc<Replication>>>;
/// Filled just before the [`ReplicationCell`], so that a node with an ID accepts admin calls.
pub(crate) type ClusterCell = Arc<OnceLock<Arc<Cluster>>>;
