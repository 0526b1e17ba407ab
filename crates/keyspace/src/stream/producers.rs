//! Deduplication for idempotent stream producers (`XADD … IDMP`): a map from message ids to entry ids.
//!
//! The caller derives a message id if the producer gives none. Each producer's most recent messages are retained, up to
//! a count and an age. A message's age comes from its entry id. Both trees of a producer hold the same message ids.
//!
//! `XSETID` can lower the entry ids. An expired message can then stay behind a live one, and its id can arrive again.
//! `RESTORE` can set the counters and limits to any value.

use std::sync::Arc;

use super::StreamId;
use crate::compact::{Compact, Progress, Step};
use crate::{Blob, CowTree, Millis, TreeItem};

/// All producers of a stream. Its clone is cheap.
#[derive(Clone, Debug)]
pub struct Producers(Arc<State>);

#[derive(Clone, Debug)]
struct State {
    retention: ProducerRetention,
    /// The total numbers of added and of duplicate messages.
    added: u64,
    duplicates: u64,
    /// The number of retained messages, over all producers.
    retained: usize,
    /// By name.
    producers: CowTree<Producer>,
}

/// How long and how many messages are retained for deduplication.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerRetention {
    /// Seconds.
    pub seconds: u64,
    /// Messages of each producer.
    pub messages_max: u64,
}

impl Default for ProducerRetention {
    fn default() -> ProducerRetention {
        ProducerRetention { seconds: 100, messages_max: 100 }
    }
}

/// An idempotent producer and its retained messages.
#[derive(Clone, Debug)]
pub struct Producer {
    name: Blob,
    /// In arrival order.
    by_entry: CowTree<ProducerMessage>,
    /// By their own ids; of equal ones, the newest is first.
    by_id: CowTree<ProducerMessage>,
    /// Whether [`Dropped::Newest`] has left an outdated record in `by_id`. A snapshot has only `by_entry`.
    is_index_stale: bool,
}

/// A message that became an entry.
#[derive(Clone, Debug)]
pub struct ProducerMessage {
    /// The producer's id for the message.
    pub id: Blob,
    /// The entry, which may be gone from the stream.
    pub entry: StreamId,
}

/// Which of a message's records lookups lose when its oldest record is dropped.
#[derive(Clone, Copy)]
enum Dropped {
    Oldest,
    Newest,
}

/// A producer and its share of the tree.
const PRODUCER_BYTES: usize = 96;
/// A message in both trees.
const MESSAGE_BYTES: usize = 104;

impl TreeItem for ProducerMessage {
    /// Bytes of memory, in one of the trees.
    fn weight(&self) -> usize {
        MESSAGE_BYTES / 2 + Blob::shared_heap_bytes(self.id.len())
    }
}

impl TreeItem for Producer {
    /// Bytes of memory.
    fn weight(&self) -> usize {
        PRODUCER_BYTES
            + Blob::shared_heap_bytes(self.name.len())
            + self.by_entry.weight()
            + self.by_id.weight()
    }
}

impl Producer {
    fn new(name: &[u8]) -> Producer {
        Producer {
            name: Blob::shared(name),
            by_entry: CowTree::new(),
            by_id: CowTree::new(),
            is_index_stale: false,
        }
    }

    /// Its name.
    pub fn name(&self) -> &Blob {
        &self.name
    }

    /// Iterates over its retained messages, in arrival order.
    pub fn messages(&self) -> impl ExactSizeIterator<Item = &ProducerMessage> {
        self.by_entry.iter()
    }

    pub(super) fn message_at(&self, at: usize) -> Option<&ProducerMessage> {
        self.by_entry.get(at)
    }

    fn find(&self, id: &[u8]) -> Option<StreamId> {
        if self.is_index_stale {
            return self.by_entry.iter().rfind(|message| *message.id == *id).map(|message| message.entry);
        }
        self.find_in_index(id)
    }

    fn find_in_index(&self, id: &[u8]) -> Option<StreamId> {
        self.by_id.get(self.lower_bound(id)).filter(|message| *message.id == *id).map(|message| message.entry)
    }

