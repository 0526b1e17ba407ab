//! Internals of earlier releases that differ from the engine's. They are hidden from the documentation.
#![allow(missing_docs, reason = "the engine documents each item")]

use std::collections::BTreeMap;
use std::ops::Deref;
use std::path::PathBuf;

use quorate_commands::Settings;
use quorate_engine::compat::BackendWrapper;
use quorate_engine::session as engine;
use quorate_raft::LogId;

use crate::group::Failure;
use crate::internals::forward;
use crate::session::{Admission, NodeFacts};
use crate::{
    Components, CriticalTasks, Error, Extensions, Gauges, LogStats, Node, NodeInternals, NodeOptions,
};

#[doc(hidden)]
impl Node {
    pub async fn start_with(
        options: NodeOptions,
        components: Components,
        extensions: Extensions,
    ) -> Result<Node, Error> {
        NodeInternals::start_with(options, components, extensions).await.map(Node::new)
    }

    pub fn essential(&self) -> &CriticalTasks {
        self.0.critical_tasks()
    }

    pub fn log_figures(&self) -> LogStats {
        self.0.log_stats()
    }

    pub async fn kill(&self) {
        self.0.kill().await
    }

    forward! {
        fn applied_writes(&self) -> u64;
        fn clocks_ahead(&self) -> BTreeMap<u64, i64>;
        fn digest(&self) -> Option<(u64, u64)>;
        fn last_applied(&self) -> Option<LogId>;
        fn measure_memory_by(&self, measure: impl Fn() -> Option<u64> + Send + Sync + 'static);
        fn pipeline_gauges(&self) -> Gauges;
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

    pub fn set_admission(&self, admission: Admission) {
        self.0.set_admission(admission.into());
    }

    forward! {
        fn configure(&self, pairs: &[(&str, &str)]);
        fn fail_next(&self, failure: Failure);
        fn hold(&self);
        fn is_stopped(&self) -> bool;
        fn release(&self);
        fn rounds(&self) -> (u64, u64);
        fn set_facts(&self, facts: NodeFacts);
        fn tick(&self);
    }
}

#[doc(hidden)]
impl BackendWrapper for InMemoryBackend {
    type Wrapped = engine::InMemoryBackend;

    fn wrapped(&self) -> &Self::Wrapped {
        &self.0
    }
}

#[doc(hidden)]
impl BackendWrapper for NodeInternals {
    type Wrapped = quorate_engine::Node;

    fn wrapped(&self) -> &Self::Wrapped {
        &self.0
    }
}

#[doc(hidden)]
impl BackendWrapper for Node {
    type Wrapped = quorate_engine::Node;

    fn wrapped(&self) -> &Self::Wrapped {
        self.0.wrapped()
    }
}
