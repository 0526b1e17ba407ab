//! Tasks that a node cannot live without, and the news that one of them has ended.
//!
//! A task that panics ends alone: the process lives on, and what the task did is left undone in silence. A node without
//! the task that stamps batches, or the one that takes connections, looks alive and is not. So every such task is spawned
//! here, under a name, and with the token that tells it to stop. One that ends before that token is cancelled, by a panic,
//! an early return or from outside, is told of by [`CriticalTasks::ended`]. openraft's own tasks are among them.
//!
//! What it leaves to others: what follows from an end, which is for the owner of the tasks to decide.
//!
//! Invariants: the first end is kept, because later ones follow from it; telling of an end neither waits nor panics.
//!
//! Called by: every part of a node that spawns such a task, from any task.

use std::{collections::BTreeMap, fmt, future::Future, sync::Arc};

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::{sync::watch, task::AbortHandle};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

/// Spawns the tasks that a node cannot live without. Clones tell of the same ends.
#[derive(Clone, Debug, Default)]
pub struct CriticalTasks {
    shared: Arc<Shared>,
    tasks: TaskTracker,
    stop: CancellationToken,
}

#[derive(Debug, Default)]
struct Shared {
    ended: watch::Sender<Option<Ended>>,
    /// The first running task of each name, so that a test can end it.
    running: Mutex<BTreeMap<&'static str, AbortHandle>>,
}

/// A task that ended before it was told to stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ended {
    /// Its name.
    pub task: &'static str,
    /// What became of it.
    pub how: ExitReason,
}

/// How a task ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExitReason {
    /// By a panic; the process reports it where it happens.
    Panicked,
    /// It returned, as if there were nothing left to do.
    Returned,
    /// It was ended from outside.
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
    /// Whose the tasks are that openraft spawns; it cannot say so itself.
    static OWNER: CriticalTasks;
}

impl CriticalTasks {
    /// The same, for tasks that end when `stop` is cancelled, and that `tasks` counts.
    #[must_use]
    pub fn until(&self, stop: &CancellationToken, tasks: &TaskTracker) -> Self {
        Self { shared: Arc::clone(&self.shared), tasks: tasks.clone(), stop: stop.clone() }
    }

    /// Spawns a task that goes on until it is told to stop.
    pub fn spawn(&self, task: &'static str, work: impl Future<Output = ()> + Send + 'static) {
        self.spawn_boxed(task, Box::pin(work));
    }

    /// Spawns a task that returns when its work is done.
    pub fn spawn_once(&self, task: &'static str, work: impl Future<Output = ()> + Send + 'static) {
        self.spawn_boxed_once(task, Box::pin(work));
    }

    // With one type of future what a task consists of is compiled once.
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

    /// The first end of a task that was not told to stop; waits until there is one.
    pub async fn ended(&self) -> Ended {
        let mut ended = self.shared.ended.subscribe();
        let first = ended.wait_for(Option::is_some).await.ok().and_then(|first| *first);
        match first {
            Some(first) => first,
            // The sender lives as long as this does.
            None => std::future::pending().await,
        }
    }

    /// The names of the tasks that have been spawned. For tests.
    #[must_use]
    pub fn names(&self) -> Vec<&'static str> {
        self.shared.running.lock().keys().copied().collect()
    }

    /// Ends a task from outside, as its own fault would; false if it does not run. One that does its last step at this
    /// moment ends by itself, and nothing is told of it. For tests.
    pub fn end(&self, task: &str) -> bool {
        self.running(task).inspect(AbortHandle::abort).is_some()
    }

    /// Whether a task runs. Once it does not, its end has been told. For tests.
    #[must_use]
    pub fn runs(&self, task: &str) -> bool {
        self.running(task).is_some()
    }

    fn running(&self, task: &str) -> Option<AbortHandle> {
        self.shared.running.lock().get(task).filter(|task| !task.is_finished()).cloned()
    }

    /// Runs `work`; what openraft spawns meanwhile, and what that spawns, belongs to this.
    pub(crate) async fn adopting<T>(&self, work: impl Future<Output = T>) -> T {
        OWNER.scope(self.clone(), work).await
    }

    /// To whom the tasks belong that the present task spawns.
    pub(crate) fn owner() -> Option<Self> {
        OWNER.try_with(Self::clone).ok()
    }

    /// `work` as a task of openraft, with its name. It may return: why consensus has ended is in its metrics.
    pub(crate) fn adopted<T: 'static>(
        self,
        task: &'static str,
        work: BoxFuture<'static, T>,
    ) -> (&'static str, impl Future<Output = T>) {
        let task = short_task_name(task);
        let watched = self.once(task, work);
        (task, OWNER.scope(self, watched))
    }

    /// Remembers how to end a task.
    pub(crate) fn register(&self, task: &'static str, running: AbortHandle) {
        let mut all = self.shared.running.lock();
        // openraft's core and the short errands that it sends have one name: the core comes first.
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

/// Is dropped when its task ends, whatever ends it.
struct ExitGuard {
    shared: Arc<Shared>,
    stop: CancellationToken,
    task: &'static str,
    /// What there is to tell, unless it is a panic.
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

/// `openraft::core::tick::Tick` of `tracing::Instrumented<openraft::core::tick::Tick<…>::tick_loop::{{closure}}>`.
fn short_task_name(type_name: &'static str) -> &'static str {
    let named = type_name.find("openraft::").map_or(type_name, |start| &type_name[start..]);
    named.split(['<', '>', '{']).next().unwrap_or(named).trim_end_matches(':')
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::*;

    #[tokio::test]
    async fn an_exit_is_reported_unless_the_task_was_asked_to_stop() {
        let (stop, tasks) = (CancellationToken::new(), TaskTracker::new());
        let check = async |work: fn(&CriticalTasks), expected: ExitReason| {
            let essential = CriticalTasks::default().until(&stop, &tasks);
            work(&essential);
            assert_eq!(essential.ended().await, Ended { task: "a", how: expected });
        };
        check(|essential| essential.spawn("a", ready(())), ExitReason::Returned).await;
        check(|essential| essential.spawn("a", async { panic!("for the test") }), ExitReason::Panicked).await;
        check(|essential| essential.spawn_once("a", async { panic!("for the test") }), ExitReason::Panicked)
            .await;
        let ended_from_outside = |essential: &CriticalTasks| {
            essential.spawn("a", pending());
            assert_eq!((essential.end("b"), essential.end("a")), (false, true));
        };
        check(ended_from_outside, ExitReason::Cancelled).await;

        let essential = CriticalTasks::default().until(&stop, &tasks);
        essential.spawn_once("done", ready(()));
        stop.cancel();
        essential.spawn("stopped", ready(()));
        essential.spawn("stopped", async { panic!("for the test") });
        tasks.close();
        tasks.wait().await;
        assert_eq!(*essential.shared.ended.borrow(), None);
    }

    #[tokio::test]
    async fn the_first_exit_is_kept() {
        let (essential, tasks) = (CriticalTasks::default(), TaskTracker::new());
        let essential = essential.until(&CancellationToken::new(), &tasks);
        essential.spawn("first", ready(()));
        essential.ended().await;
        essential.spawn("second", ready(()));
        tasks.close();
        tasks.wait().await;
        assert_eq!(essential.ended().await.task, "first");
    }

    #[test]
    fn names_of_openraft_s_tasks_are_short() {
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
