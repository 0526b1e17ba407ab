//! The route of slow requests.

use axum::Json;
use axum::extract::State;
use quorate_engine::metrics::SlowRequests;

use super::SharedBackend;

/// Get the recent slow requests of all nodes, with the time in each stage. Works without a quorum.
#[utoipa::path(get, path = "/v1/slow", tag = "cluster",
    responses((status = 200, description = "The slow requests.", body = doc::SlowRequests)))]
pub(super) async fn slow_requests(State(backend): State<SharedBackend>) -> Json<SlowRequests> {
    Json(backend.slow_requests().await)
}

/// Mirrors of the response types, used only for the OpenAPI document.
#[expect(dead_code, reason = "only their schemas are used")]
mod doc {
    use std::collections::BTreeMap;

    use serde::Deserialize;
    use utoipa::ToSchema;

    /// The recent slow requests of all nodes.
    #[derive(Deserialize, ToSchema)]
    #[serde(deny_unknown_fields)]
    pub(crate) struct SlowRequests {
        /// The setting `slowlog-log-slower-than`, in microseconds. Null if it disables recording.
        threshold_us: Option<u64>,
        /// The requests, newest first: up to 128 per node.
        requests: Vec<SlowRequest>,
        /// The members whose requests are missing, by id.
        missing: BTreeMap<String, MissingReport>,
    }

    /// Pipelined commands of one client that took long together.
    #[derive(Deserialize, ToSchema)]
    #[serde(deny_unknown_fields)]
    pub(crate) struct SlowRequest {
        /// The id of the node that received the request.
        node: u64,
        /// When it completed, in cluster time: milliseconds since the Unix epoch.
        time_ms: i64,
        /// The client's id, as in `CLIENT LIST`.
        client_id: u64,
        /// The client's address.
        client: String,
        /// The name of the first command.
        command: String,
        /// The number of commands.
        commands: u64,
        /// The sum of all stages, in microseconds.
        total_us: u64,
        /// The time in each stage.
        stages: Stages,
    }

    /// The consecutive stages of a request, in microseconds.
    #[derive(Deserialize, ToSchema)]
    #[serde(deny_unknown_fields)]
    pub(crate) struct Stages {
        /// Waiting for a leader, or for the node's earlier batches.
        queue_us: u64,
        /// From sending the batch to the leader until it is in this node's log.
        forward_us: u64,
        /// This node's fsync, if it ended before the commit.
        fsync_us: u64,
        /// The rest of the wait for the commit: the network, and the fsyncs of other voters.
        replication_us: u64,
        /// Reads only: obtaining a read index, and applying the log up to it.
        read_index_us: u64,
        /// Execution. For a write, this includes the entries before it and the rest of its batch.
        apply_us: u64,
    }

    /// Why a member's report is missing.
    #[derive(Deserialize, ToSchema)]
    #[serde(deny_unknown_fields)]
    pub(crate) struct MissingReport {
        /// `unreachable`, or `unsupported` if the member is starting or runs an older version.
        reason: String,
        /// The cause, for people.
        detail: String,
    }
}
