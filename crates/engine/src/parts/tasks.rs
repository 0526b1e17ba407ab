//! The node's tasks, and the Tokio runtime that they share with Raft. It is dedicated, so that clients cannot starve it.

use std::sync::Arc;

use quorate_raft::CriticalTasks;
use quorate_service::{Blocking, restart_on_panic};
use quorate_storage::Executor;
use tokio::runtime::{EnterGuard, Handle, Runtime};
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, WaitForCancellationFuture};
use tokio_util::task::task_tracker::TaskTrackerToken;
use tokio_util::task::{AbortOnDropHandle, TaskTracker};

use super::{Error, NodeConfig};
use crate::apply::long_commands;

/// Raft's tasks form a chain. A second thread caused 25 % more context switches per write, 50 % more per read, and
/// lower throughput. Long commands are applied elsewhere ([`crate::apply::long_commands`]).
const RAFT_THREADS: usize = 1;
/// Each long command moves the tasks to another thread, and tokio starts one whenever the last has not had the CPU yet.
/// Its default of 512 would let their stacks and allocator caches grow past the memory limit of a small node. Snapshots,
/// transfers and the memory monitor need a few of these threads.
const BLOCKING_THREADS_MAX: usize = 16;

/// Spawns a node's tasks. Clones share the stop signal.
#[derive(Clone)]
pub(crate) struct Tasks {
    handle: Handle,
    stop: CancellationToken,
    /// Cancelled once a graceful shutdown cannot be undone, and with `stop` at the latest.
    leave: CancellationToken,
    /// The tasks that a shutdown waits for.
    tracker: TaskTracker,
    /// The tasks that a graceful shutdown waits for while it still takes writes.
    last_writes: TaskTracker,
    /// The tasks whose exit stops the node.
    critical: CriticalTasks,
    /// Where blocking work runs.
    blocking: Blocking,
    /// `None` if the node runs on its caller's runtime.
    runtime: Option<Arc<RaftRuntime>>,
}

impl Tasks {
    pub(crate) fn new(config: &NodeConfig) -> Result<Tasks, Error> {
        let runtime = match config.executor {
            Executor::Thread => Some(Arc::new(RaftRuntime::new()?)),
            Executor::Inline | Executor::Later(_) => None,
        };
        let handle = runtime.as_deref().map_or_else(Handle::current, RaftRuntime::handle);
        let (stop, tracker) = (CancellationToken::new(), TaskTracker::new());
        let critical = CriticalTasks::default().until(&stop, &tracker);
        let blocking = if config.is_simulated() { Blocking::Inline } else { Blocking::Threads };
        let last_writes = TaskTracker::new();
        // So that it can be awaited at any time. It still takes new tasks.
        last_writes.close();
        Ok(Tasks {
            handle,
            leave: stop.child_token(),
            stop,
            tracker,
            last_writes,
            critical,
            blocking,
            runtime,
        })
    }

