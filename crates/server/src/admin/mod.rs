//! The admin HTTP API: status, membership, operations, settings, health and metrics.
//!
//! This module handles HTTP, JSON and authentication, and its handlers call the node. [`crate::serve`] runs it as a task
//! of its own, off the path of client requests.
//!
//! ```text
//! connection ─► problem::ensure ─► audit ─► timeout ─► access ─► input ─► routes ─► node
//! ```
//!
//! Invariants:
//! - Every error response is a [`Problem`], including those from axum.
//! - Every route is described in `/openapi.json` and has an access rule, because registering it requires both.
//! - Body size, request time, and the number and lifetime of connections are bounded; see [`Limits`].

mod accept_loss;
mod access;
mod audit;
mod backend;
mod connections;
mod console;
mod default_user;
mod doctor;
mod exposition;
mod input;
mod openapi;
mod problem;
mod registry;
mod routes;
mod schema;
pub(crate) mod settings;
mod sites;
mod status;
#[cfg(test)]
mod tests;
mod undo;

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, Request, State};
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE, X_CONTENT_TYPE_OPTIONS};
use axum::http::{HeaderValue, Method};
use axum::middleware::{Next, from_fn, from_fn_with_state, map_response};
use axum::response::{IntoResponse, Response};
use tokio_util::sync::CancellationToken;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use self::access::Level;
use self::backend::Local;
pub(crate) use self::backend::LocalNode;
pub use self::backend::{AdminBackend, SharedBackend};
pub use self::connections::run;
pub(crate) use self::connections::run_port;
pub use self::problem::{PROBLEM_JSON, Problem, ProblemKind};
use self::registry::Routes;
pub use self::registry::is_read_only;
pub use self::schema::{AddNode, Nodes, Replacement, TakeSnapshot, Transfer};
pub use self::status::StatusResponse;
use crate::Secrets;
use crate::multi_listener::MultiListener;

/// Concurrent connections of the probe port. They fit into the descriptors that `crate::descriptors` reserves.
const PROBE_CONNECTIONS_MAX: usize = 64;

/// Access control and limits of the API.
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
    /// The limits.
    pub limits: Limits,
}

/// Size limits and timeouts of the API.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Maximum size of a request body (413 beyond it).
    pub body_bytes_max: usize,
    /// Time from a request's headers to its response (504 beyond it).
    pub request_timeout: Duration,
    /// The request timeout for creating a backup, which writes all data first.
    pub backup_timeout: Duration,
    /// Time for a request's headers to arrive. It also closes idle connections.
    pub header_timeout: Duration,
    /// Maximum lifetime of a connection, so that a client that never reads cannot hold one forever.
    pub connection_lifetime_max: Duration,
    /// Maximum concurrent connections. Others wait in the listen backlog.
    pub connections_max: usize,
    /// Time for in-flight requests to finish at shutdown.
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

/// Builds the API as a service, without a socket. Routes that need more than the backend fail until the node adds
/// itself as a layer.
pub fn router(backend: SharedBackend, options: &AdminOptions) -> Router {
    let mut described =
        OpenApiRouter::with_openapi(openapi::base_document()).merge(all_routes().into_router());
    openapi::add_problems(described.get_openapi_mut());
    status::complete_schema(described.get_openapi_mut());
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

/// Serves the probe port: health checks and metrics, without credentials. It has no other route.
pub(crate) async fn run_probe_port(listener: MultiListener, local: Local, shutdown: CancellationToken) {
    let backend: SharedBackend = Arc::new(local.node.clone());
    let router = routes::probes()
        .layer(local)
        .layer(map_response(problem::ensure))
        .layer(map_response(add_headers))
        .with_state(backend);
    let limits = Limits { connections_max: PROBE_CONNECTIONS_MAX, ..Limits::default() };
    run_port(listener, None, router, limits, shutdown).await;
}

#[derive(Clone)]
struct Document(Bytes);

fn all_routes() -> Routes {
    routes::all().merge(console::routes()).route(Level::Status, routes!(document))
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
