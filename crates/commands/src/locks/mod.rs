//! The library's locks. They are replicated state outside the keyspace, so no command, flush or eviction can reach them.
//!
//! Below [`State::LOCK_TABLE`] they are in a [hash] instead.
//!
//! Invariants: only its holder or its TTL ends a lock. Each token is greater than all earlier ones. Each acquisition changes
//! the version of the lock's [`guard_key`].

pub mod hash;
mod table;

use quorate_keyspace::{DbIndex, Millis, Version};

use self::table::Lock;
pub(crate) use self::table::LockTable;
use crate::{Error, Events, State, time};

/// How much memory locks may take although the data is at its limit. The task that frees memory may need one.
const RESERVE_BYTES: usize = 1 << 20;
/// The most expired locks that one entry removes, in addition to one for each acquisition.
const EXPIRED_PER_ENTRY_MAX: usize = 512;

/// What a contender does with a lock. The result is a number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LockAction {
    /// Returns a token, or the other holder's remaining milliseconds, negated.
    Acquire,
    /// Returns 1 if the contender has the lock, and otherwise 0.
    Renew,
    /// Returns 1 if the contender had the lock, and otherwise 0.
    Release,
}

/// One contender's action.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LockRequest<'a> {
    /// What it does.
    pub action: LockAction,
    /// The lock's name.
    pub name: &'a [u8],
    /// The contender's unique id.
    pub holder: &'a [u8],
    /// How long the lock lasts from this request on.
    pub ttl_ms: u32,
}

/// Returns the Pub/Sub channel on which the releases of a lock are announced.
pub fn release_channel(name: &[u8]) -> Vec<u8> {
    [b"quorate:lock:", name].concat()
}

/// Returns a key of database 0 that does not exist. A transaction that watches it commits only before the lock's next
/// acquisition.
pub fn guard_key(name: &[u8]) -> Vec<u8> {
    [hash::KEY, b":lock:", name].concat()
}

impl State {
    /// Returns the id of a lock's holder, at any feature level.
    pub fn lock_holder(&self, name: &[u8]) -> Option<&[u8]> {
        if self.feature_level < State::LOCK_TABLE {
            return hash::holder(self, name);
        }
        self.live_lock(name).map(|lock| &*lock.holder)
    }

    /// Applies a request, and returns the result of its action. Needs [`State::LOCK_TABLE`].
    ///
    /// # Errors
    /// Memory is full, and the locks have used up their reserve.
    pub fn change_lock(
        &mut self,
        LockRequest { action, name, holder, ttl_ms }: LockRequest<'_>,
        version: Version,
        events: &mut Events,
    ) -> Result<i64, Error> {
        let expires = Millis(self.clock.0.saturating_add(ttl_ms.into()));
        let lock = Lock { name: name.into(), holder: holder.into(), expires };
        match (action, self.live_lock(name)) {
            (LockAction::Acquire, Some(held)) if *held.holder != *holder => {
                Ok(self.clock.0.saturating_sub(held.expires.0))
            }
            (LockAction::Acquire, _) => self.acquire(lock, version),
            (LockAction::Renew, Some(held)) if *held.holder == *holder => {
                self.locks.insert(lock);
                Ok(1)
            }
            (LockAction::Release, Some(held)) if *held.holder == *holder => {
                self.locks.remove(name);
                events.publish(false, &release_channel(name), b"");
                Ok(1)
            }
            (LockAction::Renew | LockAction::Release, _) => Ok(0),
        }
    }

    /// Frees the memory of some expired locks.
    pub fn remove_expired_locks(&mut self) {
        self.locks.remove_expired(self.clock, EXPIRED_PER_ENTRY_MAX);
    }

    fn live_lock(&self, name: &[u8]) -> Option<&Lock> {
        self.locks.get(name).filter(|lock| lock.expires > self.clock)
    }

    fn acquire(&mut self, lock: Lock, version: Version) -> Result<i64, Error> {
        self.locks.remove_expired(self.clock, 1);
        if self.locks.bytes() + lock.bytes() > RESERVE_BYTES
            && (self.is_over_limit() || !self.fits_ceiling(lock.bytes()))
        {
            return Err(Error::OutOfMemory);
        }
        self.keyspace.db_mut(DbIndex::ZERO).mark_removed(&guard_key(&lock.name), version);
        self.locks.insert(lock);
        // At least the cluster time, so that tokens also rise after a restore from a backup.
        self.locks.token = self.locks.token.saturating_add(1).max(time::in_log(self, self.clock));
        Ok(self.locks.token)
    }
}

#[cfg(test)]
impl State {
    /// Adds two locks, which span two blocks of a snapshot.
    pub(crate) fn add_sample_locks(&mut self) {
        for name in [&b"job"[..], &[b'x'; 50_000]] {
            let lock = Lock {
                name: name.into(),
                holder: b"holder"[..].into(),
                expires: Millis(self.clock.0 + 10_000),
            };
            self.acquire(lock, Version(1)).expect("there is no limit");
        }
    }
}
