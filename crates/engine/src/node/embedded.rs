//! What the library needs of a node, above all the node's own runtime.
//!
//! An application may stop polling a future, block its thread, or shut its runtime down. So a call that holds a lock or
//! opens a peer connection must not run on the application's task.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::task_tracker::TaskTrackerToken;

use super::Node;
use crate::host::clock::SharedClock;
use crate::membership::admin::NodeStatus;
use crate::parts::{Error, Phase, Stage};
use crate::replication::health::NotReady;
use crate::session::{Backend as _, Caller, ReadMode};

const READINESS_POLL_INTERVAL: Duration = Duration::from_millis(10);

impl Node {
    /// Waits until the node is ready, and a quorum has just confirmed a read. A full disk is no obstacle, because only the
    /// caller's deletions may free it. It must run on the node's runtime.
    ///
    /// # Errors
    /// The node has ended, or was removed.
    pub async fn until_usable(&self) -> Result<(), Error> {
        let is_ready =
            || matches!(self.readiness(), Ok(()) | Err(NotReady::DiskFull | NotReady::QuorumDiskFull));
        loop {
            if matches!(self.stage(), Stage::Ended | Stage::Removed) {
                let suspension = match &*self.phase().borrow() {
                    Phase::Starting(why) => Some(io::Error::other(why.clone())),
                    _ => None,
                };
                return match suspension {
                    Some(why) => Err(Error::system("the node cannot serve", why)),
                    None => self.serving().await,
                };
            }
            if is_ready()
                && self.confirm_read(ReadMode::Index, Caller::InProcess).await.is_ok()
                && !self.is_level_rising().await
                && is_ready()
            {
                return Ok(());
            }
            tokio::time::sleep(READINESS_POLL_INTERVAL).await;
        }
    }

    /// Returns whether the leader is about to raise the feature level, so that a caller would still meet the old behaviour.
    async fn is_level_rising(&self) -> bool {
        let own = self.inner.common.config.feature_level;
        let has_level =
            |node: &NodeStatus| node.report.as_ref().is_some_and(|report| report.feature_level >= own);
        self.inner.common.shared.level() < own
            && self.readiness().is_ok()
            && self.status().await.nodes.values().all(has_level)
    }

    /// Runs work that continues while the returned future is not polled, and is cancelled when it is dropped.
    pub async fn run_attached<F>(&self, work: impl FnOnce(Node) -> F) -> F::Output
    where
        F: Future<Output: Send> + Send + 'static,
    {
        self.inner.tasks.run(work(self.clone())).await
    }

    /// Runs code that reads tokio's clock, on a thread whose runtime may have paused that.
    pub fn on_own_clock<R>(&self, run: impl FnOnce() -> R) -> R {
        self.inner.tasks.on_own_clock(run)
    }

    /// Makes the leader log its time, and returns that once it is applied here.
    pub async fn log_time(&self) -> i64 {
        self.commit_tick().await;
        self.inner.common.shared.clock().0
    }

    /// Reloads the files of peer TLS whenever they change, until the node stops.
    pub fn watch_peer_certificates(&self) {
        let Some(tls) = self.inner.common.config.tls.clone() else { return };
        let watch = quorate_tls::watch(vec![tls], Arc::default());
        let tasks = &self.inner.tasks;
        tasks.spawn_detached(tasks.stop_signal().run_until_cancelled_owned(watch));
    }

    /// Spawns work that a shutdown neither cancels nor waits for.
    pub fn spawn_detached<F>(&self, work: F) -> JoinHandle<F::Output>
    where
        F: Future<Output: Send> + Send + 'static,
    {
        self.inner.tasks.spawn_detached(work)
    }

    /// Spawns a write that a graceful shutdown waits for briefly.
    pub fn spawn_before_stop(&self, work: impl Future<Output = ()> + Send + 'static) {
        self.inner.tasks.spawn_before_stop(work);
    }

    /// Makes a graceful shutdown wait briefly after [`Node::leave_signal`], until the token is dropped.
    pub fn delay_stop(&self) -> TaskTrackerToken {
        self.inner.tasks.delay_stop()
    }

    /// Returns a token that is cancelled once the node is certain to stop, and with [`Node::stop_signal`] at the latest. The
    /// caller must not cancel it.
    pub fn leave_signal(&self) -> &CancellationToken {
        self.inner.tasks.leave_signal()
    }

    /// Returns whether the node is stopping, has ended or was removed.
    pub fn has_left(&self) -> bool {
        self.leave_signal().is_cancelled() || matches!(self.stage(), Stage::Ended | Stage::Removed)
    }

    /// Returns a token that is cancelled when the node stops, fails or is removed. The caller must not cancel it.
    pub fn stop_signal(&self) -> CancellationToken {
        self.inner.tasks.stop_signal()
    }

    /// Returns the node's wall clock.
    pub fn clock(&self) -> &SharedClock {
        &self.inner.common.clock
    }

    /// Returns forty hexadecimal digits that are new with every start.
    pub fn run_id(&self) -> &str {
        self.inner.lifecycle.run_id()
    }

    /// Returns whether no limit on size can reject a group of writes, which have `frame_bytes` as RESP, and count as
    /// `counted_bytes` in a group.
    pub fn admits_group(&self, frame_bytes: usize, counted_bytes: usize) -> bool {
        let limits = &self.inner.common.config.limits;
        // A small disk rejects only groups that are larger than a batch.
        counted_bytes <= limits.group_bytes_max.min(limits.batch_bytes_max)
            && self.context().memory.fits_log(frame_bytes)
    }

    /// Starts work that runs to completion. The returned future waits for that, and may be dropped.
    pub fn run_detached<F, W>(&self, work: W) -> impl Future<Output = ()> + use<F, W>
    where
        W: FnOnce(Node) -> F,
        F: Future<Output = ()> + Send + 'static,
    {
        let task = self.inner.tasks.spawn_detached(work(self.clone()));
        async {
            if let Err(error) = task.await
                && let Ok(panic) = error.try_into_panic()
            {
                std::panic::resume_unwind(panic);
            }
        }
    }
}
