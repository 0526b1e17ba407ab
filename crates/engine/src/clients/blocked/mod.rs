//! This node's blocked clients (`BLPOP` and the like), and where they are woken.
//!
//! ```text
//! session ─ handle ─► batch ─► apply ─┬─ served at once: the handle is dropped
//!                                     └─ a waiter: the handle is registered ─► apply ─► Wake::Reply, Lost, Unknown
//! session gone ─► abandon ─► a batch that unblocks the waiter
//! ```
//!
//! A waiter is replicated ([`quorate_commands::Waiters`]), but only its own node knows the connection behind it. The
//! log decides when a waiter is unblocked, and `session::blocking` writes the reply. Stream reads block locally
//! ([`readers`]). Each connection's side is a [`BlockingState`].
//!
//! Invariants: a registered client is woken exactly once. A waiter of this incarnation without a client is abandoned: a
//! request to unblock it is resent until it is applied, across leader changes. No replicated state depends on this
//! table.

pub(crate) mod delivery_acks;
mod readers;
mod state;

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
pub(crate) use self::state::{Blocked, BlockingState};
use crate::clients::notifications::Notification;
use crate::clients::registry::ConnectedClient;
use crate::clients::style::Style;
use quorate_machine::log::batch::Origin;

/// The most waiters that one group unblocks.
const ABANDONED_PER_GROUP_MAX: usize = 1024;

/// The handle through which the node wakes a client whose request may block.
#[derive(Debug)]
pub struct BlockedClientHandle {
    /// The deadline, if an earlier attempt has fixed it. With `None`, the request's timeout applies.
    pub deadline: Option<Option<Millis>>,
    /// The connection, which holds the ticket while it is blocked.
    pub client: Arc<ConnectedClient>,
    /// Reports how the client was unblocked. Dropped unused if the request did not block.
    pub wake: oneshot::Sender<Wake>,
}

/// How a client was unblocked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Wake {
    /// With a reply.
    Reply {
        /// The reply.
        reply: Bytes,
        /// Whether the reply's position is marked in the connection's push queue.
        is_marked: bool,
    },
    /// The cluster timed this node out. Nothing was popped for the client, which may block again until this deadline.
    Lost {
        /// The deadline, if there is one.
        deadline: Option<Millis>,
    },
    /// The node is stopping, and nothing was popped for the client.
    Dismissed,
    /// The outcome is unknown: a snapshot skipped the entry with the reply, or the node has stopped.
    Unknown,
}

/// A client to wake once the state is unlocked. The `Wake` is `None` if its reply travels with its group.
type PendingWake = (Arc<ConnectedClient>, oneshot::Sender<Wake>, Option<Wake>);

/// The blocked clients of a node.
#[derive(Debug, Default)]
pub(crate) struct BlockedClients {
    inner: Mutex<Inner>,
    readers: Arc<Readers>,
    /// Signals an abandoned waiter, or the first blocked client.
    work: Notify,
    /// The node is stopping, so newly blocked clients are abandoned at once.
    closing: AtomicBool,
}

#[derive(Debug, Default)]
struct Inner {
    blocked: BTreeMap<Ticket, BlockedClient>,
    abandoned: Vec<Ticket>,
    /// The node has stopped.
    closed: bool,
}

#[derive(Debug)]
struct BlockedClient {
    style: Style,
    client: Arc<ConnectedClient>,
    wake: oneshot::Sender<Wake>,
}

impl BlockedClients {
    /// Schedules the unblocking of a waiter whose connection is gone.
    pub(crate) fn abandon(&self, ticket: Ticket) {
        self.inner.lock().abandoned.push(ticket);
        self.work.notify_one();
    }

    /// Registers the client of a request that has blocked. A waiter without a client is abandoned.
    pub(crate) fn register(&self, ticket: Ticket, handle: Option<(BlockedClientHandle, Style)>) {
        let Some((handle, style)) = handle else { return self.abandon(ticket) };
        let BlockedClientHandle { client, wake: waker, .. } = handle;
        // A closing session drops its receiver and then reads the ticket, so at least one side sees the other.
        client.blocking.note_waiter(ticket);
        let blocked = BlockedClient { style, client, wake: waker };
        let mut inner = self.inner.lock();
        if inner.closed {
            drop(inner);
            return wake(blocked, Wake::Unknown);
        }
        // During shutdown the client stays registered until the log unblocks it, because it may still be served.
        if blocked.wake.is_closed() || self.is_closing() {
            inner.abandoned.push(ticket);
        }
        // The first blocked client starts the keepalives through the log.
        if !inner.abandoned.is_empty() || inner.blocked.is_empty() {
            self.work.notify_one();
        }
        inner.blocked.insert(ticket, blocked);
    }

    /// Puts back tickets whose unblocking failed. Unblocking twice is harmless.
    pub(crate) fn restore_abandoned(&self, abandoned: Vec<Ticket>) {
        self.inner.lock().abandoned.extend(abandoned);
    }

    /// Resolves once a waiter may have been abandoned, or the first client has blocked.
    pub(crate) async fn changed(&self) {
        self.work.notified().await;
    }

    /// Returns the protocol of a blocked client that is still connected.
    pub(crate) fn protocol(&self, ticket: Ticket) -> Option<Protocol> {
        let inner = self.inner.lock();
        inner
            .blocked
            .get(&ticket)
            .filter(|client| !client.wake.is_closed())
            .map(|client| client.style.protocol)
    }

    pub(crate) fn has_blocked(&self) -> bool {
        !self.inner.lock().blocked.is_empty()
    }

    pub(crate) fn readers(&self) -> &Arc<Readers> {
        &self.readers
    }

