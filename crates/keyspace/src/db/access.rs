//! Accesses that are not changes: they update only a key's LRU time or LFU counter.

use super::{Db, Scope, pseudo_random};
use crate::{AccessClock, Millis, Version};

impl Db {
    /// Records an access to a key. Returns whether the key exists at `now`. `version` seeds the LFU increment.
    pub fn touch(&mut self, key: &[u8], now: Millis, version: Version) -> bool {
        self.update_access(key, now, |clock, before, hash| {
            clock.after_access(before, pseudo_random(hash, version))
        })
    }

    /// Like [`Db::touch`], for an access at the earlier time `then`. A later LRU time stays.
    pub fn touch_at(&mut self, key: &[u8], then: Millis, now: Millis, version: Version) {
        self.update_access(key, now, |clock, before, hash| match clock {
            AccessClock::Time(_) => {
                let then = AccessClock::time(then.min(now)).initial();
                if clock.idle_seconds(then) < clock.idle_seconds(before) { then } else { before }
            }
            AccessClock::Frequency { .. } => clock.after_access(before, pseudo_random(hash, version)),
        });
    }

    /// Like [`Db::touch`], for a key that continues the history of one whose access field was `accessed`.
    pub fn touch_from(&mut self, key: &[u8], accessed: u32, now: Millis, version: Version) {
        self.update_access(key, now, |clock, _, hash| {
            clock.after_access(accessed, pseudo_random(hash, version))
        });
    }

    /// Replaces the access field of a key that exists at `now`. `update` also gets the key's hash.
    fn update_access(
        &mut self,
        key: &[u8],
        now: Millis,
        update: impl FnOnce(AccessClock, u32, u64) -> u32,
    ) -> bool {
        let hash = self.map.seed().hash(key);
        let Some((_, entry)) = self.map.get_hashed(hash, key).filter(|(_, entry)| !entry.is_expired(now))
        else {
            return false;
        };
        let accessed = update(self.access, entry.accessed(), hash);
        // Most accesses leave the field unchanged, and a write would copy nodes that a snapshot shares.
        if accessed != entry.accessed() {
            self.save(hash, key, Scope::Metadata);
            self.map.get_mut_hashed(hash, key).expect("the key was just found").set_accessed(accessed);
        }
        true
    }
}
