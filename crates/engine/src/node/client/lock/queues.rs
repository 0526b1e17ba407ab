//! The queues of a node's clients that wait for locks. Only the first of each contends, so a release costs the cluster one
//! attempt per node, however many wait.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::claim::{Attempt, Claim};
use crate::node::client::{ClientError, Subscription};

/// tokio's mutex is fair.
type Queue = tokio::sync::Mutex<Head>;

/// What the first waiter passes on to the next.
#[derive(Default)]
struct Head {
    /// The subscription to the lock's releases, once somebody has had to wait.
    releases: Option<Subscription>,
    /// When the last failed attempt began, and its error.
    failure: Option<(Instant, ClientError)>,
}

/// The queues that have a waiter, by the lock's channel.
#[derive(Default)]
pub(crate) struct LockQueues(Mutex<HashMap<Vec<u8>, Weak<Queue>>>);

impl LockQueues {
    fn join(&self, channel: &[u8]) -> Arc<Queue> {
        let mut queues = self.0.lock();
        let entry = queues.entry(channel.to_vec()).or_default();
        let queue = entry.upgrade().unwrap_or_default();
        *entry = Arc::downgrade(&queue);
        queue
    }

    fn leave(&self, channel: &[u8], queue: Arc<Queue>) {
        drop(queue);
        let mut queues = self.0.lock();
        if queues.get(channel).is_some_and(|queue| queue.strong_count() == 0) {
            queues.remove(channel);
        }
    }
}

/// Waits until the lock is acquired. A cancellation interrupts only the waits, and never an attempt.
pub(super) async fn contend(claim: &Claim, cancelled: &CancellationToken) -> Result<Attempt, ClientError> {
    let (given_up, joined) = (Ok(Attempt::Held { remaining: Duration::ZERO }), Instant::now());
    let (queues, channel) = (&claim.node().inner.lock_queues, claim.release_channel());
    let queue = scopeguard::guard(queues.join(&channel), |queue| queues.leave(&channel, queue));
    let Some(mut head) = cancelled.run_until_cancelled(queue.lock()).await else { return given_up };
    let Head { releases, failure } = &mut *head;
    // That attempt stood for this waiter too. Otherwise each would wait for `hold-max` in turn.
    if let Some((_, error)) = failure.as_ref().filter(|(began, _)| joined < *began) {
        return Err(error.clone());
    }
    while !cancelled.is_cancelled() {
        // The next attempt covers all earlier releases.
        while let Some(release) = releases.as_mut().and_then(|releases| releases.recv().now_or_never()) {
            releases.take_if(|_| release.is_err());
        }
        let began = Instant::now();
        let mut record = |error: &ClientError| *failure = Some((began, error.clone()));
        let remaining = match claim.acquire().await.inspect_err(&mut record)? {
            Attempt::Held { remaining } => remaining,
            acquired @ Attempt::Acquired { .. } => return Ok(acquired),
        };
        let Some(subscription) = releases else {
            // The next attempt finds a release from before the subscription.
            *releases = Some(claim.client().subscribe(&[&channel]).await.inspect_err(record)?);
            continue;
        };
        if let Some(Ok(Err(_))) =
            cancelled.run_until_cancelled(tokio::time::timeout(remaining, subscription.recv())).await
        {
            *releases = None;
        }
    }
    given_up
}
