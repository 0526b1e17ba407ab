//! Sessions. Every request reads one, so they use the node's own client: its lease reads run on the calling thread.

use std::time::Duration;

use axum::Json;
use axum::extract::{FromRequestParts, State};
use axum::http::{StatusCode, header::AUTHORIZATION, request::Parts};
use axum::response::{IntoResponse, Response};
use quorate::Node;
use serde::Deserialize;

use crate::store::Unavailable;

const SESSION_TTL: Duration = Duration::from_secs(24 * 60 * 60);

#[derive(Deserialize)]
pub struct Login {
    user: String,
}

/// Returns a token, which is valid on every instance at once. A real service would check a password first.
pub async fn create(State(node): State<Node>, Json(login): Json<Login>) -> Result<String, Unavailable> {
    let token = format!("{:016x}{:016x}", getrandom::u64()?, getrandom::u64()?);
    node.client().set_for(format!("session:{token}"), login.user, SESSION_TTL).await?;
    Ok(token)
}

/// Returns the name of the session's user.
pub async fn show(User(user): User) -> String {
    user
}

/// The user whose token is in the header `Authorization: Bearer TOKEN`.
pub struct User(pub String);

impl FromRequestParts<Node> for User {
    type Rejection = Response;

    async fn from_request_parts(request: &mut Parts, node: &Node) -> Result<User, Response> {
        let header = request.headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok());
        let Some(token) = header.and_then(|value| value.strip_prefix("Bearer ")) else {
            return Err(StatusCode::UNAUTHORIZED.into_response());
        };
        match node.client().get(format!("session:{token}")).await {
            Ok(Some(user)) => Ok(User(String::from_utf8_lossy(&user).into_owned())),
            Ok(None) => Err(StatusCode::UNAUTHORIZED.into_response()),
            Err(error) => Err(Unavailable::from(error).into_response()),
        }
    }
}
