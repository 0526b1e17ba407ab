//! Released names that the library cannot define itself, because of Rust's orphan rule. Only the library uses them.
#![allow(missing_docs, reason = "each item is documented under its current name")]

use std::sync::Arc;

use bytes::Bytes;
use quorate_commands::{State, Ticket};
use quorate_keyspace::{DbIndex, Millis};
use tokio::time::Instant;

use crate::admin::Durability;
use crate::clock::LeaderClock;
use crate::group::{Failure, RequestGroup, Slot};
use crate::session::{self, ConnectedClient, Log, NodeFacts, Reader, ServerContext, Session, Targets};
use crate::{NotReady, ReadMode};

/// The released form of [`session::Backend`].
pub trait Backend: Send + Sync + 'static {
    fn write(&self, group: RequestGroup) -> impl Future<Output = Result<Bytes, Failure>> + Send;
    fn barrier(&self, mode: ReadMode) -> impl Future<Output = Result<Millis, Failure>> + Send;
    fn barrier_for(
        &self,
        mode: ReadMode,
        _reads: &[Slot],
    ) -> impl Future<Output = Result<Millis, Failure>> + Send {
        self.barrier(mode)
    }
    fn due_by(&self) -> Option<Millis> {
        None
    }
    fn stamp(&self) -> impl Future<Output = ()> + Send {
        std::future::ready(())
    }
    fn time(&self) -> Millis {
        Millis(i64::MIN)
    }
    fn abandon(&self, ticket: Ticket);
    fn claim(&self, _ticket: Ticket) -> impl Future<Output = Result<(), Option<Millis>>> + Send {
        std::future::ready(Ok(()))
    }
    fn settle(&self, _ticket: Ticket, _is_received: bool) {}
    fn dismiss(&self);
    fn wait_for<'a>(&self, db: DbIndex, keys: impl Iterator<Item = &'a [u8]>) -> Reader;
    fn is_stopping(&self) -> bool;
    fn read_mode(&self) -> ReadMode {
        ReadMode::default()
    }
    fn with_state<R>(&self, f: impl FnOnce(&State) -> R) -> R;
    fn front(&self) -> &ServerContext;
    fn clients_elsewhere(&self, _kind: &[u8]) -> impl Future<Output = String> + Send {
        std::future::ready(String::new())
    }
    fn ask_elsewhere(&self, _client: Option<u64>, _question: Bytes) -> impl Future<Output = i64> + Send {
        std::future::ready(0)
    }
    fn admission(&self) -> Admission;
    fn readiness(&self) -> Result<(), NotReady> {
        Ok(())
    }
    fn snapshot(&self) -> impl Future<Output = Result<(), String>> + Send;
    fn durable(
        &self,
        here: bool,
        others: usize,
        until: Option<Instant>,
    ) -> impl Future<Output = (bool, usize)> + Send;
    fn replicated(&self, others: usize, until: Option<Instant>) -> impl Future<Output = usize> + Send {
        async move { self.durable(false, others, until).await.1 }
    }
    fn durability(&self) -> Durability {
        Durability::default()
    }
    fn shutdown(&self);
    fn end_task(&self, _task: &str) -> bool {
        false
    }
    fn facts(&self) -> NodeFacts;
}

