//! An in-memory [`Backend`] without log, disk or peers, for testing and benchmarking sessions and listeners.
//!
//! ```text
//!  write ─► batcher ─► timestamp, as by a leader ─► state machine ─► replies
//! ```
//!
//! Nothing is durable. Unless they are held, batches are applied in order by the request that caused them.

use std::collections::VecDeque;
use std::fmt;
use std::path::PathBuf;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, mpsc};
use std::task::{Context, Waker};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use quorate_commands::{Settings, State, Ticket};
use quorate_keyspace::{DbIndex, Millis, Seed};
use quorate_raft::{Committed, LogId, NodeId, Payload, StateMachine};
use tokio::time::Instant;

use super::backend::{Admission, Backend, NodeFacts, PeerReplies, ReadMode, ReadTimes, StartWait};
use super::context::ServerContext;
use crate::apply::applier::Applier;
use crate::apply::shared::SharedState;
use crate::apply::summary::DataSummary;
use crate::clients::blocked::{BlockedClients, Reader};
use crate::clients::late_writes::rule::Arrival;
use crate::clients::outage::Caller;
use crate::clients::outage::Outage;
use crate::host::clock::unix_time;
use crate::membership::admin::Durability;
use crate::replication::health::NotReady;
use crate::requests::batcher::{Batcher, LeaderLink};
use crate::requests::chain::ChainLink;
use crate::requests::group::{Failure, Receipt, RequestGroup, Slot};
use crate::requests::internal_requests::unblock_group;
use quorate_machine::level::LEVEL;
use quorate_machine::log::batch::{self, Origin, Timestamp};
use quorate_machine::state::internal;

const ORIGIN: Origin = Origin { node: NodeId(1), incarnation: 1 };
/// How long [`Backend::wait_for_start`] waits, and how often it polls.
const START_TIMEOUT: Duration = Duration::from_secs(10);
const START_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A single node in memory.
pub struct InMemoryBackend {
    context: Arc<ServerContext>,
    blocked_clients: Arc<BlockedClients>,
    shared: Arc<SharedState>,
    batcher: Arc<Batcher>,
    log: Mutex<Log>,
    read_indexes: AtomicU64,
    groups: AtomicU64,
    stopped: AtomicBool,
    admission: Mutex<Admission>,
    failures: Mutex<VecDeque<Failure>>,
    held: AtomicBool,
    is_applying: AtomicBool,
    facts: Mutex<NodeFacts>,
}

/// Stands in for Raft: every batch is committed at once.
struct Log {
    sent: mpsc::Receiver<BytesMut>,
    machine: Applier,
    last: u64,
}

impl LeaderLink for mpsc::Sender<BytesMut> {
    fn send(&mut self, data: BytesMut) -> bool {
        mpsc::Sender::send(self, data).is_ok()
    }
}

impl Log {
    fn timestamp(&self) -> Timestamp {
        Timestamp { time: now(), seed: self.last }
    }

    fn apply(&mut self, data: Bytes) {
        self.last += 1;
        let entry = Committed { id: LogId::new(1, ORIGIN.node.0, self.last), payload: Payload::Data(data) };
        self.machine.apply(vec![entry]).expect("this node encoded the batch");
    }
}

impl fmt::Debug for InMemoryBackend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("InMemoryBackend").field("applied", &self.shared.applied()).finish_non_exhaustive()
    }
}

impl Default for InMemoryBackend {
    fn default() -> InMemoryBackend {
        InMemoryBackend::new(Settings::default())
    }
}

impl InMemoryBackend {
    /// Creates a node with these node settings.
    pub fn new(node_settings: Settings) -> InMemoryBackend {
        InMemoryBackend::with_context(ServerContext::new(node_settings))
    }

    /// Creates a node whose `BGSAVE` writes this file.
    pub fn with_rdb_file(file: PathBuf) -> InMemoryBackend {
        InMemoryBackend::with_context(ServerContext::new(Settings::default()).with_rdb_file(Some(file)))
    }

