//! The data that a blocking command popped, with enough context to put it back.
//!
//! Each data type implements its own undo. The snapshot format:
//!
//! ```text
//! popped   := kind:u8 fields                      text := bytes:u32 byte*; expires:i64 (ms; i64::MIN: never)
//! elements (1) := end:u8 (0 head, 1 tail) expires key:text count:u32 text*     in pop order
//! moved (2)    := from:u8 to:u8 expires source:text destination:text element:text
//! members (3)  := expires key:text count:u32 ( score:f64 text )*
//! entries (4)  := no_ack:u8 is_counted:u8 read:u64 before:id after:id count:u64 key:text group:text consumer:text
//!                                                                              id := ms:u64 seq:u64
//! ```

use quorate_keyspace::{DbIndex, End, Millis, StreamId};

use super::BlockState;
use super::codec::{put_bytes, put_len, put_time, take_bytes, take_len, take_time, take_u64};
use super::deliveries::{PENDING_BYTES_MAX, PendingDelivery};
use crate::{State, Ticket, Write};

/// The accounted size of a key or an element without its bytes.
const PIECE_BYTES: usize = 32;
/// More elements than this never fit in a pending delivery.
pub(crate) const PENDING_ELEMENTS_MAX: usize = PENDING_BYTES_MAX / PIECE_BYTES;

/// The data that a request popped from one key.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Popped {
    /// List elements, in pop order.
    Elements { key: Box<[u8]>, end: End, expires: Option<Millis>, elements: Vec<Box<[u8]>> },
    /// An element moved between lists.
    Moved {
        source: Box<[u8]>,
        from: End,
        destination: Box<[u8]>,
        to: End,
        expires: Option<Millis>,
        element: Box<[u8]>,
    },
    /// Members of a sorted set.
    Members { key: Box<[u8]>, expires: Option<Millis>, members: Vec<(Box<[u8]>, f64)> },
    /// New stream entries delivered to a consumer.
    Entries(DeliveredEntries),
}

/// Stream entries that a consumer group delivered.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct DeliveredEntries {
    pub(crate) key: Box<[u8]>,
    pub(crate) group: Box<[u8]>,
    pub(crate) consumer: Box<[u8]>,
    /// The group's last delivered id and its `entries-read` before the delivery.
    pub(crate) before: (StreamId, Option<u64>),
    /// The id of the last delivered entry.
    pub(crate) after: StreamId,
    pub(crate) count: u64,
    /// The entries were not added to the pending entries list (`NOACK`).
    pub(crate) no_ack: bool,
}

impl Popped {
    /// Returns the accounted memory.
    pub(super) fn bytes(&self) -> usize {
        let piece = |piece: &[u8]| PIECE_BYTES + piece.len();
        match self {
            Popped::Elements { key, elements, .. } => {
                piece(key) + elements.iter().map(|element| piece(element)).sum::<usize>()
            }
            Popped::Moved { source, destination, element, .. } => {
                piece(source) + piece(destination) + piece(element)
            }
            Popped::Members { key, members, .. } => {
                piece(key) + members.iter().map(|(member, _)| 8 + piece(member)).sum::<usize>()
            }
            Popped::Entries(DeliveredEntries { key, group, consumer, .. }) => {
                64 + piece(key) + piece(group) + piece(consumer)
            }
        }
    }
}

impl Write<'_> {
    /// Declares that the command may block, and fixes its deadline. Must be called before the command pops anything.
    pub(crate) fn declare_blocking(&mut self, timeout_millis: i64) {
        let now = self.now;
        if let BlockState::Allowed(wait) = &mut self.block_state {
            let requested = (timeout_millis > 0).then(|| Millis(now.0.saturating_add(timeout_millis)));
            wait.deadline.get_or_insert(requested);
        }
    }

    /// Whether this command's pops must be recorded as a pending delivery.
    pub(crate) fn tracks_delivery(&self) -> bool {
        let may_block = match self.block_state {
            BlockState::Retrying(_) => true,
            BlockState::Allowed(wait) => wait.deadline.is_some(),
            BlockState::Forbidden | BlockState::Blocked(_) => false,
        };
        may_block && self.state.feature_level >= State::PENDING_DELIVERIES
    }

    /// Records a pop. Requires [`Write::tracks_delivery`].
    pub(crate) fn record_delivery(&mut self, popped: Popped) {
        let (ticket, node, incarnation, deadline) = match self.block_state {
            BlockState::Allowed(wait) => {
                let deadline = wait.deadline.expect("a command declares that it may block before it pops");
                (Ticket::of(self.version), wait.node, wait.incarnation, deadline)
            }
            BlockState::Retrying(ticket) => {
                let waiter = self.state.waiters.get(ticket).expect("the blocked command is being served");
                (ticket, waiter.node, waiter.incarnation, waiter.deadline)
            }
            BlockState::Forbidden | BlockState::Blocked(_) => unreachable!("there is no pending delivery"),
        };
        let (since, db, popped) = (self.now, self.db, vec![popped]);
        self.state.deliveries.add(PendingDelivery { ticket, node, incarnation, since, deadline, db, popped });
    }

    /// Returns the expiry of an existing key.
    pub(crate) fn expiry_of(&self, key: &[u8]) -> Option<Millis> {
        self.db().expires(key, self.now).flatten()
    }

    /// Undoes a request's pops in reverse order.
    pub(crate) fn put_back(&mut self, db: DbIndex, popped: &[Popped]) {
        self.db = db;
        for popped in popped.iter().rev() {
            match popped {
                Popped::Elements { key, end, expires, elements } => {
                    self.put_back_elements(key, *end, *expires, elements);
                }
                Popped::Moved { source, from, destination, to, expires, element } => {
                    self.move_back((destination, *to), (source, *from), *expires, element);
                }
                Popped::Members { key, expires, members } => self.put_back_members(key, *expires, members),
                Popped::Entries(entries) => self.put_back_entries(entries),
            }
        }
    }

    /// Whether a key with this expiry would have expired by now.
    pub(crate) fn is_past(&self, expires: Option<Millis>) -> bool {
        expires.is_some_and(|expires| expires <= self.now)
    }
}

