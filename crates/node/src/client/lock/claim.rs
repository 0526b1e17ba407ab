//! One contender's requests for a lock. Except for [`Claim::guard`], they run on the node's runtime.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use quorate_commands::locks::{LockAction, LockRequest};
use quorate_engine::group::Watched;
use quorate_engine::{ExecuteError, Node, random_seed};

use super::Moment;
use crate::client::CallError;

/// The result of an attempt to acquire a lock.
pub(super) enum Attempt {
    Acquired {
        token: u64,
        sent: Moment,
    },
    Held {
        remaining: Duration,
        sent: Moment,
    },
    /// The contender has stopped waiting.
    Left,
}

/// One contender for a lock. Dropping it releases the lock in the background.
pub(super) struct Claim {
    pub(super) node: Arc<Node>,
    pub(super) name: Arc<[u8]>,
    holder: Arc<[u8]>,
    pub(super) ttl: Duration,
    /// Whether the lock may be stored under this holder's id.
    may_hold: AtomicBool,
}

impl Claim {
    pub(super) fn new(node: Arc<Node>, name: &[u8], ttl: Duration) -> Claim {
        let holder = format!("{}-{:016x}", node.run_id(), random_seed()).into_bytes().into();
        Claim { node, name: name.into(), holder, ttl, may_hold: AtomicBool::new(false) }
    }

    pub(super) async fn acquire(&self) -> Result<Attempt, CallError> {
        self.may_hold.store(true, Relaxed);
        let sent = Moment::now(self.node.clock());
        // Dropping the claim undoes an attempt whose outcome is unknown.
        let result = self.run(LockAction::Acquire).await.map_err(|error| self.error(error, false))?;
        if result > 0 {
            return Ok(Attempt::Acquired { token: result.unsigned_abs(), sent });
        }
        self.may_hold.store(false, Relaxed);
        Ok(Attempt::Held { remaining: Duration::from_millis(result.unsigned_abs() + 1), sent })
    }

    /// Returns whether this contender still had the lock.
    pub(super) async fn renew(&self) -> Result<bool, ExecuteError> {
        Ok(self.run(LockAction::Renew).await? == 1)
    }

    /// Returns whether this contender still had the lock.
    pub(super) async fn release(&self) -> Result<bool, CallError> {
        let result = self.run(LockAction::Release).await.map_err(|error| self.error(error, true))?;
        self.may_hold.store(false, Relaxed);
        Ok(result == 1)
    }

    /// If this fails, the lock expires.
    pub(super) fn release_in_background(&self) {
        if self.may_hold.swap(false, Relaxed) {
            let release = self.run(LockAction::Release);
            self.node.spawn_before_stop(async move { drop(release.await) });
        }
    }

    /// Returns a watched key that any later acquisition changes, or `None` if this contender no longer has the lock.
    pub(super) async fn guard(&self) -> Result<Option<Watched>, CallError> {
        self.node.lock_guard(&self.name, &self.holder).await.map_err(|error| self.error(error, false))
    }

    fn run(&self, action: LockAction) -> impl Future<Output = Result<i64, ExecuteError>> + use<> {
        let (node, name, holder) = (self.node.clone(), self.name.clone(), self.holder.clone());
        let ttl_ms = u32::try_from(self.ttl.as_millis()).expect("the TTL was checked");
        async move { node.change_lock(LockRequest { action, name: &name, holder: &holder, ttl_ms }).await }
    }

    fn error(&self, error: ExecuteError, may_have_written: bool) -> CallError {
        match error {
            ExecuteError::Reply(text) => CallError::of_reply(&self.node, text.into(), false),
            ExecuteError::Unknown => CallError::unanswered(&self.node, may_have_written),
        }
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.release_in_background();
    }
}
