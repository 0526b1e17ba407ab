//! The route with which an administrator who is locked out of the client port gets back in.
//!
//! Users are replicated and persistent, so a restart does not undo `ACL SETUSER default off`, as it does in Redis.

use axum::Json;
use quorate_commands::PasswordHash;
use quorate_engine::admin::Done;
use serde::Deserialize;
use utoipa::ToSchema;

use super::backend::Local;
use super::problem::{JsonResult, Problem, ProblemKind};
use super::schema::Object;
use super::settings::run_change;

pub(super) const PATH: &str = "/v1/users/default/reset";

/// The new login of the user `default`.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct DefaultUserReset {
    /// The password that replaces all of its passwords.
    #[schema(min_length = 1)]
    new_password: String,
}

/// Enable the Redis user `default` with all permissions and one password. Other users do not change.
#[utoipa::path(post, path = "/v1/users/default/reset", tag = "operation", request_body = DefaultUserReset,
    responses((status = 200, description = "The result.", body = Done)))]
pub(super) async fn reset_default_user(
    local: Local,
    Json(Object(DefaultUserReset { new_password })): Json<Object<DefaultUserReset>>,
) -> JsonResult<Done> {
    if new_password.is_empty() {
        return Err(Problem::new(
            ProblemKind::Invalid,
            "invalid new_password: expected at least one character",
        ));
    }
    let hash = format!("#{}", PasswordHash::of(new_password.as_bytes()).to_hex());
    let args = ["ACL", "SETUSER", "default", "reset", "on", &hash, "~*", "&*", "+@all"].map(str::to_owned);
    let message = "the user default is enabled, with all permissions and the new password".to_owned();
    Ok(Json(run_change(&local.node, &args, message, "repeat the request").await?))
}
