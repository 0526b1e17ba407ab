//! Stock replicas: who follows this node, and which keys have changed since each was last told.
//!
//! For: the notes. Leaves to others: what a follower is told (`session::replica_feed`), streams whose replicas are away
//! ([`super::places`]).
//! Invariants: a follower notes keys, not bytes, so a slow one costs no more than the names of what has changed; who
//! has more than [`KEYS_MAX`] of them is told of the whole database; of messages the last [`MESSAGES_BYTES_MAX`] are
//! kept. Without followers an entry costs one atomic load.
//! Called by: the apply task with the state locked for writing (`note`), a feed with it locked for reading (the rest),
//! so what is noted and what the state holds belong together.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use parking_lot::Mutex;
use quorate_commands::Message;
use quorate_keyspace::{Changes, DbIndex};
use tokio::sync::Notify;

use super::stream_table::StreamTable;
use crate::clients::notifications::Notification;

/// Changed keys of a database that are noted one by one.
const KEYS_MAX: usize = 1 << 20;
/// Bytes of messages that wait for a replica; the oldest go first, as messages do of which nobody has heard.
const MESSAGES_BYTES_MAX: usize = 1 << 20;
/// What a message takes beside its bytes.
const MESSAGE_BYTES: usize = 128;

/// The replicas of a node.
#[derive(Debug, Default)]
pub(crate) struct RedisReplicas {
    count: AtomicUsize,
    next_id: AtomicU64,
    all: Mutex<BTreeMap<u64, Arc<Unsent>>>,
    /// Their streams.
    pub(crate) streams: StreamTable,
}

/// What one of them has not yet been told.
#[derive(Debug, Default)]
struct Unsent {
    dbs: Mutex<BTreeMap<DbIndex, Changed>>,
    messages: Mutex<Messages>,
    arrived: Notify,
}

/// Messages that a replica's own subscribers are to hear.
#[derive(Debug, Default)]
struct Messages {
    waiting: VecDeque<Message>,
    bytes: usize,
}

/// The changes of one database.
#[derive(Debug, Default)]
pub(crate) struct Changed {
    /// Any key may have changed.
    pub(crate) all: bool,
    /// These have, otherwise.
    pub(crate) keys: BTreeSet<Box<[u8]>>,
}

/// A replica's place among the followers; its end is the end of that.
#[derive(Debug)]
pub(crate) struct ChangeSubscription {
    id: u64,
    replicas: Arc<RedisReplicas>,
    unsent: Arc<Unsent>,
}

impl RedisReplicas {
    /// Whether anybody wants to know.
    pub(crate) fn has_subscribers(&self) -> bool {
        self.count.load(Ordering::Acquire) > 0
    }

    /// Notes what an entry has changed.
    pub(crate) fn record_changes(&self, changes: &[(DbIndex, Changes)]) {
        for unsent in self.all.lock().values() {
            let mut dbs = unsent.dbs.lock();
            for (db, changes) in changes {
                let changed = dbs.entry(*db).or_default();
                changed.all |= changes.all || changed.keys.len() + changes.keys.len() > KEYS_MAX;
                if changed.all {
                    changed.keys = BTreeSet::new();
                } else {
                    changed.keys.extend(changes.keys.iter().cloned());
                }
            }
            drop(dbs);
            unsent.arrived.notify_one();
        }
    }

    /// Notes the messages among what an entry has left to be delivered. To be called after what it has changed is
    /// noted.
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

    /// Notes that everything in these databases may have changed.
    pub(crate) fn mark_all_dirty(&self, dbs: impl Iterator<Item = DbIndex>) {
        let all: Vec<_> = dbs.map(|db| (db, Changes { all: true, keys: Vec::new() })).collect();
        self.record_changes(&all);
    }

    /// Begins to note for one more.
    pub(crate) fn subscribe(self: &Arc<RedisReplicas>) -> ChangeSubscription {
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        let unsent = Arc::<Unsent>::default();
        let mut all = self.all.lock();
        all.insert(id, Arc::clone(&unsent));
        self.count.store(all.len(), Ordering::Release);
        ChangeSubscription { id, replicas: Arc::clone(self), unsent }
    }
}

impl ChangeSubscription {
    /// Takes the notes of what has changed.
    pub(crate) fn take(&self) -> BTreeMap<DbIndex, Changed> {
        std::mem::take(&mut *self.unsent.dbs.lock())
    }

    /// Notes again what was taken.
    pub(crate) fn put_back(&self, changes: BTreeMap<DbIndex, Changed>) {
        let mut dbs = self.unsent.dbs.lock();
        for (db, changes) in changes {
            let changed = dbs.entry(db).or_default();
            changed.all |= changes.all;
            changed.keys.extend(changes.keys);
            if changed.all {
                changed.keys = BTreeSet::new();
            }
        }
        drop(dbs);
        self.unsent.arrived.notify_one();
    }

    /// Takes the messages.
    pub(crate) fn take_messages(&self) -> VecDeque<Message> {
        std::mem::take(&mut *self.unsent.messages.lock()).waiting
    }

    /// Resolves when an entry has been applied since it was last asked.
    pub(crate) async fn arrived(&self) {
        self.unsent.arrived.notified().await;
    }
}

impl Messages {
    fn push(&mut self, message: &Message) {
        let bytes = |message: &Message| MESSAGE_BYTES + message.channel.len() + message.payload.len();
        self.bytes += bytes(message);
        self.waiting.push_back(message.clone());
        while self.bytes > MESSAGES_BYTES_MAX {
            let Some(oldest) = self.waiting.pop_front() else { break };
            self.bytes -= bytes(&oldest);
        }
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
        a.put_back(BTreeMap::from([(DbIndex::ZERO, Changed { all: false, keys: [(*b"y").into()].into() })]));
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
