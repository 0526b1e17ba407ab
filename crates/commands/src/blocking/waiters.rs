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
use std::ops::{Bound, Range};
use std::sync::Arc;

use quorate_keyspace::{CowTree, DbIndex, Entry, Keyspace, Millis, TreeItem, Value};
use quorate_resp::Request;

use super::codec::{put_bytes, put_len, put_time, take_array, take_bytes, take_len, take_time, take_u64};
use super::{BlockType, Ticket};
use crate::Args;
use crate::streams::read::{claim_min_idle, group_and_consumer};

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
/// The most arguments that [`Waiters::may_change`] compares with a key.
const SEARCHED_ARGUMENTS_MAX: usize = 512;

impl Waiter {
    /// Returns the retry interval if time alone can satisfy the request.
    fn retry_interval_millis(&self) -> Option<i64> {
        let idle = claim_min_idle(Args::new(&self.group_read_args()?))?;
        Some(idle.max(RETRY_INTERVAL_MILLIS_MIN))
    }

    /// Returns the group and the consumer if the request reads from a group.
    fn consumer(&self) -> Option<[Arc<[u8]>; 2]> {
        let args = self.group_read_args()?;
        let (group, consumer) = group_and_consumer(Args::new(&args)).unwrap_or_default();
        Some([group.into(), consumer.into()])
    }

    fn group_read_args(&self) -> Option<Vec<&[u8]>> {
        (self.kind == BlockType::Group).then(|| self.request.args().collect())
    }
}

/// A waiter with its ticket.
#[derive(Debug, Clone)]
pub(crate) struct QueuedWaiter {
    pub(crate) ticket: Ticket,
    pub(crate) waiter: Arc<Waiter>,
}

impl TreeItem for QueuedWaiter {}

/// A blocked `XREADGROUP` under one of its keys: the database, the key, the group and the ticket.
type GroupWaiter = (DbIndex, Arc<[u8]>, Arc<[u8]>, Ticket);

/// A consumer that is blocked in `XREADGROUP`.
#[derive(Debug, Clone)]
pub(super) struct BlockedConsumer {
    pub(super) name: Arc<[u8]>,
    waiter: Arc<Waiter>,
}

impl BlockedConsumer {
    pub(super) fn streams(&self) -> impl Iterator<Item = &[u8]> {
        self.waiter.keys.clone().map(|i| self.waiter.request.arg(i))
    }
}

