//! Reports this node's memory limit through the log, so that the cluster's memory ceiling follows it.
//!
//! A node reports before it becomes ready, and again when its limit changes or the cluster reaches the feature level.
//! It writes nothing while the replicated value is right. [`crate::state::voter_memory`] derives the ceiling.

use std::sync::Arc;
use std::time::Duration;

use crate::host::budget::Budget;
use crate::host::memory;
use crate::membership::level::MEMORY_CEILING;
use crate::node::Inner;
use crate::requests::batcher::Batcher;
use crate::state::internal;

/// How often the limit is compared with the replicated one. A cgroup's limit may change while the node runs.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long a start waits for its report. A cluster that cannot commit must not keep the node from serving reads.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a start waits for the first reports of the other voters.
const OTHER_VOTERS_TIMEOUT: Duration = Duration::from_secs(1);
/// A limit that differs by less than this fraction is not reported: the memory of a virtual machine fluctuates.
const TOLERANCE: u64 = 128;

/// The node's memory budget.
pub(crate) fn budget(inner: &Inner) -> Budget {
    Budget::of(limit(inner))
}

/// Waits, for a bounded time, until the ceiling reflects this node's limit and those of the other voters.
pub(crate) async fn report_at_start(inner: &Inner) {
    let Some(running) = inner.running.get() else { return };
    if tokio::time::timeout(REPORT_TIMEOUT, report(inner, &running.batcher)).await != Ok(true) {
        return;
    }
    let mut applied = inner.shared.applied.subscribe();
    let others = async {
        while !inner.shared.read_async(|replicated| replicated.memory.is_complete()).await {
            let _closed = applied.changed().await;
        }
    };
    // A voter that is down reports when it is back.
    let _in_time = tokio::time::timeout(OTHER_VOTERS_TIMEOUT, others).await;
}

/// Keeps the replicated limit up to date until the node stops.
pub(crate) async fn keep_reported(inner: Arc<Inner>, pipeline: Arc<Batcher>) {
    let mut rounds = inner.peers.transport().ticker().every(CHECK_INTERVAL);
    let reporting = async {
        loop {
            rounds.tick().await;
            // Until then the replicated value may be an old one.
            if inner.is_caught_up.load(std::sync::atomic::Ordering::Acquire) {
                report(&inner, &pipeline).await;
            }
        }
    };
    inner.stop.run_until_cancelled(reporting).await;
}

/// Reports the limit if it differs from the replicated one. Returns whether a report was applied.
async fn report(inner: &Inner, pipeline: &Batcher) -> bool {
    let limit = limit(inner);
    inner.context.memory.set_limit(limit.filter(|_| !inner.is_simulated));
    if inner.shared.level() < MEMORY_CEILING {
        return false;
    }
    let me = pipeline.origin().node;
    let is_known = match (inner.shared.read_async(|replicated| replicated.memory.limit_of(me)).await, limit) {
        (Some(known), Some(limit)) => known.abs_diff(limit) <= limit / TOLERANCE,
        (known, limit) => known == limit,
    };
    if is_known || pipeline.write_internal(internal::memory_limit(limit)).await.is_err() {
        return false;
    }
    tracing::debug!(limit_bytes = limit, "replicated the memory limit of this node");
    true
}

/// The memory limit of this node. A simulated node has only its setting.
fn limit(inner: &Inner) -> Option<u64> {
    let setting = inner.options.process_memory_max;
    if inner.is_simulated { Some(setting).filter(|bytes| *bytes > 0) } else { memory::limit(setting) }
}