    /// Runs work on the dedicated runtime, if there is one. Dropping the future cancels the work.
    pub(crate) async fn run<T: Send + 'static>(&self, work: impl Future<Output = T> + Send + 'static) -> T {
        if self.runtime.is_none() {
            return work.await;
        }
        // `self` keeps the runtime alive, so only a panic ends the task early.
        let ended = AbortOnDropHandle::new(self.handle.spawn(work)).await;
        ended.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
    }

    /// Spawns work that may end, and drops it when the node stops.
    pub(super) fn spawn(&self, work: impl Future + Send + 'static) {
        self.tracker.spawn(self.until_stop(work));
    }

    /// Spawns work that must not end, and drops it when the node stops.
    pub(super) fn spawn_critical(&self, name: &'static str, work: impl Future + Send + 'static) {
        self.critical.spawn(name, self.until_stop(work));
    }

    /// Runs a service until the node stops, and restarts it after a panic.
    pub(super) fn spawn_service<F>(&self, name: &'static str, start: impl Fn() -> F + Send + 'static)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.spawn_critical(name, restart_on_panic(name, start, || ()));
    }

    /// Spawns work that must not end before the node stops. It gets the stop signal, and must then end by itself.
    pub(super) fn spawn_critical_with<F>(&self, name: &'static str, work: impl FnOnce(CancellationToken) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.critical.spawn(name, work(self.stop.clone()));
    }

    /// Spawns work that may end, but whose panic stops the node. A shutdown waits for it.
    pub(crate) fn spawn_once(&self, name: &'static str, work: impl Future<Output = ()> + Send + 'static) {
        self.critical.spawn_once(name, work);
    }

    /// Like [`Tasks::spawn_once`], but from any runtime, and a shutdown does not wait for it.
    pub(super) fn spawn_once_detached(
        &self,
        name: &'static str,
        work: impl Future<Output = ()> + Send + 'static,
    ) {
        let _guard = self.enter();
        self.critical.until(&self.stop, &TaskTracker::new()).spawn_once(name, work);
    }

    /// Spawns work that a shutdown waits for, and does not cancel.
    pub(crate) fn spawn_tracked(&self, work: impl Future<Output = ()> + Send + 'static) {
        self.tracker.spawn(work);
    }

    /// Spawns work from any runtime. A shutdown neither cancels it nor waits for it.
    pub(crate) fn spawn_detached<F>(&self, work: F) -> JoinHandle<F::Output>
    where
        F: Future<Output: Send> + Send + 'static,
    {
        self.handle.spawn(work)
    }

    fn until_stop<F: Future>(&self, work: F) -> impl Future<Output = ()> + use<F> {
        let (stop, work) = (self.stop.clone(), Box::pin(work));
        async move {
            stop.run_until_cancelled(work).await;
        }
    }

    /// Spawns a write that a graceful shutdown waits for briefly.
    pub(crate) fn spawn_before_stop(&self, work: impl Future<Output = ()> + Send + 'static) {
        self.last_writes.spawn_on(self.stop.clone().run_until_cancelled_owned(work), &self.handle);
    }

    /// Makes a graceful shutdown wait briefly, until the token is dropped.
    pub(crate) fn delay_stop(&self) -> TaskTrackerToken {
        self.last_writes.token()
    }

    /// Signals that the node will stop.
    pub(crate) fn leave(&self) {
        self.leave.cancel();
    }

    pub(crate) fn leave_signal(&self) -> &CancellationToken {
        &self.leave
    }

    pub(super) async fn wait_for_last_writes(&self) {
        self.last_writes.wait().await;
    }

    /// Makes this thread spawn on the node's runtime, until the guard is dropped.
    pub(crate) fn enter(&self) -> EnterGuard<'_> {
        self.handle.enter()
    }

    /// Reads the node's clock. tokio would read that of the caller's runtime, which a test may have paused.
    #[inline]
    pub(crate) fn now(&self) -> Instant {
        if self.runtime.is_some() { std::time::Instant::now().into() } else { Instant::now() }
    }

    /// Runs code with the clock and the timers of the node's runtime, if the caller's differ: a test has paused them.
    pub(crate) fn on_own_clock<R>(&self, run: impl FnOnce() -> R) -> R {
        let is_real = || {
            let (before, read) = (std::time::Instant::now(), Instant::now().into_std());
            before <= read && read <= std::time::Instant::now()
        };
        if self.runtime.is_none() || is_real() {
            return run();
        }
        let _entered = self.handle.enter();
        // Only a runtime with one thread can be paused.
        long_commands::on_only_thread(run)
    }

    /// Signals all tasks to stop.
    pub(super) fn stop(&self) {
        self.stop.cancel();
    }

    /// Waits until the tasks that a shutdown waits for have ended.
    pub(super) async fn join(&self) {
        self.tracker.close();
        self.tracker.wait().await;
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.stop.is_cancelled()
    }

    /// Resolves when the tasks are signalled to stop.
    pub(crate) fn stopping(&self) -> WaitForCancellationFuture<'_> {
        self.stop.cancelled()
    }

    // The rest is for lower layers and other crates, which cannot name this type.

    pub(crate) fn stop_signal(&self) -> CancellationToken {
        self.stop.clone()
    }

    pub(crate) fn tracker(&self) -> TaskTracker {
        self.tracker.clone()
    }

    pub(crate) fn critical(&self) -> &CriticalTasks {
        &self.critical
    }

    pub(crate) fn blocking(&self) -> Blocking {
        self.blocking
    }

    pub(super) fn runtime(&self) -> &Handle {
        &self.handle
    }
}

/// Shuts down without blocking, because it may be dropped on one of its own threads or in async code.
struct RaftRuntime(Option<Runtime>);

impl RaftRuntime {
    fn new() -> Result<RaftRuntime, Error> {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(RAFT_THREADS)
            .max_blocking_threads(BLOCKING_THREADS_MAX)
            .thread_name("quorate-raft")
            .enable_all()
            .build()
            .map_err(|source| Error::system("cannot start the Raft threads", source))?;
        Ok(RaftRuntime(Some(runtime)))
    }

    fn handle(&self) -> Handle {
        self.0.as_ref().expect("the runtime is taken only on drop").handle().clone()
    }
}

impl Drop for RaftRuntime {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}