pub(super) fn encode(popped: &Popped, out: &mut Vec<u8>) {
    let end = |end: End| u8::from(end == End::Tail);
    match popped {
        Popped::Elements { key, end: from, expires, elements } => {
            out.extend([1, end(*from)]);
            put_time(*expires, out);
            put_bytes(key, out);
            put_len(elements.len(), out);
            elements.iter().for_each(|element| put_bytes(element, out));
        }
        Popped::Moved { source, from, destination, to, expires, element } => {
            out.extend([2, end(*from), end(*to)]);
            put_time(*expires, out);
            [source, destination, element].into_iter().for_each(|text| put_bytes(text, out));
        }
        Popped::Members { key, expires, members } => {
            out.push(3);
            put_time(*expires, out);
            put_bytes(key, out);
            put_len(members.len(), out);
            for (member, score) in members {
                out.extend(score.to_bits().to_le_bytes());
                put_bytes(member, out);
            }
        }
        Popped::Entries(DeliveredEntries { key, group, consumer, before, after, count, no_ack }) => {
            out.extend([4, u8::from(*no_ack), u8::from(before.1.is_some())]);
            let (read, before) = (before.1.unwrap_or(0), before.0);
            for word in [read, before.ms, before.seq, after.ms, after.seq, *count] {
                out.extend(word.to_le_bytes());
            }
            [key, group, consumer].into_iter().for_each(|text| put_bytes(text, out));
        }
    }
}

pub(super) fn decode(from: &mut &[u8]) -> Option<Popped> {
    Some(match take_byte(from)? {
        1 => {
            let (end, expires, key) = (take_end(from)?, take_time(from)?, take_text(from)?);
            let count = take_len(from)?;
            let elements = (0..count).map(|_| take_text(from)).collect::<Option<_>>()?;
            Popped::Elements { key, end, expires, elements }
        }
        2 => {
            let (ends, expires) = ((take_end(from)?, take_end(from)?), take_time(from)?);
            let (source, destination, element) = (take_text(from)?, take_text(from)?, take_text(from)?);
            Popped::Moved { source, from: ends.0, destination, to: ends.1, expires, element }
        }
        3 => {
            let (expires, key, count) = (take_time(from)?, take_text(from)?, take_len(from)?);
            let mut member = || {
                let score = f64::from_bits(take_u64(from)?);
                (!score.is_nan()).then_some((take_text(from)?, score))
            };
            Popped::Members { key, expires, members: (0..count).map(|_| member()).collect::<Option<_>>()? }
        }
        4 => {
            let (no_ack, is_counted) = (take_byte(from)? == 1, take_byte(from)? == 1);
            let read = take_u64(from)?;
            let mut id = || Some(StreamId { ms: take_u64(from)?, seq: take_u64(from)? });
            let (before, after) = (id()?, id()?);
            let count = take_u64(from)?;
            let (key, group, consumer) = (take_text(from)?, take_text(from)?, take_text(from)?);
            let before = (before, is_counted.then_some(read));
            Popped::Entries(DeliveredEntries { key, group, consumer, before, after, count, no_ack })
        }
        _ => return None,
    })
}

fn take_byte(from: &mut &[u8]) -> Option<u8> {
    from.split_off_first().copied()
}

fn take_text(from: &mut &[u8]) -> Option<Box<[u8]>> {
    take_bytes(from).map(Box::from)
}

fn take_end(from: &mut &[u8]) -> Option<End> {
    match take_byte(from)? {
        0 => Some(End::Head),
        1 => Some(End::Tail),
        _ => None,
    }
}
