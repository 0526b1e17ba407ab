//! The admin HTTP API: status, membership, operation, settings, health and metrics over HTTP and JSON.
//!
//! It knows HTTP, JSON and tokens; what a call does is the node's, behind [`AdminBackend`]. This is the
//! only place that knows axum.
//!
//! Invariants:
//! - Every error is a [`Problem`], also those that no handler made.
//! - Every route is described in `/openapi.json`, because a route is its description.
//! - Bodies, request time, connections and their lifetime are bounded, see [`Limits`].
//!
//! [`run`] is called by the node's composition in [`crate::serve`] as a task of its own, off the path of
//! client requests.
//!
//! ```text
//! connection ─► problem::ensure ─► audit ─► time limit ─► access ─► input ─► routes ─► AdminBackend
//! ```

mod access;
mod audit;
mod backend;
mod connections;
mod input;
mod openapi;
mod owner;
mod problem;
mod routes;
mod schema;
#[cfg(test)]
mod tests;

use std::time::Duration;

use axum::Router;
use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, Request, State};
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE, X_CONTENT_TYPE_OPTIONS};
use axum::http::{HeaderValue, Method};
use axum::middleware::{Next, from_fn, from_fn_with_state, map_response};
use axum::response::{IntoResponse, Response};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub(crate) use self::access::is_open;
pub use self::backend::{AdminBackend, BackupPart, SharedBackend};
pub use self::connections::run;
pub(crate) use self::connections::run_port;
pub use self::problem::{PROBLEM_JSON, Problem, ProblemKind};
pub use self::schema::{AddNode, Nodes, Replacement, TakeSnapshot, Transfer};
use crate::Secrets;

/// Who may use the API, and its bounds.
#[derive(Debug, Clone, Default)]
pub struct AdminOptions {
    /// The admin token. Without one, the API serves only `localhost` and IP addresses as hosts.
    pub token: Option<Secrets>,
    /// The read-only token.
    pub read_token: Option<Secrets>,
    /// Whether the API ignores the cluster's password and users, so that only tokens restrict it.
    pub open: bool,
    /// Whether `/metrics` needs no token.
    pub metrics_open: bool,
    /// The bounds.
    pub limits: Limits,
}

/// The bounds of the API.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Bytes of a request's body; 413 beyond.
    pub body_bytes_max: usize,
    /// From a request's head to its response; 504 beyond.
    pub request_timeout: Duration,
    /// The same where all data is written first: a backup.
    pub backup_timeout: Duration,
    /// For a request's head to arrive, and for an idle connection to send the next; closed beyond.
    pub header_timeout: Duration,
    /// How long a connection may live, so that one that never reads its response frees its place.
    pub connection_lifetime_max: Duration,
    /// Connections at a time; further ones wait in the system's queue.
    pub connections_max: usize,
    /// For requests under way when the node stops.
    pub shutdown_timeout: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            body_bytes_max: 64 << 10,
            request_timeout: Duration::from_secs(60),
            backup_timeout: Duration::from_secs(600),
            header_timeout: Duration::from_secs(15),
            connection_lifetime_max: Duration::from_secs(600),
            connections_max: 256,
            shutdown_timeout: Duration::from_secs(5),
        }
    }
}

/// The whole API as a service, without a socket.
pub fn router(backend: SharedBackend, options: &AdminOptions) -> Router {
    let mut described =
        OpenApiRouter::with_openapi(openapi::base_document()).merge(routes::all()).merge(document_route());
    openapi::add_problems(described.get_openapi_mut());
    let (router, document) = described.split_for_parts();
    let inputs = input::Inputs::of(&serde_json::to_value(&document).expect("the document is JSON"));
    let document = Document(document.to_json().expect("the document is strings and maps").into());

    let access = access::Access { options: options.clone(), backend: backend.clone() };
    router
        .layer(axum::Extension(document))
        .layer(from_fn_with_state(inputs, input::check))
        .layer(DefaultBodyLimit::max(options.limits.body_bytes_max))
        .layer(from_fn_with_state(access, access::guard))
        .layer(from_fn_with_state(options.limits, enforce_timeout))
        .layer(from_fn(audit::record))
        .layer(map_response(problem::ensure))
        .layer(map_response(add_headers))
        .with_state(backend)
}

#[derive(Clone)]
struct Document(Bytes);

fn document_route() -> OpenApiRouter<SharedBackend> {
    OpenApiRouter::new().routes(routes!(document))
}

/// Get this OpenAPI document.
#[utoipa::path(get, path = "/openapi.json", tag = "health",
    responses((status = 200, description = "The document.", body = Object, content_type = "application/json")))]
async fn document(axum::Extension(document): axum::Extension<Document>) -> impl IntoResponse {
    ([(CONTENT_TYPE, "application/json")], document.0)
}

async fn enforce_timeout(State(limits): State<Limits>, request: Request, next: Next) -> Response {
    let is_backup = request.method() == Method::POST && request.uri().path() == routes::BACKUPS;
    let bound = if is_backup { limits.backup_timeout } else { limits.request_timeout };
    match tokio::time::timeout(bound, next.run(request)).await {
        Ok(response) => response,
        Err(_) => Problem::new(
            ProblemKind::Timeout,
            format!(
                "the request timed out after {} s; check /v1/cluster to see whether it took effect",
                bound.as_secs_f32()
            ),
        )
        .into_response(),
    }
}

async fn add_headers(mut response: Response) -> Response {
    let headers = response.headers_mut();
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}
