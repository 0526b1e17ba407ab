//! The route with which an operator accepts a loss of writes.

use axum::Json;
use quorate_engine::admin::Done;

use super::backend::Local;
use super::problem::{JsonResult, Problem, ProblemKind};

/// Let a majority of voters elect a leader although all of them are in doubt. Acknowledged writes that only an absent
/// voter has are lost. Acts on the node that receives the request, and works without a leader. Changes nothing unless
/// that node is in doubt and has no leader. Fails while the node is loading its data.
#[utoipa::path(post, path = "/v1/node/accept-loss", tag = "operation",
    responses((status = 200, description = "The result.", body = Done)))]
pub(super) async fn accept_loss(local: Local) -> JsonResult<Done> {
    if local.node.id().is_none() {
        let detail = "the node is still starting; repeat the request once it has loaded its data";
        return Err(Problem::new(ProblemKind::Unavailable, detail));
    }
    let changed = local.node.accept_loss();
    let message = if changed {
        "the loss is accepted; a majority of voters can now elect a leader"
    } else {
        "this node is not in doubt, or has a leader"
    };
    Ok(Json(Done { changed, message: message.to_owned(), nodes: Vec::new() }))
}
