//! The threads that serve connections.

use std::io;
use std::time::Duration;

use tokio::runtime::{Builder, Runtime};

/// How long to wait for the threads of a [`runtime`] that shuts down. Its remaining tasks may be blocked forever.
pub const RUNTIME_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

/// Stack size of each thread. Calls from scripts nest up to 200 deep, some with buffers. Untouched pages cost no
/// memory.
const STACK_BYTES: usize = 8 << 20;

/// Threads for files, name lookups and readers behind a long command, besides one script and one reader for each
/// connection thread. tokio starts a thread whenever the last has not had the CPU yet, by default up to 512.
const SPARE_THREADS_MAX: usize = 20;

/// Starts a runtime for connections, given the setting `threads`.
///
/// # Errors
/// The system is out of resources.
pub fn runtime(threads: u64) -> io::Result<Runtime> {
    let threads = connection_threads(threads);
    Builder::new_multi_thread()
        .worker_threads(threads)
        .max_blocking_threads(threads.saturating_mul(2).saturating_add(SPARE_THREADS_MAX))
        .thread_stack_size(STACK_BYTES)
        .enable_all()
        .build()
}

/// Returns the number of connection threads for the `threads` setting; 0 means automatic.
fn connection_threads(setting: u64) -> usize {
    match usize::try_from(setting) {
        // Leave one core to the consensus thread. More threads than cores only add context switches.
        Ok(0) | Err(_) => std::thread::available_parallelism().map_or(1, |cores| (cores.get() - 1).max(1)),
        Ok(threads) => threads,
    }
}
