//! The requests and responses of a take-over in the admin API. Times are cluster time, in milliseconds since the Unix
//! epoch.

use std::fmt;

use quorate_raft::LogId;
use quorate_settings::ClusterId;
use serde::{Deserialize, Serialize};

/// A request to plan a take-over, or to start one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default, deny_unknown_fields)]
pub struct TakeOverRequest {
    /// The id of the plan to start. Without it, the plan is only returned, and nothing changes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub plan: Option<String>,
    /// On a fenced node: take the service back from the successor, which is then fenced itself.
    pub reverse: bool,
    /// Ignore the archive, even if it has later writes than the survivors, or is still growing.
    pub without_archive: bool,
}

/// What a take-over would do.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct TakeOverPlan {
    /// Identifies the plan. It changes with the survivors, the new voters and the known writes.
    pub id: String,
    /// The id of the cluster that is replaced.
    #[cfg_attr(feature = "openapi", schema(value_type = String))]
    pub cluster: ClusterId,
    /// Its members.
    pub nodes: Vec<PlannedNode>,
    /// The last entry in its archive. Null if the archive is not used.
    pub archive: Option<EntryId>,
    /// The number of the node with the newest copy. Null if the archive is ahead of all survivors.
    pub source: Option<u32>,
    /// Writes that were acknowledged after this time may be missing.
    pub missing_after_ms: i64,
    /// What else an operator should know before starting it.
    pub warnings: Vec<String>,
    /// The id of the new cluster, once the take-over has been started.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<String>))]
    pub successor: Option<ClusterId>,
}

/// One member in a plan.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct PlannedNode {
    /// The node number, which is also its id in the new cluster.
    pub number: u32,
    /// Its peer address.
    pub peer: String,
    /// Whether it votes in the old cluster.
    pub was_voter: bool,
    /// Whether it votes in the new cluster. All other members become learners.
    pub becomes_voter: bool,
    /// The last entry of its log. Null if the node is lost.
    pub last_entry: Option<EntryId>,
    /// Why it counts as lost. Empty for a survivor.
    pub trouble: String,
}

/// The id of a log entry. A log is newer if its last entry has a higher term, then leader, then index.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct EntryId {
    /// The term in which it was proposed.
    pub term: u64,
    /// The id of the node that proposed it.
    pub leader: u64,
    /// Its position in the log.
    pub index: u64,
}

impl From<LogId> for EntryId {
    fn from(LogId { leader, index }: LogId) -> EntryId {
        EntryId { term: leader.term, leader: leader.node, index }
    }
}

impl From<EntryId> for LogId {
    fn from(EntryId { term, leader, index }: EntryId) -> LogId {
        LogId::new(term, leader, index)
    }
}

impl fmt::Display for EntryId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "term {}, leader {}, index {}", self.term, self.leader, self.index)
    }
}

/// One node's part in take-overs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct TakeOverStatus {
    /// The node's state.
    pub state: TakeOverState,
    /// The state in words: what the node waits for, or why it has stopped. Empty in the state `none`.
    pub detail: String,
    /// The id of the new cluster that the state refers to.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<String>))]
    pub successor: Option<ClusterId>,
    /// Other clusters that serve a copy of this cluster's data at its members' addresses, without a take-over.
    pub rivals: Vec<Rival>,
}

/// Where a node stands in a take-over.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "kebab-case")]
pub enum TakeOverState {
    /// It has had no part in one.
    #[default]
    None,
    /// It neither votes nor serves, and waits for the other survivors. The take-over can still be aborted.
    Frozen,
    /// The take-over is committed, and the node moves to the successor.
    Forming,
    /// Its cluster has taken over from another.
    Done,
    /// Its latest take-over was aborted, and it is a member of its old cluster.
    Aborted,
    /// Its cluster has a successor. It neither votes nor serves.
    Fenced,
    /// It was fenced, and joins the successor.
    Rejoining,
}

impl TakeOverState {
    /// Returns whether the node runs without Raft.
    #[must_use]
    pub fn is_held(self) -> bool {
        matches!(self, Self::Frozen | Self::Forming | Self::Fenced | Self::Rejoining)
    }
}

/// A live cluster that is related to this one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Rival {
    /// Its id.
    #[cfg_attr(feature = "openapi", schema(value_type = String))]
    pub cluster: ClusterId,
    /// The peer address of one of its nodes.
    pub peer: String,
}

/// The writes on a fenced node that never reached the successor. Some of them may not have been acknowledged.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct StrandedWrites {
    /// The id of the successor.
    #[cfg_attr(feature = "openapi", schema(value_type = String))]
    pub successor: ClusterId,
    /// The successor has all writes up to this time.
    pub after_ms: i64,
    /// The number of changed keys.
    pub key_count: u64,
    /// The first 100,000 of those keys, by database and name.
    pub keys: Vec<StrandedKey>,
    /// The databases that were flushed or swapped.
    pub replaced_databases: Vec<u32>,
    /// Null if the list is complete. Otherwise a snapshot has replaced the log up to this time, and keys that were
    /// changed only before it are not listed.
    pub complete_from_ms: Option<i64>,
}

/// A key with stranded writes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct StrandedKey {
    /// Its database.
    pub db: u32,
    /// Its name. Quotes, backslashes and bytes outside printable ASCII are escaped with a backslash.
    pub key: String,
    /// The number of commands that changed it.
    pub writes: u64,
}
