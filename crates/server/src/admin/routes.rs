//! The list of routes, and most handlers. Their attributes and doc comments generate the OpenAPI document.

use std::io;

use axum::Json;
use axum::body::Body;
use axum::extract::{Path, Query, State};
use axum::http::header::{CONTENT_LENGTH, CONTENT_TYPE, LOCATION, VARY};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use futures_util::stream;
use quorate_engine::admin::{Backup, Call, Done, NodeReport};
use quorate_engine::metrics::SlowRequests;
use utoipa_axum::routes;

use super::SharedBackend;
use super::access::Level;
use super::backend::Local;
use super::problem::{JsonResult, Problem, ProblemKind};
use super::registry::Routes;
use super::schema::{
    AddNode, Force, NewAddresses, Nodes, Object, Offset, RemoveMany, Replacement, TakeSnapshot, Transfer,
};
use super::status::StatusResponse;
use crate::ArchiveStatus;

/// The route that creates backups.
pub(super) const BACKUPS: &str = "/v1/backups";
/// The route that `metrics-open` makes public.
pub(super) const METRICS: &str = "/metrics";

/// The routes of the API, without those of the console.
pub(super) fn all() -> Routes {
    Routes::new()
        .route(Level::Admin, routes!(drain, undrain))
        .route(Level::Admin, routes!(take_snapshot))
        .route(Level::Admin, routes!(super::accept_loss::accept_loss))
        .route(Level::Admin, routes!(make_backup))
        .route(Level::Admin, routes!(stream_backup))
        .route(Level::Admin, routes!(read_backup))
        .for_outages()
        .route(Level::Status, routes!(cluster))
        .route(Level::Status, routes!(node))
        .merge(super::doctor::routes())
        .route(Level::Read, routes!(slow_requests))
        .route(Level::Admin, routes!(add_node, remove_nodes))
        .route(Level::Admin, routes!(remove_node))
        .route(Level::Admin, routes!(promote))
        .route(Level::Admin, routes!(demote))
        .route(Level::Admin, routes!(replace))
        .route(Level::Admin, routes!(set_addresses))
        .route(Level::Admin, routes!(make_voters))
        .route(Level::Admin, routes!(make_learners))
        .merge(super::sites::routes())
        .route(Level::Admin, routes!(transfer))
        .route(Level::Admin, routes!(super::default_user::reset_default_user))
        .route(Level::Status, routes!(archive))
        .merge(super::undo::routes())
        .route(Level::Read, routes!(super::settings::settings, super::settings::set_settings))
        .route(Level::Public, routes!(livez))
        .route(Level::Public, routes!(readyz))
        .route(Level::Status, routes!(metrics))
}

/// The routes of the probe port.
pub(super) fn probes() -> axum::Router<SharedBackend> {
    use axum::routing::get;
    axum::Router::new().route("/livez", get(livez)).route("/readyz", get(readyz)).route(METRICS, get(metrics))
}

async fn change(backend: &SharedBackend, call: Call) -> JsonResult<Done> {
    Ok(Json(backend.call(call).await?))
}

/// Rejects a parameter that exceeds OpenAPI's integers, which are signed.
pub(super) fn check_int64(name: &str, value: u64) -> Result<(), Problem> {
    let detail = || format!("invalid {name} {value}: expected at most {}", i64::MAX);
    i64::try_from(value).map(drop).map_err(|_| Problem::new(ProblemKind::Invalid, detail()))
}

/// Returns the body, or the default if it is missing or null.
pub(super) fn body_or_default<T: Default>(body: Option<Json<Option<Object<T>>>>) -> T {
    body.and_then(|Json(body)| body).map(|Object(body)| body).unwrap_or_default()
}

/// Get the cluster status as seen by this node. Works without a quorum; `quorum` is then false.
#[utoipa::path(get, path = "/v1/cluster", tag = "cluster",
    responses((status = 200, description = "The cluster status.", body = StatusResponse)))]
async fn cluster(State(backend): State<SharedBackend>) -> Json<StatusResponse> {
    Json(backend.status().await)
}

/// Get this node's own status, without contacting other nodes.
#[utoipa::path(get, path = "/v1/node", tag = "cluster",
    responses((status = 200, description = "The node's status.", body = NodeReport)))]
