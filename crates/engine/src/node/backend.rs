//! The [`Backend`] of a real node: passes writes to the batcher and reads to the read index, and gathers `INFO` data.
//!
//! Until the node knows its cluster, no request is queued here: a session waits for the start, or gets `-LOADING`.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use quorate_commands::settings::SettingId;
use quorate_commands::{State, Ticket};
use quorate_keyspace::{DbIndex, Millis};
use quorate_mutations::Mutation;
use quorate_raft::NodeId;

use crate::apply::shared::NEVER_DUE;
use crate::clients::blocked::Reader;
use crate::membership::admin::{Call, Durability, Role};
use crate::membership::rules;
use crate::node::Node;
use crate::parts::{Departure, Replication, Stage, sleep_until};
use crate::replication::health::NotReady;
use crate::replication::read_index::BEHIND;
use crate::requests::group::{Failure, RequestGroup, Slot};
use crate::requests::internal_requests;
use crate::session::{
    self, Admission, Backend, DataSummary, MemberFacts, NodeFacts, ReadMode, ServerContext, StartWait,
};
use quorate_machine::state::internal;

/// The reply to a local read that would exceed `staleness-max`.
const TOO_STALE: &str =
    "CLUSTERDOWN This node has had no contact with a leader within staleness-max; the read would be stale";
/// For this long after its start, a node holds requests instead of replying `-LOADING`. That covers a restart with little
/// data, even with an election or a peer whose host is down.
const START_PAUSE_MAX: Duration = Duration::from_secs(3);
const PORT: SettingId = SettingId::of("port");

impl Node {
    pub(super) fn reachable_peers(&self) -> Vec<NodeId> {
        self.inner.replication.get().map(|replication| replication.reachable_peers()).unwrap_or_default()
    }

    fn replication_if_serving(&self) -> Result<&Replication, Failure> {
        let refusal = match self.inner.lifecycle.stage() {
            Stage::Leaderless | Stage::Serving | Stage::Reloading => {
                return Ok(self.inner.replication.get().expect("Raft starts before these stages"));
            }
            Stage::Recovering | Stage::Blank | Stage::Rejoining | Stage::CatchingUp | Stage::Configuring => {
                session::LOADING
            }
            Stage::Ended => session::LOADING,
            Stage::Removed => session::REMOVED,
        };
        Err(Failure::Refused(refusal.into()))
    }
}

impl Backend for Node {
    async fn write(&self, group: RequestGroup) -> Result<Bytes, Failure> {
        let replication = self.replication_if_serving()?;
        // Boxed, because the future of every write would contain it.
        let frees_data =
            self.inner.peers.disks.restricts() && Box::pin(replication.frees_data(&group.slots)).await;
        let replies = replication.batcher.write_freeing(group, frees_data).await;
        let replies = replies.map_err(|failure| replication.with_cause(failure))?;
        if let Some(index) = replication.shared.durability.unconfirmed()
            && !replication.wait_on_disks(index, self.inner.options.limits.hold).await
        {
            return Err(Failure::Unknown);
        }
        Ok(replies)
    }

    async fn confirm_read(&self, mode: ReadMode) -> Result<Millis, Failure> {
        let replication = self.replication_if_serving()?;
        let with_cause = |failure| replication.with_cause(failure);
        match mode {
            ReadMode::Index => replication.read_index.wait(false).await.map_err(with_cause),
            ReadMode::Lease => replication.lease_read_index(None).await,
            ReadMode::Local => {
                let leadership = *replication.raft.leadership().borrow();
                let bound = self.inner.options.staleness_max;
                let has_leader = leadership.leader_is_me
                    || leadership.leader.is_some_and(|leader| self.inner.peers.replied_within(leader, bound));
                let state_time = replication.shared.clock();
                // Right after startup, only wall clocks are available.
                let now = replication.leader.time.now().unwrap_or_else(|| self.inner.clock.now());
                if has_leader && (is_recent(state_time, now, bound) || replication.probe.is_within(bound)) {
                    if replication.shared.is_held_up() {
                        // Otherwise each such read would occupy a thread until the state is free.
                        replication.shared.read_async(|_| ()).await;
                    }
                    Ok(state_time)
                } else if has_leader && replication.probe.is_confirmed_within(bound) {
                    Err(with_cause(Failure::Refused(BEHIND.into())))
                } else {
                    Err(Failure::Refused(TOO_STALE.into()))
                }
            }
        }
    }

