//! The audit trail of the admin API: one log line for each request that needs admin rights, also if it is rejected.
//!
//! The fields match those that the node logs for RESP commands. They are logged as strings, which both log formats
//! quote and escape.
//!
//! Invariant: the line is written even if the client disconnects, because the change continues without it.

use std::sync::Arc;

use axum::extract::{MatchedPath, Request};
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::Response;
use parking_lot::Mutex;
use quorate_commands::settings::is_secret;
use serde_json::Value;

use super::access::Level;
use super::registry::required_level;
use super::settings::is_cluster_setting;

/// Longer request text is truncated.
const TEXT_BYTES_MAX: usize = 2048;

/// A request extension through which the inner layers complete the line.
#[derive(Clone)]
pub(super) struct Audit(Arc<Mutex<Entry>>);

struct Entry {
    auth: &'static str,
    user: String,
    /// The query and the body, without secrets.
    arguments: String,
}

impl Audit {
    /// Records how the caller authenticated, and as which user.
    pub(super) fn identify(&self, auth: &'static str, user: &str) {
        let mut entry = self.0.lock();
        (entry.auth, entry.user) = (auth, user.to_owned());
    }

    /// Records the arguments of an authorized request.
    pub(super) fn describe(&self, route: &str, query: Option<&str>, body: Option<Value>) {
        let query = query.map(|query| format!("?{query}")).unwrap_or_default();
        let has_secrets = [super::settings::PATH, super::default_user::PATH].contains(&route);
        let body = body.map(|body| if has_secrets { redact(body) } else { body });
        self.0.lock().arguments = query + &body.map(|body| format!(" {body}")).unwrap_or_default();
    }
}

/// Keeps only the values of settings that are known not to be secrets.
fn redact(settings: Value) -> Value {
    let Value::Object(mut settings) = settings else { return Value::Null };
    for (name, value) in &mut settings {
        if !is_cluster_setting(&name.to_ascii_lowercase()) || is_secret(name.as_bytes()) {
            *value = "(redacted)".into();
        }
    }
    Value::Object(settings)
}

/// Writes the line when dropped.
struct Line {
    audit: Audit,
    client: String,
    action: String,
    status: Option<StatusCode>,
}

impl Drop for Line {
    fn drop(&mut self) {
        let entry = self.audit.0.lock();
        // The arguments of an invalid request may hold anything, such as a misplaced password.
        let (result, arguments) = match self.status.map(|status| status.as_u16()) {
            None | Some(504) => ("unknown", entry.arguments.as_str()),
            Some(200..300) => ("ok", entry.arguments.as_str()),
            Some(401 | 403) => ("denied", ""),
            Some(_) => ("failed", ""),
        };
        let mut action = format!("{}{arguments}", self.action);
        action.truncate(action.floor_char_boundary(TEXT_BYTES_MAX));
        tracing::info!(
            target: "audit",
            port = "admin",
            client = self.client.as_str(),
            auth = entry.auth,
            user = entry.user.as_str(),
            action = action.as_str(),
            result,
            status = self.status.map(|status| status.as_u16()),
            "administrative action"
        );
    }
}

/// The layer that writes the audit line.
pub(super) async fn record(mut request: Request, next: Next) -> Response {
    let route = request.extensions().get::<MatchedPath>();
    if route.is_none_or(|route| required_level(request.method(), route.as_str(), false) < Level::Admin) {
        return next.run(request).await;
    }
    let audit =
        Audit(Arc::new(Mutex::new(Entry { auth: "none", user: String::new(), arguments: String::new() })));
    let connection = request.extensions().get::<quorate_service::LocalConnection>();
    let mut line = Line {
        audit: audit.clone(),
        client: connection.map(|connection| connection.remote.to_string()).unwrap_or_default(),
        action: format!("{} {}", request.method(), request.uri().path()),
        status: None,
    };
    request.extensions_mut().insert(audit);
    let response = next.run(request).await;
    line.status = Some(response.status());
    drop(line);
    response
}
