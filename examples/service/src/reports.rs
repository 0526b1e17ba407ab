//! A periodic task that runs on one instance at a time: it records the length of the queue.

use std::mem::DropGuard;
use std::time::Duration;

use quorate::{CallError, Client, Lock};

use crate::jobs;

const LOCK_TTL: Duration = Duration::from_secs(10);
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
const REPORTS_MAX: u32 = 3600;

/// Reports whenever this instance has the lock, until a command fails.
pub async fn publish(client: Client) -> Result<(), CallError> {
    client.lead("reports", LOCK_TTL, async |lock| report_periodically(&client, &lock).await).await?
}

async fn report_periodically(client: &Client, lock: &Lock) -> Result<(), CallError> {
    let token = lock.token();
    tracing::info!(token, "reports started");
    let _stopped = DropGuard::new((), |()| tracing::info!(token, "reports stopped"));
    loop {
        let queued: u64 = client.call(("XLEN", jobs::QUEUE)).await?;
        // This process can be paused here, and lose the lock. The transaction then does not commit.
        let report = ("XADD", "reports", "MAXLEN", "~", REPORTS_MAX, format!("{token}-*"), "queued", queued);
        let () = lock.atomic([report]).await?;
        tokio::time::sleep(REPORT_INTERVAL).await;
    }
}
