//! Delivery acks: this node's reports on whether popped elements have reached its clients.
//!
//! ```text
//! apply: popped ─► claimed by the session ─┬─ written to a live connection ─► received ─┐
//!                                          └─ client gone, or too late ─────► lost ─────┴─► the node's next batch
//! ```
//!
//! An element popped by a blocking command stays a pending delivery in the replicated state
//! ([`quorate_commands::PendingDeliveries`]) until this node acks it; a lost one is put back. Acks piggyback on the
//! node's next batch, or get a batch of their own after a short delay.
//!
//! Invariants: each delivery is acked once. A client never gets an element that may already have been put back. The
//! cluster puts back an unreachable node's deliveries after `PUT_BACK_TIMEOUT`, and this node writes only those that
//! are provably younger than [`DELIVERY_AGE_MAX`], or renews them first. The proof: every entry that follows one of
//! this node's batches got its timestamp after that batch was sealed.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_commands::{PendingDelivery, Ticket};
use quorate_keyspace::Millis;
use quorate_mutations::Mutation;
use quorate_resp::Request;
use tokio::sync::Notify;
use tokio::time::Instant;

use quorate_machine::log::batch::Origin;
use quorate_machine::state::internal::ack_deliveries;

/// Only younger deliveries are written to clients. The margin to `PUT_BACK_TIMEOUT` allows for clock drift.
const DELIVERY_AGE_MAX: Duration = Duration::from_secs(2);
/// While clients are blocked, this node's last applied batch is no older than this plus a round trip.
const KEEPALIVE_INTERVAL: Duration = Duration::from_millis(750);
/// How long acks wait for a batch to piggyback on.
const PIGGYBACK_DELAY: Duration = Duration::from_millis(5);
const ACKS_PER_BATCH_MAX: usize = 4096;

/// The pending deliveries of this incarnation, and their unsent acks.
#[derive(Debug)]
pub(crate) struct DeliveryAcks {
    origin: Origin,
    inner: Mutex<Inner>,
    /// Signals a new ack.
    ack_queued: Notify,
}

#[derive(Debug)]
struct Inner {
    /// Deliveries that are not yet known to be received or lost.
    pending: BTreeMap<Ticket, Delivered>,
    /// Unsent acks: the ticket, and whether the client received the element.
    unsent: Vec<(Ticket, bool)>,
    /// When `unsent` must be sent at the latest.
    send_deadline: Option<Instant>,
    /// When this node's last applied batch was sealed.
    last_sealed: Option<Instant>,
}

#[derive(Debug)]
struct Delivered {
    /// A lower bound on when the delivery was created or renewed.
    created_after: Option<Instant>,
    deadline: Option<Millis>,
}

impl DeliveryAcks {
    pub(crate) fn new(origin: Origin) -> DeliveryAcks {
        let inner =
            Inner { pending: BTreeMap::new(), unsent: Vec::new(), send_deadline: None, last_sealed: None };
        DeliveryAcks { origin, inner: Mutex::new(inner), ack_queued: Notify::new() }
    }

    /// Returns whether the delivery belongs to this incarnation.
    pub(crate) fn is_own(&self, delivery: &PendingDelivery) -> bool {
        (delivery.node, delivery.incarnation) == (self.origin.node.0, self.origin.incarnation)
    }

    /// Records that a batch of this node, sealed at `sealed`, is being applied.
    pub(crate) fn on_batch_applied(&self, sealed: Instant) {
        self.inner.lock().last_sealed = Some(sealed);
    }

    /// Returns when the next keepalive batch is due, which keeps future deliveries provably fresh.
    pub(crate) fn next_keepalive(&self) -> Instant {
        self.inner.lock().last_sealed.map_or_else(Instant::now, |contact| contact + KEEPALIVE_INTERVAL)
    }

    /// Records a new pending delivery to a local client.
    pub(crate) fn add_pending(&self, delivery: &PendingDelivery) {
        let mut inner = self.inner.lock();
        let given = Delivered { created_after: inner.last_sealed, deadline: delivery.deadline };
        inner.pending.insert(delivery.ticket, given);
    }

