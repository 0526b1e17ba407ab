//! The replicated queue of blocked requests, indexed by key and by deadline. The snapshot format:
//!
//! ```text
//! waiter := bytes:u32 (of what follows) ticket:u64 node:u64 incarnation:u64 deadline:i64 (ms; i64::MIN: none)
//!           db:u8 kind:u8 zero:u16 first_key:u32 keys:u32 arguments:u32 ( bytes:u32 argument )*
//! ```
//!
//! Each waiter registers once per key with its database, and costs nothing until a key changes or its deadline passes.
//! A request that time alone can satisfy (`XREADGROUP … CLAIM`) is retried periodically, at instants that depend only
//! on cluster time. A capture takes constant time.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use quorate_keyspace::{CowTree, DbIndex, Keyspace, Millis, TreeItem};
use quorate_resp::Request;

use super::{BlockType, Ticket};
use crate::Args;
use crate::streams::read::claim_min_idle;

/// A blocked client's request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Waiter {
    /// The node that has its connection.
    pub node: u64,
    /// That node's incarnation.
    pub incarnation: u64,
    /// The connection's database.
    pub db: DbIndex,
    /// The timeout in cluster time. `None` blocks forever.
    pub deadline: Option<Millis>,
    pub(crate) kind: BlockType,
    /// Which arguments are keys.
    pub(crate) keys: Range<usize>,
    pub(crate) request: Request,
}

/// The minimum interval between periodic retries.
const RETRY_INTERVAL_MILLIS_MIN: i64 = 100;

impl Waiter {
    /// Returns the retry interval if time alone can satisfy the request.
    fn retry_interval_millis(&self) -> Option<i64> {
        let args: Vec<&[u8]> = self.request.args().collect();
        let idle = (self.kind == BlockType::Group).then(|| claim_min_idle(Args::new(&args))).flatten()?;
        Some(idle.max(RETRY_INTERVAL_MILLIS_MIN))
    }
}

/// A waiter with its ticket.
#[derive(Debug, Clone)]
pub(crate) struct QueuedWaiter {
    pub(crate) ticket: Ticket,
    pub(crate) waiter: Arc<Waiter>,
}

impl TreeItem for QueuedWaiter {}

/// All blocked requests.
#[derive(Debug, Default)]
pub struct Waiters {
    queue: CowTree<QueuedWaiter>,
    /// This and the following indexes are derived from `queue`.
    by_key: BTreeSet<(DbIndex, Arc<[u8]>, BlockType, Ticket)>,
    by_deadline: BTreeSet<(Millis, Ticket)>,
    /// The next periodic retries. `retries` maps each ticket to its next retry and its interval.
    by_retry: BTreeSet<(Millis, Ticket)>,
    retries: BTreeMap<Ticket, (Millis, i64)>,
}

impl Waiters {
    /// Returns the number of blocked requests.
    pub fn len(&self) -> usize {
        self.queue.len()
    }

    /// Whether no request is blocked.
    pub fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// Looks up a waiter by ticket.
    pub fn get(&self, ticket: Ticket) -> Option<&Arc<Waiter>> {
        let index = self.position(ticket);
        self.queue.get(index).filter(|queued| queued.ticket == ticket).map(|standing| &standing.waiter)
    }

    /// Iterates in ticket order.
    pub fn iter(&self) -> impl Iterator<Item = (Ticket, &Waiter)> {
        self.queue.iter().map(|queued| (queued.ticket, &*queued.waiter))
    }

    /// Returns the earliest timeout or periodic retry.
    pub fn next_deadline(&self) -> Option<Millis> {
        let first = [&self.by_deadline, &self.by_retry].map(|times| times.first().map(|(time, _)| *time));
        first.into_iter().flatten().min()
    }

    /// Returns each ticket whose retry is due, once, and schedules its next retry.
    pub(super) fn take_due_retries(&mut self, now: Millis) -> Vec<Ticket> {
        let due = self.by_retry.iter().take_while(|(time, _)| *time <= now).map(|(_, ticket)| *ticket);
        let due: Vec<Ticket> = due.collect();
        for ticket in &due {
            let (_, millis) = self.cancel_retry(*ticket).expect("every blocked client has a timeout entry");
            self.schedule_retry(*ticket, millis, now);
        }
        due
    }

