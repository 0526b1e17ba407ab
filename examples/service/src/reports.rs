//! A periodic task that runs on one instance at a time: it records the length of the queue.

use std::time::Duration;

use anyhow::Result;
use quorate::Node;
use redis::AsyncTypedCommands;
use redis::streams::StreamMaxlen;

use crate::{jobs, store};

const LOCK_TTL: Duration = Duration::from_secs(10);
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
const REPORTS_MAX: StreamMaxlen = StreamMaxlen::Approx(3600);

/// Waits for the lock, and reports until it is lost or a command fails. Dropping the lock releases it.
pub async fn publish(node: &Node) -> Result<()> {
    let lock = node.client().lock("reports", LOCK_TTL).await?;
    tracing::info!(token = lock.token(), "reports started");
    let result = tokio::select! {
        biased;
        () = lock.lost() => Ok(()),
        result = report_periodically(node, lock.token()) => result,
    };
    tracing::info!(token = lock.token(), "reports stopped");
    result
}

async fn report_periodically(node: &Node, token: u64) -> Result<()> {
    let mut redis = store::connect(node).await?;
    loop {
        let queued = redis.xlen(jobs::QUEUE).await?;
        // This process can be paused here, and lose the lock. So the fencing token starts the entry's id: a stream
        // rejects an id below its last one, and thus a report that is late.
        redis.xadd_maxlen("reports", REPORTS_MAX, format!("{token}-*"), &[("queued", queued)]).await?;
        tokio::time::sleep(REPORT_INTERVAL).await;
    }
}
