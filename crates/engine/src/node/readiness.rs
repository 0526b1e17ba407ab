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
//! [`crate::node::health`].

use std::sync::Arc;
use std::time::Duration;

use crate::node::{Error, Inner, Transition, memory_limit, supervision};
use crate::replication::read_index::{ReadIndex, ReadIndexSource};
use quorate_machine::level;

/// The pause after a failed request for the commit index, unless the leader changes first.
const RETRY_BACKOFF: Duration = Duration::from_millis(10);
/// How long to wait for the first feature level. A member that is down delays it, and the others must still serve.
const FEATURE_LEVEL_TIMEOUT: Duration = Duration::from_secs(5);

/// Waits until the node has caught up, or until no leader has replied for `hold-max`.
pub(crate) async fn catch_up(inner: &Arc<Inner>, source: &ReadIndexSource) {
    inner.report_startup("waiting for a leader to report the commit index".into());
    match tokio::time::timeout(inner.options.limits.hold, first_read_index(inner, source)).await {
        Ok(read_index) => {
            if source.shared.applied() < read_index.index {
                inner.report_startup(format!("applying the log up to entry {}", read_index.index));
            }
            apply_up_to(inner, source, read_index).await;
        }
        Err(_) => tracing::warn!(
            "no contact with a leader since startup; clients are rejected until a leader is reachable"
        ),
    }
}

/// Continues to wait, without a timeout.
pub(crate) async fn catch_up_later(inner: Arc<Inner>, source: ReadIndexSource) {
    let settled = async { apply_up_to(&inner, &source, first_read_index(&inner, &source).await).await };
    if inner.stop.run_until_cancelled(settled).await.is_some() {
        tracing::info!("a leader is reachable; serving clients");
    }
}

/// Obtains a read index as soon as there is a leader.
async fn first_read_index(inner: &Inner, source: &ReadIndexSource) -> ReadIndex {
    let contact = &inner.running.get().expect("consensus has started").contact;
    let mut leadership = source.raft.leadership();
    loop {
        leadership.mark_unchanged();
        if let Some(read_index) = contact.probe(true).await {
            return read_index;
        }
        tokio::select! {
            // After Raft has stopped, this branch is disabled and only the backoff remains.
            Ok(()) = leadership.changed() => {}
            () = tokio::time::sleep(RETRY_BACKOFF) => {}
        }
    }
}

async fn apply_up_to(inner: &Arc<Inner>, source: &ReadIndexSource, read_index: ReadIndex) {
    source.shared.wait_applied(read_index.index).await;
    stop_if_superseded(inner, source).await;
    let mut applied = source.shared.applied.subscribe();
    let has_level = applied.wait_for(|_| source.shared.level() > level::NEW);
    if tokio::time::timeout(FEATURE_LEVEL_TIMEOUT, has_level).await.is_err() {
        tracing::warn!(
            "a member of this new cluster is unresponsive; newer features stay disabled until it responds"
        );
    }
    memory_limit::report_at_start(inner).await;
    super::stalls::note_voters(inner);
    inner.lifecycle.advance(Transition::CaughtUp);
}

/// Catches an old copy of the data directory that has passed the [startup check](crate::cluster::directory_check)
/// because no peer replied. The next start has a higher incarnation, and repeats that check.
async fn stop_if_superseded(inner: &Arc<Inner>, source: &ReadIndexSource) {
    let batcher = &inner.running.get().expect("consensus has started").batcher;
    if source.shared.read_async(|replicated| batcher.is_superseded(&replicated.origins)).await {
        let why = std::io::Error::other("the log holds writes from a later start of this node; restart it");
        let error = Error::System { what: "the data directory is an older copy", source: Arc::new(why) };
        inner.tasks.spawn(supervision::fail(inner.clone(), error));
        // The stop cancels this task.
        std::future::pending::<()>().await;
    }
}