    fn schedule_retry(&mut self, ticket: Ticket, millis: i64, now: Millis) {
        let next = Millis((now.0 - now.0.rem_euclid(millis)).saturating_add(millis));
        self.by_retry.insert((next, ticket));
        self.retries.insert(ticket, (next, millis));
    }

    fn cancel_retry(&mut self, ticket: Ticket) -> Option<(Millis, i64)> {
        let retry = self.retries.remove(&ticket)?;
        self.by_retry.remove(&(retry.0, ticket));
        Some(retry)
    }

    pub(super) fn overdue(&self, now: Millis) -> Option<Ticket> {
        self.by_deadline.first().filter(|(deadline, _)| *deadline <= now).map(|(_, ticket)| *ticket)
    }

    /// Adds a request that has just blocked or comes from a snapshot.
    pub(crate) fn add(&mut self, keyspace: &mut Keyspace, ticket: Ticket, waiter: Waiter, now: Millis) {
        let db = waiter.db;
        let mut is_new = true;
        for i in waiter.keys.clone() {
            let key = keyspace.db_mut(db).await_key(waiter.request.arg(i));
            if !self.by_key.insert((db, Arc::clone(&key), waiter.kind, ticket)) {
                // The request names this key twice.
                keyspace.db_mut(db).release_key(&key);
            }
        }
        if let Some(deadline) = waiter.deadline {
            is_new &= self.by_deadline.insert((deadline, ticket));
        }
        if let Some(millis) = waiter.retry_interval_millis() {
            self.schedule_retry(ticket, millis, now);
        }
        let index = self.position(ticket);
        is_new &= self.queue.get(index).is_none_or(|queued| queued.ticket != ticket);
        assert!(is_new, "a ticket is issued only once");
        self.queue.insert(index, QueuedWaiter { ticket, waiter: Arc::new(waiter) });
    }

    pub(super) fn remove(&mut self, keyspace: &mut Keyspace, ticket: Ticket) -> Option<Arc<Waiter>> {
        let index = self.position(ticket);
        self.queue.get(index).filter(|queued| queued.ticket == ticket)?;
        let waiter = self.queue.remove(index)?.waiter;
        for i in waiter.keys.clone() {
            let key: Arc<[u8]> = waiter.request.arg(i).into();
            if self.by_key.remove(&(waiter.db, Arc::clone(&key), waiter.kind, ticket)) {
                keyspace.db_mut(waiter.db).release_key(&key);
            }
        }
        if let Some(deadline) = waiter.deadline {
            self.by_deadline.remove(&(deadline, ticket));
        }
        self.cancel_retry(ticket);
        Some(waiter)
    }

    /// Returns the first ticket after `after` that is blocked on this key and type.
    pub(super) fn next(
        &self,
        db: DbIndex,
        key: &Arc<[u8]>,
        kind: BlockType,
        after: Ticket,
    ) -> Option<Ticket> {
        if after == Ticket::LAST {
            return None;
        }
        let bound = |ticket| (db, Arc::clone(key), kind, ticket);
        let mut behind = self.by_key.range(bound(Ticket(after.0 + 1))..=bound(Ticket::LAST));
        behind.next().map(|(.., ticket)| *ticket)
    }

    fn position(&self, ticket: Ticket) -> usize {
        self.queue.partition_point(|queued| queued.ticket < ticket)
    }

    #[cfg(test)]
    pub(crate) fn add_sample(
        &mut self,
        keyspace: &mut Keyspace,
        ticket: u64,
        args: &[&[u8]],
        keys: Range<usize>,
    ) {
        let kind = if keys.start == 1 { BlockType::List } else { BlockType::Group };
        let deadline = keys.start.is_multiple_of(7).then_some(Millis(1_700_000_060_000));
        let (node, incarnation, db) = (3, 2, DbIndex::ZERO);
        let waiter =
            Waiter { node, incarnation, db, deadline, kind, keys, request: Request::from_args(args) };
        self.add(keyspace, Ticket(ticket), waiter, Millis(0));
    }

