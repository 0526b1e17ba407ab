//! The node's side of in-memory connections. For sockets, the server's listener has these duties.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio_util::task::TaskTracker;

use super::Node;
use crate::session::{Backend, Session};

const TICK_INTERVAL: Duration = Duration::from_millis(100);

impl Node {
    /// Opens the session of an in-memory connection. It has all permissions until it logs in as a user.
    pub fn stream_session(&self) -> Session<Node> {
        Session::of_stream(Arc::new(self.clone()))
    }

    /// Samples rates and enforces the limits on client memory, on a node without a Redis port. Never returns.
    pub async fn monitor_streams(&self) {
        loop {
            tokio::time::sleep(TICK_INTERVAL).await;
            self.refresh_context();
            self.context().tick(Instant::now());
        }
    }

    /// Lets draining connections finish their requests, as [`Backend::finish_connections`] does.
    pub async fn finish_streams(&self, streams: &TaskTracker) {
        streams.close();
        if !streams.is_empty() {
            self.finish_connections(streams, self.inner.common.config.drain_max).await;
        }
    }
}
