//! Request and response schemas of the admin API.
//!
//! Responses are the types of [`quorate_engine::admin`], which do not depend on OpenAPI. [`doc`] mirrors them, and a test
//! checks the mirror against real responses.

use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;

use quorate_engine::admin::Addresses;
use serde::de::value::MapAccessDeserializer;
use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use utoipa::{IntoParams, ToSchema};

/// Accepts only a JSON object. serde would also accept an array of the field values, which is undocumented.
pub(super) struct Object<T>(pub(super) T);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Object<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Members(PhantomData)).map(Self)
    }
}

struct Members<T>(PhantomData<T>);

impl<'de, T: Deserialize<'de>> Visitor<'de> for Members<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, members: A) -> Result<T, A::Error> {
        T::deserialize(MapAccessDeserializer::new(members))
    }
}

/// A node to add as a learner.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AddNode {
    /// The node number. Defaults to the next free number.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub number: Option<u32>,
    /// The node's addresses. `peer` is required.
    #[schema(value_type = NewAddresses)]
    #[serde(deserialize_with = "new_addresses")]
    pub addresses: Addresses,
}

/// A node's addresses, each as `host:port`. Unknown members are ignored.
#[derive(Debug, Clone, Default, Deserialize, ToSchema)]
#[serde(default)]
pub(super) struct NewAddresses {
    /// The address for other nodes.
    peer: String,
    /// The address announced to Redis clients.
    resp: String,
    /// The address of the admin API.
    admin: String,
    /// The address of the Sentinel port.
    sentinel: String,
}

impl From<NewAddresses> for Addresses {
    fn from(NewAddresses { peer, resp, admin, sentinel }: NewAddresses) -> Self {
        Self { peer, resp, admin, sentinel }
    }
}

fn new_addresses<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Addresses, D::Error> {
    Object::<NewAddresses>::deserialize(deserializer).map(|Object(addresses)| addresses.into())
}

/// The nodes to change together.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Nodes {
    /// The node ids.
    pub nodes: Vec<u64>,
    /// Apply the change even if it is unsafe.
    #[serde(default)]
    pub force: bool,
}

/// The replacement for a node.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Replacement {
    /// The id of the learner that replaces the node.
    pub new: u64,
    /// Replace the node even if the learner lags.
    #[serde(default)]
    pub force: bool,
}

/// The target of a leadership transfer.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Transfer {
    /// The id of the new leader. Defaults to the most up-to-date voter among those with the highest
    /// `leader-priority`.
    #[serde(default)]
    pub to: Option<u64>,
}

/// Where to take a snapshot.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TakeSnapshot {
    /// The node id. Defaults to all nodes.
    #[serde(default)]
    pub node: Option<u64>,
}

/// Where to begin reading.
#[derive(Debug, Clone, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(super) struct Offset {
    /// The byte offset to start from, to resume an interrupted download.
    #[serde(default)]
    #[param(required = false)]
    pub(super) offset: u64,
}

/// Whether to do what is unsafe.
#[derive(Debug, Clone, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(super) struct Force {
    /// Apply the change even if it leaves an even number of voters, puts the quorum at risk, or a node lags.
    #[serde(default)]
    #[param(required = false)]
    pub(super) force: bool,
}

/// Nodes to remove together.
#[derive(Debug, Clone, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(super) struct RemoveMany {
    /// The node ids, separated by commas.
    #[param(example = "4,5")]
    pub(super) nodes: String,
    /// Apply the change even if it leaves an even number of voters or puts the quorum at risk.
    #[serde(default)]
    #[param(required = false)]
    pub(super) force: bool,
}

/// A setting's new value. Numbers and booleans are converted to strings.
#[derive(Debug, Clone, Deserialize, ToSchema)]
#[serde(untagged)]
pub(super) enum SettingValue {
    /// A string in the format that `CONFIG SET` accepts.
    Text(String),
    /// A number.
    Number(i64),
    /// A boolean, converted to `yes` or `no`.
    Flag(bool),
}

