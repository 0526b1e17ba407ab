//! The task that turns a lasting lack of readiness into an *outage*, during which the node shows itself as a replica.
//!
//! Invariant: an ordinary failover, a start, a graceful shutdown and a command of ordinary length are no outage.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::Status;
use crate::parts::Tasks;
use crate::replication::health::NotReady;
use crate::session::{MemberFacts, NodeFacts};

/// How often a node that serves is checked. A cause must also last this long.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const RECOVERY_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// After an outage, a client has this long to show that it does not remember the node as a replica.
const STALE_ROLE_TIMEOUT: Duration = Duration::from_millis(400);
/// A command always ends, and its node then answers the writes behind it. Clients that are moved away sooner would resend
/// them. This exceeds the time of the slowest script within the default step budget.
const LONG_COMMAND_TIMEOUT: Duration = Duration::from_secs(120);

impl Status {
    pub(crate) fn start_outage_watch(self: &Arc<Self>, tasks: &Tasks) {
        let status = self.clone();
        tasks.spawn_critical("outages", async move {
            let mut rounds = status.peers.transport().ticker().every(CHECK_INTERVAL);
            loop {
                rounds.tick().await;
                if status.cannot_serve() {
                    sleep(CHECK_INTERVAL).await;
                    status.show_outage().await;
                }
            }
        });
    }

    fn cannot_serve(&self) -> bool {
        match self.health() {
            Ok(()) | Err(NotReady::Draining | NotReady::AwaitingVote { .. }) => false,
            // Until then it replies -LOADING to PING.
            Err(NotReady::Starting(_)) => self.lifecycle.has_caught_up(),
            Err(NotReady::LongCommand { .. }) if !self.has_overdue_command() => false,
            // If all nodes have the same problem, clients do better to stay: they can still read and delete data, or their
            // requests are about to run.
            Err(
                NotReady::DiskFull
                | NotReady::QuorumDiskFull
                | NotReady::LongCommand { .. }
                | NotReady::ApplyPaused,
            ) => self.ready_peers().next().is_some(),
            Err(_) => true,
        }
    }

    fn has_overdue_command(&self) -> bool {
        let longest = self.context.long_commands.longest();
        longest.is_some_and(|command| Duration::from_millis(command.running_ms) >= LONG_COMMAND_TIMEOUT)
    }

    fn ready_peers(&self) -> impl Iterator<Item = MemberFacts> {
        let NodeFacts { node, members, .. } = self.facts();
        members.into_iter().filter(move |member| member.id != node && member.alive && !member.closed)
    }

    /// Publishes the outage until it is over. Then disconnects the clients that may still take this node for a replica, as
    /// Sentinel does when it changes a role. Some would otherwise reject writes until their next periodic check.
    async fn show_outage(&self) {
        let began = Instant::now();
        let mut last_seen = began;
        while last_seen.elapsed() < STALE_ROLE_TIMEOUT {
            let has_outage = self.cannot_serve();
            self.context.has_outage.store(has_outage, Relaxed);
            if has_outage {
                last_seen = Instant::now();
                self.move_sentinel_clients(last_seen - began);
            }
            sleep(RECOVERY_POLL_INTERVAL).await;
        }
        for client in self.context.clients.all() {
            if client.has_outage_role.swap(false, Relaxed) && !client.may_idle() && !client.is_blocked() {
                client.revoke();
            }
        }
    }

    /// Disconnects the clients that take this node for the master, if another node's Sentinel port has a better one. Some
    /// never ask again otherwise. That waits until their writes have begun to fail, and a request that is running gets the
    /// same time again, because a client may repeat a write that has no reply.
    fn move_sentinel_clients(&self, outage: Duration) {
        let hold = self.config.options.limits.hold;
        if outage < hold || self.ready_peers().all(|member| member.sentinel.is_empty()) {
            return;
        }
        for client in self.context.clients.all().iter().filter(|client| client.has_master_role.load(Relaxed))
        {
            if outage >= hold.saturating_mul(2) {
                client.kill();
            } else if !client.is_blocked() {
                client.revoke();
            }
        }
    }
}
