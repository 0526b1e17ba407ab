//! Coalescing of requests that are ready at the same time.
//!
//! A runtime thread serves ready connections one after another. If the first request started a batch or a read index at
//! once, the others would have to wait for the next one. So the first connection yields to them.

use std::mem::DropGuard;

tokio::task_local! {
    static SKIPPING: ();
}

/// Runs an in-process call without that yield. Its application may stop polling it, or block the thread, and the
/// requests of all other clients would wait for that.
pub(crate) fn skipping<F: Future>(call: F) -> impl Future<Output = F::Output> {
    SKIPPING.scope((), call)
}

/// Returns whether the caller runs within [`skipping`].
pub(crate) fn is_skipping() -> bool {
    SKIPPING.try_with(|()| ()).is_ok()
}

/// Runs `then` once all ready connections have been served, or when the caller is dropped.
pub(crate) async fn after_all_ready(then: impl FnOnce()) {
    if is_skipping() {
        return then();
    }
    let _guard = DropGuard::new((), |()| then());
    // A task that yields resumes after the thread has polled for I/O, and after all tasks that this woke.
    tokio::task::yield_now().await;
}
