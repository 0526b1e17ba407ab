//! The node's side of the service that applies the [declared files](crate::services::declared).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_commands::declared::Configuration;

use super::{Common, Lifecycle, Replication, Tasks, Telemetry};
use crate::apply::shared::SharedState;
use crate::clients::context::ServerContext;
use crate::membership::rules;
use crate::metrics::Reports;
use crate::replication::peers::Peers;
use crate::requests::batcher::Batcher;
use crate::requests::group::{Failure, Slot};
use crate::services::declared::{self, DeclaredFiles, Fingerprints, Reconciler};

/// The cluster to which the declared files are applied.
#[derive(Clone)]
pub(crate) struct DeclaredTarget {
    context: Arc<ServerContext>,
    shared: Arc<SharedState>,
    peers: Peers,
    batcher: Arc<Batcher>,
    lifecycle: Arc<Lifecycle>,
    replication: Arc<Replication>,
    telemetry: Arc<Telemetry>,
}

impl DeclaredTarget {
    pub(crate) fn new(
        common: &Common,
        batcher: &Arc<Batcher>,
        lifecycle: &Arc<Lifecycle>,
        replication: &Arc<Replication>,
        telemetry: &Arc<Telemetry>,
    ) -> DeclaredTarget {
        DeclaredTarget {
            context: common.context.clone(),
            shared: common.shared.clone(),
            peers: common.peers.clone(),
            batcher: batcher.clone(),
            lifecycle: lifecycle.clone(),
            replication: replication.clone(),
            telemetry: telemetry.clone(),
        }
    }

    /// Applies the declared files before the node serves, and then follows them.
    pub(crate) async fn follow(self, files: DeclaredFiles, tasks: &Tasks) {
        if files.is_empty() {
            return;
        }
        let (lifecycle, blocking) = (self.lifecycle.clone(), tasks.blocking());
        let ticker = self.peers.transport().ticker();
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

impl declared::Target for DeclaredTarget {
    fn is_caught_up(&self) -> bool {
        self.lifecycle.has_caught_up()
    }

    fn voters(&self) -> BTreeSet<u64> {
        rules::voters(&self.replication.raft().members()).into_iter().map(|voter| voter.0).collect()
    }

    fn remember_password(&self, password: &str) {
        self.context.passwords.remember(password.as_bytes());
    }

    async fn configuration(&self) -> Configuration {
        self.shared.read_async(|replicated| Configuration::of(&replicated.state)).await
    }

    async fn fingerprints(&self, timeout: Duration) -> Reports<Fingerprints> {
        self.telemetry.collect_reports(declared::SECTION, serde_json::Value::Null, timeout).await
    }

    async fn write(&self, transaction: Slot) -> Result<Bytes, Failure> {
        self.batcher.write(vec![transaction].into()).await
    }
}