async fn node(local: Local) -> Json<NodeReport> {
    Json(local.node.report())
}

/// Get the recent slow requests of all nodes, up to 128 each, with the time in each stage. Works without a quorum.
#[utoipa::path(get, path = "/v1/slow", tag = "cluster",
    responses((status = 200, description = "The slow requests.", body = SlowRequests)))]
async fn slow_requests(local: Local) -> Json<SlowRequests> {
    Json(local.node.slow_requests().await)
}

/// Add a node as a learner. Idempotent: returns 201 if the node was added, 200 if it was already a member.
#[utoipa::path(post, path = "/v1/nodes", tag = "membership", request_body = AddNode, responses(
    (status = 201, description = "The node was added.",
        body = Done, headers(("Location" = String, description = "The path of the new node"))),
    (status = 200, description = "The result.", body = Done),
))]
async fn add_node(
    State(backend): State<SharedBackend>,
    Json(Object(AddNode { number, addresses })): Json<Object<AddNode>>,
) -> Result<Response, Problem> {
    let done = backend.call(Call::Add { number, addresses }).await?;
    let status = if done.changed { StatusCode::CREATED } else { StatusCode::OK };
    let location = done.nodes.first().map(|id| format!("/v1/nodes/{id}")).unwrap_or_default();
    let mut response = (status, Json(done)).into_response();
    if let (StatusCode::CREATED, Ok(location)) = (status, location.parse()) {
        response.headers_mut().insert(LOCATION, location);
    }
    Ok(response)
}

/// Remove several nodes in one change. If the leader is among them, it transfers leadership first.
#[utoipa::path(delete, path = "/v1/nodes", tag = "membership", params(RemoveMany),
    responses((status = 200, description = "The result.", body = Done)))]
async fn remove_nodes(
    State(backend): State<SharedBackend>,
    Query(RemoveMany { nodes, force }): Query<RemoveMany>,
) -> JsonResult<Done> {
    let ids: Result<Vec<u64>, _> = nodes.split(',').map(|id| id.trim().parse()).collect();
    let nodes = ids.map_err(|_| {
        let detail = format!("invalid nodes {nodes:?}: expected node ids separated by commas, such as 4,5");
        Problem::new(ProblemKind::Invalid, detail)
    })?;
    change(&backend, Call::Remove { nodes, force }).await
}

/// Remove a node. If it is the leader, it transfers leadership first.
#[utoipa::path(delete, path = "/v1/nodes/{id}", tag = "membership", params(("id" = u64, Path), Force),
    responses((status = 200, description = "The result.", body = Done)))]
async fn remove_node(
    State(backend): State<SharedBackend>,
    Path(id): Path<u64>,
    Query(Force { force }): Query<Force>,
) -> JsonResult<Done> {
    change(&backend, Call::Remove { nodes: vec![id], force }).await
}

/// Promote a learner to voter. The learner must have caught up with the leader.
#[utoipa::path(post, path = "/v1/nodes/{id}/promote", tag = "membership", params(("id" = u64, Path), Force),
    responses((status = 200, description = "The result.", body = Done)))]
async fn promote(
    State(backend): State<SharedBackend>,
    Path(id): Path<u64>,
    Query(Force { force }): Query<Force>,
) -> JsonResult<Done> {
    change(&backend, Call::Promote { nodes: vec![id], force }).await
}

/// Demote a voter to learner.
#[utoipa::path(post, path = "/v1/nodes/{id}/demote", tag = "membership", params(("id" = u64, Path), Force),
    responses((status = 200, description = "The result.", body = Done)))]
async fn demote(
    State(backend): State<SharedBackend>,
    Path(id): Path<u64>,
    Query(Force { force }): Query<Force>,
) -> JsonResult<Done> {
    change(&backend, Call::Demote { nodes: vec![id], force }).await
}

/// Replace this node with a learner, in one joint-consensus change.
#[utoipa::path(post, path = "/v1/nodes/{id}/replace", tag = "membership", params(("id" = u64, Path)),
    request_body = Replacement, responses((status = 200, description = "The result.", body = Done)))]
