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

/// Where a node listens, as `host:port`; empty where it does not.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct Addresses {
    /// Peer protocol.
    #[cfg_attr(feature = "openapi", schema(required))]
    pub peer: String,
    /// RESP, as announced to clients.
    #[cfg_attr(feature = "openapi", schema(required))]
    pub resp: String,
    /// The admin HTTP API.
    #[cfg_attr(feature = "openapi", schema(required))]
    pub admin: String,
    /// The Sentinel façade.
    #[cfg_attr(feature = "openapi", schema(required))]
    pub sentinel: String,
}

/// The result of a successful call.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Done {
    /// Whether anything changed.
    pub changed: bool,
    /// A human-readable summary.
    pub message: String,
    /// The nodes that the call was about, for example the id given to an added node.
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(required))]
    pub nodes: Vec<u64>,
}

/// A backup that a node has created and serves for a limited time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Backup {
    /// Its name.
    pub id: String,
    /// The last entry of the log that it includes.
    pub index: u64,
    /// The cluster time of that entry, in milliseconds since the Unix epoch.
    pub time_ms: u64,
    /// Bytes of its file.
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
    /// The cluster's id in hexadecimal; empty before it has formed.
    pub cluster: String,
    /// The node that replied.
    pub answered_by: u64,
    /// The current term.
    pub term: u64,
    /// The leader, if one is known.
    pub leader: Option<u64>,
    /// The last committed log index that the replying node knows of.
    pub committed: u64,
    /// Whether a majority of voters replied.
    pub quorum: bool,
    /// Whether the cluster is in a joint configuration.
    pub joint: bool,
    /// The cluster's feature level, which all members support.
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

/// Adds the derived field. Applications build this struct by its fields, so it cannot have one more.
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
    /// Its id in the cluster; a node that lost its disk comes back under a new one.
    pub id: u64,
    /// Its number in the configuration, which never changes.
    pub number: u32,
    /// Its Raft role.
    pub role: Role,
    /// Whether it votes.
    pub voter: bool,
    /// Whether it replied.
    pub alive: bool,
    /// Where it listens.
    pub addresses: Addresses,
    /// Its own report; `None` if it did not reply.
    pub report: Option<NodeReport>,
    /// Why it did not reply, as far as the queried node knows; empty if it did.
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(required))]
    pub trouble: String,
    /// For a voter: how many milliseconds its wall clock is ahead of cluster time (negative if behind), if the queried
    /// node knows.
    #[serde(default)]
    pub clock_ahead_ms: Option<i64>,
}

/// A node's report on itself.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct NodeReport {
    /// The version of its binary.
    pub version: String,
    /// Seconds since it started.
    pub uptime_seconds: u64,
    /// How many times it has started.
    pub incarnation: u64,
    /// Its term.
    pub term: u64,
    /// The leader that it follows.
    pub leader: Option<u64>,
    /// The last entry in its log.
    pub last_log: u64,
    /// The last entry that it applied.
    pub applied: u64,
    /// The last entry in its newest snapshot.
    pub snapshot: u64,
    /// The first entry that its log still has.
    pub first_log: u64,
    /// Bytes of log on disk.
    pub log_bytes: u64,
    /// Keys in all databases.
    pub keys: u64,
    /// Accounted bytes of the data.
    pub memory_bytes: u64,
    /// Open client connections.
    pub clients: u64,
    /// Whether it serves clients.
    pub ready: bool,
    /// Why it does not serve, or what is wrong; empty if all is well.
    pub trouble: String,
    /// Whether it is draining for a graceful shutdown.
    pub draining: bool,
    /// The highest feature level that its binary supports.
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
    /// The setting that the node has applied: `disk` or `memory`.
    #[cfg_attr(feature = "openapi", schema(required, value_type = String))]
    pub acknowledge: Acknowledge,
    /// Whether the node crashed while it may have held acknowledged writes only in memory, and has not caught up yet.
    #[cfg_attr(feature = "openapi", schema(required))]
    pub in_doubt: bool,
    /// Entries that the node has committed from memory as the leader, since it started.
    #[cfg_attr(feature = "openapi", schema(required))]
    pub memory_commits: u64,
    /// The cluster's latest loss report.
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

impl LossReport {
    /// Returns whether the report is less than a day old. Only then do the log and the doctor warn of it.
    #[doc(hidden)]
    pub fn is_recent(&self, now_ms: i64) -> bool {
        now_ms.saturating_sub(self.reported_ms) < 86_400_000
    }
}
