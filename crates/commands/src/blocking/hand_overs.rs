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
//! [`OPEN_BYTES_MAX`] and part of the accounted memory. A capture takes constant time.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_keyspace::{CowTree, DbIndex, Millis, TreeItem};

use super::Ticket;
use super::taken::{self, Taken};

/// What open hand-overs may hold together. Beyond it a client is given what it takes for good.
pub(crate) const OPEN_BYTES_MAX: usize = 64 << 20;
/// A hand-over without what was taken.
const HAND_OVER_BYTES: usize = 160;

/// What one request has taken.
#[derive(Debug, Clone, PartialEq)]
pub struct HandOver {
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
    pub(crate) taken: Vec<Taken>,
}

/// A hand-over in its place.
#[derive(Debug, Clone)]
pub(crate) struct Open {
    number: u64,
    hand_over: Arc<HandOver>,
}

impl TreeItem for Open {}

/// All open hand-overs.
#[derive(Debug, Default)]
pub struct HandOvers {
    open: CowTree<Open>,
    /// Derived from `open`: the number of each ticket's.
    by_ticket: BTreeMap<Ticket, u64>,
    /// Derived from `open`.
    bytes: usize,
}

impl HandOvers {
    /// How many are open.
    pub fn len(&self) -> usize {
        self.open.len()
    }

    /// Whether none is open.
    pub fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    /// What they take in memory.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// What was taken under this ticket, while that is open.
    pub fn get(&self, ticket: Ticket) -> Option<&HandOver> {
        let place = self.place(*self.by_ticket.get(&ticket)?);
        self.open.get(place).map(|open| &*open.hand_over)
    }

    /// All in their order.
    pub fn iter(&self) -> impl Iterator<Item = &HandOver> {
        self.open.iter().map(|open| &*open.hand_over)
    }

    /// Notes what was taken; what a request takes in several pieces is one hand-over.
    pub(super) fn add(&mut self, mut hand_over: HandOver) {
        let more: usize = hand_over.taken.iter().map(Taken::bytes).sum();
        if self.bytes + HAND_OVER_BYTES + more > OPEN_BYTES_MAX {
            return;
        }
        if let Some(before) = self.remove(hand_over.ticket) {
            let mut taken = before.taken.clone();
            taken.append(&mut hand_over.taken);
            hand_over.taken = taken;
        }
        let number = self.open.last().map_or(0, |last| last.number + 1);
        self.bytes += bytes(&hand_over);
        self.by_ticket.insert(hand_over.ticket, number);
        self.open.push_back(Open { number, hand_over: Arc::new(hand_over) });
    }

    /// It is as young as if it were made now.
    pub(super) fn renew(&mut self, ticket: Ticket, now: Millis) {
        if let Some(number) = self.by_ticket.get(&ticket) {
            let place = self.place(*number);
            self.open.update(place, |open| Arc::make_mut(&mut open.hand_over).since = now);
        }
    }

    pub(super) fn remove(&mut self, ticket: Ticket) -> Option<Arc<HandOver>> {
        let number = self.by_ticket.remove(&ticket)?;
        let place = self.place(number);
        let hand_over = self.open.remove(place)?.hand_over;
        self.bytes -= bytes(&hand_over);
        Some(hand_over)
    }

    /// Takes out those that `is_over` says, the last first: what was taken last goes back first.
    pub(super) fn take(&mut self, is_over: impl Fn(&HandOver) -> bool) -> Vec<Arc<HandOver>> {
        let over: Vec<Ticket> = self.iter().filter(|one| is_over(one)).map(|one| one.ticket).collect();
        over.into_iter().rev().filter_map(|ticket| self.remove(ticket)).collect()
    }

    /// What databases held is gone: all of them, or this one.
    pub(crate) fn flushed(&mut self, db: Option<DbIndex>) {
        self.take(|one| db.is_none_or(|db| db == one.db));
    }

