//! The queues of a node's clients that wait for locks. Only the first of each contends, so a release costs the cluster one
//! attempt per node, however many wait.

use std::collections::HashMap;
use std::mem::DropGuard;
use std::sync::{Arc, Weak};
use std::time::Instant;

use futures_util::FutureExt;
use parking_lot::Mutex;
use quorate_commands::locks::release_channel;
use quorate_engine::session::{Profile, ReadMode};
use tokio_util::sync::CancellationToken;

use super::claim::{Attempt, Claim};
use crate::client::{CallError, Subscription};

/// tokio's mutex is fair.
type Queue = tokio::sync::Mutex<Head>;

/// What the first waiter passes on to the next.
#[derive(Default)]
struct Head {
    /// The subscription to the lock's releases, once somebody has had to wait.
    releases: Option<Subscription>,
    /// When a first waiter last failed.
    failed: Option<Instant>,
}

/// The queues that have a waiter, by the lock's name.
#[derive(Default)]
pub(crate) struct LockQueues(Mutex<HashMap<Vec<u8>, Weak<Queue>>>);

impl LockQueues {
    fn join(&self, name: &[u8]) -> Arc<Queue> {
        let mut queues = self.0.lock();
        let entry = queues.entry(name.to_vec()).or_default();
        let queue = entry.upgrade().unwrap_or_default();
        *entry = Arc::downgrade(&queue);
        queue
    }

    fn leave(&self, name: &[u8], queue: Arc<Queue>) {
        drop(queue);
        let mut queues = self.0.lock();
        if queues.get(name).is_some_and(|queue| queue.strong_count() == 0) {
            queues.remove(name);
        }
    }

    /// Waits until the lock is acquired, or an earlier waiter fails. A cancellation interrupts only the waits, and never an
    /// attempt.
    pub(super) async fn contend(
        &self,
        claim: &Claim,
        cancelled: &CancellationToken,
    ) -> Result<Attempt, CallError> {
        let joined = Instant::now();
        let queue = DropGuard::new(self.join(&claim.name), |queue| self.leave(&claim.name, queue));
        let Some(mut head) = cancelled.run_until_cancelled(queue.lock()).await else {
            return Ok(Attempt::Left);
        };
        if head.failed.is_some_and(|failed| joined < failed) {
            // Outside the queue, or each waiter would wait for `hold-max` in turn.
            drop(head);
            return claim.acquire().await;
        }
        let result = contend_as_first(claim, &mut head.releases, cancelled).await;
        result.inspect_err(|_| head.failed = Some(Instant::now()))
    }
}

/// Makes an attempt after each release or expiry, until the lock is acquired.
pub(super) async fn contend_as_first(
    claim: &Claim,
    releases: &mut Option<Subscription>,
    cancelled: &CancellationToken,
) -> Result<Attempt, CallError> {
    while !cancelled.is_cancelled() {
        // The next attempt covers all earlier releases.
        while let Some(release) = releases.as_mut().and_then(|releases| releases.recv().now_or_never()) {
            releases.take_if(|_| release.is_err());
        }
        let (remaining, sent) = match claim.acquire().await? {
            Attempt::Held { remaining, sent } => (remaining, sent),
            attempt => return Ok(attempt),
        };
        let Some(subscription) = releases else {
            // The next attempt finds a release from before the subscription.
            let (profile, channel) = (Profile::new(ReadMode::Index), [release_channel(&claim.name)]);
            *releases = Some(Subscription::open(&claim.node, profile, None, "SUBSCRIBE", &channel).await?);
            continue;
        };
        tokio::select! {
            () = cancelled.cancelled() => {}
            () = sent.until_elapsed(remaining, claim.node.clock()) => {}
            release = subscription.recv() => drop(releases.take_if(|_| release.is_err())),
        }
    }
    Ok(Attempt::Left)
}
