//! Consumer groups and their pending entries lists (PEL).
//!
//! Invariant: a pending entry belongs to exactly one consumer of the group, and is in both the group's and that
//! consumer's list.

use std::sync::Arc;

use super::{StreamEntries, StreamId};
use crate::compact::{Compact, Progress, Step};
use crate::{Blob, CowTree, Millis, TreeItem};

/// A consumer group of a stream. Its clone is cheap.
#[derive(Clone, Debug)]
pub struct Group {
    name: Blob,
    state: Arc<State>,
}

#[derive(Clone, Debug)]
struct State {
    last_id: StreamId,
    entries_read: Option<u64>,
    /// By id.
    pending: CowTree<Pending>,
    /// By name.
    consumers: CowTree<Consumer>,
}

/// An entry that was delivered to a consumer and not yet acknowledged.
#[derive(Clone, Debug)]
pub struct Pending {
    /// The entry, which may be gone from the stream.
    pub id: StreamId,
    /// The consumer that owns it.
    pub consumer: Blob,
    /// The time of the last delivery.
    pub delivered: Millis,
    /// The number of deliveries.
    pub deliveries: u64,
}

/// A consumer in a group.
#[derive(Clone, Debug)]
pub struct Consumer {
    name: Blob,
    seen: Millis,
    active: Option<Millis>,
    /// The ids of its pending entries, in order.
    pending: CowTree<StreamId>,
}

impl TreeItem for Pending {}

impl TreeItem for StreamId {}

impl TreeItem for Consumer {
    /// Bytes of memory.
    fn weight(&self) -> usize {
        CONSUMER_BYTES + Blob::shared_heap_bytes(self.name.len()) + OWNED_BYTES * self.pending.len()
    }
}

impl TreeItem for Group {
    /// Bytes of memory.
    fn weight(&self) -> usize {
        GROUP_BYTES
            + Blob::shared_heap_bytes(self.name.len())
            + self.state.consumers.weight()
            + PENDING_BYTES * self.state.pending.len()
    }
}

/// A group and its share of the tree.
const GROUP_BYTES: usize = 160;
/// A consumer in its tree.
const CONSUMER_BYTES: usize = 88;
/// A pending entry in the group's tree, which mostly grows at the end.
const PENDING_BYTES: usize = 52;
/// A pending entry in its consumer's tree.
const OWNED_BYTES: usize = 18;

impl Consumer {
    /// Creates a consumer with the given seen time and active time.
    pub fn new(name: &[u8], seen: Millis, active: Option<Millis>) -> Consumer {
        Consumer { name: Blob::shared(name), seen, active, pending: CowTree::new() }
    }

    /// Its name.
    pub fn name(&self) -> &Blob {
        &self.name
    }

    /// Returns the time of its last attempted read or claim.
    pub fn seen(&self) -> Millis {
        self.seen
    }

    /// Returns the time of its last successful read or claim, if any.
    pub fn active(&self) -> Option<Millis> {
        self.active
    }

    /// How many entries are pending for it.
    pub fn pending_len(&self) -> usize {
        self.pending.len()
    }

    /// The entries pending for it, from an id on.
    pub fn pending_from(&self, id: StreamId) -> impl Iterator<Item = StreamId> + '_ {
        self.pending.range(lower_bound(&self.pending, id)..self.pending.len()).copied()
    }
}

impl Group {
    /// A group without consumers that has read up to an id.
    pub fn new(name: &[u8], last_id: StreamId, entries_read: Option<u64>) -> Group {
        let state = State { last_id, entries_read, pending: CowTree::new(), consumers: CowTree::new() };
        Group { name: Blob::shared(name), state: Arc::new(state) }
    }

    /// Its name.
    pub fn name(&self) -> &Blob {
        &self.name
    }

    /// Returns the id of the last delivered entry.
    pub fn last_id(&self) -> StreamId {
        self.state.last_id
    }

    /// Returns the number of entries ever added up to the last delivered one, if known.
    pub fn entries_read(&self) -> Option<u64> {
        self.state.entries_read
    }

