//! The node's dealings with its supervisor: the periodic status report, and the delay before a graceful shutdown.

use std::time::Duration;

use quorate_engine::admin::Call;
use quorate_engine::{Node, Phase};

use crate::serve::StatusHook;

const STATUS_INTERVAL: Duration = Duration::from_secs(1);

/// Passes a line about the node's state to `report` periodically, until the node has failed.
///
/// Like `/livez`, the reports depend on no other node and not on the consensus thread. A partition or a long command
/// affects all nodes at once, and must not make a watchdog restart them.
pub(crate) async fn report_status(node: Node, report: StatusHook) {
    loop {
        if !matches!(*node.phase().borrow(), Phase::Failed(_)) {
            match node.readiness() {
                Ok(()) if is_leader(&node) => report("ready (leader)"),
                Ok(()) => report("ready"),
                Err(cause) => report(&format!("not ready: {cause}")),
            }
        }
        tokio::time::sleep(STATUS_INTERVAL).await;
    }
}

/// Reports the node as not ready while it keeps serving for `delay`, so that load balancers drop it before its ports
/// close. Returns early if the node does not serve, or no longer does.
pub(crate) async fn delay_shutdown(node: &Node, delay: Duration) {
    let mut phase = node.phase();
    if delay.is_zero() || !matches!(*phase.borrow(), Phase::Serving) {
        return;
    }
    node.announce_shutdown();
    tracing::info!(?delay, "reporting not ready, and serving clients until shutdown-delay has passed");
    let serving = async {
        // Sentinel clients and health checks for the master then move during the delay too. If this fails, the
        // shutdown tries again.
        if is_leader(node) {
            let _ = node.admin_detached(Call::Transfer { to: None }).await;
        }
        let _ = phase.wait_for(|phase| !matches!(phase, Phase::Serving)).await;
    };
    let _ = tokio::time::timeout(delay, serving).await;
}

fn is_leader(node: &Node) -> bool {
    node.id().is_some_and(|id| node.report().leader == Some(id.0))
}
