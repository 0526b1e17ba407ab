//! Catching up at startup: a node serves only after it has applied a commit index that it obtained from a leader.
//!
//! Until then, its state may include deleted users and old passwords. So it accepts no logins and serves only the
//! commands that precede a login, even if it needed no password when it stopped. A task that sees the new stage also sees
//! the users and settings as of that commit index.
//!
//! The node also waits for the lowest [feature level](level::MIN) that it serves at, and stops if an
//! [older member](older_cluster) keeps the cluster from it.
//!
//! The wait for a leader is bounded: after it, the text of `-LOADING` names that cause. Later readiness is in
//! [`crate::parts::Status`].

use std::sync::Arc;
use std::time::Duration;

use super::{Common, Error, Lifecycle, Memory, NodeConfig, Replication, Supervisor, Tasks, Transition};
use crate::apply::first_password;
use crate::apply::shared::SharedState;
use crate::cluster::older_cluster;
use crate::replication::peers::Peers;
use crate::replication::read_index::ReadIndex;
use crate::requests::batcher::Batcher;
use quorate_machine::level;

/// How often a node looks for an older member while the feature level is too low.
const OLDER_MEMBER_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone)]
pub(crate) struct CatchUp {
    config: Arc<NodeConfig>,
    shared: Arc<SharedState>,
    peers: Peers,
    batcher: Arc<Batcher>,
    tasks: Tasks,
    lifecycle: Arc<Lifecycle>,
    replication: Arc<Replication>,
    memory: Arc<Memory>,
    supervisor: Arc<Supervisor>,
}

impl CatchUp {
    pub(crate) fn new(
        common: &Common,
        batcher: &Arc<Batcher>,
        tasks: &Tasks,
        lifecycle: &Arc<Lifecycle>,
        replication: &Arc<Replication>,
        memory: &Arc<Memory>,
        supervisor: &Arc<Supervisor>,
    ) -> CatchUp {
        if let Some(password) = &common.config.first_password {
            common.context.passwords.remember(password.as_bytes());
        }
        CatchUp {
            config: common.config.clone(),
            shared: common.shared.clone(),
            peers: common.peers.clone(),
            batcher: batcher.clone(),
            tasks: tasks.clone(),
            lifecycle: lifecycle.clone(),
            replication: replication.clone(),
            memory: memory.clone(),
            supervisor: supervisor.clone(),
        }
    }

    /// Catches up with a leader, and applies the initial password. After `hold-max` without a leader, it continues in the
    /// background.
    pub(crate) async fn run(self) {
        let CatchUp { config, shared, batcher, tasks, lifecycle, .. } = &self;
        lifecycle.report_startup("waiting for a leader to report the commit index".into());
        match tokio::time::timeout(config.limits.hold, self.replication.first_read_index()).await {
            Ok(read_index) => {
                if shared.applied() < read_index.index {
                    lifecycle.report_startup(format!("applying the log up to entry {}", read_index.index));
                }
                self.apply_up_to(read_index).await;
            }
            Err(_) => tracing::warn!(
                "no contact with a leader since startup; clients are rejected until a leader is reachable"
            ),
        }
        if let Some(password) = &config.first_password {
            let (is_settled, report) = (|| lifecycle.has_caught_up(), |why| lifecycle.report_startup(why));
            first_password::propose(password, batcher, shared, is_settled, report).await;
        }
        if !lifecycle.has_caught_up() {
            tasks.spawn_once("readiness", self.clone().run_without_timeout());
        }
    }

    async fn run_without_timeout(self) {
        let caught_up = async { self.apply_up_to(self.replication.first_read_index().await).await };
        if self.tasks.stop_signal().run_until_cancelled(caught_up).await.is_some() {
            tracing::info!("a leader is reachable; serving clients");
        }
    }

    async fn apply_up_to(&self, read_index: ReadIndex) {
        let CatchUp { batcher, shared, .. } = self;
        shared.wait_applied(read_index.index).await;
        self.stop_if_superseded().await;
        self.wait_for_level().await;
        self.memory.report_at_start(batcher).await;
        self.replication.note_voters();
        self.lifecycle.advance(Transition::CaughtUp);
    }

    async fn wait_for_level(&self) {
        let CatchUp { shared, peers, .. } = self;
        while tokio::time::timeout(OLDER_MEMBER_INTERVAL, shared.wait_for_level(level::MIN)).await.is_err() {
            let (me, members) = (peers.transport().identity().node, self.replication.raft().members());
            let others = members.nodes.keys().filter(|node| **node != me);
            let addresses = Vec::from_iter(others.filter_map(|node| peers.transport().address_of(*node)));
            let older = older_cluster::survey(peers, &addresses).await.older();
            if shared.has_serving_level() {
                return;
            }
            if let Some(older) = older.filter(|_| !self.config.acts_as_older_release()) {
                return self.fail(older.into()).await;
            }
            self.lifecycle.report_startup(format!(
                "waiting for the leader to raise the feature level to {}; a leader of version {} does so only once all \
                 members reply, so remove a member that is gone, or transfer leadership to this node",
                level::MIN,
                level::PREVIOUS_RELEASE
            ));
        }
    }

    /// Catches an old copy of the data directory that has passed the [startup check](crate::cluster::directory_check)
    /// because no peer replied. The next start has a higher incarnation, and repeats that check.
    async fn stop_if_superseded(&self) {
        let CatchUp { batcher, shared, .. } = self;
        if shared.read_async(|replicated| batcher.is_superseded(&replicated.origins)).await {
            let why =
                std::io::Error::other("the log holds writes from a later start of this node; restart it");
            self.fail(Error::system("the data directory is an older copy", why)).await;
        }
    }

    /// Stops the node, and does not return.
    async fn fail(&self, error: Error) {
        let supervisor = self.supervisor.clone();
        self.tasks.spawn_tracked(async move { supervisor.fail(error).await });
        // The stop cancels this task.
        std::future::pending().await
    }
}
