//! What a node reports for monitoring: readiness, metrics, and the reports of all members.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::BoxFuture;
use quorate_raft::Raft;
use quorate_service::Blocking;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::cluster::LocalNode;
use crate::membership::admin::{Acknowledge, Durability};
use crate::membership::lineage::Lineage;
use crate::metrics::{IncidentKind, Incidents, NodeMetrics, Reports, SlowRequests};
use crate::node::Node;
use crate::parts::Departure;
use crate::replication::health::NotReady;

impl Node {
    /// Whether this node can serve reads and writes now. `/readyz` reports this result.
    ///
    /// The readiness timeout is the smaller of `staleness_max` and `limits.hold`, but at least two seconds and four
    /// election timeouts: five seconds by default. A node that stays ready serves a request within three such timeouts.
    ///
    /// # Errors
    /// The reason why it cannot.
    pub fn readiness(&self) -> Result<(), NotReady> {
        self.inner.status.health()?;
        match self.inner.lifecycle.departure() {
            Departure::Staying => Ok(()),
            Departure::Announced | Departure::Draining => Err(NotReady::Draining),
        }
    }

    /// Returns this node's metrics, without contacting other nodes.
    pub fn metrics(&self) -> NodeMetrics {
        self.inner.telemetry.metrics()
    }

    /// Returns what has recently gone wrong for this node's clients.
    pub fn incidents(&self) -> BTreeMap<IncidentKind, Incidents> {
        self.inner.common.context.clients.incidents.summary()
    }

    /// Returns how the requests of this node's clients have ended.
    pub fn outcomes(&self) -> crate::metrics::Outcomes {
        self.inner.common.context.clients.outcomes.summary()
    }

    /// Returns the lowest memory limit of this node. The one in its metrics is the one that is closest to being reached.
    pub fn memory_limit(&self) -> Option<u64> {
        self.inner.common.context.memory.limit()
    }

    /// Counts this node's connections by their host and name.
    pub fn connections_by_source(&self) -> BTreeMap<String, u64> {
        let mut counts = BTreeMap::new();
        for client in self.inner.common.context.clients.all() {
            *counts.entry(client.source()).or_default() += 1;
        }
        counts
    }

    /// Returns the setting `acknowledge`, whether this node is in doubt, and the cluster's latest loss report.
    pub fn durability(&self) -> Durability {
        let (applied, raft) = (
            &self.inner.common.shared.durability,
            self.inner.replication.get().map(|replication| replication.raft()),
        );
        let is_memory = applied.acknowledges_memory.load(Ordering::Acquire);
        Durability {
            acknowledge: if is_memory { Acknowledge::Memory } else { Acknowledge::Disk },
            in_doubt: raft.is_some_and(Raft::is_in_doubt),
            memory_commits: raft.map_or(0, |raft| raft.instruments().memory_commits.load(Ordering::Relaxed)),
            loss: *applied.loss.borrow(),
        }
    }

    /// Returns the origin of this node's cluster, if a restore has created it. It is final once [`Node::id`] is known.
    pub fn lineage(&self) -> Option<Lineage> {
        self.inner.common.peers.restore_status().lineage
    }

    /// Returns the setting of each declared file, and whether the file is valid and the cluster matches it.
    pub fn declared_files_in_sync(&self) -> Vec<(&'static str, bool)> {
        self.inner.common.config.declared.in_sync()
    }

    /// Returns the setting of each declared file that needs an operator, and a predicate that says why.
    pub fn declared_file_problems(&self) -> Vec<(&'static str, &'static str)> {
        self.inner.common.config.declared.problems()
    }

    /// Returns where services run their blocking work.
    pub fn blocking(&self) -> Blocking {
        self.inner.tasks.blocking()
    }

    /// Returns how many milliseconds each voter's wall clock is ahead of cluster time (negative if behind), by node id,
    /// as far as this node knows.
    pub fn clocks_ahead(&self) -> BTreeMap<u64, i64> {
        self.inner.status.clocks_ahead()
    }

    /// Returns the last reported `leader-priority` of each member, by id. Members with the default, 0, are omitted.
    pub fn leader_priorities(&self) -> BTreeMap<u64, u64> {
        self.inner.cluster.get().map(|cluster| cluster.leader_priorities()).unwrap_or_default()
    }

    /// Returns a file in the data directory that was deleted or moved, and that the next start needs.
    pub fn missing_file(&self) -> Option<String> {
        self.inner.storage.missing_file()
    }

    /// Returns the id and the advertised TLS port of each other node that replies. The port is 0 if the node has none, or
    /// does not emulate a Redis Cluster.
    pub async fn cluster_tls_ports(&self) -> Vec<(u64, u16)> {
        self.inner.clients.remote_tls_ports().await
    }

    /// Returns the members that have shut down gracefully within the last minute.
    pub fn restarting_members(&self) -> BTreeSet<u64> {
        self.inner.telemetry.restarting_members()
    }

    /// Returns the metrics of all members. It waits up to a second for each, and needs no quorum.
    pub async fn cluster_metrics(&self) -> Reports<NodeMetrics> {
        self.inner.telemetry.cluster_metrics().await
    }

    /// Returns the recent slow requests of all members. It waits up to a second for each, and needs no quorum.
    pub async fn slow_requests(&self) -> SlowRequests {
        self.inner.telemetry.slow_requests().await
    }

    /// Adds a section that members can [collect](Node::collect_reports). `build` runs on Raft's runtime, so it must not
    /// block. It must not own a [`Node`], which would then never be freed.
    pub fn add_report_section(
        &self,
        name: &'static str,
        build: impl Fn(Node, Value) -> BoxFuture<'static, Value> + Send + Sync + 'static,
    ) {
        let node = Arc::downgrade(&self.inner);
        let build = move |argument| Some(build(Node { inner: node.upgrade()? }, argument));
        self.inner.telemetry.add_section(name, Arc::new(build));
    }

    /// Requests a section from all members at once, including this node. Its ID is 0 until it has one.
    pub async fn collect_reports<T: DeserializeOwned>(
        &self,
        section: &str,
        argument: Value,
        timeout: Duration,
    ) -> Reports<T> {
        self.inner.telemetry.collect_reports(section, argument, timeout).await
    }
}
