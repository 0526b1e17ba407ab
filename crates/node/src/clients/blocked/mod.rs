//! Where the connections of this node wait.
//!
//! ```text
//!  session ─ Seat ─► batch ─► apply ─┬─ answered at once: the seat goes unused
//!                                    └─ a waiter: the seat is taken ─► apply ─► Wake::Reply, Lost, Unknown
//!  session gone ─► abandon ─► a batch that ends the wait
//! ```
//!
//! A waiter is replicated ([`quorate_commands::Waiters`]); the connection behind it is known to its own node alone.
//! This is that node's table of them, and of connections that wait for a stream to read it here ([`readers`]).
//!
//! What it leaves to others: when a wait ends (the log), what the client is told of it (`session::blocking`).
//!
//! Invariants: a seat that was taken is woken once. A waiter of this start of the node without a seat is abandoned: an
//! entry that ends its wait is sent until it has been applied, whatever happens to leaders meanwhile. Nothing here is
//! replicated, and nothing that is replicated depends on it.
//!
//! Called by: connection tasks, the apply task, and its own task.

pub(crate) mod delivery_acks;
mod readers;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_commands::{PendingDelivery, Ticket, UnblockOutcome, Waiter, Waiters};
use quorate_keyspace::{DbIndex, Keyspace, Millis};
use quorate_resp::Protocol;
use tokio::sync::{Notify, oneshot};

use self::delivery_acks::DeliveryAcks;
pub use self::readers::Reader;
use self::readers::Readers;
use crate::clients::notifications::Notification;
use crate::clients::registry::ConnectedClient;
use crate::clients::style::Style;
use crate::log::batch::Origin;

/// Waits that one group ends at most.
const ABANDONED_PER_GROUP_MAX: usize = 1024;

/// The place of a connection that may wait.
#[derive(Debug)]
pub struct BlockedClientHandle {
    /// Until when, where that is settled because it waited before; the outer nothing: the request says.
    pub deadline: Option<Option<Millis>>,
    /// The connection, which shows the ticket while it waits.
    pub client: Arc<ConnectedClient>,
    /// Tells of the end of the wait. Dropped without a word where the request did not have to wait.
    pub wake: oneshot::Sender<Wake>,
}

/// How a wait ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Wake {
    /// With a reply.
    Reply {
        /// The reply.
        reply: Bytes,
        /// Whether its place among the connection's mail is marked there.
        is_marked: bool,
    },
    /// The cluster took this node for dead. Nothing was taken for the client, which may wait anew until this deadline.
    Lost {
        /// The deadline, if there is one.
        deadline: Option<Millis>,
    },
    /// Nobody knows: the reply was in entries that this node has never seen, or the node stops.
    Unknown,
}

/// A client to be told once the state is unlocked; nothing where its reply goes another way.
type PendingWake = (Arc<ConnectedClient>, oneshot::Sender<Wake>, Option<Wake>);

/// The waiting connections of a node.
#[derive(Debug, Default)]
pub(crate) struct BlockedClients {
    inner: Mutex<Inner>,
    readers: Arc<Readers>,
    /// Somebody was abandoned.
    work: Notify,
    /// The node stops: connections that come to wait are to leave.
    closing: AtomicBool,
}

#[derive(Debug, Default)]
struct Inner {
    blocked: BTreeMap<Ticket, BlockedClient>,
    abandoned: Vec<Ticket>,
    /// The node has stopped: nobody is woken any more.
    closed: bool,
}

#[derive(Debug)]
struct BlockedClient {
    style: Style,
    client: Arc<ConnectedClient>,
    wake: oneshot::Sender<Wake>,
}

impl BlockedClients {
    /// Ends the wait of a connection that is gone, as soon as that can be.
    pub(crate) fn abandon(&self, ticket: Ticket) {
        self.inner.lock().abandoned.push(ticket);
        self.work.notify_one();
    }

    /// A request waits: its connection takes its seat. A wait without one is abandoned.
    pub(crate) fn register(&self, ticket: Ticket, handle: Option<(BlockedClientHandle, Style)>) {
        let Some((seat, style)) = handle else { return self.abandon(ticket) };
        let BlockedClientHandle { client, wake: waker, .. } = seat;
        // The one that leaves first drops its end and then looks at the ticket; so one of the two sees the other.
        client.ticket.store(ticket.0, Ordering::SeqCst);
        let blocked = BlockedClient { style, client, wake: waker };
        let mut inner = self.inner.lock();
        if inner.closed {
            drop(inner);
            return wake(blocked, Wake::Unknown);
        }
        // When the node stops, it keeps its seat until the log has ended its wait: until then it may be given
        // something.
        if blocked.wake.is_closed() || self.is_closing() {
            inner.abandoned.push(ticket);
        }
        // From the first one on the log is told that this node is there.
        if !inner.abandoned.is_empty() || inner.blocked.is_empty() {
            self.work.notify_one();
        }
        inner.blocked.insert(ticket, blocked);
    }

