//! Internals of earlier releases that differ from the engine's. They are hidden from the documentation.
#![allow(missing_docs, reason = "the engine documents each item")]

use std::collections::BTreeMap;
use std::ops::Deref;
use std::path::PathBuf;

use bytes::Bytes;
use quorate_commands::{Settings, State, Ticket};
use quorate_engine::session as engine;
use quorate_keyspace::{DbIndex, Millis};
use quorate_raft::LogId;
use tokio::time::Instant;

use crate::admin::Durability;
use crate::group::{Failure, RequestGroup, Slot};
use crate::session::{Admission, Backend, NodeFacts, Reader, ServerContext};
use crate::{
    Components, CriticalTasks, Error, Extensions, Gauges, LogStats, Node, NodeInternals, NodeOptions,
    NotReady, ReadMode,
};

#[doc(hidden)]
impl Node {
    pub async fn start_with(
        options: NodeOptions,
        components: Components,
        extensions: Extensions,
    ) -> Result<Node, Error> {
        NodeInternals::start_with(options, components, extensions).await.map(Node)
    }

    pub fn essential(&self) -> &CriticalTasks {
        self.0.critical_tasks()
    }

    pub fn log_figures(&self) -> LogStats {
        self.0.log_stats()
    }

    pub fn applied_writes(&self) -> u64 {
        self.0.applied_writes()
    }

    pub fn clocks_ahead(&self) -> BTreeMap<u64, i64> {
        self.0.clocks_ahead()
    }

    pub fn digest(&self) -> Option<(u64, u64)> {
        self.0.digest()
    }

    pub async fn kill(&self) {
        self.0.kill().await
    }

    pub fn last_applied(&self) -> Option<LogId> {
        self.0.last_applied()
    }

    pub fn measure_memory_by(&self, measure: impl Fn() -> Option<u64> + Send + Sync + 'static) {
        self.0.measure_memory_by(measure)
    }

    pub fn pipeline_gauges(&self) -> Gauges {
        self.0.pipeline_gauges()
    }
}

#[doc(hidden)]
impl Deref for Node {
    type Target = NodeInternals;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

#[derive(Debug, Default)]
pub struct InMemoryBackend(engine::InMemoryBackend);

impl InMemoryBackend {
    pub fn new(node_settings: Settings) -> Self {
        Self(engine::InMemoryBackend::new(node_settings))
    }

    pub fn with_rdb_file(file: PathBuf) -> Self {
        Self(engine::InMemoryBackend::with_rdb_file(file))
    }

    pub fn configure(&self, pairs: &[(&str, &str)]) {
        self.0.configure(pairs);
    }

    pub fn fail_next(&self, failure: Failure) {
        self.0.fail_next(failure);
    }

    pub fn hold(&self) {
        self.0.hold();
    }

    pub fn release(&self) {
        self.0.release();
    }

    pub fn is_stopped(&self) -> bool {
        self.0.is_stopped()
    }

    pub fn rounds(&self) -> (u64, u64) {
        self.0.rounds()
    }

    pub fn set_admission(&self, admission: Admission) {
        self.0.set_admission(admission.into());
    }

    pub fn set_facts(&self, facts: NodeFacts) {
        self.0.set_facts(facts);
    }

    pub fn tick(&self) {
        self.0.tick();
    }
}

/// Implements the released [`Backend`] for a wrapper of one of the engine's.
macro_rules! released_backend {
    ($wrapper:ty) => {
        #[doc(hidden)]
        impl Backend for $wrapper {
            fn write(&self, group: RequestGroup) -> impl Future<Output = Result<Bytes, Failure>> + Send {
                engine::Backend::write(&self.0, group)
            }
            fn barrier(&self, mode: ReadMode) -> impl Future<Output = Result<Millis, Failure>> + Send {
                engine::Backend::confirm_read(&self.0, mode)
            }
            fn barrier_for(
                &self,
                mode: ReadMode,
                reads: &[Slot],
            ) -> impl Future<Output = Result<Millis, Failure>> + Send {
                engine::Backend::confirm_reads(&self.0, mode, reads)
            }
            fn due_by(&self) -> Option<Millis> {
                engine::Backend::due_by(&self.0)
            }
            fn stamp(&self) -> impl Future<Output = ()> + Send {
                engine::Backend::commit_tick(&self.0)
            }
            fn time(&self) -> Millis {
                engine::Backend::time(&self.0)
            }
            fn abandon(&self, ticket: Ticket) {
                engine::Backend::abandon(&self.0, ticket)
            }
            fn claim(&self, ticket: Ticket) -> impl Future<Output = Result<(), Option<Millis>>> + Send {
                engine::Backend::claim(&self.0, ticket)
            }
            fn settle(&self, ticket: Ticket, is_received: bool) {
                engine::Backend::settle(&self.0, ticket, is_received)
            }
            fn dismiss(&self) {
                engine::Backend::dismiss(&self.0)
            }
            fn wait_for<'a>(&self, db: DbIndex, keys: impl Iterator<Item = &'a [u8]>) -> Reader {
                engine::Backend::wait_for(&self.0, db, keys)
            }
            fn is_stopping(&self) -> bool {
                engine::Backend::is_stopping(&self.0)
            }
            fn read_mode(&self) -> ReadMode {
                engine::Backend::read_mode(&self.0)
            }
            fn with_state<R>(&self, f: impl FnOnce(&State) -> R) -> R {
                engine::Backend::with_state(&self.0, f)
            }
            fn front(&self) -> &ServerContext {
                engine::Backend::context(&self.0)
            }
            fn clients_elsewhere(&self, kind: &[u8]) -> impl Future<Output = String> + Send {
                engine::Backend::clients_elsewhere(&self.0, kind)
            }
            fn ask_elsewhere(
                &self,
                client: Option<u64>,
                question: Bytes,
            ) -> impl Future<Output = i64> + Send {
                engine::Backend::ask_elsewhere(&self.0, client, question)
            }
            fn admission(&self) -> Admission {
                engine::Backend::admission(&self.0).into()
            }
            fn readiness(&self) -> Result<(), NotReady> {
                engine::Backend::readiness(&self.0)
            }
            fn snapshot(&self) -> impl Future<Output = Result<(), String>> + Send {
                engine::Backend::snapshot(&self.0)
            }
            fn durable(
                &self,
                here: bool,
                others: usize,
                until: Option<Instant>,
            ) -> impl Future<Output = (bool, usize)> + Send {
                engine::Backend::durable(&self.0, here, others, until)
            }
            fn replicated(
                &self,
                others: usize,
                until: Option<Instant>,
            ) -> impl Future<Output = usize> + Send {
                engine::Backend::replicated(&self.0, others, until)
            }
            fn durability(&self) -> Durability {
                engine::Backend::durability(&self.0)
            }
            fn shutdown(&self) {
                engine::Backend::shutdown(&self.0)
            }
            fn end_task(&self, task: &str) -> bool {
                engine::Backend::end_task(&self.0, task)
            }
            fn facts(&self) -> NodeFacts {
                engine::Backend::facts(&self.0)
            }
        }
    };
}

released_backend!(Node);
released_backend!(NodeInternals);
released_backend!(InMemoryBackend);
