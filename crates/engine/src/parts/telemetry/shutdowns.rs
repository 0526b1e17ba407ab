//! Notices of graceful shutdowns. They let the other nodes log a restart as routine, and affect nothing else.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use parking_lot::Mutex;
use serde_json::Value;
use tokio::time::Instant;

use super::Telemetry;

/// The report section that carries a notice. Its argument is the sender's ID.
pub(super) const SECTION: &str = "shutdown";
/// How long a shutdown waits for a peer to take the notice.
const NOTICE_TIMEOUT: Duration = Duration::from_millis(250);
/// How long after its notice a node counts as restarting.
const RESTART_TIMEOUT: Duration = Duration::from_secs(60);

/// When each node last sent a notice.
#[derive(Debug, Default)]
pub(super) struct Shutdowns(Mutex<BTreeMap<u64, Instant>>);

impl Shutdowns {
    pub(super) fn record(&self, argument: &Value) {
        let mut notices = self.0.lock();
        notices.retain(|_, at| at.elapsed() < RESTART_TIMEOUT);
        notices.extend(argument.as_u64().map(|node| (node, Instant::now())));
    }

    fn restarting(&self) -> BTreeSet<u64> {
        self.0.lock().iter().filter(|(_, at)| at.elapsed() < RESTART_TIMEOUT).map(|(node, _)| *node).collect()
    }
}

impl Telemetry {
    /// Notifies the other members that this node is about to stop gracefully.
    pub(crate) async fn notify_peers_of_shutdown(&self) {
        if let Some(replication) = self.replication.get() {
            self.collect_reports::<()>(SECTION, replication.identity().node.0.into(), NOTICE_TIMEOUT).await;
        }
    }

    /// Returns the members that have recently shut down gracefully.
    pub(crate) fn restarting_members(&self) -> BTreeSet<u64> {
        self.records.shutdowns.restarting()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_notice_expires() {
        let shutdowns = Shutdowns::default();
        [2.into(), Value::Null].iter().for_each(|argument| shutdowns.record(argument));
        assert_eq!(shutdowns.restarting(), [2].into());
        tokio::time::advance(RESTART_TIMEOUT).await;
        assert_eq!(shutdowns.restarting(), [].into());
    }
}
