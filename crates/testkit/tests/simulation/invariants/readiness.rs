//! A node that reports ready serves a request within a bound.
//!
//! A task on each host sends a read and a write, and adds up the time for which the node reports ready until both are served.
//! The sum also catches a node that is ready only now and then, and never serves. The task runs on the host because readiness
//! depends on the host's clock.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_engine::Node;
use tokio::time::sleep;

use crate::sim;

/// How long a node may report ready without serving: three times the default `staleness-max`.
const SERVE_TIMEOUT: Duration = Duration::from_secs(15);
/// From a served request to the next one.
const PROBE_INTERVAL: Duration = Duration::from_millis(1_500);
/// How often readiness is sampled while a request is outstanding.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The observed readiness of one host's node.
#[derive(Debug, Default)]
pub(crate) struct Readiness(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// When the last request began that was served.
    served: Duration,
    /// A request is outstanding, and the node reports that it is not ready.
    is_unready: bool,
    is_violated: bool,
    is_stopped: bool,
}

impl Readiness {
    /// Probes one life of a node.
    pub(crate) async fn watch(self: Arc<Self>, node: Node) {
        self.0.lock().is_unready = false;
        loop {
            sleep(PROBE_INTERVAL).await;
            if self.0.lock().is_stopped {
                return;
            }
            tokio::select! {
                biased;
                began = request(&node) => {
                    let mut state = self.0.lock();
                    (state.served, state.is_unready) = (began, false);
                }
                () = self.ready_for(&node, SERVE_TIMEOUT) => return self.0.lock().is_violated = true,
            }
        }
    }

    /// Sends no further request.
    pub(crate) fn stop(&self) {
        self.0.lock().is_stopped = true;
    }

    /// Whether the node has served a request that began after `since`, or reports that it cannot.
    pub(crate) fn is_tested(&self, since: Duration) -> bool {
        let state = self.0.lock();
        state.served >= since || state.is_unready
    }

    pub(crate) fn check(&self, number: u32) -> Result<(), String> {
        if self.0.lock().is_violated {
            return Err(format!("node {number} reported ready for {SERVE_TIMEOUT:?} and served no request"));
        }
        Ok(())
    }

    /// Returns when the node has reported ready for so long in total.
    async fn ready_for(&self, node: &Node, mut left: Duration) {
        while !left.is_zero() {
            sleep(POLL_INTERVAL).await;
            let is_ready = node.readiness().is_ok();
            self.0.lock().is_unready = !is_ready;
            if is_ready {
                left = left.saturating_sub(POLL_INTERVAL);
            }
        }
    }
}

/// Repeats a read and a write until both are served, and returns when that attempt began. `DEL` needs no free memory.
async fn request(node: &Node) -> Duration {
    loop {
        let began = sim::now();
        if node.readiness().is_ok()
            && node.execute(&["GET", "ready"]).await.is_ok()
            && node.execute(&["DEL", "ready"]).await.is_ok()
        {
            return began;
        }
        sleep(POLL_INTERVAL).await;
    }
}
