//! Tracks, for each Redis replica, the dirty keys and Pub/Sub messages that it has not yet been sent.
//!
//! Only key names are recorded, so a slow replica costs little memory. Beyond [`KEYS_MAX`] keys, or a part of the
//! clients' share of memory, the whole database is marked dirty. Only the newest [`MESSAGES_BYTES_MAX`] of messages are
//! kept. Without replicas, an entry costs one atomic load.
//!
//! The apply task records changes under the state's write lock, and `session::replica_feed` takes them under its read
//! lock, so the dirty keys always match the state.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use parking_lot::Mutex;
use quorate_commands::Message;
use quorate_keyspace::{Changes, DbIndex};
use tokio::sync::Notify;

use super::stream_table::StreamTable;
use crate::clients::memory::{Charge, ClientMemory};
use crate::clients::notifications::Notification;

/// The most dirty keys that are tracked individually per database.
const KEYS_MAX: usize = 1 << 20;
/// The overhead per dirty key.
const KEY_BYTES: usize = 40;
/// The most message bytes queued per replica. The oldest are dropped, as Pub/Sub permits.
const MESSAGES_BYTES_MAX: usize = 1 << 20;
/// The overhead per message.
const MESSAGE_BYTES: usize = 128;

/// The Redis replicas of a node.
#[derive(Debug, Default)]
pub(crate) struct RedisReplicas {
    count: AtomicUsize,
    next_id: AtomicU64,
    all: Mutex<BTreeMap<u64, Arc<Unsent>>>,
    pub(crate) streams: StreamTable,
    memory: Arc<ClientMemory>,
}

/// The changes that one replica has not yet been sent.
#[derive(Debug, Default)]
struct Unsent {
    dbs: Mutex<BTreeMap<DbIndex, Changed>>,
    messages: Mutex<Messages>,
    arrived: Notify,
}

/// Messages for the replica's own subscribers.
#[derive(Debug, Default)]
struct Messages {
    waiting: VecDeque<Message>,
    bytes: Charge,
}

/// The changes of one database.
#[derive(Debug, Default)]
pub(crate) struct Changed {
    /// Any key may have changed.
    pub(crate) all: bool,
    /// The dirty keys, unless `all` is set.
    pub(crate) keys: BTreeSet<Box<[u8]>>,
    /// The memory of `keys`.
    bytes: Charge,
}

impl Changed {
    fn new(memory: &ClientMemory) -> Changed {
        Changed { all: false, keys: BTreeSet::new(), bytes: memory.charge_common(0) }
    }

    /// Marks keys as dirty, or the whole database if `all` is set or the keys pass `bytes_max`.
    fn add(&mut self, all: bool, keys: impl ExactSizeIterator<Item = Box<[u8]>>, bytes_max: usize) {
        self.all |= all || self.keys.len() + keys.len() > KEYS_MAX;
        let mut bytes = self.bytes.get();
        if !self.all {
            for key in keys {
                let key_bytes = KEY_BYTES + key.len();
                bytes += if self.keys.insert(key) { key_bytes } else { 0 };
            }
        }
        self.all |= bytes > bytes_max;
        if self.all {
            (self.keys, bytes) = (BTreeSet::new(), 0);
        }
        self.bytes.set(bytes);
    }
}

/// One replica's subscription to changes. Dropping it unsubscribes.
#[derive(Debug)]
pub(crate) struct ChangeSubscription {
    id: u64,
    replicas: Arc<RedisReplicas>,
    unsent: Arc<Unsent>,
}

impl RedisReplicas {
    pub(crate) fn new(memory: Arc<ClientMemory>) -> RedisReplicas {
        RedisReplicas { memory, ..RedisReplicas::default() }
    }

    /// Returns whether any replica subscribes to changes.
    pub(crate) fn has_subscribers(&self) -> bool {
        self.count.load(Ordering::Acquire) > 0
    }

    /// Records the keys that an entry changed.
    pub(crate) fn record_changes(&self, changes: &[(DbIndex, Changes)]) {
        for unsent in self.all.lock().values() {
            let mut dbs = unsent.dbs.lock();
            for (db, changes) in changes {
                let changed = dbs.entry(*db).or_insert_with(|| Changed::new(&self.memory));
                changed.add(changes.all, changes.keys.iter().cloned(), self.memory.common_bytes_max());
            }
            drop(dbs);
            unsent.arrived.notify_one();
        }
    }

    /// Records the Pub/Sub messages among an entry's effects. Call it after `record_changes`.
    pub(crate) fn record_messages(&self, effects: &[Notification]) {
        let messages = effects.iter().filter_map(|effect| match effect {
            Notification::Message(message) => Some(message),
            _ => None,
        });
        let messages: Vec<&Message> = messages.collect();
        if messages.is_empty() {
            return;
        }
        for unsent in self.all.lock().values() {
            let mut kept = unsent.messages.lock();
            messages.iter().for_each(|message| kept.push(message));
            drop(kept);
            unsent.arrived.notify_one();
        }
    }

    /// Marks these databases dirty as a whole.
    pub(crate) fn mark_all_dirty(&self, dbs: impl Iterator<Item = DbIndex>) {
        let all: Vec<_> = dbs.map(|db| (db, Changes { all: true, keys: Vec::new() })).collect();
        self.record_changes(&all);
    }