    fn with_context(context: ServerContext) -> InMemoryBackend {
        let (context, shared) = (Arc::new(context), SharedState::new());
        {
            let mut replicated = shared.write();
            replicated.state = State::new(Seed([7; 16]));
            replicated.state.upgrade_users();
            (replicated.seeded, replicated.level) = (true, LEVEL);
            context.refresh(&replicated.state);
        }
        let batcher = Batcher::standalone(ORIGIN, Arc::clone(&context.clients));
        batcher.set_level(LEVEL);
        let (link, sent) = mpsc::channel();
        batcher.connect(Some(Box::new(link)));
        let machine = Applier::standalone(Arc::clone(&shared), Arc::clone(&batcher), Arc::clone(&context));
        InMemoryBackend {
            context,
            blocked_clients: Arc::clone(&machine.blocked),
            shared,
            batcher,
            log: Mutex::new(Log { sent, machine, last: 0 }),
            read_indexes: AtomicU64::new(0),
            groups: AtomicU64::new(0),
            stopped: AtomicBool::new(false),
            admission: Mutex::default(),
            failures: Mutex::default(),
            held: AtomicBool::new(false),
            is_applying: AtomicBool::new(false),
            facts: Mutex::new(NodeFacts { node: ORIGIN.node.0, ..NodeFacts::default() }),
        }
    }

    /// Returns the numbers of read index requests and of write groups so far.
    pub fn rounds(&self) -> (u64, u64) {
        (self.read_indexes.load(Relaxed), self.groups.load(Relaxed))
    }

    /// Returns the number of log entries so far.
    #[cfg(test)]
    pub(super) fn entries(&self) -> u64 {
        self.log.lock().last
    }

    /// Makes every attempt to look at the state without waiting fail, as on a busy node.
    #[cfg(test)]
    pub(super) fn keep_applying(&self) {
        self.is_applying.store(true, Relaxed);
    }

    /// Gives the cluster the memory ceiling of one voter with this much memory.
    #[cfg(test)]
    pub(super) fn limit_memory(&self, limit_bytes: u64) {
        use quorate_machine::state::voter_memory::Report;
        let memory = &mut self.shared.write().memory;
        memory
            .set_members(&quorate_raft::Members { voters: vec![[ORIGIN.node].into()], ..Default::default() });
        let report = quorate_commands::MemoryReport { limit_bytes, data_bytes_max: None };
        memory.apply(LEVEL, ORIGIN.node, Report::Memory(report));
    }

    /// Makes the next read index request or write group fail. Calls queue up.
    pub fn fail_next(&self, failure: Failure) {
        self.failures.lock().push_back(failure);
    }

    /// Holds batches back until [`InMemoryBackend::release`].
    pub fn hold(&self) {
        self.held.store(true, Relaxed);
    }

    /// Applies the held batches.
    pub fn release(&self) {
        self.held.store(false, Relaxed);
        self.apply_sent();
    }

    /// Sets whether requests are accepted.
    pub fn set_admission(&self, admission: Admission) {
        *self.admission.lock() = admission;
    }

    /// Starts or ends an outage, as after `hold-max` without a leader.
    pub fn set_out(&self, is_out: bool) {
        self.context.outage.set_stage(if is_out { Outage::Enforced } else { Outage::None });
    }

    /// Bounds the clients' share of memory, which a node without a memory limit does not.
    pub fn limit_client_bytes(&self, bytes: usize) {
        self.context.clients.memory.cap_share(bytes);
    }

    /// Sets what the node reports about itself.
    pub fn set_facts(&self, facts: NodeFacts) {
        *self.facts.lock() = facts;
    }

    /// Applies a tick, as a leader would, so that blocked clients can time out.
    pub fn tick(&self) {
        {
            let mut log = self.log.lock();
            let tick = batch::tick(log.timestamp());
            log.apply(tick);
        }
        self.apply_sent();
    }

    /// Whether a client has stopped the node.
    pub fn is_stopped(&self) -> bool {
        self.stopped.load(Relaxed)
    }