    /// Captures the queue in constant time.
    pub(crate) fn capture(&self) -> CowTree<QueuedWaiter> {
        self.queue.clone()
    }
}

/// Encodes a captured queue.
pub(crate) fn encode(queue: &CowTree<QueuedWaiter>) -> Vec<u8> {
    let mut out = Vec::new();
    for QueuedWaiter { ticket, waiter } in queue.iter() {
        let start = out.len();
        out.extend_from_slice(&[0; 4]);
        let deadline = waiter.deadline.map_or(i64::MIN, |deadline| deadline.0);
        for word in [ticket.0, waiter.node, waiter.incarnation, deadline as u64] {
            out.extend_from_slice(&word.to_le_bytes());
        }
        out.extend_from_slice(&[waiter.db.as_u8(), waiter.kind as u8, 0, 0]);
        let put = |len: usize, out: &mut Vec<u8>| {
            let len = u32::try_from(len).expect("a request and its parts fit a batch");
            out.extend_from_slice(&len.to_le_bytes());
        };
        put(waiter.keys.start, &mut out);
        put(waiter.keys.len(), &mut out);
        put(waiter.request.len(), &mut out);
        for arg in waiter.request.args() {
            put(arg.len(), &mut out);
            out.extend_from_slice(arg);
        }
        let bytes = u32::try_from(out.len() - start - 4).expect("a request fits a batch");
        out[start..start + 4].copy_from_slice(&bytes.to_le_bytes());
    }
    out
}

/// Decodes the output of [`encode`]. Returns `None` if it is corrupt.
pub(crate) fn decode(mut bytes: &[u8], keyspace: &mut Keyspace, now: Millis) -> Option<Waiters> {
    let mut waiters = Waiters::default();
    let mut last = None;
    while !bytes.is_empty() {
        let len = take_u32(&mut bytes)?;
        let (record, rest) = bytes.split_at_checked(len)?;
        bytes = rest;
        let (ticket, waiter) = decode_one(record)?;
        if last.is_some_and(|last| last >= ticket) {
            return None;
        }
        last = Some(ticket);
        waiters.add(keyspace, ticket, waiter, now);
    }
    Some(waiters)
}

fn decode_one(mut record: &[u8]) -> Option<(Ticket, Waiter)> {
    let mut word = || {
        let (word, rest) = record.split_first_chunk::<8>()?;
        record = rest;
        Some(u64::from_le_bytes(*word))
    };
    let (ticket, node, incarnation, deadline) = (Ticket(word()?), word()?, word()?, word()? as i64);
    let (&[db, kind, 0, 0], rest) = record.split_first_chunk::<4>()? else { return None };
    record = rest;
    let db = DbIndex::new(i64::from(db))?;
    let kind = BlockType::ALL.into_iter().find(|known| *known as u8 == kind)?;
    let (first, keys, count) = (take_u32(&mut record)?, take_u32(&mut record)?, take_u32(&mut record)?);
    let mut args = Vec::new();
    for _ in 0..count {
        let len = take_u32(&mut record)?;
        let (arg, rest) = record.split_at_checked(len)?;
        args.push(arg);
        record = rest;
    }
    let end = first.checked_add(keys).filter(|end| *end <= args.len() && !args.is_empty())?;
    let deadline = (deadline != i64::MIN).then_some(Millis(deadline));
    // The request will be retried, so it must be a valid blocking command.
    crate::resolve(Args::new(&args)).ok().filter(|command| command.waits.is_possible())?;
    let request = Request::from_args(&args);
    let waiter = Waiter { node, incarnation, db, deadline, kind, keys: first..end, request };
    record.is_empty().then_some((ticket, waiter))
}

fn take_u32(from: &mut &[u8]) -> Option<usize> {
    let (word, rest) = from.split_first_chunk::<4>()?;
    *from = rest;
    usize::try_from(u32::from_le_bytes(*word)).ok()
}
