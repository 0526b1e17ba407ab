//! A cluster-wide lock that renews itself, with a fencing token.
//!
//! ```text
//! sent ──────── renewal ──────────────── lost ──────── expiry, at the earliest
//! 0             1/4                      3/4           1 TTL of cluster time
//! ```
//!
//! The cluster counts the TTL from the timestamp of the entry that acquires or renews the lock. The holder counts from before
//! it sent that entry, and gives up after three quarters. That covers a cluster time that slews by 1/16 on a clock that
//! drifts by 1/8. As with read leases, the wall clock ends the lock too, because the monotonic one stops during a suspend.
//!
//! Invariants: a lock that was lost stays lost. Only a lock that the application has received is renewed.

mod claim;
mod leading;
mod queues;

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_engine::STOPPING;
use quorate_engine::clock::SharedClock;
use tokio_util::sync::CancellationToken;

use self::claim::{Attempt, Claim};
pub(crate) use self::queues::LockQueues;
use super::transaction::Transaction;
use super::{CallError, CallErrorKind, Client, FromReply, ToCommands, Watch};

const TTL_MIN: Duration = Duration::from_millis(100);
const TTL_MAX: Duration = Duration::from_secs(24 * 60 * 60);
/// How often a lock may be acquired too late to be renewed. Late polls count only in a row.
const LATE_ATTEMPTS_MAX: u32 = 3;
const RETRY_BACKOFF: Duration = Duration::from_millis(25);
/// How often a wait reads the clocks, because no timer follows the wall clock.
const CLOCK_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A held cluster-wide lock, from [`Client::lock`], [`Client::try_lock`] or [`Client::lead`].
///
/// The node renews it until it is dropped, which releases it in the background. A graceful stop waits for such releases. A
/// lock that the application still has at the stop is free only after its TTL.
///
/// Locks are no keys, so no command, eviction or memory limit affects them. That holds once all members run version 0.8.0.
///
/// The lock is lost when its node stops, or has not renewed it for three quarters of its TTL. So its holder knows of the
/// loss before another client can acquire it, provided that:
///
/// - The rates of the hosts' monotonic clocks differ by at most 1/8. If a majority of nodes restarts, their wall clocks
///   must not be ahead of cluster time.
/// - The cluster loses no acknowledged write, as it can with the setting `acknowledge = memory`.
///
/// A process can be paused between a check and an action. So write with [`Lock::atomic`]. Send [`Lock::token`] with each
/// write to another system, and make that system reject a token that is lower than one it has seen.
///
/// ```no_run
/// # async fn send_invoices(token: u64) {}
/// # async fn run(client: quorate::Client) -> Result<(), quorate::CallError> {
/// let lock = client.lock("invoices", std::time::Duration::from_secs(10)).await?;
/// tokio::select! {
///     biased;
///     () = lock.lost() => eprintln!("another instance takes over"),
///     () = send_invoices(lock.token()) => {}
/// }
/// lock.unlock().await?;
/// # Ok(()) }
/// ```
#[must_use = "dropping a lock releases it"]
pub struct Lock {
    token: u64,
    held: Arc<Held>,
    /// Runs its transactions.
    client: Client,
}

/// The state that a lock shares with its renewal task.
struct Held {
    claim: Arc<Claim>,
    /// When the last successful request was sent.
    renewed: Mutex<Moment>,
    lost: CancellationToken,
}

/// A reading of both clocks.
#[derive(Clone, Copy)]
struct Moment {
    monotonic: Instant,
    wall_ms: i64,
}

impl Moment {
    fn now(clock: &SharedClock) -> Moment {
        Moment { monotonic: Instant::now(), wall_ms: clock.wall().0 }
    }

    /// Returns the time since then, by the clock that has advanced more.
    fn elapsed(self, clock: &SharedClock) -> Duration {
        let wall_ms = u64::try_from(clock.wall().0.saturating_sub(self.wall_ms)).unwrap_or(0);
        self.monotonic.elapsed().max(Duration::from_millis(wall_ms))
    }

    /// Waits until that much time has passed since then.
    async fn until_elapsed(self, duration: Duration, clock: &SharedClock) {
        while let Some(left) = duration.checked_sub(self.elapsed(clock)).filter(|left| !left.is_zero()) {
            tokio::time::sleep(left.min(CLOCK_POLL_INTERVAL)).await;
        }
    }
}

