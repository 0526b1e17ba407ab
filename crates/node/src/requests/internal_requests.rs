//! What this node tells the log of its own accord, so that the replicated state knows how its clients are.
//!
//! ```text
//!  clients who are gone while they wait ─┐
//!  subscriptions that have ended ────────┼─► requests of the node itself ─► pipeline
//!  keys that reads have used ────────────┘
//! ```
//!
//! What it leaves to others: who waits, who listens and what was read ([`crate::clients`]), what the requests do
//! (`crate::state`).
//!
//! Invariants: the end of a wait, and of a subscription, is told until the log has it; at most one report of
//! subscriptions is under way, so that what the log answers can be compared with what is here.
//!
//! Called by: tasks of the node, one each.

use std::time::Duration;

use bytes::Bytes;
use quorate_commands::{Ticket, Unblock, lookup};
use quorate_keyspace::DbIndex;
use quorate_resp::{Protocol, Request};

use super::batcher::Batcher;
use super::group::{Failure, RequestGroup, Slot, Style};
use crate::clients::blocked::{BlockedClients, delivery_acks};
use crate::clients::notifications::{Notifications, counts};

/// Changes of counts in one request.
const CHANGES_MAX: usize = 1024;
/// Keys of one request.
const KEYS_PER_REQUEST_MAX: usize = 512;
/// The pause before waits are ended anew, where there was no leader.
const UNBLOCK_BACKOFF: Duration = Duration::from_millis(100);
/// How long to wait before the log is told of subscriptions again.
const SUBSCRIPTIONS_BACKOFF: Duration = Duration::from_millis(200);

/// Requests of the node have no reply.
const STYLE: Style = Style { protocol: Protocol::Resp2, silent: true };

/// Ends the waits of clients who are gone, until dropped. First of all it says that the node has started anew, which
/// ends the waits from before.
pub(crate) async fn unblock_abandoned(blocked: &BlockedClients, pipeline: &Batcher) {
    let nobody = Ticket(0);
    while pipeline.write(unblock_group(&[nobody])).await.is_err() {
        tokio::time::sleep(UNBLOCK_BACKOFF).await;
    }
    loop {
        let batch = blocked.take_abandoned();
        let written = if batch.is_empty() {
            let acks = pipeline.acks();
            let is_awaited = blocked.has_blocked();
            tokio::select! {
                () = blocked.changed() => continue,
                // Whatever goes out takes the receipts along.
                () = acks.send_due() => {}
                () = tokio::time::sleep_until(acks.next_keepalive()), if is_awaited => {}
            }
            pipeline.write(vec![Slot::Internal(delivery_acks::request(&[]))].into()).await
        } else {
            pipeline.write(unblock_group(&batch)).await
        };
        if written.is_err() {
            blocked.restore_abandoned(batch);
            tokio::time::sleep(UNBLOCK_BACKOFF).await;
        }
    }
}

/// Has the log stamped with the present time, by an entry that does nothing else. Without a leader it stays as it is.
pub(crate) async fn refresh_timestamp(pipeline: &Batcher) {
    let _at_worst_as_before = pipeline.write(vec![Slot::Internal(delivery_acks::request(&[]))].into()).await;
}

/// Ends these waits, whose clients are gone.
pub(crate) fn unblock_group(tickets: &[Ticket]) -> RequestGroup {
    let end = |ticket: &Ticket| Slot::Unblock { ticket: *ticket, how: Unblock::Gone, style: STYLE };
    tickets.iter().map(end).collect::<Vec<_>>().into()
}

/// Tells the log how many subscriptions this node has, where no request of a client does: those that have ended, and
/// counts that may have gone wrong. Until dropped.
pub(crate) async fn count_subscriptions(notifications: &Notifications, pipeline: &Batcher) {
    loop {
        notifications.counts_changed().await;
        loop {
            if notifications.take_recount() {
                if pipeline.write(vec![Slot::Internal(counts::compare())].into()).await.is_err() {
                    notifications.request_recount();
                    tokio::time::sleep(SUBSCRIPTIONS_BACKOFF).await;
                    continue;
                }
                // What it answered is among the effects and has to be looked at before anything is told.
                notifications.drained().await;
            }
            let deltas = notifications.take_unlogged(CHANGES_MAX);
            if deltas.is_empty() {
                break;
            }
            match pipeline.write(vec![Slot::Internal(counts::count(&deltas))].into()).await {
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

/// Tells the log which keys reads have used, given in the order of their databases.
pub(crate) async fn touch(keys: &[(DbIndex, Bytes)], pipeline: &Batcher) {
    if keys.is_empty() {
        return;
    }
    let command = lookup(b"TOUCH").expect("the command is in the command table");
    let of_one_db = keys.chunk_by(|(a, _), (b, _)| a == b);
    let requests = of_one_db.flat_map(|keys| keys.chunks(KEYS_PER_REQUEST_MAX)).map(|keys| {
        let names = keys.iter().map(|(_, key)| &key[..]);
        let request = Request::from_args(std::iter::once(&b"TOUCH"[..]).chain(names));
        Slot::Write { db: keys[0].0, command, request, style: STYLE, caller: None }
    });
    // Uses that do not get through are forgotten: the next reads tell of the keys again.
    let _told = pipeline.write(requests.collect::<Vec<_>>().into()).await;
}
