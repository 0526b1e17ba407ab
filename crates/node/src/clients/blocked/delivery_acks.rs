//! What became of what this node's clients were given.
//!
//! ```text
//!  apply: given ─► claimed by the session ─┬─ written to a living connection ─► received ─┐
//!                                          └─ nobody there, or too late ─────► to go back ┴─► the node's next batch
//! ```
//!
//! A command that may wait takes nothing for good: what it has taken is a hand-over, open in the replicated state until
//! this node says what became of it ([`quorate_commands::HandOvers`]). It says so in whatever batch it sends next, or
//! in one of its own after a moment.
//!
//! For: which hand-overs of this start of the node are on their way, and what the log is to be told of them. Leaves to
//! others: writing replies (`quorate-server`), what happens in the state (`machine`, `execution`).
//!
//! Invariants: the log is told of each hand-over once. A client is given nothing that may have been taken back already:
//! others take back what is [`PUT_BACK_TIMEOUT`] old where they do not hear of this node, and this node writes only what is
//! provably younger than [`DELIVERY_AGE_MAX`], or has it renewed first. Every entry behind a batch of its own was stamped
//! after it had sealed that batch.
//!
//! Called by: the apply task (`give`, `heard`), connections (`is_fresh`, `settle`), the task that seals a batch
//! (`take`).

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_commands::{PendingDelivery, Ticket, UnblockSink, Unblocker};
use quorate_keyspace::Millis;
use quorate_mutations::Mutation;
use quorate_resp::Request;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::log::batch::Origin;

/// A silent node's hand-overs are taken back when the youngest is as old as this, in agreed time.
pub(crate) const PUT_BACK_TIMEOUT: Duration = Duration::from_secs(3);
/// A client is given only what is younger than this. The difference is for clocks that run unlike each other.
const DELIVERY_AGE_MAX: Duration = Duration::from_secs(2);
/// While clients wait here, the last batch of this node that it has applied is no older than this and a round.
const KEEPALIVE_INTERVAL: Duration = Duration::from_millis(750);
/// How long receipts wait for a batch that is sent anyway.
const PIGGYBACK_DELAY: Duration = Duration::from_millis(5);
/// Receipts in one batch.
const ACKS_PER_BATCH_MAX: usize = 4096;
/// The first word of the request that only nodes make.
const NAME: &[u8] = b"hand-overs";

/// The hand-overs since this start of the node.
#[derive(Debug)]
pub(crate) struct DeliveryAcks {
    origin: Origin,
    inner: Mutex<Inner>,
    /// Something is to be told.
    ack_queued: Notify,
}

#[derive(Debug)]
struct Inner {
    /// Given, and not known to be received or lost.
    pending: BTreeMap<Ticket, Delivered>,
    /// What the log is to be told: whose client has got it, and whose has not.
    unsent: Vec<(Ticket, bool)>,
    /// Until when `due` may wait.
    send_deadline: Option<Instant>,
    /// When the last batch of this node that it has applied was sealed.
    last_sealed: Option<Instant>,
}

#[derive(Debug)]
struct Delivered {
    /// It was made after this moment.
    created_after: Option<Instant>,
    deadline: Option<Millis>,
}

impl DeliveryAcks {
    pub(crate) fn new(origin: Origin) -> DeliveryAcks {
        let inner =
            Inner { pending: BTreeMap::new(), unsent: Vec::new(), send_deadline: None, last_sealed: None };
        DeliveryAcks { origin, inner: Mutex::new(inner), ack_queued: Notify::new() }
    }

    /// Whether it is for a client that came since this start of the node.
    pub(crate) fn is_own(&self, hand_over: &PendingDelivery) -> bool {
        (hand_over.node, hand_over.incarnation) == (self.origin.node.0, self.origin.incarnation)
    }

    /// A batch of this node is applied that was sealed then.
    pub(crate) fn on_batch_applied(&self, sealed: Instant) {
        self.inner.lock().last_sealed = Some(sealed);
    }

    /// When the log is to be told that this node is there, so that its clients can be given something.
    pub(crate) fn next_keepalive(&self) -> Instant {
        self.inner.lock().last_sealed.map_or_else(Instant::now, |contact| contact + KEEPALIVE_INTERVAL)
    }

    /// A client of this node is being given something.
    pub(crate) fn add_pending(&self, hand_over: &PendingDelivery) {
        let mut inner = self.inner.lock();
        let given = Delivered { created_after: inner.last_sealed, deadline: hand_over.deadline };
        inner.pending.insert(hand_over.ticket, given);
    }