async fn replace(
    State(backend): State<SharedBackend>,
    Path(old): Path<u64>,
    Json(Object(Replacement { new, force })): Json<Object<Replacement>>,
) -> JsonResult<Done> {
    change(&backend, Call::Replace { old, new, force }).await
}

/// Change a node's announced addresses. Empty or omitted addresses are unchanged. After a restart the node
/// announces the addresses in its settings (`announce-host` and related) again. The leader tracks the peer
/// address, and records the one at which it reaches the node.
#[utoipa::path(put, path = "/v1/nodes/{id}/addresses", tag = "membership", params(("id" = u64, Path)),
    request_body = NewAddresses, responses((status = 200, description = "The result.", body = Done)))]
async fn set_addresses(
    State(backend): State<SharedBackend>,
    Path(node): Path<u64>,
    Json(Object(addresses)): Json<Object<NewAddresses>>,
) -> JsonResult<Done> {
    change(&backend, Call::SetAddresses { node, addresses: addresses.into() }).await
}

/// Drain a node in preparation for a graceful shutdown.
#[utoipa::path(put, path = "/v1/nodes/{id}/drain", tag = "operation", params(("id" = u64, Path)),
    responses((status = 200, description = "The result.", body = Done)))]
async fn drain(State(backend): State<SharedBackend>, Path(node): Path<u64>) -> JsonResult<Done> {
    change(&backend, Call::Drain { node, on: true }).await
}

/// Return a drained node to service.
#[utoipa::path(delete, path = "/v1/nodes/{id}/drain", tag = "operation", params(("id" = u64, Path)),
    responses((status = 200, description = "The result.", body = Done)))]
async fn undrain(State(backend): State<SharedBackend>, Path(node): Path<u64>) -> JsonResult<Done> {
    change(&backend, Call::Drain { node, on: false }).await
}

/// Promote several learners to voters in one change. They must have caught up with the leader.
#[utoipa::path(post, path = "/v1/voters", tag = "membership", request_body = Nodes,
    responses((status = 200, description = "The result.", body = Done)))]
async fn make_voters(
    State(backend): State<SharedBackend>,
    Json(Object(Nodes { nodes, force })): Json<Object<Nodes>>,
) -> JsonResult<Done> {
    change(&backend, Call::Promote { nodes, force }).await
}

/// Demote several voters to learners in one change.
#[utoipa::path(post, path = "/v1/learners", tag = "membership", request_body = Nodes,
    responses((status = 200, description = "The result.", body = Done)))]
async fn make_learners(
    State(backend): State<SharedBackend>,
    Json(Object(Nodes { nodes, force })): Json<Object<Nodes>>,
) -> JsonResult<Done> {
    change(&backend, Call::Demote { nodes, force }).await
}

/// Transfer leadership to another voter.
#[utoipa::path(post, path = "/v1/leader/transfer", tag = "operation", request_body = Option<Transfer>,
    responses((status = 200, description = "The result.", body = Done)))]
async fn transfer(
    State(backend): State<SharedBackend>,
    body: Option<Json<Option<Object<Transfer>>>>,
) -> JsonResult<Done> {
    let Transfer { to } = body_or_default(body);
    change(&backend, Call::Transfer { to }).await
}

/// Take a snapshot on one node or on all nodes.
#[utoipa::path(post, path = "/v1/snapshots", tag = "operation", request_body = Option<TakeSnapshot>,
    responses((status = 200, description = "The result.", body = Done)))]
async fn take_snapshot(
    State(backend): State<SharedBackend>,
    body: Option<Json<Option<Object<TakeSnapshot>>>>,
) -> JsonResult<Done> {
    let TakeSnapshot { node } = body_or_default(body);
    change(&backend, Call::Snapshot { node }).await
}

/// Get the status of continuous backup, with the restorable time ranges. It comes from the leader, or else from this
/// node's last contact with one.
#[utoipa::path(get, path = "/v1/archive", tag = "cluster",
    responses((status = 200, description = "The status.", body = ArchiveStatus)))]
async fn archive(local: Local) -> Json<ArchiveStatus> {
    match &local.archiver {
        Some(archiver) => Json(archiver.current_status().await),
        None => Json(ArchiveStatus::default()),
    }
}

