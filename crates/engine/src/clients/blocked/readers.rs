//! Clients that block locally on streams (`XREAD BLOCK`).
//!
//! Such a read consumes nothing, so it is not replicated: the client retries after every change to one of its keys.
//!
//! Invariant: a change applied after a client's read wakes it. The client registers its keys before it reads, and the
//! apply task picks up new keys with the state locked, so before any change that the read has not seen.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use quorate_keyspace::{DbIndex, Keyspace};
use tokio::sync::Notify;

type Key = (DbIndex, Arc<[u8]>);
/// A key and the id of a reader blocked on it.
type Registration = (DbIndex, Arc<[u8]>, u64);

/// The blocked readers, by key.
#[derive(Debug, Default)]
pub(crate) struct Readers {
    inner: Mutex<Inner>,
    /// Keys were added or removed since the last sync with the keyspace.
    has_updates: AtomicBool,
}

#[derive(Debug, Default)]
struct Inner {
    last_id: u64,
    waiting: BTreeMap<Registration, Arc<Notify>>,
    /// Keys that the keyspace must start (`true`) or stop watching.
    updates: Vec<(Key, bool)>,
}

/// A client's registration for changes to some keys. Dropping it unregisters the client.
#[derive(Debug)]
pub struct Reader {
    id: u64,
    keys: Vec<Key>,
    changed: Arc<Notify>,
    readers: Arc<Readers>,
}

impl Reader {
    /// Resolves once one of the keys has changed since the last call.
    pub async fn changed(&self) {
        self.changed.notified().await;
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        let mut inner = self.readers.inner.lock();
        for (db, key) in self.keys.drain(..) {
            inner.waiting.remove(&(db, Arc::clone(&key), self.id));
            inner.updates.push(((db, key), false));
        }
        self.readers.has_updates.store(true, Ordering::Release);
    }
}

impl Readers {
    /// Registers a reader for these keys.
    pub(crate) fn register<'a>(
        self: &Arc<Readers>,
        db: DbIndex,
        keys: impl Iterator<Item = &'a [u8]>,
    ) -> Reader {
        let changed = Arc::new(Notify::new());
        let mut inner = self.inner.lock();
        inner.last_id += 1;
        let id = inner.last_id;
        let mut own: Vec<Key> = keys.map(|key| (db, Arc::from(key))).collect();
        own.sort_unstable();
        own.dedup();
        for (db, key) in &own {
            inner.waiting.insert((*db, Arc::clone(key), id), Arc::clone(&changed));
            inner.updates.push(((*db, Arc::clone(key)), true));
        }
        self.has_updates.store(true, Ordering::Release);
        Reader { id, keys: own, changed, readers: Arc::clone(self) }
    }

    /// Updates the keys that the keyspace watches. The caller holds the state lock.
    pub(crate) fn sync_keys(&self, keyspace: &mut Keyspace) {
        if !self.has_updates.swap(false, Ordering::AcqRel) {
            return;
        }
        for ((db, key), is_awaited) in std::mem::take(&mut self.inner.lock().updates) {
            if is_awaited {
                keyspace.db_mut(db).await_key(&key);
            } else {
                keyspace.db_mut(db).release_key(&key);
            }
        }
    }

    /// Collects the readers of a changed key, to be woken once the state is unlocked.
    pub(crate) fn changed(&self, db: DbIndex, key: &Arc<[u8]>, to_wake: &mut Vec<Arc<Notify>>) {
        let inner = self.inner.lock();
        let of_key = (db, Arc::clone(key), 0)..=(db, Arc::clone(key), u64::MAX);
        to_wake.extend(inner.waiting.range(of_key).map(|(_, changed)| Arc::clone(changed)));
    }

    /// Registers all keys with a keyspace from a snapshot, and wakes all readers because anything may have changed.
    pub(crate) fn on_snapshot_installed(&self, keyspace: &mut Keyspace) {
        let mut inner = self.inner.lock();
        inner.updates.clear();
        for ((db, key, _), changed) in &inner.waiting {
            keyspace.db_mut(*db).await_key(key);
            changed.notify_one();
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.inner.lock().waiting.is_empty()
    }

    pub(crate) fn wake_all(&self) {
        self.inner.lock().waiting.values().for_each(|changed| changed.notify_one());
    }
}

#[cfg(test)]
mod tests {
    use quorate_keyspace::{Millis, Seed, Value, Version};

    use super::*;

    #[tokio::test]
    async fn a_change_after_the_read_wakes_the_reader() {
        let readers = Arc::new(Readers::default());
        let mut keyspace = Keyspace::new(Seed([1; 16]));
        let reader = readers.register(DbIndex::ZERO, [&b"a"[..], b"b", b"a"].into_iter());
        let change = |keyspace: &mut Keyspace, key: &[u8]| {
            readers.sync_keys(keyspace);
            let db = keyspace.db_mut(DbIndex::ZERO);
            db.set(key, Value::integer(1), None, Version(1));
            let mut to_wake = Vec::new();
            db.take_ready_keys().iter().for_each(|key| readers.changed(DbIndex::ZERO, key, &mut to_wake));
            to_wake.iter().for_each(|changed| changed.notify_one());
        };
        change(&mut keyspace, b"b");
        reader.changed().await;
        change(&mut keyspace, b"c");
        let again = tokio::time::timeout(std::time::Duration::from_millis(1), reader.changed()).await;
        assert!(again.is_err(), "nobody waits for c");

        let mut other = Keyspace::new(Seed([1; 16]));
        readers.on_snapshot_installed(&mut other);
        reader.changed().await;
        change(&mut other, b"a");
        reader.changed().await;
        drop(reader);
        readers.sync_keys(&mut other);
        other.db_mut(DbIndex::ZERO).remove(b"a", Millis(0), Version(2));
        assert!(!other.db(DbIndex::ZERO).has_ready_keys());
    }
}
