//! Sessions. Every request reads one, which a lease read does on the calling thread.

use std::time::Duration;

use axum::Json;
use axum::extract::{FromRequestParts, State};
use axum::http::{StatusCode, header::AUTHORIZATION, request::Parts};
use axum::response::{IntoResponse, Response};
use quorate::Node;
use serde::Deserialize;

use crate::error::Unavailable;

pub const SESSION_TTL: Duration = Duration::from_secs(24 * 60 * 60);

#[derive(Deserialize)]
pub struct Login {
    pub user: String,
}

/// Returns a token, which is valid on every instance at once. A real service would check a password first.
pub async fn create(State(node): State<Node>, Json(login): Json<Login>) -> Result<String, Unavailable> {
    let token = format!("{:016x}{:016x}", getrandom::u64()?, getrandom::u64()?);
    let () = node
        .client()
        .call(("SET", format!("session:{token}"), login.user, "EX", SESSION_TTL.as_secs()))
        .await?;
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
        let user = node.client().call::<Option<String>>(("GET", format!("session:{token}"))).await;
        let user = user.map_err(|error| Unavailable::from(error).into_response())?;
        user.map(User).ok_or_else(|| StatusCode::UNAUTHORIZED.into_response())
    }
}
