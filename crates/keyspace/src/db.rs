//! One database: keys with values, expiries and versions.
//!
//! A hash whose fields expire is in an index of its own, by the first of them. Such a field goes as a key does: it is there
//! for no look-up that names a later time ([`crate::HashValue::at`]), and stored until a write finds it or
//! [`crate::Keyspace::expire_fields`] reaches it.
//!
//! Look-ups take `now`: a key whose expiry is not after it does not exist, though it is still
//! stored and counted until a write finds it or [`crate::Keyspace::remove_expired_keys`] reaches it.
//! Both happen at apply, so that what is stored is the same on every node.

mod entry_mut;
mod journal;

use std::sync::Arc;

pub use entry_mut::EntryMut;
use journal::Journal;
pub use journal::Scope;

use crate::awaited_keys::AwaitedKeys;
use crate::changed_keys::ChangedKeys;
use crate::garbage::GarbageBin;
use crate::keyspace::Garbage;
use crate::removals::{Removals, SLOTS};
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
    /// Every hash of which a field expires, in order of the first such expiry. Derived from `map` as well.
    field_expiries: CowTree<(Millis, Blob)>,
    pub(crate) removals: Removals,
    /// Keys that clients wait for. Derived from those who wait, so snapshots leave it out.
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

    pub(crate) fn set_access_clock(&mut self, clock: AccessClock) {
        self.access = clock;
    }

    /// How uses of keys are noted and read.
    pub fn access_clock(&self) -> AccessClock {
        self.access
    }

    /// The entry of a key that exists at `now`.
    pub fn get(&self, key: &[u8], now: Millis) -> Option<&Entry> {
        self.map.get(key).filter(|entry| !entry.is_expired(now))
    }

    /// The entry of a key that is stored, whether expired or not.
    pub fn stored(&self, key: &[u8]) -> Option<&Entry> {
        self.map.get(key)
    }

    /// Whether the key exists at `now`.
    pub fn contains(&self, key: &[u8], now: Millis) -> bool {
        self.get(key, now).is_some()
    }

    /// The entry of a key for changes, stamped with `version`. An expired key is removed instead.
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
        self.entry_mut(key, scope, now, version)
    }

    /// As [`Db::get_mut`], for a change that nobody who waits for the key could be waiting for.
    pub fn get_mut_without_wakeup<'a>(
        &'a mut self,
        key: &'a [u8],
        now: Millis,
        version: Version,
    ) -> Option<EntryMut<'a>> {
        self.entry_mut(key, Scope::Value, now, version)
    }

    fn entry_mut<'a>(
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

    /// Sets a key whole, with its expiry or without; returns the entry that was stored, which may
    /// have been expired.
    pub fn set(
        &mut self,
        key: &[u8],
        value: Value,
        expires: Option<Millis>,
        version: Version,
    ) -> Option<Entry> {
        let hash = self.map.seed().hash(key);
        let accessed = match (self.access, self.map.get_hashed(hash, key)) {
            // What takes the place of a value goes on with its frequency.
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

    /// Notes a use of a key; whether it exists at `now`. The key does not count as changed. `version` stands
    /// for chance.
    pub fn touch(&mut self, key: &[u8], now: Millis, version: Version) -> bool {
        let hash = self.map.seed().hash(key);
        let Some((_, entry)) = self.map.get_hashed(hash, key).filter(|(_, entry)| !entry.is_expired(now))
        else {
            return false;
        };
        let accessed = self.access.after_access(entry.accessed(), pseudo_random(hash, version));
        // Most uses follow another within the clock's unit; a change would copy what a snapshot shares.
        if accessed != entry.accessed() {
            self.save(hash, key, Scope::Metadata);
            self.map.get_mut_hashed(hash, key).expect("the key was just found").set_accessed(accessed);
        }
        true
    }

    /// Removes a key; returns its entry where it existed at `now`. A value that is slow to free is
    /// kept for [`crate::Keyspace::take_garbage`] as well.
    pub fn remove(&mut self, key: &[u8], now: Millis, version: Version) -> Option<Entry> {
        let entry = self.take(key, now, version)?;
        self.defer_free(entry.value());
        Some(entry)
    }

    /// Removes a key whose value lives on under another (RENAME, MOVE).
    pub fn take(&mut self, key: &[u8], now: Millis, version: Version) -> Option<Entry> {
        let hash = self.map.seed().hash(key);
        if self.remove_if_expired(hash, key, now) {
            return None;
        }
        let entry = self.unlink(hash, key)?;
        self.changed_keys.record(key);
        self.record_removal(hash, version);
        Some(entry)
    }

    /// Removes the key where it is stored but expired at `now`; whether it was. Commands that emit
    /// `expired` events call it before their change.
    pub fn remove_expired(&mut self, key: &[u8], now: Millis) -> bool {
        self.remove_if_expired(self.map.seed().hash(key), key, now)
    }

    /// Moves a key's value and expiry to another name, replacing what was there. False where the
    /// key does not exist. Moving a key to itself changes its version only.
    pub fn rename(&mut self, from: &[u8], to: &[u8], now: Millis, version: Version) -> bool {
        let Some(entry) = self.take(from, now, version) else { return false };
        let expires = entry.expires();
        self.set(to, entry.into_value(), expires, version);
        true
    }

    /// When a key that exists at `now` expires: the outer `None` where there is no key.
    pub fn expires(&self, key: &[u8], now: Millis) -> Option<Option<Millis>> {
        self.get(key, now).map(Entry::expires)
    }

    /// Gives a key another expiry, or none; false where the key does not exist at `now`. An expiry
    /// in the past is the caller's to turn into a removal.
    pub fn set_expiry(&mut self, key: &[u8], expires: Option<Millis>, now: Millis, version: Version) -> bool {
        let Some(entry) = self.get_mut_within(key, Scope::Metadata, now, version) else { return false };
        let old = entry.expires();
        entry.entry.set_expires(expires);
        drop(entry);
        self.move_expiry(key, old, expires);
        true
    }

    /// How many keys are stored, the expired ones that are not yet removed included (DBSIZE).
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

    /// Visits keys from a cursor on, expired ones left out but counted as work; returns the next
    /// cursor, 0 at the end. See [`CowMap::scan`].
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
        // Nearly all are expired: uniform no more, but a key that exists is found.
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

    /// What WATCH remembers of a key: it differs from what EXEC finds if the key was changed,
    /// created, removed, or has expired in between. It may differ though nothing happened to this
    /// key, where another key of the same hash prefix was removed.
    pub fn key_version(&self, key: &[u8], now: Millis) -> Version {
        let hash = self.map.seed().hash(key);
        let removed = self.removals.get(hash);
        match self.map.get_hashed(hash, key) {
            // The lowest bit tells a live key from a missing one, so that an expiry is seen though
            // nothing was written.
            Some((_, entry)) if !entry.is_expired(now) => {
                let version = entry.version().max(self.removals.swapped()).0 << 1 | 1;
                Version(
                    version ^ if entry.has_expiring_fields() { expired_fields_mark(entry, now) } else { 0 },
                )
            }
            // As if it were removed already, so that the physical removal shows nothing.
            Some((_, entry)) => Version(entry.version().max(removed).0 << 1),
            None => Version(removed.0 << 1),
        }
    }

    /// Removes every key; returns how many were stored.
    pub fn flush(&mut self, now: Millis, version: Version) -> usize {
        let len = self.map.len();
        self.save_all(self.accounted_bytes);
        self.changed_keys.record_all();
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

    /// An upper bound of the size of any one key with its value. It depends on this node's history: no result may.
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

    /// From now on changes of this key are noted, until [`Db::release_key`] was called as often. Gives the key, of
    /// which all who wait share one copy.
    pub fn await_key(&mut self, key: &[u8]) -> Arc<[u8]> {
        self.awaited_keys.add(key)
    }

    /// Somebody waits no longer for the key.
    pub fn release_key(&mut self, key: &[u8]) {
        self.awaited_keys.remove(key);
    }

    /// How many keys somebody waits for.
    pub fn awaited_len(&self) -> usize {
        self.awaited_keys.len()
    }

    /// Whether an awaited key has changed since [`Db::take_changed`].
    pub fn has_ready_keys(&self) -> bool {
        self.awaited_keys.has_changed()
    }

    /// The awaited keys that were changed, set or removed since the last call, each once, in the order of their first
    /// change. Where all keys went at once they are in their own order.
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

    /// The hash of which a field expires first, and when.
    pub(crate) fn first_field_expiry(&self) -> Option<&(Millis, Blob)> {
        self.field_expiries.first()
    }

    /// As [`Db::remove_expired_fields`], of the hash of which a field expires first; gives its key as well.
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

    /// Removes at most `max` expired fields of a hash that is stored; gives how many went. Where all have expired the key
    /// goes whole, however many they are, as what is slow to free is freed elsewhere; and whether it did.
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

    /// Removes an entry from map, index and account.
    fn unlink(&mut self, hash: u64, key: &[u8]) -> Option<Entry> {
        self.save(hash, key, Scope::Value);
        let entry = self.map.remove_hashed(hash, key)?;
        self.awaited_keys.mark_changed(key);
        self.accounted_bytes -= entry.accounted_bytes(key.len());
        self.move_expiry(key, entry.expires(), None);
        update_expiry_index(&mut self.field_expiries, key, entry.first_field_expiry(), None, || Blob::EMPTY);
        Some(entry)
    }

    /// Removes the key where it is stored but expired; whether it was. It was gone before: the
    /// removal is noted with the entry's own version, as `key_version` answered since it expired.
    fn remove_if_expired(&mut self, hash: u64, key: &[u8], now: Millis) -> bool {
        if !self.map.get_hashed(hash, key).is_some_and(|(_, entry)| entry.is_expired(now)) {
            return false;
        }
        self.changed_keys.record(key);
        let entry = self.unlink(hash, key).expect("the key was just found");
        self.record_removal(hash, entry.version());
        self.defer_free(entry.value());
        true
    }

    fn move_expiry(&mut self, key: &[u8], old: Option<Millis>, new: Option<Millis>) {
        let stored = || self.map.get_key_value(key).expect("only stored keys get an expiry").0.clone();
        update_expiry_index(&mut self.expiries, key, old, new, stored);
    }

    /// Keeps a share of a value that is slow to free, so that nobody else drops the last one; see [`GarbageBin`].
    fn defer_free(&mut self, value: &Value) {
        if value.is_slow_to_free() {
            let share = || Garbage::Value(value.clone());
            self.garbage.keep(self.accounted_bytes, value.heap_bytes(), share);
        }
    }
}

/// Moves a key to another place in an index of expiries, or into it, or out of it; `name` is the key to keep there.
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

/// What tells a hash from itself before more of its fields expired, as long as they are stored: their removal changes its
/// version. The lowest bit is left alone.
fn expired_fields_mark(entry: &Entry, now: Millis) -> u64 {
    let expired = entry.value().as_hash().map_or(0, |hash| hash.expired_len(now));
    (expired as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15) & !1
}

/// A number as good as random that is the same on every node.
fn pseudo_random(hash: u64, version: Version) -> u64 {
    (hash ^ version.0).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32
}

/// Notes the removal of keys that exist, for WATCH on those that come to be missing; of each by itself where there
/// are few, else of all that could be.
fn record_removals(map: &CowMap<Entry>, removals: &mut Removals, now: Millis, version: Version) {
    if map.len() > SLOTS {
        return removals.raise_floor(version);
    }
    for (key, entry) in map.iter() {
        // An expired key was gone before.
        let version = if entry.is_expired(now) { entry.version() } else { version };
        removals.record(map.seed().hash(key), version);
    }
}

/// Draws before `random` gives up on uniformity.
const RANDOM_DRAWS_MAX: usize = 100;

#[cfg(test)]
mod tests;
