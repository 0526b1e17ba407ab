//! Background tasks that report changes among this node's clients to the replicated state.
//!
//! ```text
//! blocked clients that disconnect ─┐
//! delivery acks and keepalives ────┤
//! subscriptions that end ──────────┼─► internal requests ─► batcher
//! keys accessed by reads ──────────┘
//! ```
//!
//! Invariants: the end of a block or of a subscription is resent until the log has it. At most one subscription report
//! is in flight, so that the logged counts can be compared with the local ones.

use std::time::Duration;

use bytes::Bytes;
use quorate_commands::{Ticket, Unblock, lookup};
use quorate_keyspace::DbIndex;
use quorate_resp::{Protocol, Request};

use super::batcher::Batcher;
use super::group::{Failure, RequestGroup, Slot, Style};
use crate::clients::blocked::BlockedClients;
use crate::clients::notifications::Notifications;
use quorate_machine::state::internal;

/// Count deltas per request.
const CHANGES_MAX: usize = 1024;
const KEYS_PER_REQUEST_MAX: usize = 512;
const UNBLOCK_BACKOFF: Duration = Duration::from_millis(100);
const SUBSCRIPTIONS_BACKOFF: Duration = Duration::from_millis(200);

/// Internal requests have no reply.
const STYLE: Style = Style { protocol: Protocol::Resp2, silent: true };

/// Returns once this node has applied a batch of its new incarnation, which removes the waiters of earlier ones.
pub(crate) async fn announce_incarnation(batcher: &Batcher) {
    let nobody = Ticket(0);
    while batcher.write(unblock_group(&[nobody])).await.is_err() {
        tokio::time::sleep(UNBLOCK_BACKOFF).await;
    }
}

/// Unblocks abandoned waiters and sends delivery acks and keepalives, until dropped.
pub(crate) async fn unblock_abandoned(blocked: &BlockedClients, batcher: &Batcher) {
    loop {
        let batch = blocked.take_abandoned();
        let written = if batch.is_empty() {
            let acks = batcher.acks();
            let is_awaited = blocked.has_blocked();
            tokio::select! {
                () = blocked.changed() => continue,
                // The acks piggyback on any batch.
                () = acks.send_due() => {}
                () = tokio::time::sleep_until(acks.next_keepalive()), if is_awaited => {}
            }
            batcher.write_internal(internal::ack_deliveries(&[])).await
        } else {
            batcher.write(unblock_group(&batch)).await
        };
        if written.is_err() {
            blocked.restore_abandoned(batch);
            tokio::time::sleep(UNBLOCK_BACKOFF).await;
        }
    }
}

/// Writes a no-op entry, so that the log has a current timestamp. Does nothing without a leader.
pub(crate) async fn refresh_timestamp(batcher: &Batcher) {
    // If the write fails, the timestamp stays as old as it was.
    let _ = batcher.write_internal(internal::ack_deliveries(&[])).await;
}

/// Builds the group that unblocks waiters whose clients are gone.
pub(crate) fn unblock_group(tickets: &[Ticket]) -> RequestGroup {
    let end = |ticket: &Ticket| Slot::Unblock { ticket: *ticket, how: Unblock::Gone, style: STYLE };
    tickets.iter().map(end).collect::<Vec<_>>().into()
}

/// Logs the subscription changes that no client request carries (disconnects and recounts), until dropped.
pub(crate) async fn count_subscriptions(notifications: &Notifications, batcher: &Batcher) {
    loop {
        notifications.counts_changed().await;
        loop {
            if notifications.take_recount() {
                if batcher.write_internal(internal::compare_subscriptions()).await.is_err() {
                    notifications.request_recount();
                    tokio::time::sleep(SUBSCRIPTIONS_BACKOFF).await;
                    continue;
                }
                // The logged counts arrive as a notification, which must be delivered before any delta is sent.
                notifications.drained().await;
            }
            let deltas = notifications.take_unlogged(CHANGES_MAX);
            if deltas.is_empty() {
                break;
            }
            match batcher.write_internal(internal::count_subscriptions(&deltas)).await {
                Ok(_) => {}
                Err(Failure::Refused(_)) => {
                    notifications.restore_unlogged(deltas);
                    tokio::time::sleep(SUBSCRIPTIONS_BACKOFF).await;
                }
                Err(Failure::Unknown) => {
                    notifications.request_recount();
                    tokio::time::sleep(SUBSCRIPTIONS_BACKOFF).await;
                }
            }
        }
    }
}

/// Logs the keys that reads have accessed. `keys` is sorted by database.
pub(crate) async fn touch(keys: &[(DbIndex, Bytes)], batcher: &Batcher) {
    if keys.is_empty() {
        return;
    }
    let command = lookup(b"TOUCH").expect("the command is in the command table");
    let of_one_db = keys.chunk_by(|(a, _), (b, _)| a == b);
    let requests = of_one_db.flat_map(|keys| keys.chunks(KEYS_PER_REQUEST_MAX)).map(|keys| {
        let names = keys.iter().map(|(_, key)| &key[..]);
        let request = Request::from_args(std::iter::once(&b"TOUCH"[..]).chain(names));
        Slot::Write { db: keys[0].0, command, request, style: STYLE }
    });
    // A failed report is dropped: later reads report the keys again.
    let _ = batcher.write(requests.collect::<Vec<_>>().into()).await;
}