    /// Whether the client can be told: nobody has taken it back by now, and nobody will in this moment.
    pub(crate) fn is_fresh(&self, ticket: Ticket) -> bool {
        let inner = self.inner.lock();
        let is_young =
            |given: &Delivered| given.created_after.is_some_and(|after| after.elapsed() < DELIVERY_AGE_MAX);
        inner.pending.get(&ticket).is_none_or(is_young)
    }

    /// It has been renewed, as was asked for at that moment.
    pub(crate) fn renewed(&self, ticket: Ticket, requested: Instant) {
        if let Some(given) = self.inner.lock().pending.get_mut(&ticket) {
            given.created_after = Some(requested);
        }
    }

    /// The client cannot be told, and waits anew until this deadline.
    pub(crate) fn give_up(&self, ticket: Ticket) -> Option<Millis> {
        let deadline = self.inner.lock().pending.get(&ticket).and_then(|given| given.deadline);
        self.ack(ticket, false);
        deadline
    }

    /// The client has got it, or nobody will.
    pub(crate) fn ack(&self, ticket: Ticket, is_received: bool) {
        let mut inner = self.inner.lock();
        let is_received = (is_received && !Mutation::ServedTwice.is_on()) || Mutation::HandOverKept.is_on();
        if inner.pending.remove(&ticket).is_some() {
            inner.queue(ticket, is_received);
            self.ack_queued.notify_one();
        }
    }

    /// A snapshot has brought hand-overs that nobody here has seen: their replies were in entries that were skipped.
    pub(crate) fn on_snapshot_installed<'a>(&self, hand_overs: impl Iterator<Item = &'a PendingDelivery>) {
        let mut inner = self.inner.lock();
        for hand_over in hand_overs.filter(|hand_over| self.is_own(hand_over)) {
            let ticket = hand_over.ticket;
            if !inner.pending.contains_key(&ticket) && inner.unsent.iter().all(|(due, _)| *due != ticket) {
                inner.queue(ticket, false);
            }
        }
        self.ack_queued.notify_one();
    }

    /// Whether nothing is on its way.
    pub(crate) fn is_empty(&self) -> bool {
        let inner = self.inner.lock();
        inner.pending.is_empty() && inner.unsent.is_empty()
    }

    /// Resolves when something has waited long enough for a batch that would take it along.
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

    /// What the next batch takes along.
    pub(crate) fn take(&self) -> Option<Request> {
        let mut inner = self.inner.lock();
        if inner.unsent.is_empty() {
            return None;
        }
        let len = inner.unsent.len().min(ACKS_PER_BATCH_MAX);
        let told: Vec<_> = inner.unsent.drain(..len).collect();
        if inner.unsent.is_empty() {
            inner.send_deadline = None;
        }
        Some(request(&told))
    }
}

impl Inner {
    fn queue(&mut self, ticket: Ticket, is_received: bool) {
        self.unsent.push((ticket, is_received));
        // What is to go back is waited for.
        let until = Instant::now() + if is_received { PIGGYBACK_DELAY } else { Duration::ZERO };
        self.send_deadline = Some(self.send_deadline.map_or(until, |before| before.min(until)));
    }
}

/// A request that says of tickets whether their clients have got what they were given. One that says nothing is for a
/// batch that is there for what it takes along.
pub(crate) fn request(acks: &[(Ticket, bool)]) -> Request {
    let tickets = |wanted: bool| -> Vec<u8> {
        let tickets = acks.iter().filter(|(_, is_received)| *is_received == wanted);
        tickets.flat_map(|(ticket, _)| ticket.0.to_le_bytes()).collect()
    };
    Request::from_args([NAME, &tickets(true), &tickets(false), b""])
}

/// A request that makes a hand-over young again, if it is still open.
pub(crate) fn renewal(ticket: Ticket) -> Request {
    Request::from_args([NAME, b"", b"", &ticket.0.to_le_bytes()])
}

/// Carries out such a request of a node; false if it is another one.
pub(crate) fn apply<D: UnblockSink>(service: &mut Unblocker<'_, D>, origin: Origin, args: &[&[u8]]) -> bool {
    let [NAME, received, lost, renewed] = args else { return false };
    let tickets = |list: &[u8]| -> Vec<Ticket> {
        let (words, _) = list.as_chunks::<8>();
        words.iter().map(|word| Ticket(u64::from_le_bytes(*word))).collect()
    };
    service.ack_deliveries(tickets(received).into_iter());
    service.renew_deliveries(tickets(renewed).into_iter());
    let mut lost = tickets(lost);
    if !lost.is_empty() {
        lost.sort_unstable();
        let is_lost =
            |one: &PendingDelivery| one.node == origin.node.0 && lost.binary_search(&one.ticket).is_ok();
        service.put_back(is_lost);
        service.serve_ready_keys();
    }
    true
}