    /// Some waits could not be ended: to end one twice is harmless.
    pub(crate) fn restore_abandoned(&self, abandoned: Vec<Ticket>) {
        self.inner.lock().abandoned.extend(abandoned);
    }

    /// Resolves once somebody may have been abandoned, or the first connection waits.
    pub(crate) async fn changed(&self) {
        self.work.notified().await;
    }

    /// Whether any connection waits.
    pub(crate) fn has_blocked(&self) -> bool {
        !self.inner.lock().blocked.is_empty()
    }

    /// The readers among the connections.
    pub(crate) fn readers(&self) -> &Arc<Readers> {
        &self.readers
    }

    /// A snapshot has brought another state: those who do not wait in it were answered in entries that this node has
    /// not seen, and those who wait in it without a seat are gone.
    pub(crate) fn on_snapshot_installed(&self, own: Origin, waiters: &Waiters, keyspace: &mut Keyspace) {
        let mut inner = self.inner.lock();
        let gone: Vec<_> = inner.blocked.extract_if(.., |ticket, _| waiters.get(*ticket).is_none()).collect();
        for (_, taken) in gone {
            wake(taken, Wake::Unknown);
        }
        let is_own = |waiter: &Waiter| waiter.node == own.node.0 && waiter.incarnation == own.incarnation;
        let unseated =
            waiters.iter().filter(|(ticket, waiter)| is_own(waiter) && !inner.blocked.contains_key(ticket));
        let unseated: Vec<_> = unseated.map(|(ticket, _)| ticket).collect();
        inner.abandoned.extend(unseated);
        drop(inner);
        self.work.notify_one();
        self.readers.on_snapshot_installed(keyspace);
    }

    /// The node stops: everybody is to leave. Their waits are ended while there is time.
    pub(crate) fn dismiss(&self) {
        self.closing.store(true, Ordering::Release);
        let mut inner = self.inner.lock();
        let tickets: Vec<_> = inner.blocked.keys().copied().collect();
        inner.abandoned.extend(tickets);
        drop(inner);
        self.work.notify_one();
        self.readers.wake_all();
    }

    /// Whether nobody sits here, and nobody's wait is still to be ended.
    pub(crate) fn is_empty(&self) -> bool {
        let inner = self.inner.lock();
        inner.blocked.is_empty() && inner.abandoned.is_empty()
    }

    /// The node has stopped.
    pub(crate) fn close(&self) {
        self.closing.store(true, Ordering::Release);
        let taken = {
            let mut inner = self.inner.lock();
            inner.closed = true;
            std::mem::take(&mut inner.blocked)
        };
        for (_, taken) in taken {
            wake(taken, Wake::Unknown);
        }
        self.readers.wake_all();
    }

    /// Whether the node stops.
    pub(crate) fn is_closing(&self) -> bool {
        self.closing.load(Ordering::Acquire)
    }

    /// Takes the waits that are to be ended, or some of many.
    pub(crate) fn take_abandoned(&self) -> Vec<Ticket> {
        let mut inner = self.inner.lock();
        let len = inner.abandoned.len().min(ABANDONED_PER_GROUP_MAX);
        inner.abandoned.drain(..len).collect()
    }
}

fn wake(blocked: BlockedClient, outcome: Wake) {
    blocked.client.ticket.store(0, Ordering::SeqCst);
    // A connection that is gone needs no word.
    let _gone = blocked.wake.send(outcome);
}

/// The waits as the apply task uses them during one entry.
pub(crate) struct UnblockContext<'a> {
    pub(crate) waits: &'a BlockedClients,
    receipts: &'a DeliveryAcks,
    wakes: Vec<PendingWake>,
    /// What the next wait to end has been given.
    given: Option<Ticket>,
    /// What connections of this node are to be told, in order.
    pub(crate) effects: Vec<Notification>,
    /// Readers whose streams have changed.
    changed: Vec<Arc<Notify>>,
    /// Whether anybody here is told anything, so that replies need a place among it.
    marks: bool,
}

