//! What producers have added to a stream lately, so that a message that comes again is not added again.
//!
//! For: the ids that producers give their messages (`XADD … IDMP`), and the entries that they became.
//! Leaves to others: what a message's id is where the producer gives none.
//!
//! Invariants: of each producer the last messages are known, as many as the stream is set to, and none for longer than that;
//! the time of a message is that of its entry, whose id was made of it. Both trees of a producer have the same messages.

use std::sync::Arc;

use super::StreamId;
use crate::{Blob, CowTree, Millis, TreeItem};

/// All producers of a stream. Its clone is cheap.
#[derive(Clone, Debug)]
pub struct Producers(Arc<State>);

#[derive(Clone, Debug)]
struct State {
    memory: ProducerMemory,
    /// Messages that were ever added, and that came again.
    added: u64,
    duplicates: u64,
    /// Messages that are known, of all producers.
    known: usize,
    /// By name.
    producers: CowTree<Producer>,
}

/// How long, and how many, messages of a producer are known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerMemory {
    /// Seconds.
    pub seconds: u64,
    /// Messages of each producer.
    pub messages_max: u64,
}

impl Default for ProducerMemory {
    fn default() -> ProducerMemory {
        ProducerMemory { seconds: 100, messages_max: 100 }
    }
}

/// One who adds entries.
#[derive(Clone, Debug)]
pub struct Producer {
    name: Blob,
    /// By entry, which is the order in which they came.
    by_entry: CowTree<ProducerMessage>,
    /// By their own ids.
    by_id: CowTree<ProducerMessage>,
}

/// A message that became an entry.
#[derive(Clone, Debug)]
pub struct ProducerMessage {
    /// What its producer calls it.
    pub id: Blob,
    /// The entry, which may be gone from the stream.
    pub entry: StreamId,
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
        Producer { name: Blob::shared(name), by_entry: CowTree::new(), by_id: CowTree::new() }
    }

    /// Its name.
    pub fn name(&self) -> &Blob {
        &self.name
    }

    /// What is known of it, in the order in which it came.
    pub fn messages(&self) -> impl ExactSizeIterator<Item = &ProducerMessage> {
        self.by_entry.iter()
    }

    pub(super) fn message_at(&self, at: usize) -> Option<&ProducerMessage> {
        self.by_entry.get(at)
    }

    fn find(&self, id: &[u8]) -> Option<StreamId> {
        self.by_id.get(self.place(id)).filter(|message| *message.id == *id).map(|message| message.entry)
    }

    fn place(&self, id: &[u8]) -> usize {
        self.by_id.partition_point(|message| *message.id < *id)
    }

    fn push(&mut self, message: ProducerMessage) {
        let at = self.place(&message.id);
        self.by_id.insert(at, message.clone());
        self.by_entry.push_back(message);
    }

    fn forget_first(&mut self) {
        if let Some(message) = self.by_entry.pop_front() {
            self.by_id.remove(self.place(&message.id));
        }
    }

    /// Forgets what is too old; how much that was.
    fn forget_old(&mut self, memory: ProducerMemory, now: Millis) -> usize {
        let before = self.by_entry.len();
        while self.by_entry.first().is_some_and(|message| memory.is_over(message.entry, now)) {
            self.forget_first();
        }
        before - self.by_entry.len()
    }
}

impl ProducerMemory {
    fn is_over(self, entry: StreamId, now: Millis) -> bool {
        entry.ms.saturating_add(self.seconds.saturating_mul(1000)) <= u64::try_from(now.0).unwrap_or(0)
    }
}

impl Default for Producers {
    fn default() -> Producers {
        Producers::new(ProducerMemory::default(), 0, 0)
    }
}

impl Producers {
    /// Nobody yet, but for what was counted before.
    pub fn new(memory: ProducerMemory, added: u64, duplicates: u64) -> Producers {
        Producers(Arc::new(State { memory, added, duplicates, known: 0, producers: CowTree::new() }))
    }

    /// How long, and how many, messages are known.
    pub fn memory(&self) -> ProducerMemory {
        self.0.memory
    }

    /// Messages that were ever added.
    pub fn added(&self) -> u64 {
        self.0.added
    }

    /// Messages that came again, and were not added.
    pub fn duplicates(&self) -> u64 {
        self.0.duplicates
    }