/// All blocked requests.
#[derive(Debug, Clone, Default)]
pub struct Waiters {
    queue: CowTree<QueuedWaiter>,
    /// This and the following indexes are derived from `queue`.
    by_key: BTreeSet<(DbIndex, Arc<[u8]>, BlockType, Ticket)>,
    by_group: BTreeMap<GroupWaiter, BlockedConsumer>,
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
        self.queue.get(index).filter(|queued| queued.ticket == ticket).map(|queued| &queued.waiter)
    }

    /// Iterates in ticket order.
    pub fn iter(&self) -> impl Iterator<Item = (Ticket, &Waiter)> {
        self.queue.iter().map(|queued| (queued.ticket, &*queued.waiter))
    }

    /// Whether serving a blocked request might change a key whose current value is `entry`. It searches all arguments,
    /// since `BLMOVE` writes a key that it does not wait for. If they are too many, the answer is yes.
    pub fn may_change(&self, key: &[u8], entry: Option<&Entry>) -> bool {
        let has_blocking_type = |entry: &Entry| match entry.value() {
            Value::List(_) | Value::SortedSet(_) | Value::Stream(_) => true,
            Value::String(_) | Value::Hash(_) | Value::Set(_) => false,
        };
        if self.is_empty() || !entry.is_none_or(has_blocking_type) {
            return false;
        }
        let args = self.iter().flat_map(|(_, waiter)| waiter.request.args());
        args.enumerate().any(|(searched, arg)| searched == SEARCHED_ARGUMENTS_MAX || arg == key)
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
        let (db, consumer, waiter) = (waiter.db, waiter.consumer(), Arc::new(waiter));
        let mut is_new = true;
        for i in waiter.keys.clone() {
            let key = keyspace.db_mut(db).await_key(waiter.request.arg(i));
            if !self.by_key.insert((db, Arc::clone(&key), waiter.kind, ticket)) {
                // The request names this key twice.
                keyspace.db_mut(db).release_key(&key);
            }
            if let Some([group, name]) = consumer.clone() {
                let consumer = BlockedConsumer { name, waiter: Arc::clone(&waiter) };
                self.by_group.insert((db, key, group, ticket), consumer);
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
        self.queue.insert(index, QueuedWaiter { ticket, waiter });
    }

    pub(super) fn remove(&mut self, keyspace: &mut Keyspace, ticket: Ticket) -> Option<Arc<Waiter>> {
        let index = self.position(ticket);
        self.queue.get(index).filter(|queued| queued.ticket == ticket)?;
        let waiter = self.queue.remove(index)?.waiter;
        let consumer = waiter.consumer();
        for i in waiter.keys.clone() {
            let key: Arc<[u8]> = waiter.request.arg(i).into();
            if self.by_key.remove(&(waiter.db, Arc::clone(&key), waiter.kind, ticket)) {
                keyspace.db_mut(waiter.db).release_key(&key);
            }
            if let Some([group, _]) = &consumer {
                self.by_group.remove(&(waiter.db, key, Arc::clone(group), ticket));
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

    /// Returns the first ticket of each consumer group that is blocked on this key.
    pub(super) fn first_of_groups(&self, db: DbIndex, key: &Arc<[u8]>) -> Vec<(Ticket, Arc<[u8]>)> {
        let first = self.group_waiter_from(db, key, Bound::Included((Arc::default(), Ticket(0))));
        let next = |(_, group): &(Ticket, Arc<[u8]>)| {
            self.group_waiter_from(db, key, Bound::Excluded((Arc::clone(group), Ticket::LAST)))
        };
        std::iter::successors(first, next).collect()
    }

    /// Returns the first ticket after `after` that is blocked on this key and group.
    pub(super) fn next_of_group(
        &self,
        db: DbIndex,
        key: &Arc<[u8]>,
        group: &Arc<[u8]>,
        after: Ticket,
    ) -> Option<Ticket> {
        let (ticket, found) = self.group_waiter_from(db, key, Bound::Excluded((Arc::clone(group), after)))?;
        (found == *group).then_some(ticket)
    }

    /// Iterates over the consumers that are blocked on this key and group, from the ticket `first` on.
    pub(super) fn consumers(
        &self,
        db: DbIndex,
        key: &Arc<[u8]>,
        group: &Arc<[u8]>,
        first: Ticket,
    ) -> impl Iterator<Item = (Ticket, &BlockedConsumer)> {
        let bound = |ticket| (db, Arc::clone(key), Arc::clone(group), ticket);
        let range = self.by_group.range(bound(first)..=bound(Ticket::LAST));
        range.map(|((.., ticket), consumer)| (*ticket, consumer))
    }

    fn group_waiter_from(
        &self,
        db: DbIndex,
        key: &Arc<[u8]>,
        start: Bound<(Arc<[u8]>, Ticket)>,
    ) -> Option<(Ticket, Arc<[u8]>)> {
        let start = start.map(|(group, ticket)| (db, Arc::clone(key), group, ticket));
        let ((found_db, found_key, group, ticket), _) =
            self.by_group.range((start, Bound::Unbounded)).next()?;
        (*found_db == db && found_key == key).then(|| (*ticket, Arc::clone(group)))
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
        let mut record = [ticket.0, waiter.node, waiter.incarnation].map(u64::to_le_bytes).concat();
        put_time(waiter.deadline, &mut record);
        record.extend([waiter.db.as_u8(), waiter.kind as u8, 0, 0]);
        for len in [waiter.keys.start, waiter.keys.len(), waiter.request.len()] {
            put_len(len, &mut record);
        }
        waiter.request.args().for_each(|arg| put_bytes(arg, &mut record));
        put_bytes(&record, &mut out);
    }
    out
}

/// Decodes the output of [`encode`]. Returns `None` if it is corrupt.
pub(crate) fn decode(mut bytes: &[u8], keyspace: &mut Keyspace, now: Millis) -> Option<Waiters> {
    let mut waiters = Waiters::default();
    let mut last = None;
    while !bytes.is_empty() {
        let (ticket, waiter) = decode_one(&mut take_bytes(&mut bytes)?)?;
        if last.is_some_and(|last| last >= ticket) {
            return None;
        }
        last = Some(ticket);
        waiters.add(keyspace, ticket, waiter, now);
    }
    Some(waiters)
}

fn decode_one(record: &mut &[u8]) -> Option<(Ticket, Waiter)> {
    let (ticket, node, incarnation) = (Ticket(take_u64(record)?), take_u64(record)?, take_u64(record)?);
    let deadline = take_time(record)?;
    let [db, kind, 0, 0] = take_array(record)? else { return None };
    let db = DbIndex::new(i64::from(db))?;
    let kind = BlockType::ALL.into_iter().find(|known| *known as u8 == kind)?;
    let (first, keys, count) = (take_len(record)?, take_len(record)?, take_len(record)?);
    let args = (0..count).map(|_| take_bytes(record)).collect::<Option<Vec<_>>>()?;
    let end = first.checked_add(keys).filter(|end| *end <= args.len() && !args.is_empty())?;
    // The request will be retried, so it must be a valid blocking command.
    crate::resolve(Args::new(&args)).ok().filter(|command| command.waits.is_possible())?;
    let request = Request::from_args(&args);
    let waiter = Waiter { node, incarnation, db, deadline, kind, keys: first..end, request };
    record.is_empty().then_some((ticket, waiter))
}
