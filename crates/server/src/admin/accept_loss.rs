//! The route with which an operator accepts a loss of writes.

use axum::Json;
use axum::extract::State;
use quorate_engine::admin::Done;

use super::SharedBackend;
use super::problem::Problem;
use super::schema::doc;

/// Let a majority of voters elect a leader although all of them are in doubt. Acknowledged writes that only an absent
/// voter has are lost. Acts on the node that receives the request, and works without a leader. Changes nothing unless
/// that node is in doubt and has no leader. Fails while the node is loading its data.
#[utoipa::path(post, path = "/v1/node/accept-loss", tag = "operation",
    responses((status = 200, description = "The result.", body = doc::Done)))]
pub(super) async fn accept_loss(State(backend): State<SharedBackend>) -> Result<Json<Done>, Problem> {
    let changed = backend.accept_loss()?;
    let message = if changed {
        "the loss is accepted; a majority of voters can now elect a leader"
    } else {
        "this node is not in doubt, or has a leader"
    };
    Ok(Json(Done { changed, message: message.to_owned(), nodes: Vec::new() }))
}
