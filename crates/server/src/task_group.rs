//! Groups of a node's critical tasks, which a graceful shutdown stops one after another.

use quorate_engine::{CriticalTasks, Node};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Tasks that are stopped together.
pub(crate) struct TaskGroup {
    pub(crate) tasks: CriticalTasks,
    pub(crate) stop: CancellationToken,
    running: TaskTracker,
}

impl TaskGroup {
    pub(crate) fn of(node: &Node) -> TaskGroup {
        let (stop, running) = (CancellationToken::new(), TaskTracker::new());
        TaskGroup { tasks: node.critical_tasks().until(&stop, &running), stop, running }
    }

    /// Spawns a future that does not watch for shutdown itself; it is dropped when the group stops.
    pub(crate) fn run(&self, task: &'static str, work: impl Future<Output = ()> + Send + 'static) {
        let stop = self.stop.clone();
        self.tasks.spawn(task, async move { stop.run_until_cancelled(work).await.unwrap_or_default() });
    }

    pub(crate) async fn shutdown(&self) {
        self.stop.cancel();
        self.running.close();
        self.running.wait().await;
    }
}

/// A shutdown that times out drops the remaining groups. The end of their tasks is then no failure.
impl Drop for TaskGroup {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}
