//! The task that creates and removes the [marker file](crate::protocol::doubt). No request waits for it.

use std::{sync::Arc, time::Duration};

use quorate_storage::UnsyncedMarker;
use tokio::{
    sync::oneshot,
    time::{sleep, sleep_until},
};
use tokio_util::sync::CancellationToken;

use crate::adapters::{Consensus, blocking, now};

/// The pause after the marker could not be created.
const RETRY_BACKOFF: Duration = Duration::from_secs(10);

/// Runs until `closing`, and then removes the marker unless this node is in doubt.
pub(crate) async fn run(raft: Arc<Consensus>, file: UnsyncedMarker, closing: CancellationToken) {
    let (durability, executor) = (&raft.replication.durability, raft.storage.executor);
    while !closing.is_cancelled() {
        let (needed_until, is_present) = {
            let marker = durability.marker.lock();
            (marker.needed_until(now()), marker.is_present())
        };
        match (needed_until, is_present) {
            (None, false) => drop(closing.run_until_cancelled(durability.marker_wanted.notified()).await),
            (Some(until), true) => drop(closing.run_until_cancelled(sleep_until(until.into())).await),
            (None, true) => remove(&raft, &file).await,
            (Some(_), false) => {
                let file = file.clone();
                match blocking(executor, move || file.create()).await {
                    Ok(()) => durability.marker.lock().created(),
                    Err(error) => {
                        tracing::warn!(%error, "cannot create the marker of unsynced entries; writes wait for the disks");
                        closing.run_until_cancelled(sleep(RETRY_BACKOFF)).await;
                    }
                }
            }
        }
    }
    remove(&raft, &file).await;
}

async fn remove(raft: &Consensus, file: &UnsyncedMarker) {
    if !raft.replication.durability.marker.lock().retire() {
        return;
    }
    // An entry is queued in the log before its receipt counts, so this covers all of them.
    let (sender, flushed) = oneshot::channel();
    raft.storage.log.flush(move |result| drop(sender.send(result)));
    if !matches!(flushed.await, Ok(Ok(()))) {
        return;
    }
    raft.replication.save_committed(&raft.storage.log, raft.replication.committed());
    let file = file.clone();
    // A marker that stays only makes the next start more cautious.
    if let Err(error) = blocking(raft.storage.executor, move || file.remove()).await {
        tracing::warn!(%error, "cannot remove the marker of unsynced entries");
    }
}
