//! The node's side of the interfaces of [`crate::services`].

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_commands::declared::Configuration;

use super::{Lifecycle, Replication, Stage, Status, Tasks, Telemetry};
use crate::cluster::Cluster;
use crate::membership::rules;
use crate::metrics::Reports;
use crate::requests::group::{Failure, Slot};
use crate::services::declared::{self, DeclaredFiles, Fingerprints, Reconciler};
use crate::services::{discovery, restore};

/// The cluster to which the declared files are applied.
#[derive(Clone)]
pub(crate) struct DeclaredTarget {
    pub(crate) lifecycle: Arc<Lifecycle>,
    pub(crate) replication: Arc<Replication>,
    pub(crate) telemetry: Arc<Telemetry>,
}

impl DeclaredTarget {
    /// Applies the declared files before the node serves, and then follows them.
    pub(crate) async fn follow(self, files: DeclaredFiles, tasks: &Tasks) {
        if files.is_empty() {
            return;
        }
        let (lifecycle, blocking) = (self.lifecycle.clone(), tasks.blocking);
        let ticker = self.replication.peers.transport().ticker();
        let reconciler = move || Reconciler::new(files.clone(), self.clone(), blocking);
        let mut first = reconciler();
        first.apply_at_start(|why| lifecycle.report_startup(why)).await;
        // It knows which contents were rejected. After a panic, a new one starts.
        let first = parking_lot::Mutex::new(Some(first));
        tasks.spawn_service("declared files", move || {
            first.lock().take().unwrap_or_else(&reconciler).run(ticker)
        });
    }
}

impl discovery::LocalMember for Status {
    fn is_ready(&self) -> bool {
        self.health().is_ok()
    }

    fn is_blank(&self) -> bool {
        self.lifecycle.stage() == Stage::Blank
    }

    fn has_log(&self) -> Option<bool> {
        self.replication.get().map(|replication| replication.storage.has_log())
    }

    fn cluster(&self) -> Option<&Cluster> {
        self.replication.get().map(|replication| &*replication.cluster)
    }
}

impl declared::Target for DeclaredTarget {
    fn is_caught_up(&self) -> bool {
        self.lifecycle.has_caught_up()
    }

    fn level(&self) -> u32 {
        self.replication.shared.level()
    }

    fn voters(&self) -> BTreeSet<u64> {
        rules::voters(&self.replication.raft.members()).into_iter().map(|voter| voter.0).collect()
    }

    async fn configuration(&self) -> Configuration {
        let level = self.replication.shared.level();
        self.replication.shared.read_async(|replicated| Configuration::of(&replicated.state, level)).await
    }

    async fn fingerprints(&self, timeout: Duration) -> Reports<Fingerprints> {
        self.telemetry.collect_reports(declared::SECTION, serde_json::Value::Null, timeout).await
    }

    async fn write(&self, transaction: Slot) -> Result<Bytes, Failure> {
        self.replication.batcher.write(vec![transaction].into()).await
    }
}

impl restore::StartingNode for Status {
    fn report(&self, progress: String) {
        self.lifecycle.report_startup(progress);
    }

    fn report_failure(&self, why: String) {
        tracing::error!("{why}");
        self.lifecycle.set_waiting_for(&why);
    }

    fn release_memory(&self) {
        self.context.release_memory();
    }
}