    fn lower_bound(&self, id: &[u8]) -> usize {
        self.by_id.partition_point(|message| *message.id < *id)
    }

    fn push(&mut self, message: ProducerMessage) {
        let at = self.lower_bound(&message.id);
        self.by_id.insert(at, message.clone());
        self.by_entry.push_back(message);
    }

    fn remove_oldest(&mut self, dropped: Dropped) {
        let Some(oldest) = self.by_entry.pop_front() else { return };
        let removed = self.by_id.remove(match dropped {
            Dropped::Oldest => self.by_id.partition_point(|message| *message.id <= *oldest.id) - 1,
            Dropped::Newest => self.lower_bound(&oldest.id),
        });
        self.is_index_stale |= removed.is_some_and(|removed| removed.entry != oldest.entry);
    }

    /// Drops the expired messages, and returns their number.
    fn remove_expired(&mut self, retention: ProducerRetention, now: Millis, dropped: Dropped) -> usize {
        let before = self.by_entry.len();
        while self.by_entry.first().is_some_and(|message| retention.is_expired(message.entry, now)) {
            self.remove_oldest(dropped);
        }
        before - self.by_entry.len()
    }
}

impl ProducerRetention {
    fn is_expired(self, entry: StreamId, now: Millis) -> bool {
        entry.ms.saturating_add(self.seconds.saturating_mul(1000)) <= u64::try_from(now.0).unwrap_or(0)
    }
}

impl Default for Producers {
    fn default() -> Producers {
        Producers::new(ProducerRetention::default(), 0, 0)
    }
}

impl Producers {
    /// Creates a state without producers, with the given counters.
    pub fn new(retention: ProducerRetention, added: u64, duplicates: u64) -> Producers {
        Producers(Arc::new(State { retention, added, duplicates, retained: 0, producers: CowTree::new() }))
    }

    /// Returns the retention limits.
    pub fn retention(&self) -> ProducerRetention {
        self.0.retention
    }

    /// Messages that were ever added.
    pub fn added(&self) -> u64 {
        self.0.added
    }

    /// Returns the number of duplicate messages that were not added.
    pub fn duplicates(&self) -> u64 {
        self.0.duplicates
    }

    /// Returns the number of retained messages, over all producers.
    pub fn retained(&self) -> usize {
        self.0.retained
    }

