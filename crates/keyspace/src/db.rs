//! One database: keys with values, expiries and versions.
//!
//! Lookups take `now`. A key whose expiry is not after `now` is invisible, but stays stored and counted until a write
//! finds it or [`crate::Keyspace::remove_expired_keys`] reaches it. Both happen at apply, so every node stores the same
//! keys.
//!
//! Hash fields expire in the same way: [`crate::HashValue::at`] hides them, and a write or
//! [`crate::Keyspace::remove_expired_fields`] removes them. A separate index orders hashes by their earliest field
//! expiry.

mod access;
mod compact;
mod entry_mut;
mod journal;

use std::sync::Arc;

pub use entry_mut::EntryMut;
use journal::Journal;
pub use journal::{JournalCharge, Place, Scope};

use crate::awaited_keys::AwaitedKeys;
use crate::changed_keys::ChangedKeys;
use crate::garbage::GarbageBin;
use crate::keyspace::Garbage;
use crate::removals::{PREFIXES, Removals};
use crate::{
    AccessClock, Blob, CowMap, CowTree, CursorFormat, Entry, HashValue, Millis, Rng, Seed, TreeItem, Value,
    Version,
};

/// The keys of a database.
pub type Keys = CowMap<Entry>;

impl TreeItem for (Millis, Blob) {}

/// One database.
#[derive(Debug)]
pub struct Db {
    pub(crate) map: Keys,
    /// Every key with an expiry, in order of expiry. Derived from `map`, so snapshots leave it out.
    expiries: CowTree<(Millis, Blob)>,
    /// Every hash with expiring fields, ordered by its earliest field expiry. Also derived from `map`.
    field_expiries: CowTree<(Millis, Blob)>,
    pub(crate) removals: Removals,
    /// The keys that clients are blocked on. Derived from the blocked clients, so snapshots leave it out.
    awaited_keys: AwaitedKeys,
    /// Sum of the entries' accounted bytes.
    accounted_bytes: usize,
    /// See [`Db::largest_entry_bytes`].
    largest_entry_bytes: usize,
    garbage: GarbageBin,
    access: AccessClock,
    pub(crate) changed_keys: ChangedKeys,
    journal: Option<Box<Journal>>,
}

impl Db {
    pub(crate) fn new(seed: Seed) -> Db {
        Db {
            map: CowMap::new(seed),
            expiries: CowTree::new(),
            field_expiries: CowTree::new(),
            removals: Removals::default(),
            awaited_keys: AwaitedKeys::default(),
            accounted_bytes: 0,
            largest_entry_bytes: 0,
            garbage: GarbageBin::default(),
            access: AccessClock::default(),
            changed_keys: ChangedKeys::default(),
            journal: None,
        }
    }

    pub(crate) fn fork(&self) -> Db {
        Db {
            map: self.map.clone(),
            expiries: self.expiries.clone(),
            field_expiries: self.field_expiries.clone(),
            removals: self.removals.clone(),
            awaited_keys: self.awaited_keys.clone(),
            garbage: GarbageBin::default(),
            changed_keys: ChangedKeys::default(),
            journal: None,
            ..*self
        }
    }

    pub(crate) fn set_access_clock(&mut self, clock: AccessClock) {
        self.access = clock;
    }

    /// Returns the clock for LRU or LFU access tracking.
    pub fn access_clock(&self) -> AccessClock {
        self.access
    }

    /// The entry of a key that exists at `now`.
    pub fn get(&self, key: &[u8], now: Millis) -> Option<&Entry> {
        self.map.get(key).filter(|entry| !entry.is_expired(now))
    }

    /// Returns the stored entry of a key, even if it has expired.
    pub fn stored(&self, key: &[u8]) -> Option<&Entry> {
        self.map.get(key)
    }

    /// Whether the key exists at `now`.
    pub fn contains(&self, key: &[u8], now: Millis) -> bool {
        self.get(key, now).is_some()
    }

