//! The requests and responses of cluster administration, shared by the HTTP API, the CLI and the library.
//!
//! Any node accepts a call and forwards it to the leader. Every call is idempotent or reports what it changed.
//!
//! These types are JSON both in the API and between nodes, so that a mixed-version cluster can be administered. Their
//! field names must not change. `serde(default)` lets a field be missing from an older version; `schema(required)`
//! documents that this version always sends it.

use std::collections::BTreeMap;

use serde::ser::SerializeStruct;
use serde::{Deserialize, Serialize, Serializer};

/// An admin operation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "call", rename_all = "kebab-case")]
pub enum Call {
    /// Adds a node as a learner: it receives the log and does not vote. Idempotent.
    Add {
        /// The node's number, or `None` for the next free one.
        number: Option<u32>,
        /// Where the node listens.
        addresses: Addresses,
    },
    /// Makes learners voters, all at once, when they have caught up.
    Promote {
        /// The nodes.
        nodes: Vec<u64>,
        /// Do it even if an even number of voters results or a learner lags.
        #[serde(default)]
        force: bool,
    },
    /// Makes voters learners, all at once.
    Demote {
        /// The nodes.
        nodes: Vec<u64>,
        /// Do it even if an even number of voters results or the quorum is at risk.
        #[serde(default)]
        force: bool,
    },
    /// Removes nodes from the cluster. A leader among them transfers leadership first.
    Remove {
        /// The nodes.
        nodes: Vec<u64>,
        /// Do it even if an even number of voters results or the quorum is at risk.
        #[serde(default)]
        force: bool,
    },
    /// Replaces one voter with another node in a single joint-consensus change.
    Replace {
        /// The node to remove.
        old: u64,
        /// The learner that takes its place.
        new: u64,
        /// Do it even if the new node lags.
        #[serde(default)]
        force: bool,
    },
    /// Changes a node's advertised addresses until it restarts and advertises its own. The leader also overwrites the
    /// peer address with the one at which it reaches the node.
    SetAddresses {
        /// The node.
        node: u64,
        /// Its new addresses; empty strings keep the old ones.
        addresses: Addresses,
    },
    /// Transfers leadership.
    Transfer {
        /// The node to lead, or `None` for the voter with the highest `leader-priority` that is furthest ahead.
        to: Option<u64>,
    },
    /// Takes a snapshot on a node, or on all.
    Snapshot {
        /// The node, or `None` for every node.
        node: Option<u64>,
    },
    /// Prepares a node for a graceful shutdown: it refuses new connections, finishes open requests and transfers
    /// leadership.
    Drain {
        /// The node.
        node: u64,
        /// `true` starts draining, `false` ends it.
        on: bool,
    },
}

impl Call {
    /// Returns whether the call takes `node`'s vote away.
    pub(crate) fn ends_vote_of(&self, node: u64) -> bool {
        match self {
            Call::Demote { nodes, .. } | Call::Remove { nodes, .. } => nodes.contains(&node),
            Call::Replace { old, .. } => *old == node,
            Call::Add { .. }
            | Call::Promote { .. }
            | Call::SetAddresses { .. }
            | Call::Transfer { .. }
            | Call::Snapshot { .. }
            | Call::Drain { .. } => false,
        }
    }
}

/// A node's addresses, each as `host:port`. An address is empty if that listener is disabled.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct Addresses {
    /// The address for other nodes.
    #[cfg_attr(feature = "openapi", schema(required))]
    pub peer: String,
    /// The address announced to Redis clients.
    #[cfg_attr(feature = "openapi", schema(required))]
    pub resp: String,
    /// The address of the admin API.
    #[cfg_attr(feature = "openapi", schema(required))]
    pub admin: String,
    /// The address of the Sentinel port.
    #[cfg_attr(feature = "openapi", schema(required))]
    pub sentinel: String,
}

/// The result of an operation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Done {
    /// Whether anything changed. False if the cluster was already in the requested state.
    pub changed: bool,
    /// A one-line, human-readable summary.
    pub message: String,
    /// The ids of the affected nodes, such as the id assigned to a new node.
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(required))]
    pub nodes: Vec<u64>,
}

