//! A node without log, disk or peers, in memory: its pipeline and its machine, and nothing between the two.
//!
//! ```text
//!  write ─► pipeline ─► sent ─► stamped as by a leader ─► machine ─► replies
//! ```
//!
//! For: tests of sessions and listeners, and measuring what a connection costs without replication.
//! Leaves to others: everything that makes data safe. Nothing of it outlives the process.
//! Invariant: what the pipeline sends is applied by the request that made it send, in order, unless it is held up.

use std::collections::VecDeque;
use std::fmt;
use std::future::poll_fn;
use std::path::PathBuf;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, mpsc};
use std::task::{Context, Waker};

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use quorate_commands::{Settings, State, Ticket};
use quorate_keyspace::{DbIndex, Millis, Seed};
use quorate_raft::{Committed, LogId, NodeId, Payload, StateMachine};

use super::backend::{Admission, Backend, NodeFacts, ReadMode};
use super::front::Front;
use crate::clients::notifications::report;
use crate::clients::waiting::{Reader, WaitingClients};
use crate::host::clock::unix_time;
use crate::log::batch::{self, Origin, Stamp};
use crate::membership::level::LEVEL;
use crate::requests::group::{Failure, Group, Slot};
use crate::requests::pipeline::{Carrier, Limits, Pipeline};
use crate::requests::upkeep::ending;
use crate::state::machine::{Machine, SharedState};
use crate::state::reclaim::Reclaimer;

/// Who sends its batches.
const ORIGIN: Origin = Origin { node: NodeId(1), incarnation: 1 };

/// One node, in memory.
pub struct Solo {
    front: Arc<Front>,
    waits: Arc<WaitingClients>,
    shared: Arc<SharedState>,
    pipeline: Arc<Pipeline>,
    log: Mutex<Log>,
    barriers: AtomicU64,
    groups: AtomicU64,
    stopped: AtomicBool,
    admission: Mutex<Admission>,
    failures: Mutex<VecDeque<Failure>>,
    held: AtomicBool,
    facts: Mutex<NodeFacts>,
}

/// What stands in for consensus: all that is sent is committed.
struct Log {
    sent: mpsc::Receiver<BytesMut>,
    machine: Machine,
    last: u64,
}

impl Carrier for mpsc::Sender<BytesMut> {
    fn send(&mut self, data: BytesMut) -> bool {
        mpsc::Sender::send(self, data).is_ok()
    }
}

impl Log {
    fn stamp(&self) -> Stamp {
        Stamp { time: now(), seed: self.last }
    }

    fn apply(&mut self, data: Bytes) {
        self.last += 1;
        let entry = Committed { id: LogId::new(1, ORIGIN.node.0, self.last), payload: Payload::Data(data) };
        self.machine.apply(vec![entry]).expect("this node encoded the batch");
    }
}

impl fmt::Debug for Solo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Solo").field("applied", &self.shared.applied()).finish_non_exhaustive()
    }
}

impl Default for Solo {
    fn default() -> Solo {
        Solo::new(Settings::default())
    }
}

impl Solo {
    /// A node with these settings of its own.
    pub fn new(node_settings: Settings) -> Solo {
        Solo::of(Front::new(node_settings))
    }

    /// A node whose clients may have this file written.
    pub fn with_rdb_file(file: PathBuf) -> Solo {
        Solo::of(Front::new(Settings::default()).with_rdb_file(Some(file)))
    }

    fn of(front: Front) -> Solo {
        let (front, waits, shared) = (Arc::new(front), Arc::<WaitingClients>::default(), SharedState::new());
        {
            let mut replicated = shared.write();
            replicated.state = State::new(Seed([7; 16]));
            (replicated.seeded, replicated.level) = (true, LEVEL);
        }
        let pipeline = Pipeline::new(ORIGIN, Limits::default());
        let (carrier, sent) = mpsc::channel();
        pipeline.connect(Some(Box::new(carrier)));
        let machine = Machine::new(
            Arc::clone(&shared),
            Arc::clone(&pipeline),
            Arc::clone(&front),
            Arc::clone(&waits),
            Reclaimer::inline(),
            Arc::default(),
            LEVEL,
        );
        Solo {
            front,
            waits,
            shared,
            pipeline,
            log: Mutex::new(Log { sent, machine, last: 0 }),
            barriers: AtomicU64::new(0),
            groups: AtomicU64::new(0),
            stopped: AtomicBool::new(false),
            admission: Mutex::default(),
            failures: Mutex::default(),
            held: AtomicBool::new(false),
            facts: Mutex::new(NodeFacts { node: ORIGIN.node.0, ..NodeFacts::default() }),
        }
    }

    /// Barriers and groups so far.
    pub fn rounds(&self) -> (u64, u64) {
        (self.barriers.load(Relaxed), self.groups.load(Relaxed))
    }

    /// Lets the next barrier or group fail; several calls queue up.
    pub fn fail_next(&self, failure: Failure) {
        self.failures.lock().push_back(failure);
    }

    /// Holds up what is sent until [`Solo::release`].
    pub fn hold(&self) {
        self.held.store(true, Relaxed);
    }

    /// Lets what was held up go on.
    pub fn release(&self) {
        self.held.store(false, Relaxed);
        self.go_on();
    }

