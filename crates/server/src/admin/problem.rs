//! Error responses as `application/problem+json` (RFC 9457).
//!
//! Handlers return a [`Problem`]. The outermost layer, [`ensure`], converts axum's own errors (no route, wrong method,
//! unreadable or oversized body).
//!
//! Invariant: every response with a status of 400 or above has this content type.

use axum::Json;
use axum::body::{Body, to_bytes};
use axum::http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use quorate_engine::admin::{Refusal, RefusalKind};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The content type of every error.
pub const PROBLEM_JSON: &str = "application/problem+json";
/// Maximum length of an axum error text that is used as the detail.
const DETAIL_BYTES_MAX: usize = 4096;

/// What most handlers return.
pub(super) type JsonResult<T> = Result<Json<T>, Problem>;

/// An error response (RFC 9457), with a machine-readable `kind` and a human-readable `detail`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Problem {
    /// `urn:quorate:problem:` followed by the kind.
    #[serde(rename = "type")]
    pub type_uri: String,
    /// A short summary, the same for every problem of this kind.
    pub title: String,
    /// The HTTP status code.
    pub status: u16,
    /// A human-readable explanation of this occurrence.
    pub detail: String,
    /// The error category. Clients should branch on this field, not on the text.
    pub kind: ProblemKind,
}

/// The category of an error: a rejected cluster operation or an HTTP-level failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ProblemKind {
    /// The request is invalid.
    Invalid,
    /// The node or resource does not exist.
    NotFound,
    /// The change would put the quorum at risk. `force` overrides this check.
    Unsafe,
    /// Another change is in progress, or a node has not caught up. Retry later.
    Busy,
    /// There is no leader or no quorum, or the node is not ready.
    Unavailable,
    /// The request timed out. Check the cluster status to see whether it took effect.
    Timeout,
    /// An internal error on the node.
    Internal,
    /// The credentials are missing or invalid.
    Unauthorized,
    /// The credentials do not allow this request, or it is a cross-site request from a browser.
    Forbidden,
    /// The resource does not support this method. The `Allow` header lists the supported ones.
    MethodNotAllowed,
    /// The request body exceeds the size limit.
    TooLarge,
    /// The content type of the request body is not JSON.
    UnsupportedMediaType,
    /// A kind added in a later version.
    #[serde(other)]
    Other,
}

impl ProblemKind {
    fn status_and_title(self) -> (StatusCode, &'static str) {
        match self {
            Self::Invalid => (StatusCode::BAD_REQUEST, "Invalid request"),
            Self::NotFound => (StatusCode::NOT_FOUND, "Not found"),
            Self::Unsafe => (StatusCode::CONFLICT, "Rejected: the change would put the cluster at risk"),
            Self::Busy => (StatusCode::CONFLICT, "Busy; retry later"),
            Self::Unavailable => (StatusCode::SERVICE_UNAVAILABLE, "Cluster or node unavailable"),
            Self::Timeout => (StatusCode::GATEWAY_TIMEOUT, "Request timed out"),
            Self::Internal | Self::Other => (StatusCode::INTERNAL_SERVER_ERROR, "Internal error"),
            Self::Unauthorized => (StatusCode::UNAUTHORIZED, "Valid credentials are required"),
            Self::Forbidden => (StatusCode::FORBIDDEN, "Access denied"),
            Self::MethodNotAllowed => (StatusCode::METHOD_NOT_ALLOWED, "Method not allowed"),
            Self::TooLarge => (StatusCode::PAYLOAD_TOO_LARGE, "Request body too large"),
            Self::UnsupportedMediaType => {
                (StatusCode::UNSUPPORTED_MEDIA_TYPE, "Content-Type must be application/json")
            }
        }
    }

    fn of_status(status: StatusCode) -> Self {
        match status.as_u16() {
            401 => Self::Unauthorized,
            403 => Self::Forbidden,
            404 => Self::NotFound,
            405 => Self::MethodNotAllowed,
            408 | 504 => Self::Timeout,
            409 => Self::Busy,
            413 => Self::TooLarge,
            415 => Self::UnsupportedMediaType,
            503 => Self::Unavailable,
            400..=499 => Self::Invalid,
            _ => Self::Internal,
        }
    }
}

impl From<RefusalKind> for ProblemKind {
    fn from(kind: RefusalKind) -> Self {
        match kind {
            RefusalKind::Invalid => Self::Invalid,
            RefusalKind::NotFound => Self::NotFound,
            RefusalKind::Unsafe => Self::Unsafe,
            RefusalKind::Busy => Self::Busy,
            RefusalKind::Unavailable => Self::Unavailable,
            RefusalKind::Timeout => Self::Timeout,
            RefusalKind::Internal => Self::Internal,
        }
    }
}

impl Problem {
    /// A problem of a kind, with the kind's status.
    pub fn new(kind: ProblemKind, detail: impl Into<String>) -> Self {
        let (status, title) = kind.status_and_title();
        let type_uri =
            format!("urn:quorate:problem:{}", serde_json::json!(kind).as_str().unwrap_or_default());
        Self { type_uri, title: title.to_owned(), status: status.as_u16(), detail: detail.into(), kind }
    }
}

impl From<Refusal> for Problem {
    fn from(refusal: Refusal) -> Self {
        Self::new(refusal.kind.into(), refusal.detail)
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let status = StatusCode::from_u16(self.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let body = serde_json::to_vec(&self).expect("strings and numbers are always JSON");
        (status, [(CONTENT_TYPE, PROBLEM_JSON)], body).into_response()
    }
}

/// Converts any other error response to a [`Problem`], keeping its status and headers such as `Allow`.
pub(super) async fn ensure(response: Response) -> Response {
    let status = response.status();
    let is_problem = response.headers().get(CONTENT_TYPE).is_some_and(|t| t == PROBLEM_JSON);
    if !(status.is_client_error() || status.is_server_error()) || is_problem {
        return response;
    }
    let (mut parts, body) = response.into_parts();
    let text = to_bytes(body, DETAIL_BYTES_MAX).await.unwrap_or_default();
    let kind = ProblemKind::of_status(status);
    let mut problem = Problem::new(kind, String::from_utf8_lossy(&text));
    problem.status = status.as_u16();
    if problem.detail.is_empty() {
        problem.detail = match kind {
            ProblemKind::NotFound => "no such path; see /openapi.json for the available paths".into(),
            _ => status.canonical_reason().unwrap_or("no further detail").to_owned(),
        };
    }
    parts.headers.remove(CONTENT_LENGTH);
    parts.headers.insert(CONTENT_TYPE, HeaderValue::from_static(PROBLEM_JSON));
    Response::from_parts(parts, Body::from(serde_json::to_vec(&problem).expect("always JSON")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_problem_has_the_five_members() {
        let problem = Problem::from(Refusal { kind: RefusalKind::Unsafe, detail: "4 voters".into() });
        let json = serde_json::to_value(&problem).expect("JSON");
        assert_eq!(
            json,
            serde_json::json!({
                "type": "urn:quorate:problem:unsafe",
                "title": "Rejected: the change would put the cluster at risk",
                "status": 409,
                "detail": "4 voters",
                "kind": "unsafe",
            })
        );
    }

    #[test]
    fn a_kind_of_a_later_version_is_read() {
        let later: ProblemKind = serde_json::from_str("\"teapot\"").expect("unknown kinds are read");
        assert_eq!(later, ProblemKind::Other);
    }
}