    /// Changes cluster settings.
    ///
    /// # Panics
    /// If they are invalid.
    pub fn configure(&self, pairs: &[(&str, &str)]) {
        let pairs: Vec<_> = pairs.iter().map(|(name, value)| (name.as_bytes(), value.as_bytes())).collect();
        let state = &mut self.shared.write().state;
        state.configure(&pairs).expect("the caller gives valid settings");
        self.context.refresh(state);
    }

    fn failure(&self) -> Option<Failure> {
        self.failures.lock().pop_front()
    }

    /// Applies the sent batches and their follow-up requests.
    fn apply_sent(&self) {
        loop {
            let mut log = self.log.lock();
            while !self.held.load(Relaxed)
                && let Ok(mut data) = log.sent.try_recv()
            {
                batch::set_timestamp(&mut data, log.timestamp()).expect("the pipeline sends batches");
                log.apply(data.freeze());
            }
            drop(log);
            if !self.run_background_work() {
                return;
            }
        }
    }

    /// Delivers pushes, and submits the requests of a real node's background tasks. Returns whether it sent any.
    fn run_background_work(&self) -> bool {
        let ServerContext { notifications, .. } = &*self.context;
        notifications.catch_up(&self.context.tunables().output_limits);
        let mut slots = unblock_group(&self.blocked_clients.take_abandoned()).slots;
        let owed = notifications.take_unlogged(usize::MAX);
        if !owed.is_empty() {
            slots.push(Slot::Internal(internal::count_subscriptions(&owed)));
        }
        slots.extend(self.batcher.acks().take().map(Slot::Internal));
        if slots.is_empty() {
            return false;
        }
        // The batch is sent when the future is dropped. Its replies are not needed.
        let mut writing = pin!(self.batcher.write(slots.into()));
        writing.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending()
    }
}

fn now() -> Millis {
    Millis(i64::try_from(unix_time().as_millis()).unwrap_or(i64::MAX))
}

impl Backend for InMemoryBackend {
    async fn write(&self, group: RequestGroup) -> Result<Bytes, Failure> {
        let arrival = group.arrival(Instant::now());
        let receipt = self.submit(group, ChainLink::default(), arrival).await?;
        self.send_submitted().await;
        receipt.await.unwrap_or(Err(Failure::Unknown))
    }

    async fn submit(
        &self,
        group: RequestGroup,
        link: ChainLink,
        arrival: Arrival,
    ) -> Result<Receipt, Failure> {
        self.groups.fetch_add(1, Relaxed);
        if let Some(failure) = self.failure() {
            return Err(failure);
        }
        self.apply_sent();
        self.batcher.submit(group, link, arrival, false).await
    }

    async fn send_submitted(&self) {
        self.batcher.send_submitted().await;
        self.apply_sent();
    }

    async fn acknowledge(&self, outcome: Result<Bytes, Failure>) -> Result<Bytes, Failure> {
        outcome
    }

    fn is_writing_to(&self, keys: &[&[u8]]) -> bool {
        self.batcher.is_writing_to(keys)
    }

    fn has_log_space(&self) -> bool {
        true
    }

    async fn confirm_read(&self, mode: ReadMode, _caller: Caller) -> Result<Millis, Failure> {
        // A local read needs no read index.
        self.read_indexes.fetch_add(u64::from(mode != ReadMode::Local), Relaxed);
        match self.failure() {
            Some(failure) => Err(failure),
            None => Ok(now()),
        }
    }

    async fn confirm_reads(
        &self,
        mode: ReadMode,
        caller: Caller,
        _reads: &[Slot],
    ) -> Result<Millis, Failure> {
        self.confirm_read(mode, caller).await
    }

    /// A single node is always current.
    async fn catch_up(&self, _mode: ReadMode, _caller: Caller) -> bool {
        !self.admission().is_unsettled() && !self.is_out()
    }

    /// Every read takes the general path, so that it counts in [`InMemoryBackend::rounds`] and can be made to fail.
    fn read_directly(
        &self,
        _mode: ReadMode,
        _arrival: Instant,
        _read: impl FnOnce(&State, ReadTimes) -> usize,
    ) -> usize {
        0
    }

    fn now(&self) -> Instant {
        Instant::now()
    }

