//! The published outage of a node that is [out](crate::replication::out), and the end of its clients' waits.

use std::sync::Arc;
use std::sync::atomic::AtomicU8;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_mutations::Mutation;
use tokio::time::Instant;

use super::registry::{ClientRegistry, ConnectedClient};

/// The stored stage of a node that will not serve again.
const FINAL: u8 = u8::MAX;

/// How far an outage has come. Each stage has the consequences of the earlier ones too.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(crate) enum Outage {
    /// The node is not out.
    #[default]
    None,
    /// Its Sentinel port sends no client to it, and a request that fails closes its connection.
    Detected,
    /// It shows itself as a replica whose link is down, so that load balancers end its sessions.
    Announced,
    /// It has not served for `hold-max`. No client waits for it any longer.
    Enforced,
}

/// Who waits for a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Caller {
    /// A client that can use another node. An enforced outage ends its wait.
    Remote,
    /// A caller in this process, which has no other node. It waits for up to `hold-max`.
    InProcess,
}

/// The outage of a node, as its sessions see it.
#[derive(Debug, Default)]
pub(crate) struct OutageState {
    stage: AtomicU8,
    unready_since: Mutex<Option<Instant>>,
    /// When the last enforcement began.
    enforced: Mutex<Option<Instant>>,
    /// When a wait for current users last timed out.
    pub(crate) catch_up_timed_out: Mutex<Option<Instant>>,
    /// How long a request waits before it is rejected.
    pub(crate) backoff: Mutex<Duration>,
}

impl OutageState {
    #[inline]
    pub(crate) fn stage(&self) -> Outage {
        match self.stage.load(Relaxed) {
            0 => Outage::None,
            1 => Outage::Detected,
            2 => Outage::Announced,
            _ => Outage::Enforced,
        }
    }

    pub(crate) fn set_stage(&self, stage: Outage) {
        let _ = self.stage.try_update(Relaxed, Relaxed, |old| (old != FINAL).then_some(stage as u8));
    }

    /// Enforces an outage that never ends, whatever a check that is in progress finds.
    pub(crate) fn set_final(&self) {
        self.stage.store(FINAL, Relaxed);
        *self.backoff.lock() = Duration::ZERO;
        self.note_readiness(false);
    }

    /// Ends the wait of the reads that have arrived so far.
    pub(crate) fn interrupt_reads(&self) {
        *self.enforced.lock() = Some(Instant::now());
    }

    /// Whether a read that arrived at this time must not wait any longer.
    pub(crate) fn interrupts(&self, arrival: Instant) -> bool {
        self.enforced.lock().is_some_and(|enforced| arrival <= enforced)
    }

    /// Records the result of a check of the node's readiness.
    pub(crate) fn note_readiness(&self, is_ready: bool) {
        let mut since = self.unready_since.lock();
        *since = (!is_ready).then(|| since.unwrap_or_else(Instant::now));
    }

    /// Returns for how long the node has not been ready.
    pub(crate) fn unready_time(&self) -> Duration {
        self.unready_since.lock().map_or(Duration::ZERO, |since| since.elapsed())
    }
}

impl ClientRegistry {
    /// Closes the connections whose clients take the node's silence to mean that nothing has happened. Their libraries then
    /// look for another node, as after a crash of Redis.
    pub(crate) fn disconnect_listeners(&self) {
        self.connected().filter(|client| client.listens()).for_each(|client| client.kill());
    }

    /// Closes the connections with a running request once that has its reply.
    pub(crate) fn revoke_running(&self) {
        self.connected().filter(|client| client.is_executing()).for_each(|client| client.revoke());
    }

    /// Closes those connections without the reply.
    pub(crate) fn disconnect_revoked(&self) {
        self.connected().filter(|client| client.is_revoked()).for_each(|client| client.kill());
    }

    /// Closes the connections that have sent nothing for this long.
    pub(crate) fn disconnect_idle(&self, time: Duration) {
        let is_idle =
            |client: &Arc<ConnectedClient>| !client.is_executing() && client.idle_seconds() >= time.as_secs();
        self.connected().filter(is_idle).for_each(|client| client.kill());
    }

    /// Returns the clients that have a connection. An in-process caller has no other node to go to.
    fn connected(&self) -> impl Iterator<Item = Arc<ConnectedClient>> {
        self.all().into_iter().filter(|client| !client.is_direct_caller())
    }

    /// Closes the connections that were last told of the outage, as Sentinel does when it changes a role. Some clients
    /// would otherwise reject writes until their next periodic check.
    pub(crate) fn disconnect_outdated(&self) {
        for client in self.all() {
            if client.has_outage_role.swap(false, Relaxed) && !client.may_idle() && !client.is_blocked() {
                client.revoke();
            }
        }
    }
}

impl ConnectedClient {
    /// Whether it receives anything that is not the immediate reply to a request.
    pub(super) fn listens(&self) -> bool {
        let gets_pushes = self.may_idle() && !(Mutation::SubscriberKept.is_on() && self.is_subscribed());
        gets_pushes || self.tracking.load(Relaxed) != 0 || self.is_blocked()
    }
}