    /// Messages that are known, of all producers.
    pub fn known(&self) -> usize {
        self.0.known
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

    /// The entry that a message became, if it is known.
    pub fn find(&self, producer: &[u8], id: &[u8], now: Millis) -> Option<StreamId> {
        let found = self.0.producers.get(self.place(producer)).filter(|found| *found.name == *producer);
        found.and_then(|found| found.find(id)).filter(|entry| !self.0.memory.is_over(*entry, now))
    }

    /// Counts a message that came again.
    pub fn note_duplicate(&mut self) {
        Arc::make_mut(&mut self.0).duplicates += 1;
    }

    /// Notes the entry that a message has become, which is the last one of the stream; forgets what there is no room for, or
    /// what is too old.
    pub fn note(&mut self, producer: &[u8], id: &[u8], entry: StreamId, now: Millis) {
        let memory = self.0.memory;
        self.change(producer, |producer| {
            producer.forget_old(memory, now);
            while producer.by_entry.len() as u64 >= memory.messages_max {
                producer.forget_first();
            }
            producer.push(ProducerMessage { id: Blob::shared(id), entry });
        });
        let state = Arc::make_mut(&mut self.0);
        state.added += 1;
        // Producers that say nothing any more go in turn: two are looked at for each message, which brings one at most.
        for step in 0..2 {
            let at = (state.added.wrapping_mul(2) + step) as usize % state.producers.len();
            let (forgotten, is_silent) = state
                .producers
                .update(at, |producer| (producer.forget_old(memory, now), producer.by_entry.is_empty()))
                .unwrap_or_default();
            state.known -= forgotten;
            if is_silent {
                state.producers.remove(at);
            }
        }
    }

    /// Sets how much is known from now on. Another memory begins empty.
    pub fn set_memory(&mut self, memory: ProducerMemory) {
        if memory != self.0.memory {
            *self = Producers::new(memory, self.0.added, self.0.duplicates);
        }
    }

    /// Adds a message as it was known elsewhere. `None`: it is known, or none of this producer's can follow the one before.
    pub fn restore(&mut self, producer: &[u8], message: ProducerMessage) -> Option<()> {
        self.change(producer, |producer| {
            let follows = producer.by_entry.last().is_none_or(|last| last.entry < message.entry);
            (follows && producer.find(&message.id).is_none()).then(|| producer.push(message))
        })
    }

    fn place(&self, name: &[u8]) -> usize {
        self.0.producers.partition_point(|producer| *producer.name < *name)
    }

    /// Changes a producer, who may be a new one.
    fn change<T>(&mut self, name: &[u8], change: impl FnOnce(&mut Producer) -> T) -> T {
        let at = self.place(name);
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
        state.known = state.known + after - before;
        result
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
            producers.note(producer, message, id(ms), now)
        } else {
            producers.note_duplicate()
        }
        is_new
    }

    #[test]
    fn the_last_messages_of_each_producer_are_known() {
        let mut producers = Producers::default();
        producers.set_memory(ProducerMemory { seconds: 60, messages_max: 3 });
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
        assert_eq!((producers.known(), producers.added(), producers.duplicates()), (6, 7, 2));
        // The same memory changes nothing, another one forgets all but the counts.
        producers.set_memory(producers.memory());
        assert_eq!(producers.known(), 6);
        producers.set_memory(ProducerMemory::default());
        assert_eq!((producers.known(), producers.iter().len(), producers.added()), (0, 0, 7));
    }

    #[test]
    fn what_is_old_is_forgotten_and_silent_producers_are_too() {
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
        assert_eq!((producers.iter().len(), producers.known()), (2, 101));
        assert_eq!(producers.iter().map(|producer| producer.messages().len()).sum::<usize>(), 101);
    }

    #[test]
    fn what_was_known_elsewhere_has_its_order() {
        let mut producers = Producers::new(ProducerMemory::default(), 9, 1);
        let message = |text: &[u8], ms| ProducerMessage { id: Blob::shared(text), entry: id(ms) };
        assert_eq!(producers.restore(b"p", message(b"b", 2)), Some(()));
        assert_eq!(producers.restore(b"p", message(b"a", 3)), Some(()));
        for wrong in [message(b"c", 3), message(b"a", 4)] {
            assert_eq!(producers.restore(b"p", wrong), None);
        }
        assert_eq!(producers.known(), 2);
    }
}