    /// Whether the stream has entries that the group has not delivered.
    pub fn has_new(&self, entries: &StreamEntries) -> bool {
        entries.has_after(self.last_id())
    }

    /// Returns the number of entries not yet delivered, if that can be determined.
    pub fn lag(&self, entries: &StreamEntries) -> Option<i64> {
        let State { last_id, entries_read, .. } = &*self.state;
        let read = match entries_read {
            _ if entries.added() == 0 => 0,
            Some(read) if !entries.has_deleted_from(*last_id) => *read,
            _ => entries.added_up_to(*last_id)?,
        };
        Some(entries.added().wrapping_sub(read) as i64)
    }

    /// How many entries are pending.
    pub fn pending_len(&self) -> usize {
        self.state.pending.len()
    }

    /// The pending entry of an id.
    pub fn pending(&self, id: StreamId) -> Option<&Pending> {
        self.state.pending.last_where(|pending| pending.id <= id).filter(|pending| pending.id == id)
    }

    /// The pending entries from an id on.
    pub fn pending_from(&self, id: StreamId) -> impl Iterator<Item = &Pending> {
        self.state.pending.range(self.pending_index(id)..self.state.pending.len())
    }

    /// Returns the number of pending entries before an id.
    pub(crate) fn pending_rank(&self, id: StreamId) -> usize {
        self.state.pending.partition_point(|pending| pending.id < id)
    }

    /// The last pending entry.
    pub fn last_pending(&self) -> Option<&Pending> {
        self.state.pending.last()
    }

    /// The consumers, by name.
    pub fn consumers(&self) -> impl ExactSizeIterator<Item = &Consumer> {
        self.state.consumers.iter()
    }

    /// The consumer of a name.
    pub fn consumer(&self, name: &[u8]) -> Option<&Consumer> {
        self.state
            .consumers
            .last_where(|consumer| *consumer.name <= *name)
            .filter(|consumer| *consumer.name == *name)
    }

    /// Sets the last delivered id and the count of entries read.
    pub fn set_position(&mut self, last_id: StreamId, entries_read: Option<u64>) {
        let state = self.state();
        state.last_id = last_id;
        state.entries_read = entries_read;
    }

    /// Records the delivery of a new entry. Entries must be delivered in id order.
    pub fn advance(&mut self, entries: &StreamEntries, id: StreamId) {
        if id <= self.last_id() {
            return;
        }
        let read = match self.entries_read() {
            Some(read) if !entries.has_deleted_from(id) => Some(read.wrapping_add(1)),
            read if entries.added() == 0 => read,
            _ => entries.added_up_to(id),
        };
        self.set_position(id, read);
    }

    /// Adds a consumer; false if there is one of this name.
    pub fn add_consumer(&mut self, consumer: Consumer) -> bool {
        if self.consumer(&consumer.name).is_some() {
            return false;
        }
        let at = self.consumer_index(&consumer.name);
        self.state().consumers.insert(at, consumer);
        true
    }

    /// Updates the seen time of a consumer; false if there is none of this name.
    pub fn mark_seen(&mut self, name: &[u8], now: Millis) -> bool {
        let at = self.consumer_index(name);
        self.consumer_at(at).is_some_and(|consumer| *consumer.name == *name)
            && self.state().consumers.update(at, |consumer| consumer.seen = now).is_some()
    }

    /// Updates the active time of an existing consumer.
    pub fn mark_active(&mut self, name: &[u8], now: Millis) {
        self.change_consumer(name, |consumer| consumer.active = Some(now));
    }

    /// Removes a consumer and its pending entries, and returns their number.
    pub fn remove_consumer(&mut self, name: &[u8]) -> Option<usize> {
        self.consumer(name)?;
        let at = self.consumer_index(name);
        let state = self.state();
        let consumer = state.consumers.remove(at)?;
        for id in &consumer.pending {
            let at = state.pending.partition_point(|pending| pending.id < *id);
            state.pending.remove(at);
        }
        Some(consumer.pending.len())
    }