/// A backup. It can be downloaded until the node has taken two newer snapshots.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Backup {
    /// The backup id.
    pub id: String,
    /// The index of the last log entry included.
    pub index: u64,
    /// The timestamp of that entry in cluster time, in milliseconds since the Unix epoch.
    pub time_ms: u64,
    /// The file size in bytes.
    pub bytes: u64,
}

/// Why a call was rejected or failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{detail}")]
pub struct Refusal {
    /// The category of the error.
    pub kind: RefusalKind,
    /// A human-readable reason.
    pub detail: String,
}

/// The category of a rejected call.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RefusalKind {
    /// The request itself is wrong (HTTP 400).
    Invalid,
    /// No such node (HTTP 404).
    NotFound,
    /// It would risk the quorum or leave an even number of voters; `force` overrides this (HTTP 409).
    Unsafe,
    /// Another change is under way, or the node has not caught up; try again later (HTTP 409).
    Busy,
    /// There is no leader or no quorum; try again later (HTTP 503).
    Unavailable,
    /// It timed out; the cluster status shows whether it took effect (HTTP 504).
    Timeout,
    /// An internal error of this node (HTTP 500).
    Internal,
}

/// A node's Raft role.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Role {
    /// The leader.
    Leader,
    /// A voter that follows.
    Follower,
    /// A voter that is requesting votes.
    Candidate,
    /// It receives the log and does not vote.
    Learner,
    /// It is not a member yet, or has been removed.
    Outsider,
}

/// The cluster as one node sees it, with the reports of the nodes that it could reach.
#[derive(Debug, Clone, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ClusterStatus {
    /// The cluster id in hexadecimal. Empty until the cluster has formed.
    pub cluster: String,
    /// The id of the node that produced this response.
    pub answered_by: u64,
    /// The current Raft term.
    pub term: u64,
    /// The id of the leader, if known.
    pub leader: Option<u64>,
    /// The commit index known to the responding node.
    pub committed: u64,
    /// Whether a majority of voters responded.
    pub quorum: bool,
    /// Whether a membership change is in progress (joint consensus).
    pub joint: bool,
    /// The cluster's feature level, which determines the log entry formats in use. All members support it.
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(required))]
    pub feature_level: u32,
    /// The members, by id.
    #[cfg_attr(feature = "openapi", schema(value_type = BTreeMap<String, NodeStatus>))]
    pub nodes: BTreeMap<u64, NodeStatus>,
}

impl ClusterStatus {
    /// How many more voters can fail before the cluster loses its quorum. Only voters that are ready count. It is 0
    /// without a quorum, and while the voters change. In JSON it is the field `failures_tolerated`.
    pub fn failures_tolerated(&self) -> usize {
        let voters = || self.nodes.values().filter(|node| node.voter);
        let ready = voters().filter(|node| node.report.as_ref().is_some_and(|report| report.ready)).count();
        if self.joint || !self.quorum { 0 } else { ready.saturating_sub(voters().count() / 2 + 1) }
    }

    /// The ids of the learners that stay learners until an operator promotes them. A node that has lost its disk is
    /// not among them: it gets its vote back by itself.
    pub fn unpromoted(&self) -> Vec<u64> {
        let votes = |number| self.nodes.values().any(|node| node.voter && node.number == number);
        let learners = self.nodes.values().filter(|node| node.role == Role::Learner && !votes(node.number));
        learners.map(|node| node.id).collect()
    }
}

/// Adds `failures_tolerated`, which is derived from the other fields.
impl Serialize for ClusterStatus {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self { cluster, answered_by, term, leader, committed, quorum, joint, feature_level, nodes } =
            self;
        let mut fields = serializer.serialize_struct("ClusterStatus", 10)?;
        fields.serialize_field("cluster", cluster)?;
        fields.serialize_field("answered_by", answered_by)?;
        fields.serialize_field("term", term)?;
        fields.serialize_field("leader", leader)?;
        fields.serialize_field("committed", committed)?;
        fields.serialize_field("quorum", quorum)?;
        fields.serialize_field("joint", joint)?;
        fields.serialize_field("feature_level", feature_level)?;
        fields.serialize_field("nodes", nodes)?;
        fields.serialize_field("failures_tolerated", &self.failures_tolerated())?;
        fields.end()
    }
}

