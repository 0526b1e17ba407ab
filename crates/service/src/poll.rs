//! The loop that follows a node's files: certificates, secrets, declared files and `voters-file`.
//!
//! It polls by path, so it also notices a swapped symlink, which is how Kubernetes updates a mounted file. Each kind of
//! file runs the loop for itself, so that a hung file system delays only the kinds that are stored on it.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::Blocking;

/// Calls `check` after each `interval`, and at once when `requested` is notified, until it breaks or the future is
/// dropped. Its argument is whether the check was requested.
///
/// Checks may block, and run one at a time. A panic ends only that check: all nodes get the same files, so a
/// file must not be able to stop a node.
pub async fn poll_files(
    blocking: Blocking,
    interval: Duration,
    requested: Option<Arc<Notify>>,
    check: impl FnMut(bool) -> ControlFlow<()> + Send + 'static,
) {
    let (check, requested) = (Arc::new(Mutex::new(check)), requested.unwrap_or_default());
    loop {
        let is_requested = tokio::time::timeout(interval, requested.notified()).await.is_ok();
        let check = Arc::clone(&check);
        match blocking.catch(move || (*check.lock())(is_requested)).await {
            Ok(ControlFlow::Break(())) => return,
            Ok(ControlFlow::Continue(())) => {}
            Err(_) => tracing::error!("reloading a file panicked; the previous contents stay in use"),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn checks_follow_requests_and_the_interval_and_outlast_a_panic() {
        let (began, requested, (seen, checks)) = (Instant::now(), Arc::new(Notify::new()), mpsc::channel());
        requested.notify_one();
        let mut count = 0;
        let check = move |is_requested| {
            count += 1;
            seen.send((began.elapsed().as_secs(), is_requested)).unwrap();
            assert_ne!(count, 2, "a bug for the test");
            if count == 3 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        };
        poll_files(Blocking::Threads, Duration::from_secs(10), Some(requested), check).await;
        assert_eq!(Vec::from_iter(checks.try_iter()), [(0, true), (10, false), (20, false)]);
    }

    #[tokio::test]
    async fn a_hung_check_does_not_block_the_runtime() {
        let (release, released) = mpsc::channel();
        let has_started = Arc::new(Notify::new());
        let started = Arc::clone(&has_started);
        let check = move |_| {
            started.notify_one();
            let _ = released.recv_timeout(Duration::from_secs(30));
            ControlFlow::Break(())
        };
        let unblock = async {
            has_started.notified().await;
            release.send(()).expect("the check is still waiting");
        };
        tokio::join!(poll_files(Blocking::Threads, Duration::ZERO, None, check), unblock);
    }
}