    /// Makes an entry pending for an existing consumer, taking it from any previous owner.
    pub fn assign(&mut self, id: StreamId, consumer: &[u8], delivered: Millis, deliveries: u64) {
        let owner = self.consumer(consumer).expect("the consumer exists").name.clone();
        let before = self.pending(id).map(|pending| pending.consumer.clone());
        let at = self.pending_index(id);
        let pending = Pending { id, consumer: owner, delivered, deliveries };
        match &before {
            Some(_) => *self.state().pending.get_mut(at).expect("the pending entry was just found") = pending,
            None => self.state().pending.insert(at, pending),
        }
        if before.as_deref() == Some(consumer) {
            return;
        }
        if let Some(before) = before {
            self.disown(&before, id);
        }
        self.change_consumer(consumer, |consumer| {
            let at = lower_bound(&consumer.pending, id);
            consumer.pending.insert(at, id);
        });
    }

    /// Records another delivery of a pending entry.
    pub fn redeliver(&mut self, id: StreamId, now: Millis) {
        if self.pending(id).is_none() {
            return;
        }
        let at = self.pending_index(id);
        if let Some(pending) = self.state().pending.get_mut(at) {
            pending.delivered = now;
            pending.deliveries = pending.deliveries.wrapping_add(1);
        }
    }

    /// Acknowledges an entry, and returns whether it was pending.
    pub fn acknowledge(&mut self, id: StreamId) -> bool {
        let Some(consumer) = self.pending(id).map(|pending| pending.consumer.clone()) else { return false };
        let at = self.pending_index(id);
        self.state().pending.remove(at);
        self.disown(&consumer, id);
        true
    }

    fn state(&mut self) -> &mut State {
        Arc::make_mut(&mut self.state)
    }

    fn disown(&mut self, consumer: &[u8], id: StreamId) {
        self.change_consumer(consumer, |consumer| {
            let at = lower_bound(&consumer.pending, id);
            let removed = consumer.pending.remove(at);
            assert_eq!(removed, Some(id), "group and consumer agree on what is pending");
        });
    }

    fn change_consumer(&mut self, name: &[u8], change: impl FnOnce(&mut Consumer)) {
        let at = self.consumer_index(name);
        self.state().consumers.update(at, change).expect("the consumer exists");
    }

    fn pending_index(&self, id: StreamId) -> usize {
        self.state.pending.partition_point(|pending| pending.id < id)
    }

    pub(super) fn consumer_index(&self, name: &[u8]) -> usize {
        self.state.consumers.partition_point(|consumer| *consumer.name < *name)
    }

    pub(super) fn consumer_at(&self, at: usize) -> Option<&Consumer> {
        self.state.consumers.get(at)
    }

    pub(super) fn pending_at(&self, at: usize) -> Option<&Pending> {
        self.state.pending.get(at)
    }
}

impl Compact for Group {
    fn compact(&mut self, step: &mut Step<'_>) -> Progress {
        let Group { name, state } = self;
        step.move_arc(state, |state| state.clone(), State::compact)?;
        name.compact(step)
    }
}

impl Compact for State {
    fn compact(&mut self, step: &mut Step<'_>) -> Progress {
        let State { last_id: _, entries_read: _, pending, consumers } = self;
        // Pending entries share their consumer's name. It stays in place until they are acknowledged.
        step.part(0, |step| pending.compact_with(step, |_, _| Ok(())))?;
        step.part(1, |step| consumers.compact(step))
    }
}

impl Compact for Consumer {
    fn compact(&mut self, step: &mut Step<'_>) -> Progress {
        let Consumer { name, seen: _, active: _, pending } = self;
        pending.compact_with(step, |_, _| Ok(()))?;
        name.compact(step)
    }
}

fn lower_bound(ids: &CowTree<StreamId>, id: StreamId) -> usize {
    ids.partition_point(|pending| *pending < id)
}
