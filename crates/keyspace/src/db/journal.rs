//! The undo journal of a database: what it held before each change since [`crate::Keyspace::begin_journal`].
//!
//! A capture of the whole keyspace would make every write copy its path through the map. The journal saves less:
//!
//! | change | saved | extra cost of the change |
//! |---|---|---|
//! | expiry, version, access time | these fields | none |
//! | elements of a large hash, set or sorted set; bytes of a long string | their old contents | one look-up each |
//! | any other change of a key | a clone of the entry, once | the value's copy-on-write |
//! | `FLUSHDB`, `SWAPDB` | a clone of the database, once | the map's copy-on-write |
//!
//! Invariants: every change of a [`Db`] calls `save` or `save_all` first. After a rollback nothing that a snapshot, a
//! command or a listener can observe differs from before. [`Db::journal_bytes`] is the same on every node.

mod sharing;

use std::ops::Range;

pub use self::sharing::Place;
use self::sharing::Sharing;
use super::{Db, Keys};
use crate::changed_keys::SavedChanges;
use crate::hash::HashContents;
use crate::removals::Removals;
use crate::set::SetContents;
use crate::{
    Blob, CowMap, CowTree, Entry, HashLimits, Millis, Seed, SetLimits, SortedSetEncoding, SortedSetLimits,
    StringValue, Value, Version,
};

/// The bytes that one change of a shared container copies, roughly: a path of nodes and a leaf.
const PATH_BYTES: usize = 4096;
/// Removing more members than this by rank is cheaper with a clone of the value.
const PATCHED_RANKS_MAX: usize = 64;

/// How a journal estimates what a change of a cloned value costs. Replicated results depend on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JournalCharge {
    /// For each change, [`Value::largest_part_bytes`]. Older feature levels count that, although it is most of a
    /// collection of long elements.
    ByChange,
    /// Once for each block or bucket that is copied.
    ByPart,
}