    /// Reconciles with an installed snapshot. Clients without a waiter in it were served in skipped entries, and its
    /// waiters without a client are abandoned.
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

    /// Starts the shutdown: abandons all waiters, so that they are unblocked while there is still time.
    pub(crate) fn dismiss(&self) {
        self.closing.store(true, Ordering::Release);
        let mut inner = self.inner.lock();
        let tickets: Vec<_> = inner.blocked.keys().copied().collect();
        inner.abandoned.extend(tickets);
        drop(inner);
        self.work.notify_one();
        self.readers.wake_all();
    }

    /// Returns whether no client is blocked and no abandoned waiter is left.
    pub(crate) fn is_empty(&self) -> bool {
        let inner = self.inner.lock();
        inner.blocked.is_empty() && inner.abandoned.is_empty()
    }

    /// Wakes all remaining clients, because the node has stopped.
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

    pub(crate) fn is_closing(&self) -> bool {
        self.closing.load(Ordering::Acquire)
    }

    /// Takes a bounded number of abandoned tickets.
    pub(crate) fn take_abandoned(&self) -> Vec<Ticket> {
        let mut inner = self.inner.lock();
        let len = inner.abandoned.len().min(ABANDONED_PER_GROUP_MAX);
        inner.abandoned.drain(..len).collect()
    }
}

fn wake(blocked: BlockedClient, outcome: Wake) {
    blocked.client.blocking.take_waiter();
    // A closed connection needs no wake-up.
    let _ = blocked.wake.send(outcome);
}

/// Collects the wake-ups of one entry, for the apply task.
pub(crate) struct UnblockContext<'a> {
    clients: &'a BlockedClients,
    acks: &'a DeliveryAcks,
    wakes: Vec<PendingWake>,
    /// The pending delivery of the next waiter to be unblocked.
    delivery: Option<Ticket>,
    /// Readers whose streams have changed.
    readers: Vec<Arc<Notify>>,
    /// Whether any local client takes pushes, so that replies must be ordered among them.
    has_pushes: bool,
}

impl<'a> UnblockContext<'a> {
    pub(crate) fn new(clients: &'a BlockedClients, acks: &'a DeliveryAcks, has_pushes: bool) -> Self {
        UnblockContext { clients, acks, wakes: Vec::new(), delivery: None, readers: Vec::new(), has_pushes }
    }

    /// Records the pending delivery of a local request that did not block. Its reply travels with its group.
    pub(crate) fn served_immediately(
        &mut self,
        delivery: &PendingDelivery,
        handle: Option<BlockedClientHandle>,
    ) {
        self.acks.add_pending(delivery);
        match handle {
            Some(BlockedClientHandle { client, wake, .. }) => {
                client.blocking.note_served(delivery.ticket);
                self.wakes.push((client, wake, None));
            }
            None => self.acks.ack(delivery.ticket, false),
        }
    }

    pub(crate) fn key_ready(&mut self, db: DbIndex, key: &Arc<[u8]>) {
        self.clients.readers.changed(db, key, &mut self.readers);
    }

    /// Records the pending delivery of the waiter that is unblocked next, if it is local.
    pub(crate) fn delivery_pending(&mut self, delivery: &PendingDelivery) {
        if self.acks.is_own(delivery) {
            self.acks.add_pending(delivery);
            self.delivery = Some(delivery.ticket);
        }
    }

    /// Schedules the wake-up of a waiter's client, if it is local. Returns the marker of its reply among its pushes.
    pub(crate) fn unblocked(
        &mut self,
        ticket: Ticket,
        waiter: &Waiter,
        outcome: UnblockOutcome,
    ) -> Option<Notification> {
        let delivery = self.delivery.take();
        let Some(BlockedClient { style, client, wake }) = self.clients.inner.lock().blocked.remove(&ticket)
        else {
            delivery.into_iter().for_each(|delivery| self.acks.ack(delivery, false));
            return None;
        };
        if let Some(delivery) = delivery {
            client.blocking.note_served(delivery);
        }
        let outcome = match outcome {
            UnblockOutcome::Reply(_) if style.silent => Wake::Reply { reply: Bytes::new(), is_marked: false },
            UnblockOutcome::Reply(reply) => Wake::Reply { reply, is_marked: self.has_pushes },
            UnblockOutcome::Lost if self.clients.is_closing() => Wake::Dismissed,
            UnblockOutcome::Lost => Wake::Lost { deadline: waiter.deadline },
        };
        let is_marked = matches!(outcome, Wake::Reply { is_marked: true, .. });
        let marker = is_marked.then(|| Notification::Reply(Arc::clone(&client)));
        client.blocking.take_waiter();
        self.wakes.push((client, wake, Some(outcome)));
        marker
    }

    /// Wakes the clients. The state is unlocked and the notifications are queued by now, so a woken client sees
    /// everything that precedes its reply.
    pub(crate) fn finish(self) {
        self.readers.iter().for_each(|reader| reader.notify_one());
        for (client, wake, outcome) in self.wakes {
            let is_gone = match outcome {
                Some(outcome) => wake.send(outcome).is_err(),
                None => wake.is_closed(),
            };
            // A closing session drops its receiver and then reads its pending delivery, so at least one side sees it.
            if is_gone && let Some(delivery) = client.blocking.take_served() {
                self.acks.ack(delivery, false);
            }
        }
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
            let handle = BlockedClientHandle {
                deadline: None,
                client: registry.register(ClientOrigin::default()).handle(),
                wake,
            };
            waits.register(ticket, Some((handle, Style { protocol: Protocol::Resp2, silent: false })));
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