    /// Two databases have changed places.
    pub(crate) fn swapped(&mut self, first: DbIndex, second: DbIndex) {
        for place in 0..self.open.len() {
            let to = match self.open.get(place).map(|open| open.hand_over.db) {
                Some(db) if db == first => second,
                Some(db) if db == second => first,
                _ => continue,
            };
            self.open.update(place, |open| Arc::make_mut(&mut open.hand_over).db = to);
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
            vec![Taken::Elements {
                key: key.clone(),
                end: End::Tail,
                expires,
                elements: vec![key.clone(), long],
            }],
            vec![Taken::Moved {
                source: key.clone(),
                from: End::Head,
                destination: key.clone(),
                to: End::Tail,
                expires: None,
                element: key.clone(),
            }],
            vec![Taken::Members {
                key: key.clone(),
                expires,
                members: vec![(key.clone(), -1.5), (key.clone(), 2.0)],
            }],
            [None, Some(7)]
                .map(|read| {
                    let (group, consumer) = (key.clone(), key.clone());
                    let (before, after, count, no_ack) = ((id(1), read), id(9), 3, read.is_none());
                    Taken::Entries(taken::Entries {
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
            self.add(HandOver { ticket, node, incarnation, since, deadline, db, taken });
        }
    }

    fn place(&self, number: u64) -> usize {
        self.open.partition_point(|open| open.number < number)
    }

    /// All of them as they are now, in constant time.
    pub(crate) fn capture(&self) -> CowTree<Open> {
        self.open.clone()
    }

    /// Goes back to a [capture](HandOvers::capture).
    pub(crate) fn restore(&mut self, open: CowTree<Open>) {
        self.by_ticket = open.iter().map(|open| (open.hand_over.ticket, open.number)).collect();
        self.bytes = open.iter().map(|open| bytes(&open.hand_over)).sum();
        self.open = open;
    }
}

fn bytes(hand_over: &HandOver) -> usize {
    HAND_OVER_BYTES + hand_over.taken.iter().map(Taken::bytes).sum::<usize>()
}

/// The bytes of captured hand-overs.
pub(crate) fn encode(open: &CowTree<Open>) -> Vec<u8> {
    let mut out = Vec::new();
    for Open { hand_over, .. } in open.iter() {
        let start = out.len();
        out.extend_from_slice(&[0; 4]);
        let deadline = hand_over.deadline.map_or(i64::MIN, |deadline| deadline.0);
        let HandOver { ticket, node, incarnation, since, .. } = **hand_over;
        for word in [ticket.0, node, incarnation, since.0 as u64, deadline as u64] {
            out.extend_from_slice(&word.to_le_bytes());
        }
        out.extend_from_slice(&[hand_over.db.as_u8(), 0, 0, 0]);
        hand_over.taken.iter().for_each(|taken| taken::encode(taken, &mut out));
        let bytes =
            u32::try_from(out.len() - start - 4).expect("pending deliveries are bounded by OPEN_BYTES_MAX");
        out[start..start + 4].copy_from_slice(&bytes.to_le_bytes());
    }
    out
}

/// Reads what [`encode`] wrote; nothing if it is damaged.
pub(crate) fn decode(mut bytes: &[u8]) -> Option<HandOvers> {
    let mut hand_overs = HandOvers::default();
    while !bytes.is_empty() {
        let mut record = taken::take_bytes(&mut bytes)?;
        let mut word = || taken::take_word(&mut record);
        let (ticket, node, incarnation) = (Ticket(word()?), word()?, word()?);
        let (since, deadline) = (Millis(word()? as i64), word()? as i64);
        let (&[db, 0, 0, 0], rest) = record.split_first_chunk::<4>()? else { return None };
        record = rest;
        let db = DbIndex::new(i64::from(db))?;
        let mut taken = Vec::new();
        while !record.is_empty() {
            taken.push(taken::decode(&mut record)?);
        }
        let deadline = (deadline != i64::MIN).then_some(Millis(deadline));
        if hand_overs.by_ticket.contains_key(&ticket) {
            return None;
        }
        hand_overs.add(HandOver { ticket, node, incarnation, since, deadline, db, taken });
    }
    Some(hand_overs)
}
