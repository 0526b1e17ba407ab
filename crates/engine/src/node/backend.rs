//! The [`Backend`] of a real node: passes writes to the batcher and reads to the read index.
//!
//! Until the node knows its cluster, no request is queued here: a session waits for the start, or gets `-LOADING`.

use std::time::Duration;

use bytes::Bytes;
use quorate_commands::{State, Ticket};
use quorate_keyspace::{DbIndex, Millis};
use quorate_mutations::Mutation;

use crate::clients::blocked::Reader;
use crate::clients::late_writes::rule::Arrival;
use crate::cluster::Cluster;
use crate::membership::admin::{Call, Durability};
use crate::node::Node;
use crate::parts::{Departure, Replication, Stage};
use crate::replication::health::NotReady;
use crate::requests::chain::ChainLink;
use crate::requests::group::{Failure, Receipt, RequestGroup, Slot};
use crate::session::{
    self, Admission, Backend, Caller, DataSummary, NodeFacts, PeerReplies, ReadMode, ReadTimes,
    ServerContext, StartWait,
};

/// For this long after its start, a node holds requests instead of replying `-LOADING`. That covers a restart with little
/// data, even with an election or a peer whose host is down.
const START_PAUSE_MAX: Duration = Duration::from_secs(3);
/// See [`Backend::catch_up`]. It covers an election.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);
const BUSY_POLL_INTERVAL: Duration = Duration::from_millis(50);

impl Node {
    fn has_leader(&self) -> bool {
        self.inner.replication.get().is_some_and(|replication| replication.has_quorum())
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

    fn cluster_if_serving(&self) -> Result<&Cluster, Failure> {
        self.replication_if_serving()?;
        Ok(self.inner.cluster.get().expect("its cell is filled before that of replication"))
    }
}

impl Backend for Node {
    async fn write(&self, group: RequestGroup) -> Result<Bytes, Failure> {
        let arrival = group.arrival(tokio::time::Instant::now());
        let receipt = self.submit(group, ChainLink::default(), arrival).await?;
        self.send_submitted().await;
        self.acknowledge(receipt.await.unwrap_or(Err(Failure::Unknown))).await
    }

    async fn submit(
        &self,
        group: RequestGroup,
        link: ChainLink,
        arrival: Arrival,
    ) -> Result<Receipt, Failure> {
        let replication = self.replication_if_serving()?;
        // Boxed, because the future of every write would contain it.
        let frees_data = !self.has_log_space() && Box::pin(replication.frees_data(&group.slots)).await;
        let receipt = replication.submit(group, link, arrival, frees_data).await;
        receipt.map_err(|failure| replication.with_cause(failure))
    }

    async fn send_submitted(&self) {
        let Some(replication) = self.inner.replication.get() else { return };
        replication.send_submitted().await;
    }

    fn is_writing_to(&self, keys: &[&[u8]]) -> bool {
        self.inner.replication.get().is_some_and(|replication| replication.is_writing_to(keys))
    }

    fn has_log_space(&self) -> bool {
        !self.inner.common.peers.disks.restricts()
    }

    async fn acknowledge(&self, outcome: Result<Bytes, Failure>) -> Result<Bytes, Failure> {
        let Some(replication) = self.inner.replication.get() else { return outcome };
        let replies = outcome.map_err(|failure| replication.with_cause(failure))?;
        if let Some(index) = self.inner.common.shared.durability.unconfirmed()
            && !replication.wait_on_disks(index).await
        {
            return Err(Failure::Unknown);
        }
        Ok(replies)
    }

    async fn confirm_read(&self, mode: ReadMode, caller: Caller) -> Result<Millis, Failure> {
        let replication = self.replication_if_serving()?;
        let now = match mode {
            ReadMode::Index => {
                replication.wait_read_index(caller).await.map_err(|failure| replication.with_cause(failure))
            }
            ReadMode::Lease => replication.lease_read_index(None, caller).await,
            ReadMode::Local => replication.confirm_local_read().await,
        }?;
        self.wait_to_read().await;
        Ok(now)
    }

    async fn confirm_reads(&self, mode: ReadMode, caller: Caller, reads: &[Slot]) -> Result<Millis, Failure> {
        if mode != ReadMode::Lease {
            return self.confirm_read(mode, caller).await;
        }
        let replication = self.replication_if_serving()?;
        let now = replication.lease_read_index(Some(reads), caller).await?;
        self.wait_to_read().await;
        Ok(now)
    }