impl SettingValue {
    fn into_text(self) -> String {
        match self {
            Self::Text(text) => text,
            Self::Number(number) => number.to_string(),
            Self::Flag(flag) => if flag { "yes" } else { "no" }.to_owned(),
        }
    }
}

/// New values of replicated settings by name.
pub(super) type SettingChanges = BTreeMap<String, SettingValue>;

/// The changes as `CONFIG SET` takes them.
pub(super) fn change_texts(changes: SettingChanges) -> BTreeMap<String, String> {
    changes.into_iter().map(|(name, value)| (name, value.into_text())).collect()
}

/// Mirrors of the response types, used only for the OpenAPI document.
#[expect(dead_code, reason = "only their schemas are used, except in tests")]
pub(super) mod doc {
    use super::*;

    /// A node's addresses, each as `host:port`. An address is empty if that listener is disabled.
    #[derive(Deserialize, ToSchema)]
    #[serde(deny_unknown_fields)]
    pub(crate) struct Addresses {
        /// The address for other nodes.
        pub(crate) peer: String,
        /// The address announced to Redis clients.
        pub(crate) resp: String,
        /// The address of the admin API.
        pub(crate) admin: String,
        /// The address of the Sentinel port.
        pub(crate) sentinel: String,
    }

    /// The result of an operation.
    #[derive(Deserialize, ToSchema)]
    #[serde(deny_unknown_fields)]
    pub(crate) struct Done {
        /// Whether anything changed. False if the cluster was already in the requested state.
        pub(crate) changed: bool,
        /// A one-line, human-readable summary.
        pub(crate) message: String,
        /// The ids of the affected nodes, such as the id assigned to a new node.
        pub(crate) nodes: Vec<u64>,
    }

    /// A backup. It can be downloaded until the node has taken two newer snapshots.
    #[derive(Deserialize, ToSchema)]
    #[serde(deny_unknown_fields)]
    pub(crate) struct Backup {
        /// The backup id.
        pub(crate) id: String,
        /// The index of the last log entry included.
        pub(crate) index: u64,
        /// The timestamp of that entry in cluster time, in milliseconds since the Unix epoch.
        pub(crate) time_ms: u64,
        /// The file size in bytes.
        pub(crate) bytes: u64,
    }

    /// A node's Raft role. `outsider` means that the node is not a member.
    #[derive(Deserialize, ToSchema)]
    #[serde(rename_all = "kebab-case")]
    pub(crate) enum Role {
        Leader,
        Follower,
        Candidate,
        Learner,
        Outsider,
    }

    /// The cluster status as seen by one node.
    #[derive(Deserialize, ToSchema)]
    #[serde(deny_unknown_fields)]
    pub(crate) struct ClusterStatus {
        /// The cluster id in hexadecimal. Empty until the cluster has formed.
        pub(crate) cluster: String,
        /// The id of the node that produced this response.
        pub(crate) answered_by: u64,
        /// The current Raft term.
        pub(crate) term: u64,
        /// The id of the leader, if known.
        pub(crate) leader: Option<u64>,
        /// The commit index known to the responding node.
        pub(crate) committed: u64,
        /// Whether a majority of voters responded.
        pub(crate) quorum: bool,
        /// Whether a membership change is in progress (joint consensus).
        pub(crate) joint: bool,
        /// The cluster's feature level, which determines the log entry formats in use. All members support
        /// it.
        pub(crate) feature_level: u32,
        /// How many more voters can fail before the cluster loses its quorum. Only ready voters count.
        pub(crate) failures_tolerated: u32,
        /// The members, by id.
        pub(crate) nodes: BTreeMap<String, NodeStatus>,
        /// The last reported `leader-priority` of each member that has one above 0, by id. Absent if none has.
        #[serde(default)]
        pub(crate) leader_priorities: BTreeMap<String, u64>,
        /// The durability of acknowledged writes, as the responding node sees it.
        pub(crate) durability: Option<Durability>,
        /// The number in the responding node's `voters-file`. Absent without that setting.
        pub(crate) voters_wanted: Option<u64>,
    }