    /// Changes whether requests are taken.
    pub fn set_admission(&self, admission: Admission) {
        *self.admission.lock() = admission;
    }

    /// Changes what the node tells of itself.
    pub fn set_facts(&self, facts: NodeFacts) {
        *self.facts.lock() = facts;
    }

    /// Lets time pass for those who wait, as a cluster's leader does by itself.
    pub fn tick(&self) {
        {
            let mut log = self.log.lock();
            let tick = batch::tick(log.stamp());
            log.apply(tick);
        }
        self.go_on();
    }

    /// Whether a client has stopped the node.
    pub fn is_stopped(&self) -> bool {
        self.stopped.load(Relaxed)
    }

    /// Changes cluster settings.
    ///
    /// # Panics
    /// They are refused.
    pub fn configure(&self, pairs: &[(&str, &str)]) {
        let pairs: Vec<_> = pairs.iter().map(|(name, value)| (name.as_bytes(), value.as_bytes())).collect();
        let state = &mut self.shared.write().state;
        state.configure(&pairs).expect("the caller gives valid settings");
        self.front.refresh(state);
    }

    fn failure(&self) -> Option<Failure> {
        self.failures.lock().pop_front()
    }

    /// Applies what was sent and what follows from it; whether there was anything.
    fn go_on(&self) -> bool {
        let mut has_applied = false;
        loop {
            let mut log = self.log.lock();
            while !self.held.load(Relaxed)
                && let Ok(mut data) = log.sent.try_recv()
            {
                batch::stamp(&mut data, log.stamp()).expect("the pipeline sends batches");
                log.apply(data.freeze());
                has_applied = true;
            }
            drop(log);
            if !self.tell() {
                return has_applied;
            }
        }
    }

    /// Tells clients what they are to hear, and the log what a node's own tasks tell it; whether that was anything.
    fn tell(&self) -> bool {
        let Front { notifications, .. } = &*self.front;
        notifications.catch_up(&self.front.tunables().output_limits);
        let mut slots = ending(&self.waits.take_abandoned()).slots;
        let owed = notifications.take_owed(usize::MAX);
        if !owed.is_empty() {
            slots.push(Slot::Internal(report::count(&owed)));
        }
        slots.extend(self.pipeline.receipts().take().map(Slot::Internal));
        if slots.is_empty() {
            return false;
        }
        // It goes out as the future is dropped, whose replies nobody waits for.
        let mut writing = pin!(self.pipeline.write(slots.into()));
        writing.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending()
    }
}

fn now() -> Millis {
    Millis(i64::try_from(unix_time().as_millis()).unwrap_or(i64::MAX))
}

impl Backend for Solo {
    async fn write(&self, group: Group) -> Result<Bytes, Failure> {
        self.groups.fetch_add(1, Relaxed);
        if let Some(failure) = self.failure() {
            return Err(failure);
        }
        self.go_on();
        let mut writing = pin!(self.pipeline.write(group));
        poll_fn(|context| {
            let polled = writing.as_mut().poll(context);
            if polled.is_pending() && self.go_on() { writing.as_mut().poll(context) } else { polled }
        })
        .await
    }

    async fn barrier(&self, mode: ReadMode) -> Result<Millis, Failure> {
        // A local read asks nobody.
        self.barriers.fetch_add(u64::from(mode != ReadMode::Local), Relaxed);
        match self.failure() {
            Some(failure) => Err(failure),
            None => Ok(now()),
        }
    }

    fn time(&self) -> Millis {
        now()
    }

    fn abandon(&self, ticket: Ticket) {
        self.waits.abandon(ticket);
        self.go_on();
    }

    fn settle(&self, ticket: Ticket, is_received: bool) {
        self.pipeline.receipts().settle(ticket, is_received);
        self.go_on();
    }

    fn dismiss(&self) {
        self.waits.dismiss();
        self.go_on();
    }

    fn wait_for<'a>(&self, db: DbIndex, keys: impl Iterator<Item = &'a [u8]>) -> Reader {
        self.waits.readers().wait(db, keys)
    }

    fn is_stopping(&self) -> bool {
        self.is_stopped() || self.waits.is_closing()
    }

    fn with_state<R>(&self, look: impl FnOnce(&State) -> R) -> R {
        self.shared.read(|replicated| look(&replicated.state))
    }

    fn front(&self) -> &Front {
        &self.front
    }

    fn admission(&self) -> Admission {
        *self.admission.lock()
    }

    async fn snapshot(&self) -> Result<(), String> {
        let mut facts = self.facts.lock();
        facts.snapshots += 1;
        facts.snapshot_unix_seconds = unix_time().as_secs();
        Ok(())
    }

    async fn durable(
        &self,
        _here: bool,
        others: usize,
        until: Option<tokio::time::Instant>,
    ) -> (bool, usize) {
        let count = || self.facts.lock().others().count();
        if count() < others {
            match until {
                Some(until) => tokio::time::sleep_until(until).await,
                None => std::future::pending().await,
            }
        }
        (true, count())
    }

    fn shutdown(&self) {
        self.stopped.store(true, Relaxed);
    }

    fn facts(&self) -> NodeFacts {
        let facts = self.facts.lock().clone();
        let (applied, uptime) = (self.shared.applied(), self.front.started.elapsed());
        NodeFacts { applied, uptime, ..facts }
    }
}
