//! Separates the time in which a session command waits from its execution time.

use std::future::poll_fn;
use std::time::{Duration, Instant};

/// Runs a future, and adds the time for which it was suspended to `waited`.
pub(super) async fn timing_waits<F: Future + Unpin>(mut future: F, waited: &mut Duration) -> F::Output {
    let mut suspended: Option<Instant> = None;
    poll_fn(|context| {
        *waited += suspended.map_or(Duration::ZERO, |since| since.elapsed());
        let poll = std::pin::Pin::new(&mut future).poll(context);
        suspended = poll.is_pending().then(Instant::now);
        poll
    })
    .await
}
