//! Supervision of the tasks that a node cannot run without.
//!
//! A panic ends only its own task, and a node without its listener, for example, looks healthy but is not. So each
//! critical task, including openraft's, is spawned here with a name and a stop token. If it ends before the token is
//! cancelled, by a panic, a return or an abort, [`CriticalTasks::ended`] reports it. The owner decides how to react.
//!
//! Only the first exit is kept, because later ones follow from it. Reporting an exit neither blocks nor panics.

use std::{collections::BTreeMap, fmt, future::Future, sync::Arc};

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::{sync::watch, task::AbortHandle};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

/// Spawns critical tasks and reports their unexpected exit. Clones share that report.
#[derive(Clone, Debug, Default)]
pub struct CriticalTasks {
    shared: Arc<Shared>,
    tasks: TaskTracker,
    stop: CancellationToken,
}

#[derive(Debug, Default)]
struct Shared {
    ended: watch::Sender<Option<Ended>>,
    /// The first running task of each name, so that a test can abort it.
    running: Mutex<BTreeMap<&'static str, AbortHandle>>,
}

/// A critical task that exited before its stop token was cancelled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ended {
    /// The task's name.
    pub task: &'static str,
    /// Why it exited.
    pub how: ExitReason,
}

/// Why a task exited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExitReason {
    /// It panicked; the panic hook has the details.
    Panicked,
    /// It returned.
    Returned,
    /// It was aborted.
    Cancelled,
}

impl fmt::Display for Ended {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let how = match self.how {
            ExitReason::Panicked => "panicked",
            ExitReason::Returned => "returned",
            ExitReason::Cancelled => "was cancelled",
        };
        write!(f, "the task {:?} {how}", self.task)
    }
}

impl std::error::Error for Ended {}

tokio::task_local! {
    /// The owner of the tasks that openraft spawns, since openraft's `spawn` has no parameter for it.
    static OWNER: CriticalTasks;
}

impl CriticalTasks {
    /// Returns a handle for tasks that may exit once `stop` is cancelled, and that `tasks` tracks.
    #[must_use]
    pub fn until(&self, stop: &CancellationToken, tasks: &TaskTracker) -> Self {
        Self { shared: Arc::clone(&self.shared), tasks: tasks.clone(), stop: stop.clone() }
    }

    /// Spawns a task that must run until its stop token is cancelled.
    pub fn spawn(&self, task: &'static str, work: impl Future<Output = ()> + Send + 'static) {
        self.spawn_boxed(task, Box::pin(work));
    }

    /// Spawns a task that returns when its work is done.
    pub fn spawn_once(&self, task: &'static str, work: impl Future<Output = ()> + Send + 'static) {
        self.spawn_boxed_once(task, Box::pin(work));
    }

    // Boxing the future compiles the task machinery only once.
    fn spawn_boxed(&self, task: &'static str, work: BoxFuture<'static, ()>) {
        let watched = self.watch(task);
        let spawned = self.tasks.spawn(async move {
            work.await;
            watched.finish(Some(ExitReason::Returned));
        });
        self.register(task, spawned.abort_handle());
    }

    fn spawn_boxed_once(&self, task: &'static str, work: BoxFuture<'static, ()>) {
        let spawned = self.tasks.spawn(self.once(task, work));
        self.register(task, spawned.abort_handle());
    }

    /// Waits for the first unexpected exit of a task.
    pub async fn ended(&self) -> Ended {
        let mut ended = self.shared.ended.subscribe();
        let first = ended.wait_for(Option::is_some).await.ok().and_then(|first| *first);
        match first {
            Some(first) => first,
            // The sender lives as long as this does.
            None => std::future::pending().await,
        }
    }