impl<'a> UnblockContext<'a> {
    /// `marks` says whether any connection of this node is told of messages or changed keys.
    pub(crate) fn new(
        waits: &'a BlockedClients,
        receipts: &'a DeliveryAcks,
        marks: bool,
    ) -> UnblockContext<'a> {
        let (wakes, effects, changed) = (Vec::new(), Vec::new(), Vec::new());
        UnblockContext { waits, receipts, wakes, given: None, effects, changed, marks }
    }

    /// A request of this node has been given something without having to wait; its reply goes to its sender.
    pub(crate) fn served_immediately(
        &mut self,
        hand_over: &PendingDelivery,
        seat: Option<BlockedClientHandle>,
    ) {
        self.receipts.add_pending(hand_over);
        match seat {
            Some(BlockedClientHandle { client, wake, .. }) => {
                client.served_ticket.store(hand_over.ticket.0, Ordering::SeqCst);
                self.wakes.push((client, wake, None));
            }
            None => self.receipts.ack(hand_over.ticket, false),
        }
    }

    /// Sends what has been decided; the state is unlocked by now, and the effects are on their way, so that a client
    /// that wakes finds all that comes before.
    pub(crate) fn finish(self) {
        self.changed.iter().for_each(|changed| changed.notify_one());
        for (client, wake, how) in self.wakes {
            let is_gone = match how {
                Some(how) => wake.send(how).is_err(),
                None => wake.is_closed(),
            };
            // The one that leaves first closes its end and then looks at what it was given; so one of the two sees it.
            let given = if is_gone { client.served_ticket.swap(0, Ordering::SeqCst) } else { 0 };
            if given != 0 {
                self.receipts.ack(Ticket(given), false);
            }
        }
    }
}

impl quorate_commands::UnblockSink for UnblockContext<'_> {
    fn protocol(&self, ticket: Ticket) -> Option<Protocol> {
        let inner = self.waits.inner.lock();
        inner.blocked.get(&ticket).filter(|taken| !taken.wake.is_closed()).map(|taken| taken.style.protocol)
    }

    fn key_ready(&mut self, db: DbIndex, key: &Arc<[u8]>) {
        self.waits.readers.changed(db, key, &mut self.changed);
    }

    fn delivery_pending(&mut self, hand_over: &PendingDelivery) {
        if self.receipts.is_own(hand_over) {
            self.receipts.add_pending(hand_over);
            self.given = Some(hand_over.ticket);
        }
    }

    fn unblocked(&mut self, ticket: Ticket, waiter: &Waiter, ending: UnblockOutcome) {
        let given = self.given.take();
        let Some(taken) = self.waits.inner.lock().blocked.remove(&ticket) else {
            given.into_iter().for_each(|given| self.receipts.ack(given, false));
            return;
        };
        if let Some(given) = given {
            taken.client.served_ticket.store(given.0, Ordering::SeqCst);
        }
        let how = match ending {
            UnblockOutcome::Reply(_) if taken.style.silent => {
                Wake::Reply { reply: Bytes::new(), is_marked: false }
            }
            UnblockOutcome::Reply(reply) => {
                if self.marks {
                    self.effects.push(Notification::Reply(Arc::clone(&taken.client)));
                }
                Wake::Reply { reply, is_marked: self.marks }
            }
            UnblockOutcome::Lost if self.waits.is_closing() => Wake::Unknown,
            UnblockOutcome::Lost => Wake::Lost { deadline: waiter.deadline },
        };
        taken.client.ticket.store(0, Ordering::SeqCst);
        self.wakes.push((taken.client, taken.wake, Some(how)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clients::registry::{ClientOrigin, ClientRegistry};

    #[test]
    fn a_client_that_blocks_during_shutdown_stays_until_the_log_unblocks_it() {
        let (waits, registry) = (BlockedClients::default(), Arc::<ClientRegistry>::default());
        let block = |ticket| {
            let (wake, woken) = oneshot::channel();
            let seat = BlockedClientHandle {
                deadline: None,
                client: registry.register(ClientOrigin::default()).handle(),
                wake,
            };
            waits.register(ticket, Some((seat, Style { protocol: Protocol::Resp2, silent: false })));
            woken
        };
        waits.dismiss();
        let mut woken = block(Ticket(7));
        assert_eq!(woken.try_recv(), Err(oneshot::error::TryRecvError::Empty), "it may be served yet");
        assert_eq!(waits.take_abandoned(), [Ticket(7)]);
        waits.close();
        assert_eq!(woken.try_recv(), Ok(Wake::Unknown));
        assert_eq!(block(Ticket(8)).try_recv(), Ok(Wake::Unknown));
    }
}
