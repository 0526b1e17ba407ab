//! Restarts background services that panic.
//!
//! A panic that an entry, the cluster's facts or a reply of the store causes would repeat on each new leader. If it
//! stopped the node, as the end of a critical task does, it would stop the whole cluster. So a service that no client
//! depends on is restarted instead.

use std::panic::AssertUnwindSafe;
use std::time::Duration;

use futures_util::FutureExt;
use tokio::time::{Instant, sleep};

const RESTART_BACKOFF_MIN: Duration = Duration::from_secs(1);
/// A service that has run for this long starts again with the shortest backoff.
const RESTART_BACKOFF_MAX: Duration = Duration::from_secs(30);

/// Runs the future that `start` returns. After each panic, calls `on_panic`, backs off, and starts a new one. State that
/// outlives the future must be usable after a panic at any point.
pub async fn restart_on_panic<F: Future>(
    service: &'static str,
    start: impl Fn() -> F,
    on_panic: impl Fn(),
) -> F::Output {
    let mut backoff = RESTART_BACKOFF_MIN;
    loop {
        let started = Instant::now();
        // The panic hook logs the message.
        if let Ok(output) = AssertUnwindSafe(start()).catch_unwind().await {
            return output;
        }
        if started.elapsed() >= RESTART_BACKOFF_MAX {
            backoff = RESTART_BACKOFF_MIN;
        }
        tracing::error!(service, ?backoff, "a background service panicked; restarting it");
        on_panic();
        sleep(backoff).await;
        backoff = (2 * backoff).min(RESTART_BACKOFF_MAX);
    }
}

#[cfg(test)]
mod tests {
    use std::cell::{Cell, RefCell};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_backoff_doubles_up_to_its_limit_and_a_long_run_resets_it() {
        let (began, starts, panics) = (Instant::now(), RefCell::new(Vec::new()), Cell::new(0));
        let service = || async {
            starts.borrow_mut().push(began.elapsed().as_secs());
            if panics.get() == 7 {
                sleep(Duration::from_secs(100)).await;
            }
            assert_eq!(panics.get(), 8, "a bug for the test");
        };
        restart_on_panic("test", service, || panics.set(panics.get() + 1)).await;
        assert_eq!(starts.into_inner(), [0, 1, 3, 7, 15, 31, 61, 91, 192]);
    }
}
