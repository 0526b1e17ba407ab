//! The blocking state of one connection, which its session, its socket's task and the apply task share.
//!
//! ```text
//! waiter ─► an element is popped ─► served ─► claimed by the session ─► unwritten ─► written, or put back
//! ```
//!
//! Invariant: a closing session drops its wake-up channel and then takes the tickets, while the apply task stores a
//! ticket and then checks that channel. So at least one of them sees a ticket that needs cleaning up.

use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicU64};

use parking_lot::Mutex;
use quorate_commands::{Ticket, Unblock};
use tokio::sync::oneshot;

/// Where a request waits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Blocked {
    /// In the replicated state, as `BLPOP` does. An element may already have been popped for it.
    InLog,
    /// Only on this node, as `XREAD BLOCK` and a paused request do.
    Locally,
    /// Only on this node, while earlier replies may still be in the session's buffer. Pushes must not overtake them.
    BehindReplies,
}

#[derive(Debug, Default)]
pub(crate) struct BlockingState {
    is_blocked: AtomicBool,
    is_in_log: AtomicBool,
    /// It is blocked and all earlier replies have been taken, so pushes may be written. Used only by its own task.
    is_between_replies: AtomicBool,
    /// The ticket of its request in the replicated wait queues, or 0.
    waiter: AtomicU64,
    /// Unblocks a request that is blocked only on this node.
    unblock: Mutex<Option<oneshot::Sender<Unblock>>>,
    /// The ticket of a pending delivery that its session has not yet claimed, or 0.
    served: AtomicU64,
    /// The tickets of pending deliveries whose replies are being written.
    unwritten: Mutex<Vec<Ticket>>,
    /// Whether `unwritten` is non-empty. Every write to the socket checks this, without the lock.
    has_unwritten: AtomicBool,
    /// Whether it had to block for the last of those deliveries.
    has_waited: AtomicBool,
}

impl BlockingState {
    pub(in crate::clients) fn begin(&self, how: Blocked) {
        self.is_in_log.store(how == Blocked::InLog, Relaxed);
        self.is_blocked.store(true, SeqCst);
        self.is_between_replies.store(how != Blocked::BehindReplies, Relaxed);
    }

    pub(in crate::clients) fn end(&self) {
        self.is_between_replies.store(false, Relaxed);
        self.is_blocked.store(false, SeqCst);
        self.is_in_log.store(false, Relaxed);
    }

    pub(crate) fn is_blocked(&self) -> bool {
        self.is_blocked.load(SeqCst)
    }

    pub(crate) fn is_blocked_locally(&self) -> bool {
        self.is_blocked() && !self.is_in_log.load(Relaxed)
    }

    pub(crate) fn is_between_replies(&self) -> bool {
        self.is_between_replies.load(Relaxed)
    }

    /// Records that its request has entered the replicated wait queues.
    pub(super) fn note_waiter(&self, ticket: Ticket) {
        self.waiter.store(ticket.0, SeqCst);
    }

    /// Returns the ticket of its request, while that is in the replicated wait queues.
    pub(crate) fn waiter(&self) -> Option<Ticket> {
        ticket(self.waiter.load(SeqCst))
    }

    /// Forgets that ticket and returns it, when the request is unblocked or its session ends.
    pub(crate) fn take_waiter(&self) -> Option<Ticket> {
        ticket(self.waiter.swap(0, SeqCst))
    }

    /// Lets `CLIENT UNBLOCK` end a request that is blocked only on this node.
    pub(crate) fn accept_unblock(&self) -> oneshot::Receiver<Unblock> {
        let (unblock, unblocked) = oneshot::channel();
        *self.unblock.lock() = Some(unblock);
        unblocked
    }

    /// Stops accepting `CLIENT UNBLOCK`. Returns `false` if one came first.
    pub(crate) fn stop_accepting_unblock(&self) -> bool {
        self.unblock.lock().take().is_some()
    }

    /// Unblocks a request that is blocked only on this node. Returns whether there was one.
    pub(crate) fn unblock_locally(&self, how: Unblock) -> bool {
        let sender = self.unblock.lock().take();
        sender.is_some_and(|sender| sender.send(how).is_ok())
    }

    /// Records the pending delivery of an element that was popped for it.
    pub(super) fn note_served(&self, delivery: Ticket) {
        self.served.store(delivery.0, SeqCst);
    }

    pub(crate) fn is_served(&self) -> bool {
        self.served.load(SeqCst) != 0
    }

    /// Takes that delivery. The caller must settle it.
    pub(crate) fn take_served(&self) -> Option<Ticket> {
        ticket(self.served.swap(0, SeqCst))
    }

    /// Records whether the request that now gets its reply had to block.
    pub(crate) fn note_reply(&self, has_waited: bool) {
        self.has_waited.store(has_waited, Relaxed);
    }

    /// Takes over the deliveries whose replies are about to be written.
    pub(crate) fn add_unwritten(&self, deliveries: &mut Vec<Ticket>) {
        self.unwritten.lock().append(deliveries);
        self.has_unwritten.store(true, Relaxed);
    }

    /// Takes those deliveries. The caller must settle them.
    pub(crate) fn take_unwritten(&self) -> Vec<Ticket> {
        self.has_unwritten.store(false, Relaxed);
        std::mem::take(&mut *self.unwritten.lock())
    }

    pub(crate) fn has_unwritten(&self) -> bool {
        self.has_unwritten.load(Relaxed)
    }

    pub(crate) fn has_waited_for_unwritten(&self) -> bool {
        self.has_unwritten() && self.has_waited.load(Relaxed)
    }
}

fn ticket(stored: u64) -> Option<Ticket> {
    (stored != 0).then_some(Ticket(stored))
}
