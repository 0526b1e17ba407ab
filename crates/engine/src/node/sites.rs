//! The operations of a cluster in two sites: switchover, take-over and rejoining.

use std::collections::BTreeMap;

use quorate_settings::ClusterId;

use crate::cluster::administration::Switchover;
use crate::membership::admin::{Done, Refusal};
use crate::membership::rules::unavailable;
use crate::membership::take_over::{StrandedWrites, TakeOverPlan, TakeOverRequest, TakeOverStatus};
use crate::node::Node;
use crate::parts::Stage;

impl Node {
    /// Returns the setting `site` of each member that has one, by id.
    pub fn sites(&self) -> BTreeMap<u64, String> {
        self.inner.cluster.get().map(|cluster| cluster.sites()).unwrap_or_default()
    }

    /// Returns the ids of the learners in whose site no member votes.
    pub fn standby(&self) -> Vec<u64> {
        self.inner.cluster.get().map(|cluster| cluster.standby()).unwrap_or_default()
    }

    /// Returns for how long each member has lacked a write that the leader has applied, in milliseconds, by id. A node
    /// that is cut off from the leader counts the time since then, and omits the members that it cannot reach.
    pub fn copy_ages_ms(&self) -> BTreeMap<u64, u64> {
        self.inner.telemetry.copy_ages_ms()
    }

    /// Makes exactly these members the voters, in one joint change. It continues if the future is dropped.
    ///
    /// # Errors
    /// See [`Refusal`].
    pub async fn switch_over(&self, nodes: Vec<u64>, force: bool) -> Result<Done, Refusal> {
        let cluster =
            self.inner.cluster.get().filter(|_| !matches!(self.stage(), Stage::Removed | Stage::Ended));
        let cluster = cluster
            .ok_or_else(|| unavailable(format!("the node is not running: {}", self.report().trouble)))?
            .clone();
        let task = self
            .inner
            .tasks
            .spawn_detached(async move { cluster.switch_over(Switchover { nodes, force }).await });
        task.await.map_err(|_| unavailable("the node is stopping"))?
    }

    /// Plans a take-over, and starts it if the request names that plan. The node then [restarts](Self::until_suspended).
    ///
    /// # Errors
    /// The take-over is impossible or unsafe. Nothing has changed.
    pub async fn take_over(&self, request: TakeOverRequest) -> Result<TakeOverPlan, Refusal> {
        let take_over = self.inner.take_over.clone();
        self.inner.tasks.run(async move { take_over.start(request).await }).await
    }

    /// Aborts the take-over for which this node is frozen.
    ///
    /// # Errors
    /// It is already committed.
    pub fn abort_take_over(&self) -> Result<Done, Refusal> {
        self.inner.take_over.abort()
    }

    /// Returns this node's part in take-overs.
    pub fn take_over_status(&self) -> TakeOverStatus {
        self.inner.take_over.status()
    }

    /// Returns the clusters from which this node's cluster has taken over.
    pub fn replaced_clusters(&self) -> Vec<ClusterId> {
        self.inner.take_over.replaced_clusters()
    }

    /// Returns the writes of a fenced node that never reached the successor.
    ///
    /// # Errors
    /// The node is not fenced, or has not finished reading its log.
    pub fn stranded_writes(&self) -> Result<StrandedWrites, Refusal> {
        self.inner.take_over.stranded_writes()
    }

    /// Makes a fenced node quarantine its data, and join the successor as a learner.
    ///
    /// # Errors
    /// The node is not fenced, or the successor does not serve.
    pub async fn rejoin(&self) -> Result<Done, Refusal> {
        let take_over = self.inner.take_over.clone();
        self.inner.tasks.run(async move { take_over.rejoin().await }).await
    }

    /// Resolves when a take-over or a fence has stopped the node. It continues once it is stopped and started again.
    pub async fn until_suspended(&self) {
        self.inner.take_over.until_restart().await;
    }
}