    async fn confirm_reads(&self, mode: ReadMode, reads: &[Slot]) -> Result<Millis, Failure> {
        if mode != ReadMode::Lease {
            return self.confirm_read(mode).await;
        }
        let replication = self.replication_if_serving()?;
        replication.lease_read_index(Some(reads)).await
    }

    fn due_by(&self) -> Option<Millis> {
        let replication = self.inner.replication.get()?;
        let next = replication.shared.next_due();
        if next == NEVER_DUE {
            return None;
        }
        replication.leader.time.leader_upper_bound().filter(|by| next <= *by)
    }

    async fn commit_tick(&self) {
        let Some(replication) = self.inner.replication.get() else { return };
        internal_requests::refresh_timestamp(&replication.batcher).await;
    }

    fn time(&self) -> Millis {
        if Mutation::TimeBackwards.is_on() {
            return self.inner.clock.now();
        }
        let known = self.inner.replication.get().and_then(|replication| replication.leader.time.now());
        // Before the first entry timestamp, only the state's clock is known.
        known.unwrap_or(Millis(i64::MIN))
    }

    fn abandon(&self, ticket: Ticket) {
        self.inner.clients.blocked.abandon(ticket);
    }

    async fn claim(&self, ticket: Ticket) -> Result<(), Option<Millis>> {
        let Some(replication) = self.inner.replication.get() else { return Ok(()) };
        let acks = replication.batcher.acks();
        while !acks.is_fresh(ticket) {
            // The claim is stale, after an election for example. Renewing it reveals whether a longer partition has let
            // the element go to another client.
            let requested_at = tokio::time::Instant::now();
            let renewal = internal::renew_delivery(ticket);
            let is_renewed = replication.batcher.write_internal(renewal).await.is_ok();
            if !is_renewed || !self.with_state(|state| state.deliveries.get(ticket).is_some()) {
                return Err(acks.give_up(ticket));
            }
            acks.renewed(ticket, requested_at);
        }
        Ok(())
    }

    fn settle(&self, ticket: Ticket, is_received: bool) {
        if let Some(replication) = self.inner.replication.get() {
            replication.batcher.acks().ack(ticket, is_received);
        }
    }

    async fn ask_elsewhere(&self, client: Option<u64>, question: Bytes) -> i64 {
        let (peers, number) =
            (&self.inner.peers, client.and_then(|id| self.context().clients.remote_node_of(id)));
        let is_target = |node: &NodeId| number.is_none_or(|number| rules::number_of(*node) == number);
        let others = self.reachable_peers().into_iter().filter(is_target);
        let answers = others.map(|node| peers.client_ops(node, question.clone()));
        join_all(answers).await.into_iter().flatten().flatten().sum()
    }

    async fn clients_elsewhere(&self, kind: &[u8]) -> String {
        let peers = &self.inner.peers;
        let others = self.reachable_peers().into_iter();
        let kind = Bytes::copy_from_slice(kind);
        // Nodes that time out or run an older version are omitted.
        let lists = others.map(|node| peers.clients(node, kind.clone()));
        join_all(lists).await.into_iter().flatten().collect()
    }

    fn dismiss(&self) {
        self.inner.clients.blocked.dismiss();
    }

