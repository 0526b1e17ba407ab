//! The limit on read-only scripts that run beside the connection threads.
//!
//! A long script must not delay logins and health checks, so its thread first passes its other connections to a new one.
//! Invariant: no more scripts run in this way than the runtime has workers, and the others wait without a thread.

use std::fmt;
use std::sync::OnceLock;

use parking_lot::Mutex;
use quorate_commands::Interpreter;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, SemaphorePermit};

#[derive(Default)]
pub(crate) struct ScriptThreads {
    /// Created on first use, when the connections' runtime is known.
    permits: OnceLock<Semaphore>,
    /// At most one for each permit. The threads change, and each would otherwise keep a Lua state with its garbage.
    idle: Mutex<Vec<Interpreter>>,
}

/// The right to occupy a thread with scripts.
pub(crate) struct ScriptPermit<'a> {
    threads: &'a ScriptThreads,
    _permit: SemaphorePermit<'a>,
}

impl ScriptThreads {
    /// Waits for a permit, first come, first served.
    pub(crate) async fn acquire(&self) -> ScriptPermit<'_> {
        let workers = || Handle::try_current().map_or(1, |runtime| runtime.metrics().num_workers());
        let permit = self.permits.get_or_init(|| Semaphore::new(workers())).acquire().await;
        ScriptPermit { threads: self, _permit: permit.expect("the semaphore is never closed") }
    }
}

impl ScriptPermit<'_> {
    /// Runs `work` with the permit's Lua states.
    pub(crate) fn run<R>(&self, work: impl FnOnce() -> R) -> R {
        let mut interpreter = self.threads.idle.lock().pop().unwrap_or_else(Interpreter::for_reads);
        let result = interpreter.lend(work);
        self.threads.idle.lock().push(interpreter);
        result
    }
}

impl fmt::Debug for ScriptThreads {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ScriptThreads").field("permits", &self.permits).finish_non_exhaustive()
    }
}
