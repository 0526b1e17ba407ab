//! Catching up at startup: a node serves only after it has applied a commit index that it obtained from a leader.
//!
//! Until then, its state may include deleted users and old passwords. So it accepts no logins and serves only the
//! commands that precede a login, even if it needed no password when it stopped. A task that sees the new stage also sees
//! the users and settings as of that commit index.
//!
//! In a new cluster, the node also waits for the first feature level. Without one, newer commands are rejected, and an
//! element on its way to a client is lost if its node fails.
//!
//! The wait for a leader is bounded: after it, clients get `-CLUSTERDOWN` instead of `-LOADING`. Later readiness is in
//! [`crate::parts::Status`].

use std::sync::Arc;
use std::time::Duration;

use crate::node::Inner;
use crate::parts::{Error, Replication, Transition};
use crate::replication::read_index::ReadIndex;
use quorate_machine::level;

/// The pause after a failed request for the commit index, unless the leader changes first.
const RETRY_BACKOFF: Duration = Duration::from_millis(10);
/// How long to wait for the first feature level. A member that is down delays it, and the others must still serve.
const FEATURE_LEVEL_TIMEOUT: Duration = Duration::from_secs(5);

/// Waits until the node has caught up, or until no leader has replied for `hold-max`.
pub(crate) async fn catch_up(inner: &Inner, replication: &Replication) {
    inner.lifecycle.report_startup("waiting for a leader to report the commit index".into());
    match tokio::time::timeout(inner.options.limits.hold, first_read_index(replication)).await {
        Ok(read_index) => {
            if replication.shared.applied() < read_index.index {
                inner.lifecycle.report_startup(format!("applying the log up to entry {}", read_index.index));
            }
            apply_up_to(inner, replication, read_index).await;
        }
        Err(_) => tracing::warn!(
            "no contact with a leader since startup; clients are rejected until a leader is reachable"
        ),
    }
}

/// Continues to wait, without a timeout.
pub(crate) async fn catch_up_later(inner: Arc<Inner>, replication: Arc<Replication>) {
    let settled = async { apply_up_to(&inner, &replication, first_read_index(&replication).await).await };
    if inner.tasks.stop.run_until_cancelled(settled).await.is_some() {
        tracing::info!("a leader is reachable; serving clients");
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

async fn apply_up_to(inner: &Inner, replication: &Replication, read_index: ReadIndex) {
    replication.shared.wait_applied(read_index.index).await;
    stop_if_superseded(inner, replication).await;
    let mut applied = replication.shared.applied.subscribe();
    let has_level = applied.wait_for(|_| replication.shared.level() > level::NEW);
    if tokio::time::timeout(FEATURE_LEVEL_TIMEOUT, has_level).await.is_err() {
        tracing::warn!(
            "a member of this new cluster is unresponsive; newer features stay disabled until it responds"
        );
    }
    inner.memory.report_at_start(&replication.batcher).await;
    replication.note_voters();
    inner.lifecycle.advance(Transition::CaughtUp);
}

/// Catches an old copy of the data directory that has passed the [startup check](crate::cluster::directory_check)
/// because no peer replied. The next start has a higher incarnation, and repeats that check.
async fn stop_if_superseded(inner: &Inner, replication: &Replication) {
    let batcher = &replication.batcher;
    if replication.shared.read_async(|replicated| batcher.is_superseded(&replicated.origins)).await {
        let why = std::io::Error::other("the log holds writes from a later start of this node; restart it");
        let error = Error::System { what: "the data directory is an older copy", source: Arc::new(why) };
        let supervisor = inner.supervisor.clone();
        inner.tasks.tracker.spawn(async move { supervisor.fail(error).await });
        // The stop cancels this task.
        std::future::pending::<()>().await;
    }
}
