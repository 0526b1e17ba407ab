//! The routes that `quorate undo` and `quorate history` use: they read the log, and restore keys.

use axum::Json;
use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, Query, State};
use axum::http::header::CONTENT_TYPE;
use axum::response::IntoResponse;
use quorate_engine::cluster_log::LogRange;
use quorate_recovery::undo::{REQUEST_BYTES_MAX, RestoreOutcome, decode_restores};
use serde::Deserialize;
use utoipa::IntoParams;
use utoipa_axum::router::UtoipaMethodRouterExt as _;
use utoipa_axum::routes;

use super::SharedBackend;
use super::access::Level;
use super::problem::{Problem, ProblemKind};
use super::registry::Routes;

/// The route that restores keys.
pub(super) const PATH: &str = "/v1/undo";

pub(super) fn routes() -> Routes {
    Routes::new()
        .route(Level::Admin, routes!(log_range))
        .route(Level::Admin, routes!(log_entries))
        .route(Level::Admin, routes!(restore_keys).layer(DefaultBodyLimit::max(REQUEST_BYTES_MAX)))
}

/// Where to start reading the log.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct FirstEntry {
    /// The index of the first entry.
    #[serde(default)]
    #[param(required = false)]
    from: u64,
}

/// Get the range of committed log entries that the nodes still have, and the snapshots from which it can be replayed.
#[utoipa::path(get, path = "/v1/log", tag = "operation",
    responses((status = 200, description = "The range and the snapshots.", body = doc::LogRange)))]
async fn log_range(State(backend): State<SharedBackend>) -> Result<Json<LogRange>, Problem> {
    Ok(Json(backend.log_range().await?))
}

/// Download consecutive committed log entries, about 4 MiB at a time. The body is empty if the first entry is not
/// committed yet. A node that has purged the entry relays it from another node.
#[utoipa::path(get, path = "/v1/log/entries", tag = "operation", params(FirstEntry),
    responses((status = 200, description = "The entries, encoded as docs/formats.md describes.",
        body = Vec<u8>, content_type = "application/octet-stream")))]
async fn log_entries(
    State(backend): State<SharedBackend>,
    Query(FirstEntry { from }): Query<FirstEntry>,
) -> Result<impl IntoResponse, Problem> {
    // OpenAPI's integers are signed.
    if i64::try_from(from).is_err() {
        let detail = format!("invalid from {from}: expected at most {}", i64::MAX);
        return Err(Problem::new(ProblemKind::Invalid, detail));
    }
    Ok(([(CONTENT_TYPE, "application/octet-stream")], backend.log_entries(from).await?))
}

/// Restore keys, each only if it still has the given version. `quorate undo` builds the body, which docs/formats.md
/// describes. After an error, some of the keys may have been restored.
#[utoipa::path(post, path = "/v1/undo", tag = "operation",
    request_body(content = Option<Vec<u8>>, content_type = "application/octet-stream"),
    responses((status = 200, description = "The result.", body = doc::RestoreOutcome)))]
async fn restore_keys(
    State(backend): State<SharedBackend>,
    body: Bytes,
) -> Result<Json<RestoreOutcome>, Problem> {
    let restores =
        decode_restores(body).map_err(|error| Problem::new(ProblemKind::Invalid, error.to_string()))?;
    Ok(Json(backend.restore_keys(restores).await?))
}

/// Mirrors of the response types, used only for the OpenAPI document.
#[expect(dead_code, reason = "only their schemas are used")]
mod doc {
    use serde::Deserialize;
    use utoipa::ToSchema;

    use crate::admin::schema::doc::Backup;

    /// The committed log entries that the nodes have between them.
    #[derive(Deserialize, ToSchema)]
    #[serde(deny_unknown_fields)]
    pub(crate) struct LogRange {
        /// The cluster's id in hexadecimal.
        cluster: String,
        /// The index of the first entry. From 0, a replay needs no snapshot.
        first: u64,
        /// The index of the last entry. It includes every write that was acknowledged before the request.
        last: u64,
        /// The current cluster time, in milliseconds since the Unix epoch.
        time_ms: u64,
        /// The snapshots from which the log continues, oldest first. `GET /v1/backups/{id}` serves them.
        snapshots: Vec<Backup>,
    }

    /// The result of restoring keys.
    #[derive(Deserialize, ToSchema)]
    #[serde(deny_unknown_fields)]
    pub(crate) struct RestoreOutcome {
        /// A log index that includes all of these writes.
        index: u64,
        /// The number of keys that were restored.
        restored: u64,
        /// The number of keys that were left alone, because their version had changed.
        changed: u64,
        /// The keys that got an error reply.
        failed: Vec<FailedRestore>,
    }

    /// A key that could not be restored.
    #[derive(Deserialize, ToSchema)]
    #[serde(deny_unknown_fields)]
    pub(crate) struct FailedRestore {
        /// Its position in the request, from 0.
        position: u64,
        /// The error reply.
        error: String,
    }
}