impl Client {
    /// Waits until the lock with this name is free, and acquires it. Names are independent of the selected database, and
    /// need no permission. The lock is not reentrant. The waiting clients of one node get it in order, and the nodes
    /// compete.
    ///
    /// If the holder's process dies, the lock is free after `ttl`. It survives a failover that is shorter than half of `ttl`.
    ///
    /// Dropping the future releases a lock that was acquired for it. While the future is not polled, it keeps the lock from
    /// others for at most `ttl`. After it has missed its turn in this way, it competes with the first waiter, and queues
    /// again if it misses that win too. So under contention, a future that is always polled late may wait indefinitely.
    ///
    /// # Errors
    /// `ttl` is not from 100 ms to 24 hours, or is less than twice the latency of writes or the time between polls of the
    /// future; or the cluster rejects writes. In an outage, the node's waiters fail within twice `hold-max` after the
    /// holder's TTL has ended. A retry is safe after any error.
    pub async fn lock(&self, name: impl AsRef<[u8]>, ttl: Duration) -> Result<Lock, CallError> {
        let lock = self.acquire(name.as_ref(), ttl, true).await?;
        Ok(lock.expect("a contender waits while the lock is held"))
    }

    /// Like [`Client::lock`], but returns `None` at once if the lock is held. A dropped lock counts as held until its release
    /// commits, which [`Lock::unlock`] waits for.
    ///
    /// # Errors
    /// In the same cases as [`Client::lock`].
    pub async fn try_lock(&self, name: impl AsRef<[u8]>, ttl: Duration) -> Result<Option<Lock>, CallError> {
        self.acquire(name.as_ref(), ttl, false).await
    }

    async fn acquire(&self, name: &[u8], ttl: Duration, waits: bool) -> Result<Option<Lock>, CallError> {
        check_ttl(ttl)?;
        let (client, node) = (self.clone(), &self.connection.node);
        // A stopping node waits for the release of a lock that this call has won too late.
        let _delay = node.delay_stop();
        let claim = Arc::new(Claim::new(node.clone(), name, ttl));
        let cancelled = node.leave_signal().child_token();
        let _cancel_on_drop = cancelled.drop_guard_ref();
        let (mut slow_writes, mut late_polls, mut contends, mut has_missed_turn) = (0, 0, waits, false);
        while slow_writes + late_polls < LATE_ATTEMPTS_MAX && !node.has_left() {
            // On the node's runtime, so that a future that is not polled holds up no other waiter. The task keeps the claim,
            // so that the release of a cancelled call cannot overtake its attempt.
            let (contender, cancelled) = (claim.clone(), cancelled.clone());
            let queues = self.connection.lock_queues.clone();
            let attempt = node.spawn_detached(async move {
                let attempt = match (contends, has_missed_turn) {
                    (false, _) => contender.acquire().await,
                    (true, false) => queues.contend(&contender, &cancelled).await,
                    // Its turns in the queue could all come while it is not polled.
                    (true, true) => queues::contend_as_first(&contender, &mut None, &cancelled).await,
                };
                (attempt, Instant::now())
            });
            let (attempt, replied) = attempt.await.map_err(|_| CallError::unanswered(node, false))?;
            match attempt? {
                Attempt::Left => break,
                Attempt::Acquired { .. } if node.has_left() => break,
                Attempt::Acquired { token, sent } if sent.elapsed(node.clock()) < ttl / 2 => {
                    let lost = node.stop_signal().child_token();
                    let held = Arc::new(Held { claim, renewed: Mutex::new(sent), lost: lost.clone() });
                    node.spawn_detached(lost.run_until_cancelled_owned(held.clone().keep_renewed()));
                    return Ok(Some(Lock { token, held, client }));
                }
                Attempt::Acquired { sent, .. } => {
                    if replied - sent.monotonic < ttl / 2 {
                        late_polls += 1;
                    } else {
                        slow_writes += 1;
                    }
                    // A missed turn allows one win outside the queue. With more, late callers could starve the queue.
                    has_missed_turn ^= contends;
                    // The lock is left with this caller, so the other waiters could not get past it.
                    contends = false;
                }
                // Slow writes still count, or waiters could take each other's expired lock without end.
                Attempt::Held { .. } if waits => (late_polls, contends) = (0, true),
                Attempt::Held { .. } => return Ok(None),
            }
        }
        if node.has_left() {
            return Err(CallError::of_reply(node, STOPPING.into(), false));
        }
        let cause = match late_polls > slow_writes {
            true => "the call was not polled for",
            false => "writes take",
        };
        let message = format!(
            "cannot keep a lock with a TTL of {ttl:?}: {cause} more than half of that; raise the TTL"
        );
        Err(CallError::temporary(node, message))
    }
}

