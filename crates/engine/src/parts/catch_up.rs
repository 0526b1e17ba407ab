//! Catching up at startup: a node serves only after it has applied a commit index that it obtained from a leader.
//!
//! Until then, its state may include deleted users and old passwords. So it accepts no logins and serves only the
//! commands that precede a login, even if it needed no password when it stopped. A task that sees the new stage also sees
//! the users and settings as of that commit index.
//!
//! In a new cluster, the node also waits for the first feature level. Without one, newer commands are rejected, and an
//! element on its way to a client is lost if its node fails.
//!
//! The wait for a leader is bounded: after it, the text of `-LOADING` names that cause. Later readiness is in
//! [`crate::parts::Status`].

use std::sync::Arc;
use std::time::Duration;

use super::{Error, Lifecycle, Memory, Replication, Supervisor, Transition};
use crate::apply::first_password;
use crate::replication::read_index::ReadIndex;
use quorate_machine::level;

/// The pause after a failed request for the commit index, unless the leader changes first.
const RETRY_BACKOFF: Duration = Duration::from_millis(10);
/// How long to wait for the first feature level. A member that is down delays it, and the others must still serve.
const FEATURE_LEVEL_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone)]
pub(crate) struct CatchUp {
    pub(crate) lifecycle: Arc<Lifecycle>,
    pub(crate) replication: Arc<Replication>,
    pub(crate) memory: Arc<Memory>,
    pub(crate) supervisor: Arc<Supervisor>,
}

impl CatchUp {
    /// Catches up with a leader, and applies the initial password. After `hold-max` without a leader, it continues in the
    /// background.
    pub(crate) async fn run(self) {
        let (lifecycle, Replication { config, batcher, shared, tasks, .. }) =
            (&self.lifecycle, &*self.replication);
        lifecycle.report_startup("waiting for a leader to report the commit index".into());
        match tokio::time::timeout(config.options.limits.hold, first_read_index(&self.replication)).await {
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
        if let Some(password) = &config.options.first_password {
            let (is_settled, report) = (|| lifecycle.has_caught_up(), |why| lifecycle.report_startup(why));
            first_password::propose(password, batcher, shared, is_settled, report).await;
        }
        if !lifecycle.has_caught_up() {
            tasks.critical.spawn_once("readiness", self.clone().run_without_timeout());
        }
    }

    async fn run_without_timeout(self) {
        let caught_up = async { self.apply_up_to(first_read_index(&self.replication).await).await };
        if self.replication.tasks.stop.run_until_cancelled(caught_up).await.is_some() {
            tracing::info!("a leader is reachable; serving clients");
        }
    }

    async fn apply_up_to(&self, read_index: ReadIndex) {
        let Replication { batcher, shared, .. } = &*self.replication;
        shared.wait_applied(read_index.index).await;
        self.stop_if_superseded().await;
        let mut applied = shared.applied.subscribe();
        let has_level = applied.wait_for(|_| shared.level() > level::NEW);
        if tokio::time::timeout(FEATURE_LEVEL_TIMEOUT, has_level).await.is_err() {
            tracing::warn!(
                "a member of this new cluster is unresponsive; newer features stay disabled until it responds"
            );
        }
        self.memory.report_at_start(batcher).await;
        self.replication.note_voters();
        self.lifecycle.advance(Transition::CaughtUp);
    }

    /// Catches an old copy of the data directory that has passed the [startup check](crate::cluster::directory_check)
    /// because no peer replied. The next start has a higher incarnation, and repeats that check.
    async fn stop_if_superseded(&self) {
        let Replication { batcher, shared, tasks, .. } = &*self.replication;
        if shared.read_async(|replicated| batcher.is_superseded(&replicated.origins)).await {
            let why =
                std::io::Error::other("the log holds writes from a later start of this node; restart it");
            let error = Error::system("the data directory is an older copy", why);
            let supervisor = self.supervisor.clone();
            tasks.tracker.spawn(async move { supervisor.fail(error).await });
            // The stop cancels this task.
            std::future::pending::<()>().await;
        }
    }
}

/// Obtains a read index as soon as there is a leader.
async fn first_read_index(replication: &Replication) -> ReadIndex {
    let mut leadership = replication.raft.leadership();
    loop {
        leadership.mark_unchanged();
        if let Some(read_index) = replication.probe.probe(true).await {
            return read_index;
        }
        tokio::select! {
            // After Raft has stopped, this branch is disabled and only the backoff remains.
            Ok(()) = leadership.changed() => {}
            () = tokio::time::sleep(RETRY_BACKOFF) => {}
        }
    }
}
