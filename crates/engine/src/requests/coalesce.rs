//! Coalescing of requests that are ready at the same time.
//!
//! A runtime thread serves ready connections one after another. If the first request started a batch or a read index at
//! once, the others would have to wait for the next one. So the first connection yields to them.

/// Runs `then` once all ready connections have been served, or when the caller is dropped.
pub(crate) async fn after_all_ready(then: impl FnOnce()) {
    let _guard = scopeguard::guard((), |()| then());
    // A task that yields resumes after the thread has polled for I/O, and after all tasks that this woke.
    tokio::task::yield_now().await;
}
