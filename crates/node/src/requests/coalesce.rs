//! What is ready at the same time goes out together.
//!
//! A thread of the runtime serves one ready connection after another. If the request of the first set off a batch or a
//! read barrier at once, those of the others would wait for the next one. So the first one lets them go before it.
//!
//! Called by: connection tasks, in the pipeline and at the read barriers.

/// Does `then` when all connections that are ready have been served, or when the caller is dropped before.
pub(crate) async fn after_all_ready(then: impl FnOnce()) {
    let _then = scopeguard::guard((), |()| then());
    // A task that yields goes on after the thread has looked for new events, and behind all that they woke.
    tokio::task::yield_now().await;
}
