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

use super::group::{Failure, Group, Slot, Style};
use super::pipeline::Pipeline;
use crate::clients::notifications::{Notifications, report};
use crate::clients::waiting::{WaitingClients, receipts};

/// Changes of counts in one request.
const CHANGES_MAX: usize = 1024;
/// Keys of one request.
const KEYS_PER_REQUEST_MAX: usize = 512;
/// The pause before waits are ended anew, where there was no leader.
const WAITS_PAUSE: Duration = Duration::from_millis(100);
/// How long to wait before the log is told of subscriptions again.
const SUBSCRIPTIONS_PAUSE: Duration = Duration::from_millis(200);

/// Requests of the node have no reply.
const STYLE: Style = Style { protocol: Protocol::Resp2, silent: true };

/// Ends the waits of clients who are gone, until dropped. First of all it says that the node has started anew, which
/// ends the waits from before.
pub(crate) async fn end_waits(waits: &WaitingClients, pipeline: &Pipeline) {
    let nobody = Ticket(0);
    while pipeline.write(ending(&[nobody])).await.is_err() {
        tokio::time::sleep(WAITS_PAUSE).await;
    }
    loop {
        let batch = waits.take_abandoned();
        let written = if batch.is_empty() {
            let receipts = pipeline.receipts();
            let is_awaited = waits.is_awaited();
            tokio::select! {
                () = waits.changed() => continue,
                // Whatever goes out takes the receipts along.
                () = receipts.ripe() => {}
                () = tokio::time::sleep_until(receipts.next_contact()), if is_awaited => {}
            }
            pipeline.write(vec![Slot::Internal(receipts::request(&[]))].into()).await
        } else {
            pipeline.write(ending(&batch)).await
        };
        if written.is_err() {
            waits.give_back(batch);
            tokio::time::sleep(WAITS_PAUSE).await;
        }
    }
}

/// Has the log stamped with the present time, by an entry that does nothing else. Without a leader it stays as it is.
pub(crate) async fn stamp(pipeline: &Pipeline) {
    let _at_worst_as_before = pipeline.write(vec![Slot::Internal(receipts::request(&[]))].into()).await;
}

/// Ends these waits, whose clients are gone.
pub(crate) fn ending(tickets: &[Ticket]) -> Group {
    let end = |ticket: &Ticket| Slot::Unblock { ticket: *ticket, how: Unblock::Gone, style: STYLE };
    tickets.iter().map(end).collect::<Vec<_>>().into()
}

/// Tells the log how many subscriptions this node has, where no request of a client does: those that have ended, and
/// counts that may have gone wrong. Until dropped.
pub(crate) async fn count_subscriptions(notifications: &Notifications, pipeline: &Pipeline) {
    loop {
        notifications.owes().await;
        loop {
            if notifications.take_doubt() {
                if pipeline.write(vec![Slot::Internal(report::compare())].into()).await.is_err() {
                    notifications.doubt();
                    tokio::time::sleep(SUBSCRIPTIONS_PAUSE).await;
                    continue;
                }
                // What it answered is among the effects and has to be looked at before anything is told.
                notifications.settled().await;
            }
            let owed = notifications.take_owed(CHANGES_MAX);
            if owed.is_empty() {
                break;
            }
            match pipeline.write(vec![Slot::Internal(report::count(&owed))].into()).await {
                Ok(_) => {}
                Err(Failure::Refused(_)) => {
                    notifications.give_back(owed);
                    tokio::time::sleep(SUBSCRIPTIONS_PAUSE).await;
                }
                Err(Failure::Unknown) => {
                    notifications.doubt();
                    tokio::time::sleep(SUBSCRIPTIONS_PAUSE).await;
                }
            }
        }
    }
}

/// Tells the log which keys reads have used, given in the order of their databases.
pub(crate) async fn touch(keys: &[(DbIndex, Bytes)], pipeline: &Pipeline) {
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
