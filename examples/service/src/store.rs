//! redis-rs on the embedded node.

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use quorate::Node;
use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, RedisConnectionInfo, RedisResult};

/// Opens an in-memory connection.
///
/// The node closes a connection when the outcome of a write is unknown. Each request opens its own, so none has to
/// reconnect.
pub async fn connect(node: &Node) -> RedisResult<MultiplexedConnection> {
    let info = RedisConnectionInfo::default().set_skip_set_lib_name();
    // redis-rs' default timeout is shorter than a failover. The node limits the wait for a leader to `hold-max`.
    let config = AsyncConnectionConfig::new().set_response_timeout(None);
    let (connection, driver) = MultiplexedConnection::new_with_config(&info, node.connect(), config).await?;
    tokio::spawn(driver);
    Ok(connection)
}

/// A request has failed, and may or may not have taken effect. Its client can try another instance.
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