    /// The durability of acknowledged writes.
    #[derive(Deserialize, ToSchema)]
    #[serde(deny_unknown_fields)]
    pub(crate) struct Durability {
        /// The cluster setting `acknowledge`: `disk` or `memory`.
        pub(crate) acknowledge: String,
        /// Whether the node crashed while it may have held acknowledged writes only in memory, and has not caught up
        /// yet.
        pub(crate) in_doubt: bool,
        /// Entries that the node has committed from memory as the leader, since it started.
        pub(crate) memory_commits: u64,
        /// The latest loss report. Null if there is none.
        pub(crate) loss: Option<LossReport>,
    }

    /// A report that acknowledged writes may be missing, because all voters crashed.
    #[derive(Deserialize, ToSchema)]
    #[serde(deny_unknown_fields)]
    pub(crate) struct LossReport {
        /// Writes acknowledged after this cluster time may be missing. In milliseconds since the Unix epoch.
        pub(crate) after_ms: i64,
        /// The cluster time of the report.
        pub(crate) reported_ms: i64,
    }

    /// One member of the cluster.
    #[derive(Deserialize, ToSchema)]
    #[serde(deny_unknown_fields)]
    pub(crate) struct NodeStatus {
        /// The member id. A node that loses its disk rejoins with a new id.
        pub(crate) id: u64,
        /// The node number from the configuration. It never changes.
        pub(crate) number: u32,
        /// The node's Raft role.
        pub(crate) role: Role,
        /// Whether the node is a voter.
        pub(crate) voter: bool,
        /// Whether the node responded.
        pub(crate) alive: bool,
        /// The node's announced addresses.
        pub(crate) addresses: Addresses,
        /// The node's own status. Null if the node is unreachable.
        pub(crate) report: Option<NodeReport>,
        /// Why the node is unreachable, if the responding node knows. Empty if the node responded.
        pub(crate) trouble: String,
        /// The offset of the node's wall clock from cluster time in milliseconds: positive if ahead, negative
        /// if behind. Reported only for voters, and only if the responding node knows it.
        pub(crate) clock_ahead_ms: Option<i64>,
    }

    /// A node's own status.
    #[derive(Deserialize, ToSchema)]
    #[serde(deny_unknown_fields)]
    pub(crate) struct NodeReport {
        /// The Quorate version.
        pub(crate) version: String,
        /// Seconds since the process started.
        pub(crate) uptime_seconds: u64,
        /// The node's start counter, which is stored on its disk.
        pub(crate) incarnation: u64,
        /// The node's current Raft term.
        pub(crate) term: u64,
        /// The id of the leader, if the node knows one.
        pub(crate) leader: Option<u64>,
        /// The index of the last log entry.
        pub(crate) last_log: u64,
        /// The index of the last applied entry.
        pub(crate) applied: u64,
        /// The index of the last entry in the newest snapshot.
        pub(crate) snapshot: u64,
        /// The index of the oldest retained log entry.
        pub(crate) first_log: u64,
        /// The size of the log on disk, in bytes.
        pub(crate) log_bytes: u64,
        /// The number of keys in all databases.
        pub(crate) keys: u64,
        /// The accounted size of the dataset, in bytes.
        pub(crate) memory_bytes: u64,
        /// The number of open client connections.
        pub(crate) clients: u64,
        /// Whether the node is ready to serve clients.
        pub(crate) ready: bool,
        /// Why the node is not ready, or another problem. Empty if the node is healthy.
        pub(crate) trouble: String,
        /// The highest feature level that the node's version supports.
        pub(crate) feature_level: u32,
        /// Whether the node is draining for a graceful shutdown.
        pub(crate) draining: bool,
        /// The process id.
        pub(crate) pid: u32,
    }
}
