//! The routes that `quorate undo` and `quorate history` use: they read the log, and restore keys.

use axum::Json;
use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, Query};
use axum::http::header::CONTENT_TYPE;
use axum::response::IntoResponse;
use quorate_engine::cluster_log::LogRange;
use quorate_recovery::undo::{REQUEST_BYTES_MAX, RestoreOutcome, decode_restores};
use serde::Deserialize;
use utoipa::IntoParams;
use utoipa_axum::router::UtoipaMethodRouterExt as _;
use utoipa_axum::routes;

use super::access::Level;
use super::backend::Local;
use super::problem::{JsonResult, Problem, ProblemKind};
use super::registry::Routes;
use super::routes::check_int64;

/// The route that restores keys.
pub(super) const PATH: &str = "/v1/undo";

pub(super) fn routes() -> Routes {
    Routes::new()
        .route(Level::Admin, routes!(log_range))
        .route(Level::Admin, routes!(log_entries))
        .for_outages()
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
    responses((status = 200, description = "The range and the snapshots.", body = LogRange)))]
async fn log_range(local: Local) -> JsonResult<LogRange> {
    Ok(Json(local.node.log_range().await?))
}

/// Download consecutive committed log entries, about 4 MiB at a time. The body is empty if the first entry is not
/// committed yet. A node that has purged the entry relays it from another node.
#[utoipa::path(get, path = "/v1/log/entries", tag = "operation", params(FirstEntry),
    responses((status = 200, description = "The entries, encoded as docs/formats.md describes.",
        body = Vec<u8>, content_type = "application/octet-stream")))]
async fn log_entries(
    local: Local,
    Query(FirstEntry { from }): Query<FirstEntry>,
) -> Result<impl IntoResponse, Problem> {
    check_int64("from", from)?;
    Ok(([(CONTENT_TYPE, "application/octet-stream")], local.node.log_entries(from).await?))
}

/// Restore keys, each only if it still has the given version. `quorate undo` builds the body, which docs/formats.md
/// describes. After an error, some of the keys may have been restored.
#[utoipa::path(post, path = "/v1/undo", tag = "operation",
    request_body(content = Option<Vec<u8>>, content_type = "application/octet-stream"),
    responses((status = 200, description = "The result.", body = RestoreOutcome)))]
async fn restore_keys(local: Local, body: Bytes) -> JsonResult<RestoreOutcome> {
    let restores =
        decode_restores(body).map_err(|error| Problem::new(ProblemKind::Invalid, error.to_string()))?;
    Ok(Json(local.node.restore_keys(restores).await?))
}