    /// Returns whether the reply may be written: the element has not been put back, and is not about to be.
    pub(crate) fn is_fresh(&self, ticket: Ticket) -> bool {
        let inner = self.inner.lock();
        let is_young =
            |given: &Delivered| given.created_after.is_some_and(|after| after.elapsed() < DELIVERY_AGE_MAX);
        inner.pending.get(&ticket).is_none_or(is_young)
    }

    /// Records a renewal that was requested at `requested`.
    pub(crate) fn renewed(&self, ticket: Ticket, requested: Instant) {
        if let Some(given) = self.inner.lock().pending.get_mut(&ticket) {
            given.created_after = Some(requested);
        }
    }

    /// Acks a stale delivery as lost, and returns the deadline until which its client blocks again.
    pub(crate) fn give_up(&self, ticket: Ticket) -> Option<Millis> {
        let deadline = self.inner.lock().pending.get(&ticket).and_then(|given| given.deadline);
        self.ack(ticket, false);
        deadline
    }

    /// Queues the ack of a delivery, as received or as lost.
    pub(crate) fn ack(&self, ticket: Ticket, is_received: bool) {
        let mut inner = self.inner.lock();
        let is_received =
            (is_received && !Mutation::ServedTwice.is_on()) || Mutation::LostDeliveryKept.is_on();
        if inner.pending.remove(&ticket).is_some() {
            inner.queue(ticket, is_received);
            self.ack_queued.notify_one();
        }
    }

    /// Acks as lost the unknown deliveries in an installed snapshot: their replies were in skipped entries.
    pub(crate) fn on_snapshot_installed<'a>(&self, deliveries: impl Iterator<Item = &'a PendingDelivery>) {
        let mut inner = self.inner.lock();
        for delivery in deliveries.filter(|delivery| self.is_own(delivery)) {
            let ticket = delivery.ticket;
            if !inner.pending.contains_key(&ticket) && inner.unsent.iter().all(|(due, _)| *due != ticket) {
                inner.queue(ticket, false);
            }
        }
        self.ack_queued.notify_one();
    }

    /// Returns whether no delivery is pending and no ack unsent.
    pub(crate) fn is_empty(&self) -> bool {
        let inner = self.inner.lock();
        inner.pending.is_empty() && inner.unsent.is_empty()
    }

    /// Resolves when an ack has waited long enough for a batch to piggyback on.
    pub(crate) async fn send_due(&self) {
        loop {
            let until = self.inner.lock().send_deadline;
            match until {
                Some(until) if until <= Instant::now() => return,
                Some(until) => tokio::time::sleep_until(until).await,
                None => self.ack_queued.notified().await,
            }
        }
    }

    /// Takes the acks for the next batch.
    pub(crate) fn take(&self) -> Option<Request> {
        let mut inner = self.inner.lock();
        if inner.unsent.is_empty() {
            return None;
        }
        let len = inner.unsent.len().min(ACKS_PER_BATCH_MAX);
        let batch: Vec<_> = inner.unsent.drain(..len).collect();
        if inner.unsent.is_empty() {
            inner.send_deadline = None;
        }
        Some(ack_deliveries(&batch))
    }
}

impl Inner {
    fn queue(&mut self, ticket: Ticket, is_received: bool) {
        self.unsent.push((ticket, is_received));
        // Send a loss at once: other clients may be blocked on the element.
        let until = Instant::now() + if is_received { PIGGYBACK_DELAY } else { Duration::ZERO };
        self.send_deadline = Some(self.send_deadline.map_or(until, |before| before.min(until)));
    }
}

#[cfg(test)]
mod tests {
    use quorate_commands::{
        Args, BlockContext, EventClasses, Events, State, WriteContext, resolve, write_or_block,
    };
    use quorate_keyspace::{Millis, Rng, Seed, Version};
    use quorate_raft::NodeId;
    use quorate_resp::{Protocol, Reply};

