//! Key locks for `MIGRATE`: on each node, only one client at a time migrates a key.
//!
//! A client locks all its keys at once and holds none while it waits, so there is no deadlock.

use std::collections::BTreeSet;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_keyspace::DbIndex;
use tokio::sync::Notify;

type DbKey = (DbIndex, Bytes);

/// The keys that clients of this node are migrating.
#[derive(Debug, Default)]
pub(crate) struct MigrateLocks {
    keys: Mutex<BTreeSet<DbKey>>,
    released: Notify,
}

/// Unlocks its keys when dropped.
pub(crate) struct MigrateGuard<'a> {
    locks: &'a MigrateLocks,
    keys: Vec<DbKey>,
}

impl MigrateLocks {
    /// Waits until all keys are free, and locks them.
    pub(crate) async fn lock(&self, keys: Vec<DbKey>) -> MigrateGuard<'_> {
        loop {
            let mut released = std::pin::pin!(self.released.notified());
            released.as_mut().enable();
            {
                let mut locked = self.keys.lock();
                if keys.iter().all(|key| !locked.contains(key)) {
                    locked.extend(keys.iter().cloned());
                    return MigrateGuard { locks: self, keys };
                }
            }
            released.await;
        }
    }
}

impl Drop for MigrateGuard<'_> {
    fn drop(&mut self) {
        let mut locked = self.locks.keys.lock();
        for key in &self.keys {
            locked.remove(key);
        }
        drop(locked);
        self.locks.released.notify_waiters();
    }
}