    /// The producers, by name.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &Producer> {
        self.0.producers.iter()
    }

    pub(super) fn producer_at(&self, at: usize) -> Option<&Producer> {
        self.0.producers.get(at)
    }

    pub(super) fn heap_bytes(&self) -> usize {
        self.0.producers.weight()
    }

    /// Returns the entry id of a message, if it is retained.
    pub fn find(&self, producer: &[u8], id: &[u8], now: Millis) -> Option<StreamId> {
        self.producer(producer)?.find(id).filter(|entry| !self.0.retention.is_expired(*entry, now))
    }

    /// As [`Producers::find`] in version 0.5.0 and earlier: it misses the messages that [`Producers::record_legacy`] loses.
    pub fn find_legacy(&self, producer: &[u8], id: &[u8], now: Millis) -> Option<StreamId> {
        self.producer(producer)?.find_in_index(id).filter(|entry| !self.0.retention.is_expired(*entry, now))
    }

    /// Counts a duplicate message.
    pub fn record_duplicate(&mut self) {
        Arc::make_mut(&mut self.0).duplicates = self.0.duplicates.wrapping_add(1);
    }

    /// Records a message whose entry is now the last in the stream, and drops messages beyond the retention limits.
    pub fn record(&mut self, producer: &[u8], id: &[u8], entry: StreamId, now: Millis) {
        self.record_with(producer, id, entry, now, Dropped::Oldest);
    }

    /// As [`Producers::record`] in version 0.5.0 and earlier, for the replay of their entries: it loses a
    /// message that is retained twice when it drops the expired record.
    pub fn record_legacy(&mut self, producer: &[u8], id: &[u8], entry: StreamId, now: Millis) {
        self.record_with(producer, id, entry, now, Dropped::Newest);
    }

    fn record_with(&mut self, producer: &[u8], id: &[u8], entry: StreamId, now: Millis, dropped: Dropped) {
        let retention = self.0.retention;
        self.change(producer, |producer| {
            producer.remove_expired(retention, now, dropped);
            while producer.by_entry.len() as u64 >= retention.messages_max.max(1) {
                producer.remove_oldest(dropped);
            }
            if retention.messages_max > 0 {
                producer.push(ProducerMessage { id: Blob::shared(id), entry });
            }
        });
        let state = Arc::make_mut(&mut self.0);
        state.added = state.added.wrapping_add(1);
        // Clean up idle producers round-robin. Each message adds at most one producer and checks two.
        for step in 0..2 {
            let turn = (state.added.wrapping_mul(2) + step) as usize;
            let Some(at) = turn.checked_rem(state.producers.len()) else { break };
            let (forgotten, is_idle) = state
                .producers
                .update(at, |producer| {
                    (producer.remove_expired(retention, now, dropped), producer.by_entry.is_empty())
                })
                .unwrap_or_default();
            state.retained -= forgotten;
            if is_idle {
                state.producers.remove(at);
            }
        }
    }

    /// Sets the retention limits. A change drops all retained messages.
    pub fn set_retention(&mut self, retention: ProducerRetention) {
        if retention != self.0.retention {
            *self = Producers::new(retention, self.0.added, self.0.duplicates);
        }
    }

    /// Restores a retained message. Returns `None` if it is a duplicate, or does not follow the producer's last
    /// message.
    pub fn restore(&mut self, producer: &[u8], message: ProducerMessage) -> Option<()> {
        self.change(producer, |producer| {
            let follows = producer.by_entry.last().is_none_or(|last| last.entry < message.entry);
            (follows && producer.find(&message.id).is_none()).then(|| producer.push(message))
        })
    }

    /// Restores a message from a snapshot, which can have any order that [`Producers::record`] was called in.
    pub(super) fn push(&mut self, producer: &[u8], message: ProducerMessage) {
        self.change(producer, |producer| producer.push(message));
    }

    fn producer(&self, name: &[u8]) -> Option<&Producer> {
        self.0.producers.get(self.lower_bound(name)).filter(|found| *found.name == *name)
    }

    fn lower_bound(&self, name: &[u8]) -> usize {
        self.0.producers.partition_point(|producer| *producer.name < *name)
    }

    /// Changes a producer. It exists only while it has messages, as in a decoded snapshot.
    fn change<T>(&mut self, name: &[u8], change: impl FnOnce(&mut Producer) -> T) -> T {
        let at = self.lower_bound(name);
        let state = Arc::make_mut(&mut self.0);
        if state.producers.get(at).is_none_or(|producer| *producer.name != *name) {
            state.producers.insert(at, Producer::new(name));
        }
        let changed = state.producers.update(at, |producer| {
            let before = producer.by_entry.len();
            let result = change(producer);
            (result, before, producer.by_entry.len())
        });
        let (result, before, after) = changed.expect("the producer exists or was just inserted");
        state.retained = state.retained + after - before;
        if after == 0 {
            state.producers.remove(at);
        }
        result
    }
}

impl Compact for Producers {
    fn compact(&mut self, step: &mut Step<'_>) -> Progress {
        step.move_arc(&mut self.0, |state| state.clone(), State::compact)
    }
}

impl Compact for State {
    fn compact(&mut self, step: &mut Step<'_>) -> Progress {
        let State { retention: _, added: _, duplicates: _, retained: _, producers } = self;
        producers.compact(step)
    }
}