#[cfg(test)]
mod tests {
    use quorate_commands::{
        Args, BlockContext, EventClasses, Events, State, WriteContext, resolve, write_or_block,
    };
    use quorate_keyspace::{DbIndex, Millis, Rng, Seed, Version};
    use quorate_raft::NodeId;
    use quorate_resp::{Protocol, Reply};

    use super::*;

    const ORIGIN: Origin = Origin { node: NodeId(3), incarnation: 2 };

    /// A state in which these tickets were given an element each.
    fn given(tickets: std::ops::Range<u64>) -> State {
        let mut state = State::new(Seed([3; 16]));
        for (version, line) in tickets.flat_map(|ticket| [(ticket, "RPUSH k x"), (ticket, "BLPOP k 1")]) {
            let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
            let context = WriteContext {
                db: DbIndex::ZERO,
                now: Millis(5),
                version: Version(version),
                rng: &mut Rng::from_u64(1),
                bytes_max: usize::MAX,
                events: &mut Events::new(EventClasses::default()),
                node: None,
                user: None,
            };
            let wait = BlockContext { node: 3, incarnation: 2, deadline: None };
            let command = resolve(Args::new(&args)).expect("a command that there is");
            let reply = &mut Reply::new(Protocol::Resp2);
            write_or_block(&mut state, context, Some(wait), command, Args::new(&args), reply);
        }
        state
    }

    #[tokio::test(start_paused = true)]
    async fn each_delivery_is_acked_once() {
        let (receipts, state) = (DeliveryAcks::new(ORIGIN), given(1..5));
        receipts.on_batch_applied(Instant::now());
        state.hand_overs.iter().for_each(|one| receipts.add_pending(one));
        assert_eq!(receipts.take(), None, "nothing is known yet");
        receipts.ack(Ticket(1), true);
        receipts.ack(Ticket(1), false);
        receipts.ack(Ticket(9), false);
        let began = Instant::now();
        receipts.send_due().await;
        assert!(began.elapsed() >= PIGGYBACK_DELAY, "another batch might have taken it along");
        receipts.ack(Ticket(2), false);
        let began = Instant::now();
        receipts.send_due().await;
        assert_eq!(began.elapsed(), Duration::ZERO, "somebody waits for it");
        assert_eq!(receipts.take(), Some(request(&[(Ticket(1), true), (Ticket(2), false)])));
        assert_eq!(receipts.take(), None);
        assert!(!receipts.is_empty(), "two are on their way");
        // Of these, a snapshot says nothing new; the others were given in entries that were skipped.
        receipts.ack(Ticket(3), true);
        receipts.on_snapshot_installed(given(3..7).hand_overs.iter());
        let told = [(Ticket(3), true), (Ticket(5), false), (Ticket(6), false)];
        assert_eq!(receipts.take(), Some(request(&told)));
        receipts.ack(Ticket(4), true);
        assert!(receipts.take().is_some() && receipts.is_empty());
    }

    /// Others may have been given it: they take back what is old where they do not hear of this node.
    #[tokio::test(start_paused = true)]
    async fn only_provably_fresh_deliveries_are_written() {
        let (receipts, state) = (DeliveryAcks::new(ORIGIN), given(1..4));
        let give = |ticket| receipts.add_pending(state.hand_overs.get(Ticket(ticket)).expect("it is open"));
        give(1);
        assert!(!receipts.is_fresh(Ticket(1)), "no batch of this node was applied");
        receipts.on_batch_applied(Instant::now());
        give(2);
        tokio::time::advance(DELIVERY_AGE_MAX / 2).await;
        assert!(receipts.is_fresh(Ticket(2)));
        tokio::time::advance(DELIVERY_AGE_MAX).await;
        receipts.on_batch_applied(Instant::now());
        assert!(!receipts.is_fresh(Ticket(2)), "it was made before that");
        receipts.renewed(Ticket(2), Instant::now());
        assert!(receipts.is_fresh(Ticket(2)));
        assert_eq!(receipts.give_up(Ticket(1)), Some(Millis(1005)));
        assert_eq!(receipts.take(), Some(request(&[(Ticket(1), false)])));
        assert!(DELIVERY_AGE_MAX + Duration::from_millis(500) < PUT_BACK_TIMEOUT);
    }
}
