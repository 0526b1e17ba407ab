//! Slow requests, with the time that each spent in each stage.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{MissingReport, Reports};

/// The recent slow requests of all nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct SlowRequests {
    /// The setting `slowlog-log-slower-than`, in microseconds. Null if it disables recording.
    pub threshold_us: Option<u64>,
    /// The requests, newest first.
    #[cfg_attr(feature = "openapi", schema(required))]
    pub requests: Vec<SlowRequest>,
    /// The members whose requests are missing, by id.
    #[cfg_attr(feature = "openapi", schema(required, value_type = BTreeMap<String, MissingReportSchema>))]
    pub missing: BTreeMap<u64, MissingReport>,
}

impl SlowRequests {
    pub(crate) fn merge(threshold_us: Option<u64>, reports: Reports<Vec<SlowRequest>>) -> SlowRequests {
        let mut all = SlowRequests { threshold_us, ..SlowRequests::default() };
        for (node, report) in reports {
            match report {
                Ok(requests) => all.requests.extend(requests),
                Err(reason) => all.missing.extend([(node, reason)]),
            }
        }
        all.requests.sort_by_key(|request| Reverse(request.time_ms));
        all
    }
}

/// Why a member's report is missing.
// The derive would describe the enum as one schema per variant.
#[cfg(feature = "openapi")]
#[derive(utoipa::ToSchema)]
#[schema(as = MissingReport)]
#[expect(dead_code, reason = "only its schema is used")]
struct MissingReportSchema {
    /// `unreachable`, or `unsupported` if the member is starting or runs an older version.
    reason: String,
    /// The cause, for people.
    detail: String,
}

/// Pipelined commands of one client that took long together. It holds no keys and no arguments.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct SlowRequest {
    /// The ID of the node that received the request.
    #[cfg_attr(feature = "openapi", schema(required))]
    pub node: u64,
    /// When it completed, in cluster time: milliseconds since the Unix epoch.
    #[cfg_attr(feature = "openapi", schema(required))]
    pub time_ms: i64,
    /// The client's ID, as in `CLIENT LIST`.
    #[cfg_attr(feature = "openapi", schema(required))]
    pub client_id: u64,
    /// The client's address.
    #[cfg_attr(feature = "openapi", schema(required))]
    pub client: String,
    /// The name of the first command.
    #[cfg_attr(feature = "openapi", schema(required))]
    pub command: String,
    /// The number of commands.
    #[cfg_attr(feature = "openapi", schema(required))]
    pub commands: u64,
    /// The sum of all stages, in microseconds.
    #[cfg_attr(feature = "openapi", schema(required))]
    pub total_us: u64,
    /// The time in each stage.
    #[cfg_attr(feature = "openapi", schema(required))]
    pub stages: Stages,
}

/// The consecutive stages of a request, in microseconds, by the clock of the node that received it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct Stages {
    /// Waiting for a leader, or for the node's earlier batches.
    #[cfg_attr(feature = "openapi", schema(required))]
    pub queue_us: u64,
    /// From sending the batch to the leader until it is in this node's log.
    #[cfg_attr(feature = "openapi", schema(required))]
    pub forward_us: u64,
    /// This node's fsync, if it ended before the commit.
    #[cfg_attr(feature = "openapi", schema(required))]
    pub fsync_us: u64,
    /// The rest of the wait for the commit: the network, and the fsyncs of other voters.
    #[cfg_attr(feature = "openapi", schema(required))]
    pub replication_us: u64,
    /// Reads only: obtaining a read index, and applying the log up to it.
    #[cfg_attr(feature = "openapi", schema(required))]
    pub read_index_us: u64,
    /// Execution. For a write, this includes the entries before it and the rest of its batch.
    #[cfg_attr(feature = "openapi", schema(required))]
    pub apply_us: u64,
}

impl Stages {
    pub(crate) fn total_us(&self) -> u64 {
        self.queue_us
            + self.forward_us
            + self.fsync_us
            + self.replication_us
            + self.read_index_us
            + self.apply_us
    }
}
