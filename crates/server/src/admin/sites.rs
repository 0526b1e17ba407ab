//! The routes of a cluster in two sites: switchover, take-over and rejoining.

use axum::Json;
use quorate_engine::admin::Done;
use quorate_engine::take_over::{StrandedWrites, TakeOverPlan, TakeOverRequest, TakeOverStatus};
use utoipa_axum::routes;

use super::access::Level;
use super::backend::Local;
use super::problem::JsonResult;
use super::registry::Routes;
use super::routes::body_or_default;
use super::schema::{Nodes, Object};

pub(super) fn routes() -> Routes {
    Routes::new()
        .route(Level::Status, routes!(take_over_status, take_over, abort_take_over))
        .route(Level::Admin, routes!(stranded_writes))
        .route(Level::Admin, routes!(rejoin))
        .for_outages()
        .route(Level::Admin, routes!(switch_over))
}

/// Make exactly these members the voters, in one joint-consensus change. The other voters become learners. The new
/// voters must have caught up with the leader, and with `force` a majority of them must still be reachable.
#[utoipa::path(post, path = "/v1/cluster/switchover", tag = "membership", request_body = Nodes,
    responses((status = 200, description = "The result.", body = Done)))]
async fn switch_over(
    local: Local,
    Json(Object(Nodes { nodes, force })): Json<Object<Nodes>>,
) -> JsonResult<Done> {
    Ok(Json(local.node.switch_over(nodes, force).await?))
}

/// Get this node's part in take-overs. Works without a quorum.
#[utoipa::path(get, path = "/v1/cluster/take-over", tag = "cluster",
    responses((status = 200, description = "The status.", body = TakeOverStatus)))]
async fn take_over_status(local: Local) -> Json<TakeOverStatus> {
    Json(local.node.take_over_status())
}

/// Plan a take-over by the survivors of a cluster that has lost its quorum. With the id of that plan, start it: the
/// survivors restart, and form a new cluster from the newest copy. `GET` shows the progress.
#[utoipa::path(post, path = "/v1/cluster/take-over", tag = "membership", request_body = Option<TakeOverRequest>,
    responses((status = 200, description = "The plan.", body = TakeOverPlan)))]
async fn take_over(
    local: Local,
    body: Option<Json<Option<Object<TakeOverRequest>>>>,
) -> JsonResult<TakeOverPlan> {
    Ok(Json(local.node.take_over(body_or_default(body)).await?))
}

/// Abort the take-over for which this node is frozen, unless it is already committed.
#[utoipa::path(delete, path = "/v1/cluster/take-over", tag = "membership",
    responses((status = 200, description = "The result.", body = Done)))]
async fn abort_take_over(local: Local) -> JsonResult<Done> {
    Ok(Json(local.node.abort_take_over()?))
}

/// List the keys with writes that this fenced node has, and that never reached the cluster which took over.
#[utoipa::path(get, path = "/v1/node/stranded-writes", tag = "operation",
    responses((status = 200, description = "The keys.", body = StrandedWrites)))]
async fn stranded_writes(local: Local) -> JsonResult<StrandedWrites> {
    Ok(Json(local.node.stranded_writes()?))
}

/// Make this fenced node quarantine its data, and join the cluster that took over, as a learner.
#[utoipa::path(post, path = "/v1/node/rejoin", tag = "membership",
    responses((status = 200, description = "The result.", body = Done)))]
async fn rejoin(local: Local) -> JsonResult<Done> {
    Ok(Json(local.node.rejoin().await?))
}
