//! The node's side of [`crate::services`]: it starts their tasks, and implements their interfaces.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_commands::declared::Configuration;
use quorate_service::{Blocking, restart_on_panic};
use quorate_storage::Disk;

use crate::cluster::Cluster;
use crate::membership::lineage::Lineage;
use crate::membership::rules;
use crate::metrics::Reports;
use crate::node::{Inner, Node, Running, Stage};
use crate::requests::group::{Failure, Slot};
use crate::services::declared::{self, Fingerprints, Reconciler};
use crate::services::discovery::{self, Discovery};
use crate::services::managed;
use crate::services::restore::{self, Restore};

impl Node {
    /// Returns the origin of this node's cluster, if a restore has created it. It is final once [`Node::id`] is known.
    pub fn lineage(&self) -> Option<Lineage> {
        self.inner.peers.restore_status().lineage
    }

    /// Returns the setting of each declared file, and whether the file is valid and the cluster matches it.
    pub fn declared_files_in_sync(&self) -> Vec<(&'static str, bool)> {
        self.inner.extensions.declared.in_sync()
    }

    /// Returns the setting of each declared file that needs an operator, and a predicate that says why.
    pub fn declared_file_problems(&self) -> Vec<(&'static str, &'static str)> {
        self.inner.extensions.declared.problems()
    }

    /// Returns where services run their blocking work.
    pub fn blocking(&self) -> Blocking {
        self.inner.blocking()
    }
}

impl Inner {
    pub(super) fn blocking(&self) -> Blocking {
        if self.is_simulated { Blocking::Inline } else { Blocking::Threads }
    }

    /// Returns peer discovery, if the membership is managed.
    pub(super) fn discovery(&self) -> Option<Discovery<'_>> {
        Some(Discovery {
            managed: self.extensions.managed.as_deref()?,
            peers: &self.peers,
            membership: &self.options.membership,
            address: &self.options.announce.peer,
            node: self,
        })
    }

    /// Runs a service until the node stops, and restarts it after a panic.
    fn supervise<F>(&self, service: &'static str, start: impl Fn() -> F + Send + 'static)
    where
        F: Future<Output = ()> + Send,
    {
        let stop = self.stop.clone();
        self.critical_tasks.spawn(service, async move {
            stop.run_until_cancelled(restart_on_panic(service, start, || ())).await;
        });
    }
}

/// Starts discovery if the membership is managed, and gives the configured peers a moment to reply. The check of the
/// data directory needs their current addresses.
pub(super) async fn start_discovery(inner: &Arc<Inner>) {
    let Some(discovery) = inner.discovery() else { return };
    inner.peers.introductions.lock().is_searching = true;
    let node = inner.clone();
    inner.supervise("discovery", move || {
        let node = node.clone();
        async move { node.discovery().expect("the membership is managed").run().await }
    });
    discovery.meet_configured().await;
}

/// Starts following the wanted number of voters, if there is one.
pub(super) fn follow_voters(inner: &Inner, cluster: &Arc<Cluster>) {
    let Some(options) = inner.extensions.managed.clone() else { return };
    let cluster = cluster.clone();
    inner.supervise("voters", move || managed::reconcile(options.clone(), cluster.clone()));
}

/// Applies the declared files before the node serves, and then follows them.
pub(super) async fn follow_declared_files(inner: &Arc<Inner>) {
    if inner.extensions.declared.is_empty() {
        return;
    }
    let (node, ticker) = (Node { inner: inner.clone() }, inner.peers.transport().ticker());
    let reconciler =
        move || Reconciler::new(node.inner.extensions.declared.clone(), node.clone(), node.blocking());
    let mut first = reconciler();
    first.apply_at_start(|why| inner.report_startup(why)).await;
    // It knows which contents were rejected. After a panic, a new one starts.
    let first = parking_lot::Mutex::new(Some(first));
    inner.supervise("declared files", move || first.lock().take().unwrap_or_else(&reconciler).run(ticker));
}

/// Returns restore at formation, for a node that starts on `disk`.
pub(super) fn restore(inner: &Arc<Inner>, disk: &Arc<dyn Disk>) -> Restore {
    Restore {
        source: inner.extensions.restore.clone(),
        disk: disk.clone(),
        peers: inner.peers.clone(),
        membership: inner.options.membership.clone(),
        addresses: inner.options.announce.clone(),
        blocking: inner.blocking(),
        node: inner.clone(),
    }
}

impl discovery::LocalMember for Inner {
    fn is_ready(&self) -> bool {
        self.health().is_ok()
    }

    fn is_blank(&self) -> bool {
        self.lifecycle.stage() == Stage::Blank
    }

    fn has_log(&self) -> Option<bool> {
        self.running.get().map(Running::has_log)
    }

    fn cluster(&self) -> Option<&Cluster> {
        self.running.get().map(|running| &*running.cluster)
    }
}

impl declared::Target for Node {
    fn is_caught_up(&self) -> bool {
        self.inner.has_caught_up()
    }

    fn level(&self) -> u32 {
        self.inner.shared.level()
    }

    fn voters(&self) -> BTreeSet<u64> {
        let members = self.inner.running.get().map(|running| running.raft.members()).unwrap_or_default();
        rules::voters(&members).into_iter().map(|voter| voter.0).collect()
    }

    async fn configuration(&self) -> Configuration {
        let level = self.inner.shared.level();
        self.inner.shared.read_async(|replicated| Configuration::of(&replicated.state, level)).await
    }

    async fn fingerprints(&self, timeout: Duration) -> Reports<Fingerprints> {
        self.collect_reports(declared::SECTION, serde_json::Value::Null, timeout).await
    }

    async fn write(&self, transaction: Slot) -> Result<Bytes, Failure> {
        self.inner.running.get().ok_or(Failure::Unknown)?.batcher.write(vec![transaction].into()).await
    }
}

impl restore::StartingNode for Inner {
    fn report(&self, progress: String) {
        self.report_startup(progress);
    }

    fn report_failure(&self, why: String) {
        tracing::error!("{why}");
        self.lifecycle.set_waiting_for(&why);
    }

    fn release_memory(&self) {
        self.context.release_memory();
    }
}