    /// Reads use the wall clock, so no expiry waits for the log.
    fn due_by(&self) -> Option<Millis> {
        None
    }

    async fn commit_tick(&self) {}

    fn time(&self) -> Millis {
        now()
    }

    fn abandon(&self, ticket: Ticket) {
        self.blocked_clients.abandon(ticket);
        self.apply_sent();
    }

    async fn claim(&self, _ticket: Ticket) -> Result<(), Option<Millis>> {
        Ok(())
    }

    fn settle(&self, ticket: Ticket, is_received: bool) {
        self.batcher.acks().ack(ticket, is_received);
        self.apply_sent();
    }

    fn dismiss(&self) {
        self.blocked_clients.dismiss();
        self.apply_sent();
    }

    async fn finish_writes(&self) {
        self.context.clients.close();
    }

    fn wait_for<'a>(&self, db: DbIndex, keys: impl Iterator<Item = &'a [u8]>) -> Reader {
        self.blocked_clients.readers().register(db, keys)
    }

    fn is_stopping(&self) -> bool {
        self.is_stopped() || self.blocked_clients.is_closing()
    }

    fn read_mode(&self) -> ReadMode {
        ReadMode::default()
    }

    fn with_state<R>(&self, f: impl FnOnce(&State) -> R) -> R {
        self.shared.read(|replicated| f(&replicated.state))
    }

    async fn wait_to_read(&self) {}

    fn try_with_state<R>(&self, f: impl FnOnce(&State) -> R) -> Option<R> {
        (!self.is_applying.load(Relaxed)).then(|| self.with_state(f))
    }

    fn data_summary(&self) -> DataSummary {
        self.with_state(DataSummary::of)
    }

    fn refresh_context(&self) {
        self.with_state(|state| self.context.refresh(state));
    }

    async fn wait_for_start(&self, wait: StartWait) {
        let started = async {
            while wait != StartWait::Short
                && matches!(self.admission(), Admission::Loading | Admission::NoLeader)
            {
                tokio::time::sleep(START_POLL_INTERVAL).await;
            }
        };
        // After the timeout, the caller finds that the node is still starting.
        let _ = tokio::time::timeout(START_TIMEOUT, started).await;
    }

    fn context(&self) -> &ServerContext {
        &self.context
    }

    async fn clients_elsewhere(&self, _kind: &[u8]) -> String {
        String::new()
    }

    async fn query_other_nodes(&self, _client: Option<u64>, _request: Bytes) -> PeerReplies {
        PeerReplies::default()
    }

    async fn collect_reads(&self, _keys: Vec<(DbIndex, Bytes)>, _logs_keys: bool, _logs_all: bool) {}

    fn admission(&self) -> Admission {
        *self.admission.lock()
    }

    fn readiness(&self) -> Result<(), NotReady> {
        if self.context.outage.stage() == Outage::None { Ok(()) } else { Err(NotReady::NoLeader) }
    }

    async fn snapshot(&self) -> Result<(), String> {
        let mut facts = self.facts.lock();
        facts.snapshots += 1;
        facts.snapshot_unix_seconds = unix_time().as_secs();
        Ok(())
    }

    async fn snapshot_in_background(&self) -> Result<(), String> {
        self.snapshot().await
    }

    async fn durable(&self, _here: bool, others: usize, until: Option<Instant>) -> (bool, usize) {
        let count = || self.facts.lock().others().count();
        if count() < others {
            match until {
                Some(until) => tokio::time::sleep_until(until).await,
                None => std::future::pending().await,
            }
        }
        (true, count())
    }

    async fn replicated(&self, others: usize, until: Option<Instant>) -> usize {
        self.durable(false, others, until).await.1
    }

    fn durability(&self) -> Durability {
        Durability::default()
    }

    fn shutdown(&self) {
        self.stopped.store(true, Relaxed);
    }

    fn end_task(&self, _task: &str) -> bool {
        false
    }

    fn facts(&self) -> NodeFacts {
        let facts = self.facts.lock().clone();
        let (applied, uptime) = (self.shared.applied(), self.context.started.elapsed());
        NodeFacts { applied, uptime, ..facts }
    }
}
