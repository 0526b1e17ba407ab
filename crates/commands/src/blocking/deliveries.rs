//! What clients that may wait were given, until their node has said what became of it.
//!
//! ```text
//!  BLPOP takes an element ─► open ─┬─ the client has it ────────────────────────► forgotten
//!                                  └─ nobody is there, or the node has died ────► back to its place, or to the next who waits
//! ```
//!
//! For: keeping the open hand-overs in order, and their bytes in a snapshot. Leaves to others: what was taken and how it
//! goes back (`taken`), when a hand-over ends ([`super::Service`]), who has got what (the node).
//!
//! ```text
//! hand_over := bytes:u32 (of what follows) ticket:u64 node:u64 incarnation:u64 since:i64 (ms) deadline:i64 (ms; i64::MIN: none)
//!              db:u8 zero:u8[3] taken*
//! ```
//!
//! Invariants: they stand in the order in which they were made; one ticket has one at most. What they hold is bounded by
//! [`PENDING_BYTES_MAX`] and part of the accounted memory. A capture takes constant time.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_keyspace::{CowTree, DbIndex, Millis, TreeItem};

use super::Ticket;
use super::popped::{self, Popped};

/// What open hand-overs may hold together. Beyond it a client is given what it takes for good.
pub(crate) const PENDING_BYTES_MAX: usize = 64 << 20;
/// A hand-over without what was taken.
const DELIVERY_OVERHEAD_BYTES: usize = 160;

/// What one request has taken.
#[derive(Debug, Clone, PartialEq)]
pub struct PendingDelivery {
    /// The request's own ticket, whether or not it had to wait.
    pub ticket: Ticket,
    /// The node that has the connection.
    pub node: u64,
    /// Which of that node's starts it was.
    pub incarnation: u64,
    /// Agreed time at which it was made, or last renewed.
    pub since: Millis,
    /// Until when the request may wait, if it has to be entered again; nothing: forever.
    pub deadline: Option<Millis>,
    pub(crate) db: DbIndex,
    pub(crate) popped: Vec<Popped>,
}

/// A hand-over in its place.
#[derive(Debug, Clone)]
pub(crate) struct DeliveryItem {
    number: u64,
    delivery: Arc<PendingDelivery>,
}

impl TreeItem for DeliveryItem {}

/// All open hand-overs.
#[derive(Debug, Default)]
pub struct PendingDeliveries {
    items: CowTree<DeliveryItem>,
    /// Derived from `open`: the number of each ticket's.
    by_ticket: BTreeMap<Ticket, u64>,
    /// Derived from `open`.
    bytes: usize,
}

impl PendingDeliveries {
    /// How many are open.
    pub fn len(&self) -> usize {
        self.items.len()
    }

    /// Whether none is open.
    pub fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    /// What they take in memory.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// What was taken under this ticket, while that is open.
    pub fn get(&self, ticket: Ticket) -> Option<&PendingDelivery> {
        let index = self.position(*self.by_ticket.get(&ticket)?);
        self.items.get(index).map(|open| &*open.delivery)
    }

    /// All in their order.
    pub fn iter(&self) -> impl Iterator<Item = &PendingDelivery> {
        self.items.iter().map(|open| &*open.delivery)
    }

    /// Notes what was taken; what a request takes in several pieces is one hand-over.
    pub(super) fn add(&mut self, mut delivery: PendingDelivery) {
        let more: usize = delivery.popped.iter().map(Popped::bytes).sum();
        if self.bytes + DELIVERY_OVERHEAD_BYTES + more > PENDING_BYTES_MAX {
            return;
        }
        if let Some(before) = self.remove(delivery.ticket) {
            let mut popped = before.popped.clone();
            popped.append(&mut delivery.popped);
            delivery.popped = popped;
        }
        let number = self.items.last().map_or(0, |last| last.number + 1);
        self.bytes += bytes(&delivery);
        self.by_ticket.insert(delivery.ticket, number);
        self.items.push_back(DeliveryItem { number, delivery: Arc::new(delivery) });
    }

    /// It is as young as if it were made now.
    pub(super) fn renew(&mut self, ticket: Ticket, now: Millis) {
        if let Some(number) = self.by_ticket.get(&ticket) {
            let index = self.position(*number);
            self.items.update(index, |open| Arc::make_mut(&mut open.delivery).since = now);
        }
    }

    pub(super) fn remove(&mut self, ticket: Ticket) -> Option<Arc<PendingDelivery>> {
        let number = self.by_ticket.remove(&ticket)?;
        let index = self.position(number);
        let delivery = self.items.remove(index)?.delivery;
        self.bytes -= bytes(&delivery);
        Some(delivery)
    }

    /// Takes out those that `is_over` says, the last first: what was taken last goes back first.
    pub(super) fn remove_where(
        &mut self,
        matches: impl Fn(&PendingDelivery) -> bool,
    ) -> Vec<Arc<PendingDelivery>> {
        let over: Vec<Ticket> = self.iter().filter(|one| matches(one)).map(|one| one.ticket).collect();
        over.into_iter().rev().filter_map(|ticket| self.remove(ticket)).collect()
    }

    /// What databases held is gone: all of them, or this one.
    pub(crate) fn flushed(&mut self, db: Option<DbIndex>) {
        self.remove_where(|one| db.is_none_or(|db| db == one.db));
    }