    pub(crate) fn subscribe(self: &Arc<RedisReplicas>) -> ChangeSubscription {
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        let messages = Mutex::new(Messages { waiting: VecDeque::new(), bytes: self.memory.charge_common(0) });
        let unsent = Arc::new(Unsent { messages, ..Unsent::default() });
        let mut all = self.all.lock();
        all.insert(id, Arc::clone(&unsent));
        self.count.store(all.len(), Ordering::Release);
        ChangeSubscription { id, replicas: Arc::clone(self), unsent }
    }
}

impl ChangeSubscription {
    pub(super) fn memory(&self) -> &ClientMemory {
        &self.replicas.memory
    }

    /// Takes the dirty keys.
    pub(crate) fn take(&self) -> BTreeMap<DbIndex, Changed> {
        std::mem::take(&mut *self.unsent.dbs.lock())
    }

    /// Marks taken keys as dirty again.
    pub(crate) fn put_back(&self, changes: BTreeMap<DbIndex, Changed>) {
        let mut dbs = self.unsent.dbs.lock();
        for (db, changes) in changes {
            let changed = dbs.entry(db).or_insert_with(|| Changed::new(self.memory()));
            changed.add(changes.all, changes.keys.into_iter(), self.memory().common_bytes_max());
        }
        drop(dbs);
        self.unsent.arrived.notify_one();
    }

    pub(crate) fn take_messages(&self) -> VecDeque<Message> {
        let mut messages = self.unsent.messages.lock();
        messages.bytes.set(0);
        std::mem::take(&mut messages.waiting)
    }

    /// Resolves when an entry has been applied since the previous call.
    pub(crate) async fn arrived(&self) {
        self.unsent.arrived.notified().await;
    }
}

impl Messages {
    fn push(&mut self, message: &Message) {
        let bytes = |message: &Message| MESSAGE_BYTES + message.channel.len() + message.payload.len();
        let mut total = self.bytes.get() + bytes(message);
        self.waiting.push_back(message.clone());
        while total > MESSAGES_BYTES_MAX {
            let Some(oldest) = self.waiting.pop_front() else { break };
            total -= bytes(&oldest);
        }
        self.bytes.set(total);
    }
}

impl Drop for ChangeSubscription {
    fn drop(&mut self) {
        let mut all = self.replicas.all.lock();
        all.remove(&self.id);
        self.replicas.count.store(all.len(), Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_replica_gets_a_key_once_and_too_many_keys_dirty_the_database() {
        let replicas = Arc::<RedisReplicas>::default();
        assert!(!replicas.has_subscribers());
        let (a, b) = (replicas.subscribe(), replicas.subscribe());
        let keys = |names: &[&str]| Changes {
            all: false,
            keys: names.iter().map(|name| name.as_bytes().into()).collect(),
        };
        replicas.record_changes(&[(DbIndex::ZERO, keys(&["x", "y", "x"]))]);
        assert_eq!(a.take()[&DbIndex::ZERO].keys.len(), 2);
        assert!(a.take().is_empty());
        replicas.record_changes(&[(DbIndex::ZERO, keys(&["z"]))]);
        assert_eq!((a.take()[&DbIndex::ZERO].keys.len(), b.take()[&DbIndex::ZERO].keys.len()), (1, 3));
        let many: Vec<String> = (0..=KEYS_MAX).map(|i| i.to_string()).collect();
        replicas
            .record_changes(&[(DbIndex::ZERO, keys(&many.iter().map(String::as_str).collect::<Vec<_>>()))]);
        let taken = a.take();
        assert!(taken[&DbIndex::ZERO].all && taken[&DbIndex::ZERO].keys.is_empty());
        a.put_back(taken);
        replicas.record_changes(&[(DbIndex::ZERO, keys(&["z"]))]);
        assert!(a.take()[&DbIndex::ZERO].all);
        replicas.record_changes(&[(DbIndex::ZERO, keys(&["z"]))]);
        a.put_back(BTreeMap::from([(
            DbIndex::ZERO,
            Changed { keys: [(*b"y").into()].into(), ..Changed::default() },
        )]));
        assert_eq!(a.take()[&DbIndex::ZERO].keys.len(), 2);
        drop((a, b));
        assert!(!replicas.has_subscribers());
    }

    #[test]
    fn the_last_messages_wait_for_a_replica() {
        let replicas = Arc::<RedisReplicas>::default();
        let a = replicas.subscribe();
        let message = |payload: Vec<u8>| {
            let (channel, payload) = (b"c"[..].into(), payload.into());
            [Notification::Message(Message { shard: false, channel, payload }), Notification::Gap]
        };
        replicas.record_messages(&message(b"1".to_vec()));
        replicas.record_messages(&message(b"2".to_vec()));
        let taken: Vec<_> = a.take_messages().into_iter().map(|message| message.payload).collect();
        assert_eq!(taken, ["1", "2"]);
        for i in 0..4 {
            replicas.record_messages(&message(vec![i; MESSAGES_BYTES_MAX / 3]));
        }
        let taken: Vec<_> = a.take_messages().into_iter().map(|message| message.payload[0]).collect();
        assert_eq!(taken, [2, 3]);
        replicas.record_messages(&message(vec![0; MESSAGES_BYTES_MAX]));
        assert!(a.take_messages().is_empty());
    }
}
