//! The routes of the cluster settings.

use std::collections::BTreeMap;

use axum::Json;
use quorate_commands::settings::{Scope, Setting};
use quorate_engine::admin::{Done, Refusal, RefusalKind};
use quorate_engine::{ExecuteError, Node};
use quorate_resp::Value;
use serde::Deserialize;
use utoipa::ToSchema;

use super::backend::Local;
use super::problem::{JsonResult, Problem, ProblemKind};

/// The route whose body may hold secrets.
pub(super) const PATH: &str = "/v1/settings";

/// Settings whose values are secrets.
pub(crate) const SECRETS: [&str; 3] = ["requirepass", "masterauth", "tls-key-file-pass"];
const MASK: &str = "(hidden)";

/// Returns whether `name` is a cluster setting, which `CONFIG SET` changes on all nodes.
#[must_use]
pub fn is_cluster_setting(name: &str) -> bool {
    let is_named =
        |row: &Setting| row.scope == Scope::Cluster && (row.name == name || row.alias == Some(name));
    quorate_commands::settings::settings().iter().any(is_named)
}

/// A setting's new value. Numbers and booleans are converted to strings.
#[derive(Debug, Clone, Deserialize, ToSchema)]
#[serde(untagged)]
pub(super) enum SettingValue {
    /// A string in the format that `CONFIG SET` accepts.
    Text(String),
    /// A number.
    Number(i64),
    /// A boolean, converted to `yes` or `no`.
    Flag(bool),
}

impl SettingValue {
    fn into_text(self) -> String {
        match self {
            Self::Text(text) => text,
            Self::Number(number) => number.to_string(),
            Self::Flag(flag) => if flag { "yes" } else { "no" }.to_owned(),
        }
    }
}

/// New values of replicated settings by name.
type SettingChanges = BTreeMap<String, SettingValue>;

/// Get the cluster settings by name. Secrets are masked.
#[utoipa::path(get, path = "/v1/settings", tag = "settings",
    responses((status = 200, description = "The settings.", body = BTreeMap<String, String>)))]
pub(super) async fn settings(local: Local) -> JsonResult<BTreeMap<String, String>> {
    let unavailable = |detail: String| Problem::new(ProblemKind::Unavailable, detail);
    let reply = local.node.execute(&["CONFIG", "GET", "*"]).await;
    let Value::Map(pairs) = reply.map_err(|error| unavailable(error.to_string()))? else {
        return Err(unavailable("cannot read the settings: unexpected reply to CONFIG GET".into()));
    };
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let shown = |(name, value): &(Value, Value)| {
        let (name, value) = (text(name), text(value));
        let secret = SECRETS.contains(&name.as_str()) && !value.is_empty();
        (name, if secret { MASK.to_owned() } else { value })
    };
    Ok(Json(pairs.iter().map(shown).collect()))
}

/// Change cluster settings atomically.
#[utoipa::path(patch, path = "/v1/settings", tag = "settings", request_body = SettingChanges,
    responses((status = 200, description = "The result.", body = Done)))]
pub(super) async fn set_settings(local: Local, Json(changes): Json<SettingChanges>) -> JsonResult<Done> {
    if changes.is_empty() {
        return Ok(Json(Done {
            changed: false,
            message: "no settings were given".into(),
            nodes: Vec::new(),
        }));
    }
    let mut args = vec!["CONFIG".to_owned(), "SET".to_owned()];
    let names = changes.keys().cloned().collect::<Vec<_>>().join(", ");
    args.extend(changes.into_iter().flat_map(|(name, value)| [name, value.into_text()]));
    let if_unknown = "read the settings to check whether the change was applied";
    Ok(Json(run_change(&local.node, &args, format!("set: {names}"), if_unknown).await?))
}

/// Runs a Redis command that changes the cluster's configuration. `if_unknown` is the advice after a lost reply.
pub(super) async fn run_change(
    node: &Node,
    args: &[String],
    message: String,
    if_unknown: &str,
) -> Result<Done, Refusal> {
    let (kind, detail) = match node.execute(args).await {
        Ok(_) => return Ok(Done { changed: true, message, nodes: Vec::new() }),
        Err(ExecuteError::Reply(text)) if text.starts_with("ERR ") => (RefusalKind::Invalid, text),
        Err(ExecuteError::Unknown) => (RefusalKind::Timeout, format!("the outcome is unknown; {if_unknown}")),
        Err(error) => (RefusalKind::Unavailable, error.to_string()),
    };
    Err(Refusal { kind, detail })
}

#[cfg(test)]
mod tests {
    use quorate_commands::settings::SettingId;
    use quorate_settings::{Choice, ENABLE_DEBUG_COMMAND, PROTECTED_MODE, TLS_AUTH_CLIENTS};

    /// `CONFIG GET` has its own table of defaults.
    #[test]
    fn config_get_defaults_match_the_node_defaults() {
        for (setting, default) in [
            (TLS_AUTH_CLIENTS.name, TLS_AUTH_CLIENTS.default.name()),
            (ENABLE_DEBUG_COMMAND.name, ENABLE_DEBUG_COMMAND.default.name()),
            (PROTECTED_MODE.name, PROTECTED_MODE.default.name()),
        ] {
            assert_eq!(SettingId::of(setting).row().default, default, "{setting}");
        }
    }
}
