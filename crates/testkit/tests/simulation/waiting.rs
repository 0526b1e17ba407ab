//! Advances a run until a time has passed, a condition holds, or a task on a host has its result.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_engine::{Node, Phase, Value};

use crate::run::{RECOVERY_TIMEOUT, Run};
use crate::sim;

/// Filled when the task completes.
pub(crate) type TaskResult<T> = Arc<Mutex<Option<T>>>;

impl Run {
    pub(crate) fn pass(&mut self, time: Duration) -> Result<(), String> {
        let until = sim::now() + time;
        while sim::now() < until {
            self.step()?;
        }
        Ok(())
    }

    pub(crate) fn finish_repairs(&mut self) -> Result<(), String> {
        while !self.repairs.is_empty() {
            self.step()?;
        }
        Ok(())
    }

    pub(crate) fn until(
        &mut self,
        what: &str,
        timeout: Duration,
        reached: impl Fn(&Run) -> bool,
    ) -> Result<(), String> {
        let deadline = sim::now() + timeout;
        while !reached(self) {
            if sim::now() > deadline {
                return Err(format!(
                    "timed out after {timeout:?} waiting until {what}{}",
                    self.describe_nodes()
                ));
            }
            self.step()?;
        }
        Ok(())
    }

    pub(crate) fn running_node(&self, number: u32) -> Result<Node, String> {
        Ok(self.hosts[&number].node.lock().as_ref().ok_or("a node has ended")?.clone())
    }

    pub(crate) fn spawn_task<T: Send + 'static>(
        &self,
        host: u32,
        task: impl Future<Output = T> + Send + 'static,
    ) -> TaskResult<T> {
        let result = Arc::new(Mutex::new(None));
        let filled = Arc::clone(&result);
        self.sim.spawn(host, async move {
            let value = task.await;
            *filled.lock() = Some(value);
        });
        result
    }

    /// Runs a task on a host, and waits for its result.
    pub(crate) fn complete<T: Send + 'static>(
        &mut self,
        what: &str,
        host: u32,
        task: impl Future<Output = T> + Send + 'static,
    ) -> Result<T, String> {
        let result = self.spawn_task(host, task);
        self.until(what, RECOVERY_TIMEOUT, |_| result.lock().is_some())?;
        Ok(result.lock().take().expect("it was just seen"))
    }

    /// Repeats a read on a random node until it succeeds. A delayed admin call can remove that node even after the last
    /// fault, and another one then takes over.
    pub(crate) fn read_on_any_node(
        &mut self,
        what: &str,
        command: Vec<String>,
        backoff: Duration,
    ) -> Result<Value, String> {
        loop {
            let (number, node) = self.any_node().ok_or("no node is running")?;
            let (phase, command) = (node.phase(), command.clone());
            let reply =
                self.spawn_task(number, async move { execute_until_ok(node, &command, backoff).await });
            self.until(what, RECOVERY_TIMEOUT, |_| {
                reply.lock().is_some() || matches!(*phase.borrow(), Phase::Removed { .. })
            })?;
            if let Some(value) = reply.lock().take() {
                return Ok(value);
            }
        }
    }
}

/// Repeats a command until it succeeds.
pub(crate) async fn execute_until_ok(node: Node, command: &[impl AsRef<[u8]>], backoff: Duration) -> Value {
    loop {
        if let Ok(value) = node.execute(command).await {
            return value;
        }
        tokio::time::sleep(backoff).await;
    }
}