    /// Two databases have changed places.
    pub(crate) fn swapped(&mut self, first: DbIndex, second: DbIndex) {
        for index in 0..self.items.len() {
            let to = match self.items.get(index).map(|open| open.delivery.db) {
                Some(db) if db == first => second,
                Some(db) if db == second => first,
                _ => continue,
            };
            self.items.update(index, |open| Arc::make_mut(&mut open.delivery).db = to);
        }
    }

    /// One of each kind, with one that is too large for a block.
    #[cfg(test)]
    pub(crate) fn add_samples(&mut self) {
        use quorate_keyspace::{End, StreamId};

        let (key, expires): (Box<[u8]>, _) = ((*b"key").into(), Some(Millis(1_700_000_060_000)));
        let long: Box<[u8]> = vec![b'x'; 100_000].into();
        let id = |ms| StreamId { ms, seq: 1 };
        let samples = [
            vec![Popped::Elements {
                key: key.clone(),
                end: End::Tail,
                expires,
                elements: vec![key.clone(), long],
            }],
            vec![Popped::Moved {
                source: key.clone(),
                from: End::Head,
                destination: key.clone(),
                to: End::Tail,
                expires: None,
                element: key.clone(),
            }],
            vec![Popped::Members {
                key: key.clone(),
                expires,
                members: vec![(key.clone(), -1.5), (key.clone(), 2.0)],
            }],
            [None, Some(7)]
                .map(|read| {
                    let (group, consumer) = (key.clone(), key.clone());
                    let (before, after, count, no_ack) = ((id(1), read), id(9), 3, read.is_none());
                    Popped::Entries(popped::DeliveredEntries {
                        key: key.clone(),
                        group,
                        consumer,
                        before,
                        after,
                        count,
                        no_ack,
                    })
                })
                .into(),
        ];
        for (ticket, taken) in samples.into_iter().enumerate() {
            let ticket = Ticket(100 - ticket as u64);
            let deadline = ticket.0.is_multiple_of(2).then_some(Millis(5));
            let (node, incarnation, since, db) = (3, 2, Millis(4), DbIndex::ZERO);
            self.add(PendingDelivery { ticket, node, incarnation, since, deadline, db, popped: taken });
        }
    }

    fn position(&self, number: u64) -> usize {
        self.items.partition_point(|open| open.number < number)
    }

    /// All of them as they are now, in constant time.
    pub(crate) fn capture(&self) -> CowTree<DeliveryItem> {
        self.items.clone()
    }

    /// Goes back to a [capture](HandOvers::capture).
    pub(crate) fn restore(&mut self, open: CowTree<DeliveryItem>) {
        self.by_ticket = open.iter().map(|open| (open.delivery.ticket, open.number)).collect();
        self.bytes = open.iter().map(|open| bytes(&open.delivery)).sum();
        self.items = open;
    }
}

fn bytes(delivery: &PendingDelivery) -> usize {
    DELIVERY_OVERHEAD_BYTES + delivery.popped.iter().map(Popped::bytes).sum::<usize>()
}

/// The bytes of captured hand-overs.
pub(crate) fn encode(open: &CowTree<DeliveryItem>) -> Vec<u8> {
    let mut out = Vec::new();
    for DeliveryItem { delivery: hand_over, .. } in open.iter() {
        let start = out.len();
        out.extend_from_slice(&[0; 4]);
        let deadline = hand_over.deadline.map_or(i64::MIN, |deadline| deadline.0);
        let PendingDelivery { ticket, node, incarnation, since, .. } = **hand_over;
        for word in [ticket.0, node, incarnation, since.0 as u64, deadline as u64] {
            out.extend_from_slice(&word.to_le_bytes());
        }
        out.extend_from_slice(&[hand_over.db.as_u8(), 0, 0, 0]);
        hand_over.popped.iter().for_each(|taken| popped::encode(taken, &mut out));
        let bytes =
            u32::try_from(out.len() - start - 4).expect("pending deliveries are bounded by OPEN_BYTES_MAX");
        out[start..start + 4].copy_from_slice(&bytes.to_le_bytes());
    }
    out
}

/// Reads what [`encode`] wrote; nothing if it is damaged.
pub(crate) fn decode(mut bytes: &[u8]) -> Option<PendingDeliveries> {
    let mut deliveries = PendingDeliveries::default();
    while !bytes.is_empty() {
        let mut record = popped::take_bytes(&mut bytes)?;
        let mut word = || popped::take_u64(&mut record);
        let (ticket, node, incarnation) = (Ticket(word()?), word()?, word()?);
        let (since, deadline) = (Millis(word()? as i64), word()? as i64);
        let (&[db, 0, 0, 0], rest) = record.split_first_chunk::<4>()? else { return None };
        record = rest;
        let db = DbIndex::new(i64::from(db))?;
        let mut taken = Vec::new();
        while !record.is_empty() {
            taken.push(popped::decode(&mut record)?);
        }
        let deadline = (deadline != i64::MIN).then_some(Millis(deadline));
        if deliveries.by_ticket.contains_key(&ticket) {
            return None;
        }
        deliveries.add(PendingDelivery { ticket, node, incarnation, since, deadline, db, popped: taken });
    }
    Some(deliveries)
}
