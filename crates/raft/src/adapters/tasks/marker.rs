//! The task that writes and removes the [marker file](crate::protocol::doubt). Only a forced election waits for it.

use std::{sync::Arc, time::Duration};

use quorate_storage::{LeaderId, UnsyncedMarker};
use tokio::{
    sync::oneshot,
    time::{sleep, timeout, timeout_at},
};
use tokio_util::sync::CancellationToken;

use crate::adapters::{Consensus, Durability, Storage, blocking, network::VOTE_TIMEOUT, now};

/// The pause after the marker could not be written.
const RETRY_BACKOFF: Duration = Duration::from_secs(10);

/// Runs until `closing`, and then removes the marker unless this node is in doubt.
pub(crate) async fn run(raft: Arc<Consensus>, file: UnsyncedMarker, closing: CancellationToken) {
    let durability = &raft.replication.durability;
    while !closing.is_cancelled() {
        let (needed_until, is_present, is_outdated) = {
            let marker = durability.marker.lock();
            (marker.needed_until(now()), marker.is_present(), marker.is_outdated())
        };
        let wanted = durability.marker_wanted.notified();
        match (needed_until, is_present) {
            (None, false) => drop(closing.run_until_cancelled(wanted).await),
            (None, true) => remove(&raft, &file).await,
            (Some(until), true) if !is_outdated => {
                closing.run_until_cancelled(timeout_at(until.into(), wanted)).await;
            }
            (Some(_), _) => {
                if !write(&raft, &file, is_present).await {
                    closing.run_until_cancelled(sleep(RETRY_BACKOFF)).await;
                }
            }
        }
    }
    remove(&raft, &file).await;
}

/// Waits until the marker covers the forced election of `candidate`. Returns false if this node must not vote in it.
pub(crate) async fn record_forced(storage: &Storage, durability: &Durability, candidate: LeaderId) -> bool {
    let recorded = async {
        loop {
            let changed = durability.marker_changed.notified();
            if durability.marker.lock().record_forced(candidate) {
                return;
            }
            durability.marker_wanted.notify_one();
            changed.await;
        }
    };
    matches!(storage.stopped.run_until_cancelled(timeout(VOTE_TIMEOUT, recorded)).await, Some(Ok(())))
}

/// Creates the marker, or updates the one that is present. Returns false after an error.
async fn write(raft: &Consensus, file: &UnsyncedMarker, is_present: bool) -> bool {
    let (durability, file) = (&raft.replication.durability, file.clone());
    // A node without a marker is not in doubt, so this is `None` for a new one.
    let forced = durability.voter_state().forced;
    let write = move || if is_present { file.set_forced_election(forced) } else { file.create() };
    match blocking(raft.storage.executor, write).await {
        Ok(()) => {
            durability.marker.lock().written(forced);
            durability.marker_changed.notify_waiters();
            return true;
        }
        Err(error) if forced.is_some() => {
            tracing::warn!(%error, "cannot record the accepted loss, so this node does not vote; retrying");
        }
        Err(error) if is_present => tracing::warn!(%error, "cannot update the marker of unsynced entries"),
        Err(error) => {
            tracing::warn!(%error, "cannot create the marker of unsynced entries; writes wait for the disks");
        }
    }
    false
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
    assert!(!raft.replication.durability.marker.lock().counts(), "no receipt counts after the last fsync");
    let file = file.clone();
    // A marker that stays only makes the next start more cautious.
    if let Err(error) = blocking(raft.storage.executor, move || file.remove()).await {
        tracing::warn!(%error, "cannot remove the marker of unsynced entries");
    }
}