fn check_ttl(ttl: Duration) -> Result<(), CallError> {
    match (TTL_MIN..=TTL_MAX).contains(&ttl) {
        true => Ok(()),
        false => Err(CallError::new(
            CallErrorKind::Rejected,
            format!("invalid lock TTL {ttl:?}: expected 100 ms to 24 hours"),
        )),
    }
}

impl Lock {
    /// Returns the fencing token, which is greater than that of every earlier holder. Tokens are not consecutive.
    pub fn token(&self) -> u64 {
        self.token
    }

    /// Returns whether the lock is lost. It reads the clocks, so it is right even just after a pause of the process.
    pub fn is_lost(&self) -> bool {
        self.held.remaining().is_none()
    }

    /// Waits until the lock is lost. Dropping the future has no effect.
    pub async fn lost(&self) {
        while let Some(remaining) = self.held.remaining() {
            self.held.lost.run_until_cancelled(tokio::time::sleep(remaining.min(CLOCK_POLL_INTERVAL))).await;
        }
    }

    /// Like [`Client::atomic`], but the transaction commits only before any later holder has acquired the lock, even if this
    /// process is paused. It has the database and the user that the client had when it requested the lock.
    ///
    /// # Errors
    /// [`CallErrorKind::LockLost`], or those of [`Client::atomic`].
    pub async fn atomic<T: FromReply>(&self, commands: impl ToCommands) -> Result<T, CallError> {
        let transaction = Transaction::of(&commands)?;
        while !self.is_lost() {
            let Some(guard) = self.held.claim.guard().await? else {
                self.held.lost.cancel();
                break;
            };
            let watch = Watch::at_version(self.client.connection.lend().await, guard);
            if let Some(result) = watch.commit_typed(&transaction).await? {
                return Ok(result);
            }
        }
        // Lets `Client::lead`, or any other waiter for the loss, cancel the caller first.
        tokio::task::yield_now().await;
        Err(CallError::new(CallErrorKind::LockLost, "the lock is lost; the transaction was not executed"))
    }

    /// Releases the lock, and waits until that is committed. It never releases the lock of a later holder. If the future is
    /// dropped, the release continues in the background.
    ///
    /// # Errors
    /// [`CallErrorKind::LockLost`] if the lock was lost before, so that the work under it may have overlapped with another
    /// holder's. Or the cluster rejects writes, and the lock is free after its TTL at the latest.
    pub async fn unlock(self) -> Result<(), CallError> {
        let (was_lost, claim) = (self.is_lost(), self.held.claim.clone());
        self.held.lost.cancel();
        let was_held = self.held.claim.node.run_attached(|_| async move { claim.release().await }).await;
        match !was_lost && was_held? {
            true => Ok(()),
            false => Err(CallError::new(CallErrorKind::LockLost, "the lock was lost before it was unlocked")),
        }
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        self.held.give_up();
    }
}

impl std::fmt::Debug for Lock {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Lock").field("token", &self.token).finish_non_exhaustive()
    }
}

impl Held {
    /// Starts the release before it returns, so that a stop of the node waits for it.
    fn give_up(&self) {
        self.lost.cancel();
        self.claim.release_in_background();
    }

    /// Returns how long the lock lasts without a renewal, or `None` if it is lost.
    fn remaining(&self) -> Option<Duration> {
        let renewed = *self.renewed.lock();
        let remaining = (self.claim.ttl * 3 / 4).saturating_sub(renewed.elapsed(self.claim.node.clock()));
        if remaining.is_zero() {
            self.lost.cancel();
        }
        (!self.lost.is_cancelled()).then_some(remaining)
    }

    async fn keep_renewed(self: Arc<Self>) {
        while let Some(remaining) = self.remaining() {
            tokio::time::sleep(remaining.saturating_sub(self.claim.ttl / 2)).await;
            let sent = Moment::now(self.claim.node.clock());
            match self.claim.renew().await {
                Ok(true) if self.remaining().is_some() => *self.renewed.lock() = sent,
                Ok(_) => self.lost.cancel(),
                Err(_) => tokio::time::sleep(RETRY_BACKOFF).await,
            }
        }
    }
}
