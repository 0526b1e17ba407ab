//! The thread of the admin port, the probe port and the status reports.
//!
//! A long read occupies its connection thread, which may be the only one. The node is alive meanwhile, and must report
//! that to its supervisor.

use std::io;

use tokio::runtime::{Builder, EnterGuard, Runtime};

/// Each of the console's requests can need a thread for some milliseconds. Further ones wait for their turn.
const BLOCKING_THREADS_MAX: usize = 16;

/// Shuts down without blocking, because it is dropped in async code.
pub(crate) struct ControlRuntime(Option<Runtime>);

impl ControlRuntime {
    pub(crate) fn start() -> io::Result<ControlRuntime> {
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .max_blocking_threads(BLOCKING_THREADS_MAX)
            .thread_name("quorate-admin")
            .enable_all()
            .build();
        Ok(ControlRuntime(Some(runtime?)))
    }

    /// Until the guard is dropped, new tasks and sockets belong to this runtime.
    pub(crate) fn enter(&self) -> EnterGuard<'_> {
        self.0.as_ref().expect("the runtime is taken only on drop").enter()
    }
}

impl Drop for ControlRuntime {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}