    fn wait_for<'a>(&self, db: DbIndex, keys: impl Iterator<Item = &'a [u8]>) -> Reader {
        self.inner.clients.blocked.readers().register(db, keys)
    }

    fn is_stopping(&self) -> bool {
        self.inner.clients.blocked.is_closing()
    }

    fn read_mode(&self) -> ReadMode {
        self.inner.options.read_mode
    }

    fn with_state<R>(&self, f: impl FnOnce(&State) -> R) -> R {
        self.inner.shared.read(|replicated| f(&replicated.state))
    }

    fn try_with_state<R>(&self, f: impl FnOnce(&State) -> R) -> Option<R> {
        self.inner.shared.try_read(|replicated| f(&replicated.state))
    }

    fn data_summary(&self) -> DataSummary {
        self.inner.shared.summary()
    }

    /// Apply refreshes the context at the end of each entry.
    fn refresh_context(&self) {}

    async fn wait_for_start(&self, wait: StartWait) {
        let hold = self.inner.options.limits.hold;
        let remaining = match wait {
            StartWait::Short => {
                START_PAUSE_MAX.min(hold).saturating_sub(self.inner.lifecycle.started.elapsed())
            }
            StartWait::Long => hold,
        };
        if !remaining.is_zero() {
            // After the timeout, the caller finds that the node is still starting.
            let _ = tokio::time::timeout(remaining, self.inner.lifecycle.wait_for_start()).await;
        }
    }

    fn context(&self) -> &ServerContext {
        &self.inner.context
    }

    fn admission(&self) -> Admission {
        match self.inner.lifecycle.stage() {
            Stage::Recovering | Stage::Blank | Stage::Rejoining | Stage::CatchingUp | Stage::Configuring => {
                return Admission::Loading;
            }
            Stage::Leaderless => {
                // With a leader, the node is merely catching up.
                let has_leader =
                    self.inner.replication.get().is_some_and(|replication| replication.probe.has_quorum());
                return if has_leader { Admission::Loading } else { Admission::NoLeader };
            }
            Stage::Removed => return Admission::Removed,
            Stage::Ended => return Admission::Loading,
            // Requests wait for the snapshot as they would for any other lag.
            Stage::Serving | Stage::Reloading => {}
        }
        if self.inner.lifecycle.departure() == Departure::Draining {
            return Admission::Draining;
        }
        if self.inner.shared.out_of_memory() {
            return Admission::OutOfMemory;
        }
        // Until the log can carry the memory pressure, each node protects itself from its own clients.
        let is_under_pressure = self.inner.peers.is_under_pressure.load(Ordering::Relaxed)
            && self.inner.shared.level() < State::MEMORY_BUDGET;
        if is_under_pressure { Admission::MemoryPressure { runs_scripts: true } } else { Admission::Open }
    }

    fn readiness(&self) -> Result<(), NotReady> {
        Node::readiness(self)
    }

    async fn snapshot(&self) -> Result<(), String> {
        let replication = self.replication_if_serving().map_err(|failure| failure.to_string())?;
        let node = Some(replication.identity.node.0);
        let taken = replication.cluster.call(Call::Snapshot { node }).await;
        taken.map(drop).map_err(|refusal| refusal.to_string())
    }

    async fn durable(&self, here: bool, others: usize, until: Option<tokio::time::Instant>) -> (bool, usize) {
        let Ok(replication) = self.replication_if_serving() else { return (false, 0) };
        let index = replication.shared.applied();
        let written = async {
            if here {
                tokio::select! {
                    () = replication.wait_durable(index) => {}
                    () = sleep_until(until) => {}
                }
            }
        };
        let counts_memory = Mutation::WaitaofCountsReceipts.is_on();
        let ((), others) =
            tokio::join!(written, replication.others_durable(index, others, counts_memory, until));
        (replication.durable() >= index, others)
    }

    async fn replicated(&self, others: usize, until: Option<tokio::time::Instant>) -> usize {
        let Ok(replication) = self.replication_if_serving() else { return 0 };
        replication.others_durable(replication.shared.applied(), others, true, until).await
    }

    fn durability(&self) -> Durability {
        Node::durability(self)
    }

    fn shutdown(&self) {
        let node = self.clone();
        // Not on the client's runtime, which may shut down before the node has stopped.
        self.inner.tasks.handle.spawn(async move { node.stop().await });
    }

    fn end_task(&self, task: &str) -> bool {
        self.inner.tasks.critical.end(task)
    }

    fn facts(&self) -> NodeFacts {
        let uptime = self.inner.lifecycle.started.elapsed();
        let run_id = self.inner.lifecycle.run_id.clone();
        let port = self.inner.context.node_settings.number(PORT);
        let resp_port = u16::try_from(port).unwrap_or(0);
        let Some(replication) = self.inner.replication.get() else {
            let show_roles = self.inner.options.show_roles;
            return NodeFacts { run_id, uptime, resp_port, show_roles, ..NodeFacts::default() };
        };
        let metrics = replication.raft.metrics();
        let leader = metrics.leader.map(|leader| leader.0);
        if let Some(leader) = leader {
            replication.last_leader.store(leader, Ordering::Relaxed);
        }
        let last_leader = Some(replication.last_leader.load(Ordering::Relaxed)).filter(|&id| id != 0);
        let members = replication.raft.members();
        let index = |id: Option<quorate_raft::LogId>| id.map_or(0, |id| id.index);
        let role = match metrics.role {
            quorate_raft::Role::Leader => Role::Leader,
            quorate_raft::Role::Follower => Role::Follower,
            quorate_raft::Role::Candidate => Role::Candidate,
            quorate_raft::Role::Learner if members.nodes.contains_key(&replication.identity.node) => {
                Role::Learner
            }
            _ => Role::Outsider,
        };
        let members = members.nodes.iter().map(|(id, info)| MemberFacts {
            id: id.0,
            resp: info.resp.clone(),
            sentinel: info.sentinel.clone(),
            voter: members.is_voter(*id),
            alive: *id == replication.identity.node || self.inner.peers.is_replicating(*id),
            closed: *id != replication.identity.node && !self.inner.peers.is_ready(*id),
            durable: metrics.replication.get(id).map(|matched| index(*matched)),
        });
        NodeFacts {
            cluster: format!("{:032x}", replication.identity.cluster),
            node: replication.identity.node.0,
            run_id,
            role: Some(role),
            show_roles: self.inner.options.show_roles,
            leader,
            last_leader,
            in_touch: replication.probe.has_quorum(),
            term: metrics.term,
            members: members.collect(),
            last_log: metrics.last_log.unwrap_or(0),
            first_log: metrics.purged.map_or(0, |id| id.index + 1),
            log_bytes: metrics.log_bytes,
            committed: index(metrics.committed),
            applied: replication.shared.applied(),
            snapshot: index(metrics.snapshot),
            snapshot_unix_seconds: metrics.snapshots.newest_ms / 1000,
            snapshot_running: metrics.snapshots.is_running,
            snapshot_failed: metrics.snapshots.has_failed,
            snapshots: metrics.snapshots.written,
            resp_port,
            uptime,
            config_file: self.inner.options.config_file.clone(),
            allocated_bytes: self.inner.memory.allocated_bytes.get().and_then(|measure| measure()),
            expired_keys: replication.shared.expired(),
            evicted_keys: replication.shared.evicted(),
        }
    }
}

/// Returns whether the state's clock lags `now` by at most `bound`.
///
/// A partitioned leader still believes that it leads, and so do the nodes on its side. But it commits nothing, so the
/// state's clock stalls there.
fn is_recent(state_time: Millis, now: Millis, bound: Duration) -> bool {
    i128::from(now.0) - i128::from(state_time.0) <= i128::try_from(bound.as_millis()).unwrap_or(i128::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_state_with_a_stalled_clock_is_too_stale_for_local_reads() {
        let bound = Duration::from_secs(5);
        assert!(is_recent(Millis(1_000), Millis(6_000), bound));
        assert!(!is_recent(Millis(1_000), Millis(6_001), bound));
        // A new leader's clock may be ahead of ours.
        assert!(is_recent(Millis(6_450), Millis(6_000), bound));
        assert!(!is_recent(Millis(0), Millis(i64::MAX), bound));
        assert!(is_recent(Millis(i64::MAX), Millis(i64::MIN), Duration::MAX));
    }
}
