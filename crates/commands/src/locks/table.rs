//! The table of locks, and its snapshot format. A clone takes constant time.
//!
//! ```text
//! table := token:i64 lock*                  nothing before the first lock
//! lock  := expires:i64 (ms) name_bytes:u32 name holder_bytes:u32 holder       sorted by name
//! ```

use std::sync::Arc;

use quorate_keyspace::{CowTree, Millis, TreeItem};

use crate::blocking::codec::{put_bytes, take_array, take_bytes};

/// The accounted size of a lock without its name and its holder.
const LOCK_OVERHEAD_BYTES: usize = 128;

#[derive(Debug)]
pub(super) struct Lock {
    pub(super) name: Box<[u8]>,
    pub(super) holder: Box<[u8]>,
    pub(super) expires: Millis,
}

impl Lock {
    pub(super) fn bytes(&self) -> usize {
        LOCK_OVERHEAD_BYTES + self.name.len() + self.holder.len()
    }
}

#[derive(Debug, Clone)]
struct Item(Arc<Lock>);

impl TreeItem for Item {}

/// The held locks, and the expired ones that have not been removed yet.
#[derive(Debug, Clone, Default)]
pub(crate) struct LockTable {
    /// The last fencing token of any lock.
    pub(super) token: i64,
    by_name: CowTree<Item>,
    /// The same locks, by their expiry and then their name.
    by_expiry: CowTree<Item>,
    bytes: usize,
}

impl LockTable {
    /// Returns the accounted memory.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        if self.token != 0 || !self.by_name.is_empty() {
            out.extend(self.token.to_le_bytes());
        }
        for Item(lock) in self.by_name.iter() {
            out.extend(lock.expires.0.to_le_bytes());
            put_bytes(&lock.name, &mut out);
            put_bytes(&lock.holder, &mut out);
        }
        out
    }

    pub(crate) fn decode(mut bytes: &[u8]) -> Option<LockTable> {
        let (mut table, from) = (LockTable::default(), &mut bytes);
        if !from.is_empty() {
            table.token = i64::from_le_bytes(take_array(from)?);
        }
        while !from.is_empty() {
            let expires = Millis(i64::from_le_bytes(take_array(from)?));
            table.insert(Lock { name: take_bytes(from)?.into(), holder: take_bytes(from)?.into(), expires });
        }
        Some(table)
    }

    pub(super) fn get(&self, name: &[u8]) -> Option<&Lock> {
        self.by_name
            .get(self.name_position(name))
            .map(|Item(lock)| &**lock)
            .filter(|lock| *lock.name == *name)
    }

    /// Replaces the lock of that name.
    pub(super) fn insert(&mut self, lock: Lock) {
        self.remove(&lock.name);
        self.bytes += lock.bytes();
        let lock = Arc::new(lock);
        self.by_name.insert(self.name_position(&lock.name), Item(Arc::clone(&lock)));
        self.by_expiry.insert(self.expiry_position(&lock), Item(lock));
    }

    pub(super) fn remove(&mut self, name: &[u8]) {
        let Some(lock) = self.get(name) else { return };
        let (bytes, position) = (lock.bytes(), self.expiry_position(lock));
        self.by_expiry.remove(position);
        self.by_name.remove(self.name_position(name));
        self.bytes -= bytes;
    }

    pub(super) fn remove_expired(&mut self, now: Millis, count_max: usize) {
        for _ in 0..count_max {
            let Some(Item(lock)) = self.by_expiry.first().filter(|Item(lock)| lock.expires <= now) else {
                return;
            };
            self.remove(&Arc::clone(lock).name);
        }
    }

    fn name_position(&self, name: &[u8]) -> usize {
        self.by_name.partition_point(|Item(other)| *other.name < *name)
    }

    fn expiry_position(&self, lock: &Lock) -> usize {
        self.by_expiry
            .partition_point(|Item(other)| (other.expires, &other.name) < (lock.expires, &lock.name))
    }
}