impl Compact for Producer {
    fn compact(&mut self, step: &mut Step<'_>) -> Progress {
        let Producer { name, by_entry, by_id, is_index_stale: _ } = self;
        step.part(0, |step| {
            by_entry.compact_with(step, |ProducerMessage { id, entry: _ }, step| {
                id.compact_with_twin(step, |id| {
                    let at = by_id.partition_point(|message| *message.id < *id);
                    by_id.unshared_mut(at).map(|message| &mut message.id)
                })
            })
        })?;
        // The ids have moved with the first tree.
        step.part(1, |step| by_id.compact_with(step, |_, _| Ok(())))?;
        name.compact(step)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(ms: u64) -> StreamId {
        StreamId::new(ms, 0)
    }

    /// Sends a message as `XADD` does; whether it was new.
    fn send(producers: &mut Producers, producer: &str, message: &str, ms: u64) -> bool {
        let now = Millis(ms as i64);
        let (producer, message) = (producer.as_bytes(), message.as_bytes());
        let is_new = producers.find(producer, message, now).is_none();
        if is_new {
            producers.record(producer, message, id(ms), now)
        } else {
            producers.record_duplicate()
        }
        is_new
    }

    #[test]
    fn the_last_messages_of_each_producer_are_known() {
        let mut producers = Producers::default();
        producers.set_retention(ProducerRetention { seconds: 60, messages_max: 3 });
        for (ms, message) in (1..).zip(["a", "b", "c"]) {
            assert!(send(&mut producers, "p", message, ms));
            assert!(send(&mut producers, "q", message, ms));
        }
        assert!(!send(&mut producers, "p", "a", 4));
        assert_eq!(producers.find(b"p", b"a", Millis(4)), Some(id(1)));
        assert!(send(&mut producers, "p", "d", 5));
        assert_eq!(
            [b"a", b"b", b"d"].map(|message| producers.find(b"p", message, Millis(5)).is_some()),
            [false, true, true]
        );
        assert!(!send(&mut producers, "q", "a", 5));
        assert_eq!((producers.retained(), producers.added(), producers.duplicates()), (6, 7, 2));
        // Setting the same limits changes nothing. Other limits drop everything but the counters.
        producers.set_retention(producers.retention());
        assert_eq!(producers.retained(), 6);
        producers.set_retention(ProducerRetention::default());
        assert_eq!((producers.retained(), producers.iter().len(), producers.added()), (0, 0, 7));
    }

    #[test]
    fn old_messages_and_idle_producers_are_dropped() {
        let mut producers = Producers::default();
        for producer in 0..50 {
            assert!(send(&mut producers, &producer.to_string(), "a", 1000));
        }
        assert!(!send(&mut producers, "7", "a", 100_999));
        assert!(send(&mut producers, "7", "a", 101_000));
        assert!(!send(&mut producers, "7", "a", 101_001));
        for message in 0..100 {
            assert!(send(&mut producers, "8", &message.to_string(), 102_000 + message));
        }
        assert_eq!((producers.iter().len(), producers.retained()), (2, 101));
        assert_eq!(producers.iter().map(|producer| producer.messages().len()).sum::<usize>(), 101);
    }

    #[test]
    fn a_producer_without_messages_is_dropped_at_once() {
        let mut producers = Producers::new(ProducerRetention { seconds: 100, messages_max: 0 }, 0, 0);
        for name in [b"a", b"b", b"c"] {
            producers.push(name, ProducerMessage { id: Blob::shared(b"old"), entry: id(1) });
        }
        assert!(send(&mut producers, "b", "new", 2));
        assert_eq!((producers.iter().len(), producers.retained()), (2, 2));
    }

    #[test]
    fn restore_rejects_duplicates_and_wrong_order() {
        let mut producers = Producers::new(ProducerRetention::default(), 9, 1);
        let message = |text: &[u8], ms| ProducerMessage { id: Blob::shared(text), entry: id(ms) };
        assert_eq!(producers.restore(b"p", message(b"b", 2)), Some(()));
        assert_eq!(producers.restore(b"p", message(b"a", 3)), Some(()));
        for wrong in [message(b"c", 3), message(b"a", 4)] {
            assert_eq!(producers.restore(b"p", wrong), None);
        }
        assert_eq!(producers.retained(), 2);
    }
}