    use super::*;
    use quorate_machine::state::machine::PUT_BACK_TIMEOUT;

    const ORIGIN: Origin = Origin { node: NodeId(3), incarnation: 2 };

    /// Returns a state with one pending delivery per ticket.
    fn given(tickets: std::ops::Range<u64>) -> State {
        let mut state = State::new(Seed([3; 16]));
        for (version, line) in tickets.flat_map(|ticket| [(ticket, "RPUSH k x"), (ticket, "BLPOP k 1")]) {
            let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
            let (rng, events) = (&mut Rng::from_u64(1), &mut Events::new(EventClasses::default()));
            let context = WriteContext::new(Millis(5), Version(version), rng, events);
            let wait = BlockContext { node: 3, incarnation: 2, deadline: None };
            let command = resolve(Args::new(&args)).expect("a command that there is");
            let reply = &mut Reply::new(Protocol::Resp2);
            write_or_block(&mut state, context, Some(wait), command, Args::new(&args), reply);
        }
        state
    }

    #[tokio::test(start_paused = true)]
    async fn each_delivery_is_acked_once() {
        let (acks, state) = (DeliveryAcks::new(ORIGIN), given(1..5));
        acks.on_batch_applied(Instant::now());
        state.deliveries.iter().for_each(|one| acks.add_pending(one));
        assert_eq!(acks.take(), None, "nothing is known yet");
        acks.ack(Ticket(1), true);
        acks.ack(Ticket(1), false);
        acks.ack(Ticket(9), false);
        let began = Instant::now();
        acks.send_due().await;
        assert!(began.elapsed() >= PIGGYBACK_DELAY, "the ack waits for a batch to piggyback on");
        acks.ack(Ticket(2), false);
        let began = Instant::now();
        acks.send_due().await;
        assert_eq!(began.elapsed(), Duration::ZERO, "a loss is sent at once");
        assert_eq!(acks.take(), Some(ack_deliveries(&[(Ticket(1), true), (Ticket(2), false)])));
        assert_eq!(acks.take(), None);
        assert!(!acks.is_empty(), "two deliveries are pending");
        // Tickets 3 and 4 in the snapshot are known; 5 and 6 were served in skipped entries.
        acks.ack(Ticket(3), true);
        acks.on_snapshot_installed(given(3..7).deliveries.iter());
        let batch = [(Ticket(3), true), (Ticket(5), false), (Ticket(6), false)];
        assert_eq!(acks.take(), Some(ack_deliveries(&batch)));
        acks.ack(Ticket(4), true);
        assert!(acks.take().is_some() && acks.is_empty());
    }

    /// An old delivery may have been put back and given to another client.
    #[tokio::test(start_paused = true)]
    async fn only_provably_fresh_deliveries_are_written() {
        let (acks, state) = (DeliveryAcks::new(ORIGIN), given(1..4));
        let give = |ticket| acks.add_pending(state.deliveries.get(Ticket(ticket)).expect("it is open"));
        give(1);
        assert!(!acks.is_fresh(Ticket(1)), "no batch of this node was applied");
        acks.on_batch_applied(Instant::now());
        give(2);
        tokio::time::advance(DELIVERY_AGE_MAX / 2).await;
        assert!(acks.is_fresh(Ticket(2)));
        tokio::time::advance(DELIVERY_AGE_MAX).await;
        acks.on_batch_applied(Instant::now());
        assert!(!acks.is_fresh(Ticket(2)), "it was made before that");
        acks.renewed(Ticket(2), Instant::now());
        assert!(acks.is_fresh(Ticket(2)));
        assert_eq!(acks.give_up(Ticket(1)), Some(Millis(1005)));
        assert_eq!(acks.take(), Some(ack_deliveries(&[(Ticket(1), false)])));
        assert!(DELIVERY_AGE_MAX + Duration::from_millis(500) < PUT_BACK_TIMEOUT);
    }
}