    /// Returns the names of all spawned tasks. For tests.
    #[must_use]
    pub fn names(&self) -> Vec<&'static str> {
        self.shared.running.lock().keys().copied().collect()
    }

    /// Aborts a task; returns false if it is not running. A task that is just finishing exits normally and is not
    /// reported. For tests.
    pub fn end(&self, task: &str) -> bool {
        self.running(task).inspect(AbortHandle::abort).is_some()
    }

    /// Returns whether a task is running. If it is not, its exit has been reported. For tests.
    #[must_use]
    pub fn runs(&self, task: &str) -> bool {
        self.running(task).is_some()
    }

    fn running(&self, task: &str) -> Option<AbortHandle> {
        self.shared.running.lock().get(task).filter(|task| !task.is_finished()).cloned()
    }

    /// Runs `work`, and supervises the tasks that openraft spawns from it, directly or indirectly.
    pub(crate) async fn adopting<T>(&self, work: impl Future<Output = T>) -> T {
        OWNER.scope(self.clone(), work).await
    }

    /// Returns the supervisor of the tasks that the current task spawns.
    pub(crate) fn owner() -> Option<Self> {
        OWNER.try_with(Self::clone).ok()
    }

    /// Wraps an openraft task and names it. It may return: openraft's metrics say why consensus has stopped.
    pub(crate) fn adopted<T: 'static>(
        self,
        task: &'static str,
        work: BoxFuture<'static, T>,
    ) -> (&'static str, impl Future<Output = T>) {
        let task = short_task_name(task);
        let watched = self.once(task, work);
        (task, OWNER.scope(self, watched))
    }

    /// Records a task's abort handle.
    pub(crate) fn register(&self, task: &'static str, running: AbortHandle) {
        let mut all = self.shared.running.lock();
        // openraft's core shares its name with the short tasks that it spawns, and is registered first.
        if all.get(task).is_none_or(AbortHandle::is_finished) {
            all.insert(task, running);
        }
    }

    fn once<F: Future>(&self, task: &'static str, work: F) -> impl Future<Output = F::Output> + use<F> {
        let watched = self.watch(task);
        async move {
            let value = work.await;
            watched.finish(None);
            value
        }
    }

    fn watch(&self, task: &'static str) -> ExitGuard {
        let (shared, stop) = (Arc::clone(&self.shared), self.stop.clone());
        ExitGuard { shared, stop, task, end: Some(ExitReason::Cancelled) }
    }
}

/// Reports the exit of its task when dropped.
struct ExitGuard {
    shared: Arc<Shared>,
    stop: CancellationToken,
    task: &'static str,
    /// The exit to report, unless the task panics.
    end: Option<ExitReason>,
}

impl ExitGuard {
    fn finish(mut self, end: Option<ExitReason>) {
        self.end = end;
    }
}

impl Drop for ExitGuard {
    fn drop(&mut self) {
        let how = if std::thread::panicking() { Some(ExitReason::Panicked) } else { self.end };
        let Some(how) = how.filter(|_| !self.stop.is_cancelled()) else { return };
        let ended = Ended { task: self.task, how };
        self.shared.ended.send_if_modified(|first| first.replace(first.unwrap_or(ended)).is_none());
    }
}

/// Shortens `tracing::Instrumented<openraft::core::tick::Tick<…>::…>` to `openraft::core::tick::Tick`.
fn short_task_name(type_name: &'static str) -> &'static str {
    let named = type_name.find("openraft::").map_or(type_name, |start| &type_name[start..]);
    named.split(['<', '>', '{']).next().unwrap_or(named).trim_end_matches(':')
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::*;

    #[tokio::test]
    async fn an_exit_is_reported_unless_the_stop_token_was_cancelled() {
        let (stop, tasks) = (CancellationToken::new(), TaskTracker::new());
        let check = async |work: fn(&CriticalTasks), expected: ExitReason| {
            let critical = CriticalTasks::default().until(&stop, &tasks);
            work(&critical);
            assert_eq!(critical.ended().await, Ended { task: "a", how: expected });
        };
        check(|critical| critical.spawn("a", ready(())), ExitReason::Returned).await;
        check(|critical| critical.spawn("a", async { panic!("for the test") }), ExitReason::Panicked).await;
        check(|critical| critical.spawn_once("a", async { panic!("for the test") }), ExitReason::Panicked)
            .await;
        let ended_from_outside = |critical: &CriticalTasks| {
            critical.spawn("a", pending());
            assert_eq!((critical.end("b"), critical.end("a")), (false, true));
        };
        check(ended_from_outside, ExitReason::Cancelled).await;

        let critical = CriticalTasks::default().until(&stop, &tasks);
        critical.spawn_once("done", ready(()));
        stop.cancel();
        critical.spawn("stopped", ready(()));
        critical.spawn("stopped", async { panic!("for the test") });
        tasks.close();
        tasks.wait().await;
        assert_eq!(*critical.shared.ended.borrow(), None);
    }

    #[tokio::test]
    async fn the_first_exit_is_kept() {
        let (critical, tasks) = (CriticalTasks::default(), TaskTracker::new());
        let critical = critical.until(&CancellationToken::new(), &tasks);
        critical.spawn("first", ready(()));
        critical.ended().await;
        critical.spawn("second", ready(()));
        tasks.close();
        tasks.wait().await;
        assert_eq!(critical.ended().await.task, "first");
    }

    #[test]
    fn openraft_task_names_are_shortened() {
        for (long, expected) in [
            (
                "tracing::Instrumented<openraft::core::tick::Tick<T>::tick_loop::{{closure}}>",
                "openraft::core::tick::Tick",
            ),
            (
                "openraft::raft::io_completion_forwarder<T>::{{closure}}",
                "openraft::raft::io_completion_forwarder",
            ),
            ("openraft::a::{{closure}}", "openraft::a"),
            ("other", "other"),
        ] {
            assert_eq!(short_task_name(long), expected);
        }
    }
}
