//! When a node that has just started knows enough to serve: once a leader has told it how far the cluster is, and it
//! has applied that far.
//!
//! Until then it goes by what its own disk holds: users who have been deleted meanwhile, and passwords that have been
//! changed. So nobody logs in there, and nothing but the way to a login is served, however open it was when it stopped.
//!
//! In a new cluster it also waits for the first feature level. Without one, newer commands are refused, and an element on its
//! way to a client is lost with its node.
//!
//! What it leaves to others: what clients hear meanwhile ([`crate::session`]), reads later on
//! ([`crate::replication::barrier`]), whether it stays ready ([`crate::node::health`]).
//!
//! Invariants: a task that sees that the node is settled sees the users and settings that a leader knew after the
//! start. A leader is waited for only so long; then clients hear that there is none, instead of a start.
//!
//! Called by: the node's start, and a task of its own where no leader was there in time.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::membership::level;
use crate::node::{Inner, memory_limit};
use crate::replication::read_index::{ReadIndex, ReadIndexSource};

/// The pause after a question without an answer, if the leadership does not change before.
const RETRY_BACKOFF: Duration = Duration::from_millis(10);
/// How long the first feature level is waited for. A member that is down holds it back, and the others have to serve.
const FEATURE_LEVEL_TIMEOUT: Duration = Duration::from_secs(5);

/// Waits until the node is settled, or until no leader has answered for as long as requests are held.
pub(crate) async fn catch_up(inner: &Arc<Inner>, source: &ReadIndexSource) {
    inner.report_startup("waiting for a leader to report the commit index".into());
    match tokio::time::timeout(inner.options.limits.hold, first_read_index(inner, source)).await {
        Ok(barrier) => {
            if source.shared.applied() < barrier.index {
                inner.report_startup(format!("applying the log up to entry {}", barrier.index));
            }
            apply_up_to(inner, source, barrier).await;
        }
        Err(_) => tracing::warn!(
            "no contact with a leader since startup; clients are rejected until a leader is reachable"
        ),
    }
}

/// Goes on waiting, for as long as it takes.
pub(crate) async fn catch_up_later(inner: Arc<Inner>, source: ReadIndexSource) {
    let settled = async { apply_up_to(&inner, &source, first_read_index(&inner, &source).await).await };
    if inner.stop.run_until_cancelled(settled).await.is_some() {
        tracing::info!("a leader is reachable; serving clients");
    }
}

/// What a leader says, as soon as there is one.
async fn first_read_index(inner: &Inner, source: &ReadIndexSource) -> ReadIndex {
    let contact = &inner.running.get().expect("consensus has started").contact;
    let mut leadership = source.raft.leadership();
    loop {
        leadership.mark_unchanged();
        if let Some(barrier) = contact.probe(true).await {
            return barrier;
        }
        tokio::select! {
            // Once consensus has stopped nothing changes any more, and only the pause is left.
            Ok(()) = leadership.changed() => {}
            () = tokio::time::sleep(RETRY_BACKOFF) => {}
        }
    }
}

async fn apply_up_to(inner: &Inner, source: &ReadIndexSource, barrier: ReadIndex) {
    source.shared.wait_applied(barrier.index).await;
    let mut applied = source.shared.applied.subscribe();
    let has_level = applied.wait_for(|_| source.shared.level() > level::NEW);
    if tokio::time::timeout(FEATURE_LEVEL_TIMEOUT, has_level).await.is_err() {
        tracing::warn!(
            "a member of this new cluster is unresponsive; newer features stay disabled until it responds"
        );
    }
    memory_limit::report_at_start(inner).await;
    // Before anybody is told: sessions go by a copy.
    source.shared.read_async(|replicated| inner.context.refresh(&replicated.state)).await;
    inner.is_caught_up.store(true, Ordering::Release);
}