/// One member of the cluster.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct NodeStatus {
    /// The member id. A node that loses its disk rejoins with a new id.
    pub id: u64,
    /// The node number from the configuration. It never changes.
    pub number: u32,
    /// The node's Raft role.
    pub role: Role,
    /// Whether the node is a voter.
    pub voter: bool,
    /// Whether the node responded.
    pub alive: bool,
    /// The node's announced addresses.
    pub addresses: Addresses,
    /// The node's own status. Null if the node is unreachable.
    pub report: Option<NodeReport>,
    /// Why the node is unreachable, if the responding node knows. Empty if the node responded.
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(required))]
    pub trouble: String,
    /// The offset of the node's wall clock from cluster time in milliseconds: positive if ahead, negative if behind.
    /// Reported only for voters, and only if the responding node knows it.
    #[serde(default)]
    pub clock_ahead_ms: Option<i64>,
}

/// A node's own status.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct NodeReport {
    /// The Quorate version.
    pub version: String,
    /// Seconds since the process started.
    pub uptime_seconds: u64,
    /// The node's start counter, which is stored on its disk.
    pub incarnation: u64,
    /// The node's current Raft term.
    pub term: u64,
    /// The id of the leader, if the node knows one.
    pub leader: Option<u64>,
    /// The index of the last log entry.
    pub last_log: u64,
    /// The index of the last applied entry.
    pub applied: u64,
    /// The index of the last entry in the newest snapshot.
    pub snapshot: u64,
    /// The index of the oldest retained log entry.
    pub first_log: u64,
    /// The size of the log on disk, in bytes.
    pub log_bytes: u64,
    /// The number of keys in all databases.
    pub keys: u64,
    /// The accounted size of the dataset, in bytes.
    pub memory_bytes: u64,
    /// The number of open client connections.
    pub clients: u64,
    /// Whether the node is ready to serve clients.
    pub ready: bool,
    /// Why the node is not ready, or another problem. Empty if the node is healthy.
    pub trouble: String,
    /// Whether the node is draining for a graceful shutdown.
    pub draining: bool,
    /// The highest feature level that the node's version supports.
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(required))]
    pub feature_level: u32,
    /// The process id.
    pub pid: u32,
}

/// When a write is acknowledged: the cluster setting `acknowledge`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Acknowledge {
    /// Once a majority of voters has fsynced it.
    #[default]
    Disk,
    /// As for `Disk`, or once all voters hold it in memory.
    Memory,
}

impl Acknowledge {
    /// Returns the value of the setting.
    pub fn name(self) -> &'static str {
        match self {
            Acknowledge::Disk => "disk",
            Acknowledge::Memory => "memory",
        }
    }
}

/// The durability of acknowledged writes, as one node sees it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct Durability {
    /// The cluster setting `acknowledge`: `disk` or `memory`.
    #[cfg_attr(feature = "openapi", schema(required, value_type = String))]
    pub acknowledge: Acknowledge,
    /// Whether the node crashed while it may have held acknowledged writes only in memory, and has not caught up yet.
    #[cfg_attr(feature = "openapi", schema(required))]
    pub in_doubt: bool,
    /// Entries that the node has committed from memory as the leader, since it started.
    #[cfg_attr(feature = "openapi", schema(required))]
    pub memory_commits: u64,
    /// The latest loss report. Null if there is none.
    pub loss: Option<LossReport>,
}

/// A report that acknowledged writes may be missing, because all voters crashed. Times are cluster time, in
/// milliseconds since the Unix epoch.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct LossReport {
    /// Writes acknowledged after this time may be missing. It is the timestamp of an entry that survived.
    pub after_ms: i64,
    /// When the cluster resumed, and made this report.
    pub reported_ms: i64,
}

/// Returns whether a loss report is less than a day old. Only then do the log and the doctor warn of it.
pub fn is_recent_loss(report: &LossReport, now_ms: i64) -> bool {
    now_ms.saturating_sub(report.reported_ms) < 86_400_000
}