    /// Returns a key's entry for writing, and sets its version. An expired key is removed instead.
    pub fn get_mut<'a>(&'a mut self, key: &'a [u8], now: Millis, version: Version) -> Option<EntryMut<'a>> {
        self.get_mut_within(key, Scope::Value, now, version)
    }

    /// As [`Db::get_mut`], for a change that stays within `scope`. A journal then saves only that part.
    pub fn get_mut_within<'a>(
        &'a mut self,
        key: &'a [u8],
        scope: Scope<'_, '_>,
        now: Millis,
        version: Version,
    ) -> Option<EntryMut<'a>> {
        self.awaited_keys.mark_changed(key);
        self.get_mut_without_wakeup(key, scope, now, version)
    }

    /// Like [`Db::get_mut_within`], for a change that cannot unblock a client.
    pub fn get_mut_without_wakeup<'a>(
        &'a mut self,
        key: &'a [u8],
        scope: Scope<'_, '_>,
        now: Millis,
        version: Version,
    ) -> Option<EntryMut<'a>> {
        let hash = self.map.seed().hash(key);
        if self.remove_if_expired(hash, key, now) {
            return None;
        }
        self.save(hash, key, scope);
        let entry = self.map.get_mut_hashed(hash, key)?;
        self.changed_keys.record(key);
        entry.set_version(version);
        entry.set_accessed(self.access.after_access(entry.accessed(), pseudo_random(hash, version)));
        let before_bytes = entry.accounted_bytes(key.len());
        let fields_before = entry.first_field_expiry();
        Some(EntryMut {
            entry,
            key,
            before_bytes,
            fields_before,
            field_expiries: &mut self.field_expiries,
            accounted_bytes: &mut self.accounted_bytes,
            largest_entry_bytes: &mut self.largest_entry_bytes,
            garbage: &mut self.garbage,
        })
    }

    /// Sets a key's value and expiry. Returns the previous entry, which may have expired.
    pub fn set(
        &mut self,
        key: &[u8],
        value: Value,
        expires: Option<Millis>,
        version: Version,
    ) -> Option<Entry> {
        let hash = self.map.seed().hash(key);
        let accessed = match (self.access, self.map.get_hashed(hash, key)) {
            // An overwritten key keeps its LFU counter.
            (AccessClock::Frequency { .. }, Some((_, old))) => {
                self.access.after_access(old.accessed(), pseudo_random(hash, version))
            }
            _ => self.access.initial(),
        };
        self.changed_keys.record(key);
        self.put_hashed(hash, key, Entry::new(value, expires, version, accessed))
    }

    /// Stores an entry as it is; returns the one that was stored.
    pub(crate) fn put(&mut self, key: &[u8], entry: Entry) -> Option<Entry> {
        self.put_hashed(self.map.seed().hash(key), key, entry)
    }

    fn put_hashed(&mut self, hash: u64, key: &[u8], entry: Entry) -> Option<Entry> {
        self.save_replaced(hash, key);
        self.awaited_keys.mark_changed(key);
        let expires = entry.expires();
        let fields = entry.first_field_expiry();
        let bytes = entry.accounted_bytes(key.len());
        self.accounted_bytes += bytes;
        self.largest_entry_bytes = self.largest_entry_bytes.max(bytes);
        let old = self.map.insert_hashed(hash, key, entry);
        if let Some(old) = &old {
            self.accounted_bytes -= old.accounted_bytes(key.len());
            self.defer_free(old.value());
        }
        let fields_before = old.as_ref().and_then(Entry::first_field_expiry);
        update_expiry_index(&mut self.field_expiries, key, fields_before, fields, || Blob::new(key));
        self.move_expiry(key, old.as_ref().and_then(Entry::expires), expires);
        old
    }

    /// Removes a key, and returns its entry if it existed at `now`. A value that is slow to free is also kept for
    /// [`crate::Keyspace::take_garbage`].
    pub fn remove(&mut self, key: &[u8], now: Millis, version: Version) -> Option<Entry> {
        let entry = self.remove_for(Place::Removed, key, now, version)?;
        self.defer_free(entry.value());
        Some(entry)
    }

    /// Removes a key whose value lives on under another (RENAME, MOVE). Call [`Db::adopt`] once it is stored there.
    pub fn take(&mut self, key: &[u8], now: Millis, version: Version) -> Option<Entry> {
        self.remove_for(Place::Moved, key, now, version)
    }

    fn remove_for(&mut self, place: Place<'_>, key: &[u8], now: Millis, version: Version) -> Option<Entry> {
        let hash = self.map.seed().hash(key);
        if self.remove_if_expired(hash, key, now) {
            return None;
        }
        let entry = self.unlink(hash, key, place)?;
        self.changed_keys.record(key);
        self.record_removal(hash, version);
        Some(entry)
    }

    /// Changes the version of a key that does not exist, as a removal would.
    pub fn mark_removed(&mut self, key: &[u8], version: Version) {
        self.record_removal(self.map.seed().hash(key), version);
    }

    /// Removes the key if it is stored but expired, and returns whether it was. Commands that emit `expired` events
    /// call this before their change.
    pub fn remove_expired(&mut self, key: &[u8], now: Millis) -> bool {
        self.remove_if_expired(self.map.seed().hash(key), key, now)
    }

    /// Returns a key's expiry. The outer `None` means that the key does not exist at `now`.
    pub fn expires(&self, key: &[u8], now: Millis) -> Option<Option<Millis>> {
        self.get(key, now).map(Entry::expires)
    }

    /// Sets or clears a key's expiry. Returns false if the key does not exist at `now`. For an expiry in the past, the
    /// caller must remove the key instead.
    pub fn set_expiry(&mut self, key: &[u8], expires: Option<Millis>, now: Millis, version: Version) -> bool {
        let Some(entry) = self.get_mut_within(key, Scope::Metadata, now, version) else { return false };
        let old = entry.expires();
        entry.entry.set_expires(expires);
        drop(entry);
        self.move_expiry(key, old, expires);
        true
    }

    /// Returns the number of stored keys, including expired ones that are not yet removed (DBSIZE).
    pub fn len(&self) -> usize {
        self.map.len()
    }

    /// Whether nothing is stored.
    pub fn is_empty(&self) -> bool {
        self.map.is_empty()
    }

    /// How many stored hashes have fields that expire (INFO keyspace).
    pub fn expiring_fields_len(&self) -> usize {
        self.field_expiries.len()
    }

    /// How many stored keys have an expiry (INFO keyspace).
    pub fn expiring_len(&self) -> usize {
        self.expiries.len()
    }

    /// Every key that exists at `now`, in hash order.
    pub fn iter(&self, now: Millis) -> impl Iterator<Item = (&Blob, &Entry)> {
        self.map.iter().filter(move |(_, entry)| !entry.is_expired(now))
    }

    /// Visits keys from a cursor on, like [`CowMap::scan`]. Expired keys are skipped, but count towards `count`.
    pub fn scan(
        &self,
        cursor: u64,
        count: usize,
        cursors: CursorFormat,
        now: Millis,
        mut visit: impl FnMut(&[u8], &Entry),
    ) -> u64 {
        self.map.scan(cursor, count, cursors, |key, entry| {
            if !entry.is_expired(now) {
                visit(key, entry);
            }
        })
    }

    /// A uniformly random key among those that exist at `now`.
    pub fn random(&self, rng: &mut Rng, now: Millis) -> Option<&Blob> {
        if self.map.is_empty() {
            return None;
        }
        let mut rank = 0;
        for _ in 0..RANDOM_DRAWS_MAX {
            rank = rng.index(self.map.len());
            let (key, entry) = self.map.nth(rank)?;
            if !entry.is_expired(now) {
                return Some(key);
            }
        }
        // Nearly all keys have expired. Give up on uniformity, and search for a live one.
        let live = |(key, entry): (_, &Entry)| (!entry.is_expired(now)).then_some(key);
        self.map.iter().skip(rank).find_map(live).or_else(|| self.map.iter().find_map(live))
    }

    /// A uniformly random key among those that are stored, expired ones included, for eviction.
    pub fn sample(&self, rng: &mut Rng) -> Option<(&Blob, &Entry)> {
        let len = self.map.len();
        if len == 0 { None } else { self.map.nth(rng.index(len)) }
    }

    /// A uniformly random key among those that have an expiry.
    pub fn sample_expiring(&self, rng: &mut Rng) -> Option<(&Blob, &Entry)> {
        let len = self.expiries.len();
        let (_, key) = if len == 0 { None } else { self.expiries.get(rng.index(len)) }?;
        self.map.get_key_value(key)
    }

    /// Returns the version that WATCH records for a key. It changes when the key is modified, created or removed, or
    /// expires. It may also change when another key with the same hash prefix is removed.
    pub fn key_version(&self, key: &[u8], now: Millis) -> Version {
        let hash = self.map.seed().hash(key);
        let removed = self.removals.get(hash);
        match self.map.get_hashed(hash, key) {
            // The lowest bit distinguishes a live key from a missing one, so that an expiry shows without a write.
            Some((_, entry)) if !entry.is_expired(now) => {
                let version = entry.version().max(self.removals.swapped()).0 << 1 | 1;
                Version(
                    version ^ if entry.has_expiring_fields() { expired_fields_mark(entry, now) } else { 0 },
                )
            }
            // Answer as if the key were already removed, so that its physical removal changes nothing.
            Some((_, entry)) => Version(entry.version().max(removed).0 << 1),
            None => Version(removed.0 << 1),
        }
    }

    /// Removes every key; returns how many were stored.
    pub fn flush(&mut self, now: Millis, version: Version) -> usize {
        let len = self.map.len();
        self.save_all(self.accounted_bytes);
        self.changed_keys.record_all();
        self.changed_keys.flushed_keys += len as u64;
        self.awaited_keys.mark_all_changed();
        record_removals(&self.map, &mut self.removals, now, version);
        let empty = Keys::new(self.map.seed());
        let (keys, expiries) = (std::mem::replace(&mut self.map, empty), std::mem::take(&mut self.expiries));
        let field_expiries = std::mem::take(&mut self.field_expiries);
        self.largest_entry_bytes = 0;
        self.garbage.keep(0, std::mem::take(&mut self.accounted_bytes), || Garbage::Keys(keys));
        self.garbage.keep(0, 0, || Garbage::Expiries(expiries));
        self.garbage.keep(0, 0, || Garbage::Expiries(field_expiries));
        len
    }

    /// The part of [`crate::Keyspace::memory_bytes`] of this database.
    pub fn memory_bytes(&self) -> usize {
        self.accounted_bytes
    }

    /// Returns an upper bound on the size of any entry. It depends on this node's history, so no result may depend on
    /// it.
    pub fn largest_entry_bytes(&self) -> usize {
        self.largest_entry_bytes.min(self.accounted_bytes)
    }

    pub(crate) fn garbage_bytes(&self) -> usize {
        self.garbage.bytes()
    }

    /// Exchanges all keys with another database. Keys that exist in either count as changed in both.
    pub(crate) fn swap_keys(&mut self, other: &mut Db, now: Millis, version: Version) {
        self.save_all(0);
        other.save_all(0);
        for removals in [&mut self.removals, &mut other.removals] {
            removals.record_swap(version);
        }
        record_removals(&self.map, &mut self.removals, now, version);
        record_removals(&other.map, &mut self.removals, now, version);
        record_removals(&self.map, &mut other.removals, now, version);
        record_removals(&other.map, &mut other.removals, now, version);
        std::mem::swap(self, other);
        self.changed_keys.record_all();
        other.changed_keys.record_all();
        std::mem::swap(&mut self.journal, &mut other.journal);
        std::mem::swap(&mut self.removals, &mut other.removals);
        std::mem::swap(&mut self.awaited_keys, &mut other.awaited_keys);
        self.awaited_keys.mark_all_changed();
        other.awaited_keys.mark_all_changed();
    }

    /// Registers a blocked client on a key, until a matching [`Db::release_key`]. Returns the copy of the key that all
    /// its blocked clients share.
    pub fn await_key(&mut self, key: &[u8]) -> Arc<[u8]> {
        self.awaited_keys.add(key)
    }

    /// Unregisters a blocked client from a key.
    pub fn release_key(&mut self, key: &[u8]) {
        self.awaited_keys.remove(key);
    }

    /// Returns the number of keys that clients are blocked on.
    pub fn awaited_len(&self) -> usize {
        self.awaited_keys.len()
    }

    /// Whether a key with blocked clients has changed since [`Db::take_ready_keys`].
    pub fn has_ready_keys(&self) -> bool {
        self.awaited_keys.has_changed()
    }

    /// Returns the keys with blocked clients that were changed, set or removed since the last call. Each appears once,
    /// in order of first change; a flush or swap adds them in key order.
    pub fn take_ready_keys(&mut self) -> Vec<Arc<[u8]>> {
        self.awaited_keys.take_changed()
    }

    /// The earliest expiry and its key.
    pub fn first_expiry(&self) -> Option<&(Millis, Blob)> {
        self.expiries.first()
    }

    /// Removes the key that expires first.
    pub(crate) fn remove_first_expiry(&mut self) -> Option<Blob> {
        let (at, key) = self.expiries.first()?.clone();
        let buried = self.remove_if_expired(self.map.seed().hash(&key), &key, at);
        assert!(buried, "the expiry index matches the stored keys and their expiry times");
        Some(key)
    }

    /// Returns the earliest field expiry and the key of its hash.
    pub(crate) fn first_field_expiry(&self) -> Option<&(Millis, Blob)> {
        self.field_expiries.first()
    }

    /// Calls [`Db::remove_expired_fields`] on the hash with the earliest field expiry, and also returns its key.
    pub(crate) fn remove_first_fields(
        &mut self,
        now: Millis,
        version: Version,
        max: usize,
    ) -> Option<(Blob, usize, bool)> {
        let (_, key) = self.field_expiries.first()?.clone();
        let (removed, is_empty) = self.remove_expired_fields(&key, now, version, max);
        Some((key, removed, is_empty))
    }

    /// Removes at most `max` expired fields of a hash. Returns their number, and whether the key was removed. If all
    /// fields have expired, the key is removed regardless of `max`, because large values are freed on another thread.
    fn remove_expired_fields(
        &mut self,
        key: &[u8],
        now: Millis,
        version: Version,
        max: usize,
    ) -> (usize, bool) {
        let hash = self.map.seed().hash(key);
        let ended = self.map.get_hashed(hash, key).filter(|(_, entry)| entry.value().is_emptied(now));
        if let Some(fields) = ended.and_then(|(_, entry)| entry.value().as_hash()).map(HashValue::len) {
            self.remove_if_expired(hash, key, now);
            return (fields, true);
        }
        self.save(hash, key, Scope::Value);
        let Some(entry) = self.map.get_mut_hashed(hash, key) else { return (0, false) };
        let before_bytes = entry.accounted_bytes(key.len());
        let before = entry.first_field_expiry();
        let removed = entry.value_mut().as_hash_mut().map_or(0, |hash| hash.remove_expired(now, max));
        let first = entry.refresh_field_expiry();
        entry.set_version(version);
        self.accounted_bytes = self.accounted_bytes - before_bytes + entry.accounted_bytes(key.len());
        update_expiry_index(&mut self.field_expiries, key, before, first, || Blob::new(key));
        self.changed_keys.record(key);
        (removed, false)
    }

    pub(crate) fn take_garbage(&mut self, into: &mut Vec<Garbage>) {
        self.garbage.take(self.accounted_bytes, into);
    }

    /// Removes an entry from the map, the expiry indexes and the memory accounting.
    fn unlink(&mut self, hash: u64, key: &[u8], place: Place<'_>) -> Option<Entry> {
        self.save(hash, key, Scope::At(place));
        let entry = self.map.remove_hashed(hash, key)?;
        self.awaited_keys.mark_changed(key);
        self.accounted_bytes -= entry.accounted_bytes(key.len());
        self.move_expiry(key, entry.expires(), None);
        update_expiry_index(&mut self.field_expiries, key, entry.first_field_expiry(), None, || Blob::EMPTY);
        Some(entry)
    }

    /// Removes the key if it is stored but expired, and returns whether it was. The removal is recorded with the
    /// entry's own version, which `key_version` has reported since the key expired.
    fn remove_if_expired(&mut self, hash: u64, key: &[u8], now: Millis) -> bool {
        if !self.map.get_hashed(hash, key).is_some_and(|(_, entry)| entry.is_expired(now)) {
            return false;
        }
        self.changed_keys.record(key);
        let entry = self.unlink(hash, key, Place::Removed).expect("the key was just found");
        self.record_removal(hash, entry.version());
        self.defer_free(entry.value());
        true
    }

    fn move_expiry(&mut self, key: &[u8], old: Option<Millis>, new: Option<Millis>) {
        let stored = || self.map.get_key_value(key).expect("only stored keys get an expiry").0.clone();
        update_expiry_index(&mut self.expiries, key, old, new, stored);
    }

    /// Keeps a reference to a value that is slow to free, so that the caller does not drop the last one. See
    /// [`GarbageBin`]. A string that has another owner is left to it: one more reference would make its edits copy.
    fn defer_free(&mut self, value: &Value) {
        if value.is_slow_to_free() && !value.is_shared_string() {
            self.garbage.keep_value(self.accounted_bytes, value);
        }
    }
}

