//! Keys on their way to other servers: one client of a node at a time moves a key.
//!
//! Invariant: nobody waits for a key that nobody moves. A client that waits holds none.

use std::collections::BTreeSet;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_keyspace::DbIndex;
use tokio::sync::Notify;

type DbKey = (DbIndex, Bytes);

/// Keys that clients of this node are moving.
#[derive(Debug, Default)]
pub(crate) struct MigrateLocks {
    keys: Mutex<BTreeSet<DbKey>>,
    released: Notify,
}

/// Keys that nobody else moves until it is dropped.
pub(crate) struct MigrateGuard<'a> {
    locks: &'a MigrateLocks,
    keys: Vec<DbKey>,
}

impl MigrateLocks {
    /// Waits until nobody else moves any of them.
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