    async fn catch_up(&self, mode: ReadMode, caller: Caller) -> bool {
        let outage = &self.context().outage;
        let Some(replication) = self.inner.replication.get().filter(|_| !self.admission().is_unsettled())
        else {
            return false;
        };
        // A silence alone proves nothing: the node may just have been paused.
        let has_waited = outage.catch_up_timed_out.lock().map(|at| at.elapsed());
        let is_still_silent = has_waited
            .is_some_and(|since| replication.leader_silence().is_none_or(|silence| silence > since));
        if is_still_silent || outage.unready_time() >= CATCH_UP_TIMEOUT && !replication.has_quorum() {
            return false;
        }
        let held_up = async {
            while !self.inner.common.shared.is_held_up() {
                tokio::time::sleep(BUSY_POLL_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            confirmed = self.confirm_read(mode, caller) => confirmed.is_ok(),
            waited = tokio::time::timeout(CATCH_UP_TIMEOUT, held_up) => {
                if waited.is_err() {
                    *outage.catch_up_timed_out.lock() = Some(tokio::time::Instant::now());
                }
                false
            }
        }
    }

    #[inline]
    fn read_directly(
        &self,
        mode: ReadMode,
        arrival: tokio::time::Instant,
        read: impl FnOnce(&State, ReadTimes) -> usize,
    ) -> usize {
        // That mutation changes the times of other reads.
        let replication = self.inner.replication.get().filter(|_| !Mutation::TimeBackwards.is_on());
        replication.map_or(0, |replication| replication.read_directly(mode, arrival, read))
    }

    #[inline]
    fn now(&self) -> tokio::time::Instant {
        self.inner.tasks.now()
    }

    fn due_by(&self) -> Option<Millis> {
        self.inner.replication.get()?.due_by()
    }

    async fn commit_tick(&self) {
        let Some(replication) = self.inner.replication.get() else { return };
        replication.commit_tick().await;
    }

    fn time(&self) -> Millis {
        if Mutation::TimeBackwards.is_on() {
            return self.inner.common.clock.now();
        }
        let known = self.inner.replication.get().and_then(|replication| replication.cluster_time());
        // Before the first entry timestamp, only the state's clock is known.
        known.unwrap_or(Millis(i64::MIN))
    }

    fn abandon(&self, ticket: Ticket) {
        self.inner.common.blocked.abandon(ticket);
    }

    async fn claim(&self, ticket: Ticket) -> Result<(), Option<Millis>> {
        let Some(replication) = self.inner.replication.get() else { return Ok(()) };
        replication.claim_delivery(ticket).await
    }

    fn settle(&self, ticket: Ticket, is_received: bool) {
        if let Some(replication) = self.inner.replication.get() {
            replication.settle_delivery(ticket, is_received);
        }
    }

    async fn query_other_nodes(&self, client: Option<u64>, request: Bytes) -> PeerReplies {
        self.inner.clients.query_other_nodes(client, request).await
    }

    async fn clients_elsewhere(&self, kind: &[u8]) -> String {
        self.inner.clients.remote_client_lines(Bytes::copy_from_slice(kind)).await
    }

    async fn collect_reads(&self, keys: Vec<(DbIndex, Bytes)>, logs_keys: bool, logs_all: bool) {
        let wait_max = self.inner.common.config.limits.hold / 2;
        self.inner.clients.collect_reads(keys, logs_keys, logs_all, wait_max).await;
    }

    fn dismiss(&self) {
        self.inner.tasks.leave();
        self.inner.common.blocked.dismiss();
    }

    async fn finish_writes(&self) {
        self.inner.supervisor.finish_writes().await;
    }

    fn wait_for<'a>(&self, db: DbIndex, keys: impl Iterator<Item = &'a [u8]>) -> Reader {
        self.inner.common.blocked.readers().register(db, keys)
    }

    fn is_stopping(&self) -> bool {
        self.inner.common.blocked.is_closing()
    }

    fn read_mode(&self) -> ReadMode {
        self.inner.common.config.read_mode
    }

    fn with_state<R>(&self, f: impl FnOnce(&State) -> R) -> R {
        self.inner.common.shared.read(|replicated| f(&replicated.state))
    }

    fn wait_to_read(&self) -> impl Future<Output = ()> + Send {
        self.inner.common.shared.wait_to_read()
    }

    fn try_with_state<R>(&self, f: impl FnOnce(&State) -> R) -> Option<R> {
        self.inner.common.shared.try_read(|replicated| f(&replicated.state))
    }

    fn data_summary(&self) -> DataSummary {
        self.inner.common.shared.summary()
    }

    /// Apply refreshes the context at the end of each entry.
    fn refresh_context(&self) {}

    async fn wait_for_start(&self, wait: StartWait) {
        let hold = self.inner.common.config.limits.hold;
        let uptime = self.inner.lifecycle.uptime();
        let remaining = match wait {
            StartWait::Short => START_PAUSE_MAX.min(hold).saturating_sub(uptime),
            StartWait::Login if !self.has_leader() => match self.inner.lifecycle.stage() {
                Stage::Recovering => hold,
                // After a long recovery, it has only begun to look for a leader.
                Stage::CatchingUp => hold.saturating_sub(uptime).max(START_PAUSE_MAX.min(hold)),
                _ => hold.saturating_sub(uptime),
            },
            StartWait::Login | StartWait::Long => hold,
        };
        if !remaining.is_zero() {
            let began = tokio::time::Instant::now();
            tokio::select! {
                biased;
                // After the timeout, the caller finds that the node is still starting.
                _ = tokio::time::timeout(remaining, self.inner.lifecycle.wait_for_start()) => {}
                () = self.inner.take_over.until_fenced() => {}
            }
            // The periodic check misses the end of the start, which is long enough for a client to give up.
            self.inner.common.context.clients.stalls.record(began);
        }
    }

    #[inline]
    fn context(&self) -> &ServerContext {
        &self.inner.common.context
    }

    #[inline]
    fn admission(&self) -> Admission {
        match self.inner.lifecycle.stage() {
            // Its clients must move to another node, and not wait for this one.
            Stage::Recovering if self.inner.take_over.is_fenced() => return Admission::Removed,
            Stage::Recovering | Stage::Blank | Stage::Rejoining | Stage::CatchingUp | Stage::Configuring => {
                return Admission::Loading;
            }
            Stage::Leaderless => {
                // With a leader, the node is merely catching up.
                return if self.has_leader() { Admission::Loading } else { Admission::NoLeader };
            }
            Stage::Removed => return Admission::Removed,
            Stage::Ended => return Admission::Loading,
            // Requests wait for the snapshot as they would for any other lag.
            Stage::Serving | Stage::Reloading => {}
        }
        if self.inner.lifecycle.departure() == Departure::Draining {
            return Admission::Draining;
        }
        if self.inner.common.shared.out_of_memory() { Admission::OutOfMemory } else { Admission::Open }
    }

    fn readiness(&self) -> Result<(), NotReady> {
        Node::readiness(self)
    }

    async fn snapshot(&self) -> Result<(), String> {
        let cluster = self.cluster_if_serving().map_err(|failure| failure.to_string())?;
        let node = self.id().map(|id| id.0);
        let taken = cluster.call(Call::Snapshot { node }).await;
        taken.map(drop).map_err(|refusal| refusal.to_string())
    }

    async fn snapshot_in_background(&self) -> Result<(), String> {
        let cluster = self.cluster_if_serving().map_err(|failure| failure.to_string())?;
        cluster.take_snapshot_in_background().await.map(drop).map_err(|error| error.to_string())
    }

    async fn durable(&self, here: bool, others: usize, until: Option<tokio::time::Instant>) -> (bool, usize) {
        let Ok(replication) = self.replication_if_serving() else { return (false, 0) };
        replication.wait_applied_durable(here, others, until).await
    }

    async fn replicated(&self, others: usize, until: Option<tokio::time::Instant>) -> usize {
        let Ok(replication) = self.replication_if_serving() else { return 0 };
        replication.others_durable(self.inner.common.shared.applied(), others, true, until).await
    }

    fn durability(&self) -> Durability {
        Node::durability(self)
    }

    fn shutdown(&self) {
        let node = self.clone();
        // Not on the client's runtime, which may shut down before the node has stopped.
        self.inner.tasks.spawn_detached(async move { node.stop().await });
    }

    fn end_task(&self, task: &str) -> bool {
        self.inner.tasks.critical().end(task)
    }

    fn facts(&self) -> NodeFacts {
        self.inner.status.facts()
    }
}
