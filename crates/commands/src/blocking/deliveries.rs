//! Pending deliveries: data popped by blocking commands, kept until the client's node reports the outcome.
//!
//! ```text
//!  BLPOP pops an element ─► pending ─┬─ delivery acknowledged ────► forgotten
//!                                    └─ client or node is gone ───► put back, for the next blocked client
//! ```
//!
//! [`super::Unblocker`] ends deliveries, and `popped` describes their contents. The snapshot format:
//!
//! ```text
//! delivery := bytes:u32 (of what follows) ticket:u64 node:u64 incarnation:u64 since:i64 (ms)
//!             deadline:i64 (ms; i64::MIN: none) db:u8 zero:u8[3] popped*
//! ```
//!
//! Deliveries are kept in creation order, at most one per ticket. Their size counts as used memory and is bounded by
//! [`PENDING_BYTES_MAX`]. A capture takes constant time.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_keyspace::{CowTree, DbIndex, Millis, TreeItem};

use super::Ticket;
use super::codec::{put_bytes, put_time, take_array, take_bytes, take_time, take_u64};
use super::popped::{self, Popped};

/// The limit on all pending deliveries together. Beyond it, a pop is final at once.
pub(crate) const PENDING_BYTES_MAX: usize = 64 << 20;
/// The accounted size of a delivery without its data.
const DELIVERY_OVERHEAD_BYTES: usize = 160;

/// The data that one request popped.
#[derive(Debug, Clone, PartialEq)]
pub struct PendingDelivery {
    /// The request's ticket, whether or not it blocked.
    pub ticket: Ticket,
    /// The node that has the connection.
    pub node: u64,
    /// That node's incarnation.
    pub incarnation: u64,
    /// The cluster time of creation or of the last renewal.
    pub since: Millis,
    /// The request's deadline, in case it must be resubmitted. `None` means no timeout.
    pub deadline: Option<Millis>,
    pub(crate) db: DbIndex,
    pub(crate) popped: Vec<Popped>,
}

/// A delivery with its sequence number.
#[derive(Debug, Clone)]
pub(crate) struct DeliveryItem {
    number: u64,
    delivery: Arc<PendingDelivery>,
}

impl TreeItem for DeliveryItem {}

/// All pending deliveries.
#[derive(Debug, Clone, Default)]
pub struct PendingDeliveries {
    items: CowTree<DeliveryItem>,
    /// The sequence number of each ticket. Derived from `items`.
    by_ticket: BTreeMap<Ticket, u64>,
    /// Derived from `items`.
    bytes: usize,
}

impl PendingDeliveries {
    /// Returns the number of pending deliveries.
    pub fn len(&self) -> usize {
        self.items.len()
    }

    /// Whether no delivery is pending.
    pub fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    /// Returns their accounted memory.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the pending delivery of a ticket.
    pub fn get(&self, ticket: Ticket) -> Option<&PendingDelivery> {
        let index = self.position(*self.by_ticket.get(&ticket)?);
        self.items.get(index).map(|item| &*item.delivery)
    }

    /// Iterates in creation order.
    pub fn iter(&self) -> impl Iterator<Item = &PendingDelivery> {
        self.items.iter().map(|item| &*item.delivery)
    }

    /// Records a delivery. Several pops by one request are merged.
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

    /// Resets the delivery's age.
    pub(super) fn renew(&mut self, ticket: Ticket, now: Millis) {
        if let Some(number) = self.by_ticket.get(&ticket) {
            let index = self.position(*number);
            self.items.update(index, |item| Arc::make_mut(&mut item.delivery).since = now);
        }
    }

    pub(super) fn remove(&mut self, ticket: Ticket) -> Option<Arc<PendingDelivery>> {
        let number = self.by_ticket.remove(&ticket)?;
        let index = self.position(number);
        let delivery = self.items.remove(index)?.delivery;
        self.bytes -= bytes(&delivery);
        Some(delivery)
    }