/// Moves, inserts or removes a key in an expiry index. `name` supplies the copy of the key to store.
fn update_expiry_index(
    index: &mut CowTree<(Millis, Blob)>,
    key: &[u8],
    old: Option<Millis>,
    new: Option<Millis>,
    name: impl FnOnce() -> Blob,
) {
    if old == new {
        return;
    }
    let place_of = |index: &CowTree<(Millis, Blob)>, at| {
        index.partition_point(|(other, name)| (*other, &**name) < (at, key))
    };
    if let Some(old) = old {
        let removed = index.remove(place_of(index, old));
        let is_it = removed.is_some_and(|(at, name)| at == old && *name == *key);
        assert!(is_it, "every key with an expiry is in the expiry index");
    }
    if let Some(new) = new {
        index.insert(place_of(index, new), (new, name()));
    }
}

/// Returns a value that changes as more stored fields of a hash expire, so that WATCH sees each expiry. Removing them
/// changes the version instead. The lowest bit is always 0.
fn expired_fields_mark(entry: &Entry, now: Millis) -> u64 {
    let expired = entry.value().as_hash().map_or(0, |hash| hash.expired_len(now));
    (expired as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15) & !1
}

/// Returns a pseudo-random number that is the same on every node.
fn pseudo_random(hash: u64, version: Version) -> u64 {
    (hash ^ version.0).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32
}

/// Records the removal of all keys in `map`, for WATCH: individually if there are few, otherwise for all hash prefixes.
fn record_removals(map: &CowMap<Entry>, removals: &mut Removals, now: Millis, version: Version) {
    if map.len() > PREFIXES {
        return removals.raise_floor(version);
    }
    for (key, entry) in map.iter() {
        // An expired key already counted as missing.
        let version = if entry.is_expired(now) { entry.version() } else { version };
        removals.record(map.seed().hash(key), version);
    }
}

/// Draws before `random` gives up on uniformity.
const RANDOM_DRAWS_MAX: usize = 100;

#[cfg(test)]
mod tests;
