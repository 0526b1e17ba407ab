//! The dedicated Tokio runtime of Raft, so that clients cannot starve it.

use std::sync::Arc;

use tokio::runtime::{Handle, Runtime};

use crate::node::Error;

/// Raft's tasks form a chain. A second thread caused 25 % more context switches per write, 50 % more per read, and
/// lower throughput. Long commands are applied elsewhere ([`crate::apply::long_commands`]).
const RAFT_THREADS: usize = 1;
/// Each long command moves the tasks to another thread, and tokio starts one whenever the last has not had the CPU yet.
/// Its default of 512 would let their stacks and allocator caches grow past the memory limit of a small node. Snapshots,
/// transfers and the memory monitor need a few of these threads.
const BLOCKING_THREADS_MAX: usize = 16;

/// Shuts down without blocking, because it may be dropped on one of its own threads or in async code.
pub(crate) struct RaftRuntime(Option<Runtime>);

impl RaftRuntime {
    pub(crate) fn new() -> Result<RaftRuntime, Error> {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(RAFT_THREADS)
            .max_blocking_threads(BLOCKING_THREADS_MAX)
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
