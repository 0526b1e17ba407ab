//! The runtime that consensus has for itself, so that no client can keep it waiting.
//!
//! Called by: the node's start.

use std::sync::Arc;

use tokio::runtime::{Handle, Runtime};

use crate::node::Error;

/// Threads of the runtime that consensus has for itself. Its tasks hand everything on to one another: with a second
/// thread there were a quarter more context switches for each write, half as many again for each read, and less
/// throughput. What may take long is applied where it keeps none of them waiting ([`crate::requests::long_commands`]).
const RAFT_THREADS: usize = 1;

/// Ends without being waited for: what drops it may be one of its own threads, or one that must not block.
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
