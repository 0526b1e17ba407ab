//! The response to a failed request.

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};

/// A request has failed, and may or may not have taken effect. Its client can try another instance.
#[derive(Debug)]
pub struct Unavailable(String);

impl<E: std::error::Error> From<E> for Unavailable {
    fn from(error: E) -> Unavailable {
        Unavailable(error.to_string())
    }
}

impl IntoResponse for Unavailable {
    fn into_response(self) -> Response {
        (StatusCode::SERVICE_UNAVAILABLE, self.0).into_response()
    }
}