/// Create a backup: a snapshot that includes every write acknowledged before the request. Any node serves
/// its file. If the snapshot does not fit on the volume, use `GET /v1/backups/stream`.
#[utoipa::path(post, path = "/v1/backups", tag = "operation",
    responses((status = 201, description = "The backup was created.", body = Backup,
    headers(("Location" = String, description = "The path of the backup file")))))]
async fn make_backup(local: Local) -> Result<Response, Problem> {
    let backup = local.node.backup().await?;
    let location = format!("{BACKUPS}/{}", backup.id);
    Ok((StatusCode::CREATED, [(LOCATION, location)], Json(backup)).into_response())
}

/// Create a backup and download it from memory. It needs no disk space on the node. The response has no length and
/// cannot be resumed, and the node aborts it if the client stalls.
#[utoipa::path(get, path = "/v1/backups/stream", tag = "operation",
    responses((status = 200, description = "The file.", body = Vec<u8>, content_type = "application/octet-stream")))]
async fn stream_backup(local: Local) -> Result<Response, Problem> {
    let chunks = stream::try_unfold(local.node.stream_backup().await?, |mut backup| async move {
        Ok::<_, io::Error>(backup.next_chunk().await?.map(|chunk| (chunk, backup)))
    });
    Ok(([(CONTENT_TYPE, "application/octet-stream")], Body::from_stream(chunks)).into_response())
}

/// Download a backup or a snapshot, for use with `quorate verify` and `quorate restore`. A node that does not have the
/// file relays it from another node.
#[utoipa::path(get, path = "/v1/backups/{id}", tag = "operation", params(("id" = String, Path), Offset),
    responses((status = 200, description = "The file, from the offset on.",
        body = Vec<u8>, content_type = "application/octet-stream")))]
async fn read_backup(
    local: Local,
    Path(id): Path<String>,
    Query(Offset { offset }): Query<Offset>,
) -> Result<Response, Problem> {
    check_int64("offset", offset)?;
    let file = local.node.find_snapshot(id).await?;
    let bytes = file.bytes().saturating_sub(offset);
    let chunks = stream::try_unfold((file, offset), |(file, offset)| async move {
        let chunk = file.read_at(offset).await.map_err(io::Error::other)?;
        let next = (file, offset + chunk.len() as u64);
        Ok::<_, io::Error>((!chunk.is_empty()).then_some((chunk, next)))
    });
    let headers =
        [(CONTENT_TYPE, "application/octet-stream".to_owned()), (CONTENT_LENGTH, bytes.to_string())];
    Ok((headers, Body::from_stream(chunks)).into_response())
}

/// Liveness check. Restart the process if it fails. Requires no token.
#[utoipa::path(get, path = "/livez", tag = "health", security(()),
    responses((status = 200, description = "The check passed.", body = String, content_type = "text/plain")))]
async fn livez(State(backend): State<SharedBackend>) -> Result<&'static str, Problem> {
    if backend.live() {
        Ok("ok\n")
    } else {
        Err(Problem::new(ProblemKind::Internal, "the node has failed; see its log for the cause"))
    }
}

/// Readiness check: whether this node can serve reads and writes now. Requires no token.
#[utoipa::path(get, path = "/readyz", tag = "health", security(()), responses(
    (status = 200, description = "The check passed.", body = String, content_type = "text/plain"),
    (status = 503, description = "The node is not ready.",
        body = Problem, content_type = "application/problem+json"),
))]
async fn readyz(State(backend): State<SharedBackend>) -> Result<&'static str, Problem> {
    backend.ready().map(|()| "ok\n").map_err(|why| Problem::new(ProblemKind::Unavailable, why.to_string()))
}

/// Get this node's metrics: in the OpenMetrics text format, or in Prometheus' classic text format if `Accept`
/// prefers `text/plain`.
#[utoipa::path(get, path = "/metrics", tag = "health",
    responses((status = 200, description = "The metrics.",
        content((String = "application/openmetrics-text"), (String = "text/plain")))))]
async fn metrics(local: Local, headers: HeaderMap) -> impl IntoResponse {
    let (content_type, text) = super::exposition::negotiate(&headers, crate::metrics::text(local.0));
    ([(CONTENT_TYPE, content_type), (VARY, "accept")], text)
}
