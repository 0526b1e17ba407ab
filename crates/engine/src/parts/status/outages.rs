//! The task that asks whether the node is [out](crate::replication::out), and takes an [`Outage`] through its stages.

use std::sync::Arc;
use std::time::Duration;

use quorate_raft::NodeId;
use tokio::time::Instant;

use super::Status;
use crate::clients::outage::Outage;
use crate::parts::{Stage, Tasks};
use crate::replication::health::NotReady;
use crate::replication::out::{Part, Peer, Situation};
use crate::session::MemberFacts;

const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// Load balancers end all sessions of a node that fails their check, so that waits for newer reports from the peers.
const ANNOUNCEMENT_DELAY: Duration = Duration::from_millis(1_250);
/// How long an interrupted request may take to get its error, which tells its client that it had no effect.
const ERROR_TIMEOUT: Duration = Duration::from_secs(2);
/// A request waits for this fraction of the time since the enforcement, up to `hold-max`, before it is rejected. A client that
/// still comes back has no other node, and its library sees no reason for a backoff, because `PING` succeeds. Celery then
/// leaks a connection with each attempt.
const BACKOFF_DIVISOR: u32 = 30;
/// Idle connections are closed before that wait grows long, because redis-py would repeat a request on one of them at the
/// same address. Monitors poll more often.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

impl Status {
    pub(crate) fn start_outage_watch(self: &Arc<Self>, tasks: &Tasks) {
        let status = self.clone();
        tasks.spawn_critical("outages", async move { status.watch_outages().await });
    }

    async fn watch_outages(&self) {
        let (clients, outage) = (&self.context.clients, &self.context.outage);
        let hold = self.config.limits.hold;
        // A fault takes the readiness timeout to show.
        let enforcement_delay = hold.saturating_sub(self.config.readiness_timeout()).max(ANNOUNCEMENT_DELAY);
        let mut rounds = self.peers.transport().ticker().every(CHECK_INTERVAL);
        // It counts checks, so a pause of this process adds nothing.
        let mut out_for: Option<Duration> = None;
        let mut has_told_clients = false;
        // The applied index, and for how long it has not changed.
        let mut applied = (0, Duration::ZERO);
        loop {
            rounds.tick().await;
            let (health, before) = (self.health(), outage.stage());
            outage.note_readiness(health.is_ok());
            if health.is_err() || self.replication.get().is_none_or(|replication| replication.is_delayed()) {
                *self.last_delay.lock() = Instant::now();
            }
            let index = self.shared.applied();
            applied = (index, if index == applied.0 { applied.1 + CHECK_INTERVAL } else { Duration::ZERO });
            let is_out = health.is_err_and(|cause| self.situation(cause, before, applied.1 >= hold).is_out());
            out_for = is_out.then(|| out_for.map_or(Duration::ZERO, |time| time + CHECK_INTERVAL));
            let stage = match out_for {
                None => Outage::None,
                Some(time) if time < ANNOUNCEMENT_DELAY => Outage::Detected,
                Some(time) if time < enforcement_delay => Outage::Announced,
                Some(_) => Outage::Enforced,
            };
            outage.set_stage(stage);
            let enforced_for = out_for.unwrap_or_default().saturating_sub(enforcement_delay);
            // A starting node fails `PING`.
            self.slow_down_retries(if self.lifecycle.has_caught_up() {
                enforced_for
            } else {
                Duration::ZERO
            });
            match stage {
                Outage::Enforced => {
                    clients.disconnect_listeners();
                    if before != Outage::Enforced {
                        self.interrupt_requests();
                    } else if enforced_for >= ERROR_TIMEOUT {
                        clients.disconnect_revoked();
                    }
                }
                // One check late, so that a client can show by a write that it does not take the node for a replica.
                Outage::None if before == Outage::None && std::mem::take(&mut has_told_clients) => {
                    clients.disconnect_outdated();
                }
                _ => {}
            }
            has_told_clients |= stage >= Outage::Announced;
        }
    }

    /// Ends the requests that arrived during the outage, so that none waits for a `hold-max` of its own.
    fn interrupt_requests(&self) {
        self.context.clients.revoke_running();
        self.context.outage.interrupt_reads();
        self.replication.get().inspect(|replication| replication.interrupt_writes());
    }

    fn slow_down_retries(&self, enforced_for: Duration) {
        *self.context.outage.backoff.lock() = (enforced_for / BACKOFF_DIVISOR).min(self.config.limits.hold);
        if enforced_for >= IDLE_TIMEOUT {
            self.context.clients.disconnect_idle(IDLE_TIMEOUT);
        }
    }

    fn situation(&self, cause: NotReady, outage: Outage, is_stuck: bool) -> Situation {
        let facts = self.facts();
        let peer = |member: &MemberFacts| Peer {
            state: self.peers.state(NodeId(member.id)),
            is_voter: member.voter,
        };
        let command =
            self.context.long_commands.longest().map(|command| Duration::from_millis(command.running_ms));
        Situation {
            cause,
            part: self.part(is_stuck),
            has_quorum: facts.in_touch,
            is_voter: facts.members.iter().any(|member| member.id == facts.node && member.voter),
            command_time: command.max(self.shared.time_behind_read()),
            peers: facts.others().map(peer).collect(),
            was_out: outage >= Outage::Announced,
        }
    }

    /// `is_stuck`: it has applied nothing for `hold-max`.
    fn part(&self, is_stuck: bool) -> Part {
        match self.lifecycle.stage() {
            Stage::Recovering | Stage::Blank | Stage::Rejoining | Stage::CatchingUp | Stage::Configuring => {
                if is_stuck {
                    Part::Running
                } else {
                    Part::Starting
                }
            }
            Stage::Leaderless | Stage::Serving | Stage::Reloading => Part::Running,
            Stage::Removed | Stage::Ended => Part::Ended,
        }
    }

    /// For peers: see [`PeerState::Unsteady`](crate::replication::out::PeerState::Unsteady).
    pub(crate) fn is_unsteady(&self) -> bool {
        self.last_delay.lock().elapsed() < self.config.readiness_timeout()
    }

    /// For peers: see [`PeerState::Leaderless`](crate::replication::out::PeerState::Leaderless). A node that has had no
    /// leader since its start may be unable to vote.
    pub(crate) fn is_leaderless(&self) -> bool {
        let silence = self.replication.get().and_then(|replication| replication.leader_silence());
        self.lifecycle.has_caught_up()
            && silence.is_some_and(|silence| silence > self.config.readiness_timeout() / 2)
    }
}