/// The part of an entry that a change is limited to. A rollback loses whatever is changed outside it.
pub enum Scope<'s, 'e> {
    /// Anything. A large collection is charged for one small part, and for what it shrinks by.
    Value,
    /// Anything, but charged for the parts at this place.
    At(Place<'s>),
    /// The expiry, the version and the access time.
    Metadata,
    /// These bytes of a string. The string may also grow, and lose bytes of these ranges at its end.
    Bytes(&'s [Range<usize>]),
    /// As `Bytes`, but a string that was never changed in place is cloned. Older feature levels count that clone.
    RawBytes(&'s [Range<usize>]),
    /// These fields of a hash, but not their expiries, or these members of a set or a sorted set.
    Elements(&'s mut dyn Iterator<Item = &'e [u8]>),
    /// The members of a set or a sorted set that have these ranks before the change.
    Ranks(Range<usize>),
}

/// The undo records of one database.
#[derive(Debug)]
pub(super) struct Journal {
    keys: CowMap<SavedKey>,
    charge: JournalCharge,
    /// The database as it was before the first flush or swap. From then on `keys` and `removals` stay as they are.
    all: Option<SavedDb>,
    /// The old values of the changed prefixes of [`Removals`], oldest first.
    removals: Vec<(u64, Version)>,
    changed_keys: SavedChanges,
    /// How many awaited keys had changed.
    awaited_changes: usize,
    usage: Usage,
}

#[derive(Clone, Debug)]
struct SavedKey {
    /// `None` if the key was not stored.
    entry: Option<SavedEntry>,
    /// What the key's current value still shares with a clone, for [`JournalCharge::ByPart`].
    sharing: Sharing,
}

#[derive(Clone, Debug)]
struct SavedEntry {
    version: Version,
    expires: Option<Millis>,
    accessed: u32,
    /// A clone of the value, saved after `patches` for a change that no patch can undo. `None`: the patches apply to
    /// the current value.
    value: Option<Value>,
    /// Oldest first.
    patches: Vec<Patch>,
    patch_bytes: usize,
}

/// The old contents of a part of a value. None of these encodings ever changes back, so applying a patch is exact.
#[derive(Clone, Debug)]
enum Patch {
    /// The string had not been changed in place.
    NotRaw,
    Length(usize),
    Bytes {
        offset: usize,
        old: Blob,
    },
    Field {
        name: Blob,
        old: Option<Blob>,
    },
    Member {
        name: Blob,
        was_present: bool,
    },
    Score {
        name: Blob,
        old: Option<f64>,
    },
}

#[derive(Debug)]
struct SavedDb {
    map: Keys,
    expiries: CowTree<(Millis, Blob)>,
    field_expiries: CowTree<(Millis, Blob)>,
    removals: Removals,
    accounted_bytes: usize,
    largest_entry_bytes: usize,
}

/// An estimate of the memory that a journal keeps allocated beyond the database's own.
#[derive(Debug, Default)]
struct Usage {
    /// Records and patches.
    own_bytes: usize,
    /// The size of the cloned values, which at first share all their memory with the database.
    cloned_bytes: usize,
    /// An upper bound on how much of the clones the database has since replaced or removed.
    unshared_bytes: usize,
    /// The size of the database before the last change, if that was a change of a cloned value.
    before_bytes: Option<usize>,
}

impl Usage {
    /// Returns [`Usage::unshared_bytes`] plus the bytes that the last change removed.
    fn unshared_bytes(&self, db_bytes: usize) -> usize {
        self.unshared_bytes + self.before_bytes.map_or(0, |before| before.saturating_sub(db_bytes))
    }

    /// Counts a change that is about to happen and copies `copied_bytes`. With `is_shared`, a clone also keeps what the
    /// change removes.
    fn count(&mut self, db_bytes: usize, copied_bytes: usize, is_shared: bool) {
        self.unshared_bytes = self.unshared_bytes(db_bytes) + copied_bytes;
        self.before_bytes = is_shared.then_some(db_bytes);
    }
}

impl Db {
    /// Starts a journal unless there is one, and returns whether it is new.
    pub(crate) fn begin_journal(&mut self, charge: JournalCharge) -> bool {
        let is_new = self.journal.is_none();
        self.journal.get_or_insert_with(|| {
            Box::new(Journal {
                keys: CowMap::new(self.map.seed()),
                charge,
                all: None,
                removals: Vec::new(),
                changed_keys: self.changed_keys.save(),
                awaited_changes: self.awaited_keys.changed_len(),
                usage: Usage::default(),
            })
        });
        is_new
    }

    /// Ends the journal and keeps the changes.
    pub(crate) fn commit(&mut self) {
        if let Some(journal) = self.journal.take() {
            self.changed_keys.prepend(journal.changed_keys);
            // The journal may be the last owner of a string that `defer_free` left to it.
            for (_, saved) in &journal.keys {
                if let Some(SavedEntry { value: Some(value @ Value::String(_)), .. }) = &saved.entry {
                    self.defer_free(value);
                }
            }
        }
    }

    /// Ends the journal and undoes the changes.
    pub(crate) fn roll_back(&mut self) {
        let Some(journal) = self.journal.take() else { return };
        let Journal { mut keys, all, removals, changed_keys, awaited_changes, .. } = *journal;
        if let Some(all) = all {
            self.map = all.map;
            self.expiries = all.expiries;
            self.field_expiries = all.field_expiries;
            self.removals = all.removals;
            self.accounted_bytes = all.accounted_bytes;
            self.largest_entry_bytes = all.largest_entry_bytes;
        }
        for (hash, version) in removals.into_iter().rev() {
            self.removals.restore(hash, version);
        }
        let seed = self.map.seed();
        // Each record is removed first, because a patch would copy a value that the record still shares.
        while let Some(key) = keys.nth(0).map(|(key, _)| key.clone()) {
            let hash = seed.hash(&key);
            let current = self.unlink(hash, &key, Place::Removed);
            if let Some(saved) = keys.remove_hashed(hash, &key).and_then(|saved| saved.entry) {
                self.put_hashed(hash, &key, saved.restore(current, seed));
            }
        }
        self.changed_keys.restore(changed_keys);
        self.awaited_keys.truncate_changed(awaited_changes);
    }

    /// The memory that the journal keeps allocated, roughly.
    pub(crate) fn journal_bytes(&self) -> usize {
        self.journal.as_ref().map_or(0, |journal| {
            let usage = &journal.usage;
            usage.own_bytes + usage.unshared_bytes(self.accounted_bytes).min(usage.cloned_bytes)
        })
    }

    /// Saves what a change of a key within `scope` may overwrite.
    #[inline]
    pub(super) fn save(&mut self, hash: u64, key: &[u8], scope: Scope<'_, '_>) {
        if let Some(journal) = &mut self.journal {
            let entry = self.map.get_hashed(hash, key).map(|(_, entry)| entry);
            journal.record(hash, key, entry, scope, self.accounted_bytes);
        }
    }

    /// Saves a key that is about to get another value.
    #[inline]
    pub(super) fn save_replaced(&mut self, hash: u64, key: &[u8]) {
        self.save(hash, key, Scope::At(Place::Replaced));
    }

    /// Records that the value which was just stored at `key` comes from [`Db::take`], so that the saved
    /// source shares it.
    pub fn adopt(&mut self, key: &[u8]) {
        let hash = self.map.seed().hash(key);
        if let Some(journal) = self.journal.as_mut().filter(|journal| journal.charge == JournalCharge::ByPart)
            && let (Some(saved), Some((_, entry))) =
                (journal.keys.get_mut_hashed(hash, key), self.map.get_hashed(hash, key))
        {
            saved.sharing = Sharing::of(entry.value());
            journal.usage.cloned_bytes += entry.value().heap_bytes();
        }
    }

    /// Saves the whole database, of which `dropped_bytes` are about to be removed.
    pub(super) fn save_all(&mut self, dropped_bytes: usize) {
        let Some(journal) = &mut self.journal else { return };
        journal.usage.count(self.accounted_bytes, dropped_bytes, false);
        if journal.all.is_none() {
            journal.usage.cloned_bytes += self.accounted_bytes;
            journal.all = Some(SavedDb {
                map: self.map.clone(),
                expiries: self.expiries.clone(),
                field_expiries: self.field_expiries.clone(),
                removals: self.removals.clone(),
                accounted_bytes: self.accounted_bytes,
                largest_entry_bytes: self.largest_entry_bytes,
            });
        }
    }

    /// Records the removal of a key for `WATCH`.
    pub(super) fn record_removal(&mut self, hash: u64, version: Version) {
        if let Some(journal) = self.journal.as_mut().filter(|journal| journal.all.is_none()) {
            let old = self.removals.get(hash);
            if old < version {
                journal.removals.push((hash, old));
            }
        }
        self.removals.record(hash, version);
    }
}

impl Journal {
    /// Saves a key before a change, and counts what the change will copy.
    fn record(
        &mut self,
        hash: u64,
        key: &[u8],
        entry: Option<&Entry>,
        mut scope: Scope<'_, '_>,
        db_bytes: usize,
    ) {
        let seed = self.keys.seed();
        let Journal { keys, charge, all, usage, .. } = self;
        let mut unrecorded;
        let (sharing, is_cloned) = if all.is_some() {
            // Any value may belong to the saved database.
            unrecorded = entry.map(|entry| Sharing::of(entry.value())).unwrap_or_default();
            (&mut unrecorded, true)
        } else {
            if keys.get_hashed(hash, key).is_none() {
                usage.own_bytes += RECORD_BYTES + Blob::heap_bytes(key.len());
                keys.insert_hashed(
                    hash,
                    key,
                    SavedKey { entry: entry.map(SavedEntry::new), sharing: Sharing::default() },
                );
            }
            let saved = keys.get_mut_hashed(hash, key).expect("the key was just saved");
            let is_cloned = entry.is_some_and(|entry| saved.save(entry.value(), &mut scope, usage));
            (&mut saved.sharing, is_cloned)
        };
        let (copied_bytes, is_shared) = match (entry, *charge) {
            (Some(entry), JournalCharge::ByPart) => sharing.change(entry.value(), scope, seed),
            (Some(entry), JournalCharge::ByChange) if is_cloned => {
                let bytes = entry.accounted_bytes(key.len());
                let is_replaced = matches!(scope, Scope::At(Place::Replaced));
                (
                    if is_replaced {
                        bytes
                    } else {
                        bytes.min(entry.value().largest_part_bytes() + PATH_BYTES)
                    },
                    true,
                )
            }
            _ => (0, false),
        };
        usage.count(db_bytes, copied_bytes, is_shared);
    }
}

/// The accounted sizes of a saved key and of a patch. They are fixed, because replicated results depend on them.
const RECORD_BYTES: usize = 128;
const PATCH_BYTES: usize = 64;

impl SavedKey {
    /// Saves `scope` of the current value. Returns whether the journal holds a clone of the key's earlier value.
    fn save(&mut self, value: &Value, scope: &mut Scope<'_, '_>, usage: &mut Usage) -> bool {
        let Some(saved) = self.entry.as_mut().filter(|_| !matches!(scope, Scope::Metadata)) else {
            return false;
        };
        if saved.value.is_some() {
            return true;
        }
        let start = saved.patches.len();
        // Patches never take much more memory than a copy of the value would.
        if saved.patch_bytes < value.heap_bytes() && push_patches(value, scope, &mut saved.patches) {
            let bytes: usize = saved.patches[start..].iter().map(Patch::bytes).sum();
            saved.patch_bytes += bytes;
            usage.own_bytes += bytes;
            return false;
        }
        usage.cloned_bytes += value.heap_bytes();
        saved.value = Some(value.clone());
        self.sharing = Sharing::of(value);
        true
    }
}

impl SavedEntry {
    fn new(entry: &Entry) -> SavedEntry {
        let (version, expires, accessed) = (entry.version(), entry.expires(), entry.accessed());
        SavedEntry { version, expires, accessed, value: None, patches: Vec::new(), patch_bytes: 0 }
    }

    fn restore(self, current: Option<Entry>, seed: Seed) -> Entry {
        let value = self.value.or_else(|| current.map(Entry::into_value));
        let mut value = value.expect("a value is saved before its key is removed");
        self.patches.iter().rev().for_each(|patch| patch.apply(&mut value, seed));
        Entry::new(value, self.expires, self.version, self.accessed)
    }
}

/// Adds the patches that undo a change within `scope`; false if the value's encoding has none.
fn push_patches(value: &Value, scope: &mut Scope<'_, '_>, patches: &mut Vec<Patch>) -> bool {
    match (value, scope) {
        (Value::String(string), Scope::Bytes(ranges))
        | (Value::String(string @ StringValue::Raw(_)), Scope::RawBytes(ranges)) => {
            let Some(bytes) = string.buffer() else { return false };
            if !matches!(string, StringValue::Raw(_)) {
                patches.push(Patch::NotRaw);
            }
            patches.push(Patch::Length(bytes.len()));
            patches.extend(ranges.iter().filter_map(|range| {
                let old = bytes.get(range.start..range.end.min(bytes.len()))?;
                Some(Patch::Bytes { offset: range.start, old: Blob::new(old) })
            }));
        }
        (Value::Hash(hash), Scope::Elements(names)) => {
            let HashContents::Table(map, _) = hash.contents() else { return false };
            patches.extend(names.map(|name| Patch::Field { name: name.into(), old: map.get(name).cloned() }));
        }
        (Value::Set(set), scope) => {
            let SetContents::Table(map, _) = set.contents() else { return false };
            let patch =
                |name: &[u8]| Patch::Member { name: name.into(), was_present: map.get(name).is_some() };
            match scope {
                Scope::Elements(names) => patches.extend(names.map(patch)),
                Scope::Ranks(ranks) if ranks.len() <= PATCHED_RANKS_MAX => {
                    patches
                        .extend(ranks.clone().filter_map(|rank| map.nth(rank)).map(|(name, ())| patch(name)));
                }
                _ => return false,
            }
        }
        (Value::SortedSet(set), scope) if set.encoding() == SortedSetEncoding::Skiplist => {
            let patch = |name: &[u8], old| Patch::Score { name: name.into(), old };
            match scope {
                Scope::Elements(names) => patches.extend(names.map(|name| patch(name, set.score(name)))),
                Scope::Ranks(ranks) if ranks.len() <= PATCHED_RANKS_MAX => {
                    patches.extend(set.range(ranks.clone()).map(|(name, score)| patch(name, Some(score))));
                }
                _ => return false,
            }
        }
        _ => return false,
    }
    true
}

impl Patch {
    fn bytes(&self) -> usize {
        PATCH_BYTES
            + match self {
                Patch::NotRaw | Patch::Length(_) => 0,
                Patch::Bytes { old, .. } => old.len(),
                Patch::Field { name, old } => name.len() + old.as_deref().map_or(0, <[u8]>::len),
                Patch::Member { name, .. } | Patch::Score { name, .. } => name.len(),
            }
    }

    /// The limits of the compact encodings do not matter here: the value has left them.
    fn apply(&self, value: &mut Value, seed: Seed) {
        match (self, value) {
            (Patch::NotRaw, Value::String(string)) => string.unmark_raw(),
            (Patch::Length(len), Value::String(string)) => {
                if string.len() > *len {
                    string.make_raw().truncate(*len);
                    string.fit_capacity();
                }
            }
            (Patch::Bytes { offset, old }, Value::String(string)) => {
                let (buffer, end) = (string.make_raw(), offset + old.len());
                buffer.resize(end.max(buffer.len()), 0);
                buffer[*offset..end].copy_from_slice(old);
                string.fit_capacity();
            }
            (Patch::Field { name, old: Some(old) }, Value::Hash(hash)) => {
                hash.insert(name, old, HashLimits::default(), seed);
            }
            (Patch::Field { name, old: None }, Value::Hash(hash)) => {
                hash.remove(name);
            }
            (Patch::Member { name, was_present: true }, Value::Set(set)) => {
                set.insert(name, SetLimits::default(), seed);
            }
            (Patch::Member { name, was_present: false }, Value::Set(set)) => {
                set.remove(name);
            }
            (Patch::Score { name, old }, Value::SortedSet(set)) => {
                // Removed first, because an insertion would keep 0 in place of -0.
                set.remove(name);
                if let Some(old) = old {
                    set.insert(name, *old, SortedSetLimits::default(), seed);
                }
            }
            _ => unreachable!("a value is cloned before its type changes"),
        }
    }
}

#[cfg(test)]
mod tests;
