//! The dedicated Tokio runtime of Raft, so that clients cannot starve it.

use std::sync::Arc;

use tokio::runtime::{Handle, Runtime};

use crate::node::Error;

/// Raft's tasks form a chain. A second thread caused 25 % more context switches per write, 50 % more per read, and
/// lower throughput. Long commands are applied elsewhere ([`crate::apply::long_commands`]).
const RAFT_THREADS: usize = 1;

/// Shuts down without blocking, because it may be dropped on one of its own threads or in async code.
pub(crate) struct RaftRuntime(Option<Runtime>);

impl RaftRuntime {
    pub(crate) fn new() -> Result<RaftRuntime, Error> {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(RAFT_THREADS)
            .thread_name("quorate-raft")
            .enable_all()
            .build()
            .map_err(|source| Error::System {
                what: "cannot start the Raft threads",
                source: Arc::new(source),
            })?;
        Ok(RaftRuntime(Some(runtime)))
    }

    pub(crate) fn handle(&self) -> Handle {
        self.0.as_ref().expect("the runtime is taken only on drop").handle().clone()
    }
}

impl Drop for RaftRuntime {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}