impl<B: Backend> session::Backend for B {
    fn write(&self, group: RequestGroup) -> impl Future<Output = Result<Bytes, Failure>> + Send {
        Backend::write(self, group)
    }
    fn confirm_read(&self, mode: ReadMode) -> impl Future<Output = Result<Millis, Failure>> + Send {
        Backend::barrier(self, mode)
    }
    fn confirm_reads(
        &self,
        mode: ReadMode,
        reads: &[Slot],
    ) -> impl Future<Output = Result<Millis, Failure>> + Send {
        Backend::barrier_for(self, mode, reads)
    }
    fn due_by(&self) -> Option<Millis> {
        Backend::due_by(self)
    }
    fn commit_tick(&self) -> impl Future<Output = ()> + Send {
        Backend::stamp(self)
    }
    fn time(&self) -> Millis {
        Backend::time(self)
    }
    fn abandon(&self, ticket: Ticket) {
        Backend::abandon(self, ticket)
    }
    fn claim(&self, ticket: Ticket) -> impl Future<Output = Result<(), Option<Millis>>> + Send {
        Backend::claim(self, ticket)
    }
    fn settle(&self, ticket: Ticket, is_received: bool) {
        Backend::settle(self, ticket, is_received)
    }
    fn dismiss(&self) {
        Backend::dismiss(self)
    }
    fn wait_for<'a>(&self, db: DbIndex, keys: impl Iterator<Item = &'a [u8]>) -> Reader {
        Backend::wait_for(self, db, keys)
    }
    fn is_stopping(&self) -> bool {
        Backend::is_stopping(self)
    }
    fn read_mode(&self) -> ReadMode {
        Backend::read_mode(self)
    }
    fn with_state<R>(&self, f: impl FnOnce(&State) -> R) -> R {
        Backend::with_state(self, f)
    }
    fn context(&self) -> &ServerContext {
        Backend::front(self)
    }
    fn clients_elsewhere(&self, kind: &[u8]) -> impl Future<Output = String> + Send {
        Backend::clients_elsewhere(self, kind)
    }
    fn ask_elsewhere(&self, client: Option<u64>, question: Bytes) -> impl Future<Output = i64> + Send {
        Backend::ask_elsewhere(self, client, question)
    }
    fn admission(&self) -> session::Admission {
        Backend::admission(self).into()
    }
    fn readiness(&self) -> Result<(), NotReady> {
        Backend::readiness(self)
    }
    fn snapshot(&self) -> impl Future<Output = Result<(), String>> + Send {
        Backend::snapshot(self)
    }
    fn durable(
        &self,
        here: bool,
        others: usize,
        until: Option<Instant>,
    ) -> impl Future<Output = (bool, usize)> + Send {
        Backend::durable(self, here, others, until)
    }
    fn replicated(&self, others: usize, until: Option<Instant>) -> impl Future<Output = usize> + Send {
        Backend::replicated(self, others, until)
    }
    fn durability(&self) -> Durability {
        Backend::durability(self)
    }
    fn shutdown(&self) {
        Backend::shutdown(self)
    }
    fn end_task(&self, task: &str) -> bool {
        Backend::end_task(self, task)
    }
    fn facts(&self) -> NodeFacts {
        Backend::facts(self)
    }
}

/// The released form of [`session::Admission`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Admission {
    #[default]
    Open,
    Loading,
    Unled,
    Removed,
    OutOfMemory,
    Cramped {
        runs_scripts: bool,
    },
    Draining,
}

impl Admission {
    pub fn is_unsettled(self) -> bool {
        session::Admission::from(self).is_unsettled()
    }

    pub fn is_serving(self) -> bool {
        session::Admission::from(self).is_serving()
    }

    pub fn refusal(self) -> Option<&'static str> {
        session::Admission::from(self).refusal()
    }
}

impl From<Admission> for session::Admission {
    fn from(released: Admission) -> Self {
        match released {
            Admission::Open => Self::Open,
            Admission::Loading => Self::Loading,
            Admission::Unled => Self::NoLeader,
            Admission::Removed => Self::Removed,
            Admission::OutOfMemory => Self::OutOfMemory,
            Admission::Cramped { runs_scripts } => Self::MemoryPressure { runs_scripts },
            Admission::Draining => Self::Draining,
        }
    }
}

impl From<session::Admission> for Admission {
    fn from(current: session::Admission) -> Self {
        match current {
            session::Admission::Open => Self::Open,
            session::Admission::Loading => Self::Loading,
            session::Admission::NoLeader => Self::Unled,
            session::Admission::Removed => Self::Removed,
            session::Admission::OutOfMemory => Self::OutOfMemory,
            session::Admission::MemoryPressure { runs_scripts } => Self::Cramped { runs_scripts },
            session::Admission::Draining => Self::Draining,
        }
    }
}

#[doc(hidden)]
impl LeaderClock {
    pub fn stamp(&mut self, now: Option<Millis>) -> Millis {
        self.timestamp(now)
    }

    pub fn barrier(&mut self, now: Option<Millis>, applied: Millis) -> Millis {
        self.read_time(now, applied)
    }
}

#[doc(hidden)]
impl ConnectedClient {
    pub fn take_early_mail(&self) -> Vec<Bytes> {
        self.take_early_pushes()
    }

    pub fn go_deaf(&self) {
        self.close_push_queue();
    }

    pub fn has_mail(&self) -> bool {
        self.has_pushes()
    }

    pub async fn mail(&self) {
        self.pushes_ready().await;
    }

    pub async fn early_mail(&self) {
        self.early_pushes_ready().await;
    }

    pub fn may_be_let_go(&self) -> bool {
        self.is_blocked_locally()
    }
}

#[doc(hidden)]
impl ServerContext {
    pub async fn carry_messages(&self) {
        self.deliver_pushes().await;
    }

    pub fn reach_others_by(&self, targets: Arc<dyn Targets>) {
        self.set_migrate_targets(targets);
    }

    pub fn log_by(&self, log: Arc<dyn Log>) {
        self.set_log(log);
    }
}

#[doc(hidden)]
impl<B: session::Backend> Session<B> {
    pub fn take_mail(&mut self) {
        self.take_pushes();
    }
}