    /// Removes the matching deliveries and returns them newest first, the order in which they must be put back.
    pub(super) fn remove_where(
        &mut self,
        matches: impl Fn(&PendingDelivery) -> bool,
    ) -> Vec<Arc<PendingDelivery>> {
        let over: Vec<Ticket> = self.iter().filter(|one| matches(one)).map(|one| one.ticket).collect();
        over.into_iter().rev().filter_map(|ticket| self.remove(ticket)).collect()
    }

    /// Drops the deliveries of a flushed database, or all for `None`.
    pub(crate) fn flushed(&mut self, db: Option<DbIndex>) {
        self.remove_where(|one| db.is_none_or(|db| db == one.db));
    }

    /// Follows a `SWAPDB`.
    pub(crate) fn swapped(&mut self, first: DbIndex, second: DbIndex) {
        for index in 0..self.items.len() {
            let to = match self.items.get(index).map(|item| item.delivery.db) {
                Some(db) if db == first => second,
                Some(db) if db == second => first,
                _ => continue,
            };
            self.items.update(index, |item| Arc::make_mut(&mut item.delivery).db = to);
        }
    }

    /// Adds one delivery of each kind, including one larger than a snapshot block.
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
        for (ticket, popped) in samples.into_iter().enumerate() {
            let ticket = Ticket(100 - ticket as u64);
            let deadline = ticket.0.is_multiple_of(2).then_some(Millis(5));
            let (node, incarnation, since, db) = (3, 2, Millis(4), DbIndex::ZERO);
            self.add(PendingDelivery { ticket, node, incarnation, since, deadline, db, popped });
        }
    }

    fn position(&self, number: u64) -> usize {
        self.items.partition_point(|item| item.number < number)
    }

    /// Captures the deliveries in constant time.
    pub(crate) fn capture(&self) -> CowTree<DeliveryItem> {
        self.items.clone()
    }

    /// Rolls back to a [capture](PendingDeliveries::capture).
    pub(crate) fn restore(&mut self, items: CowTree<DeliveryItem>) {
        self.by_ticket = items.iter().map(|item| (item.delivery.ticket, item.number)).collect();
        self.bytes = items.iter().map(|item| bytes(&item.delivery)).sum();
        self.items = items;
    }
}

fn bytes(delivery: &PendingDelivery) -> usize {
    DELIVERY_OVERHEAD_BYTES + delivery.popped.iter().map(Popped::bytes).sum::<usize>()
}

/// Encodes captured deliveries.
pub(crate) fn encode(items: &CowTree<DeliveryItem>) -> Vec<u8> {
    let mut out = Vec::new();
    for DeliveryItem { delivery, .. } in items.iter() {
        let PendingDelivery { ticket, node, incarnation, since, deadline, db, .. } = **delivery;
        let mut record = [ticket.0, node, incarnation, since.0 as u64].map(u64::to_le_bytes).concat();
        put_time(deadline, &mut record);
        record.extend([db.as_u8(), 0, 0, 0]);
        delivery.popped.iter().for_each(|popped| popped::encode(popped, &mut record));
        put_bytes(&record, &mut out);
    }
    out
}

/// Decodes the output of [`encode`]. Returns `None` if it is corrupt.
pub(crate) fn decode(mut bytes: &[u8]) -> Option<PendingDeliveries> {
    let mut deliveries = PendingDeliveries::default();
    while !bytes.is_empty() {
        let record = &mut take_bytes(&mut bytes)?;
        let (ticket, node, incarnation) = (Ticket(take_u64(record)?), take_u64(record)?, take_u64(record)?);
        let (since, deadline) = (Millis(take_u64(record)? as i64), take_time(record)?);
        let [db, 0, 0, 0] = take_array(record)? else { return None };
        let db = DbIndex::new(i64::from(db))?;
        let mut popped = Vec::new();
        while !record.is_empty() {
            popped.push(popped::decode(record)?);
        }
        if deliveries.by_ticket.contains_key(&ticket) {
            return None;
        }
        deliveries.add(PendingDelivery { ticket, node, incarnation, since, deadline, db, popped });
    }
    Some(deliveries)
}
