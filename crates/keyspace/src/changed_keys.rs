//! Node-local records of changed keys, for client-side caching (`CLIENT TRACKING`) and for the Redis replica feed.
//!
//! The records are not part of snapshots, and no reply depends on them. While disabled, they cost a flag check per
//! change.

use std::collections::BTreeSet;
use std::mem;

/// Duplicates are removed from the records once the keys take this much, or twice as much as after the last removal.
const DUPLICATE_BYTES_MAX: usize = 8 << 20;
/// The most keys that tracking records individually. Beyond that, all keys count as changed.
const KEYS_MAX: usize = 4096;

/// The keys that have changed since the changes were last taken.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Changes {
    /// Any key may have changed.
    pub all: bool,
    /// The changed keys, unless `all` is set. May contain duplicates.
    pub keys: Vec<Box<[u8]>>,
}

/// [`Changes`] that are being recorded. A script can write one long key thousands of times.
#[derive(Debug, Default)]
struct Records {
    changes: Changes,
    /// The length of all keys, now and after duplicates were last removed.
    bytes: usize,
    distinct_bytes: usize,
}

/// The changed keys of one database. Tracking and the replica feed take theirs independently.
#[derive(Debug, Default)]
pub(crate) struct ChangedKeys {
    is_tracking: bool,
    tracked: Records,
    is_feeding: bool,
    feed: Records,
    /// See [`crate::Keyspace::flushed_keys`].
    pub(crate) flushed_keys: u64,
}

/// The records of a [`ChangedKeys`] from before a journal began.
#[derive(Debug)]
pub(crate) struct SavedChanges {
    tracked: Records,
    feed: Records,
    flushed_keys: u64,
}

impl Changes {
    /// Whether nothing has changed.
    pub fn is_empty(&self) -> bool {
        !self.all && self.keys.is_empty()
    }

    pub(crate) fn merge(&mut self, mut other: Changes) {
        self.all |= other.all;
        self.keys.append(&mut other.keys);
        self.enforce_limit();
    }

    fn enforce_limit(&mut self) {
        if self.all || self.keys.len() > KEYS_MAX {
            self.all = true;
            self.keys = Vec::new();
        }
    }
}

impl Records {
    fn all() -> Records {
        Records { changes: Changes { all: true, keys: Vec::new() }, ..Records::default() }
    }

    fn push(&mut self, key: &[u8]) {
        if !self.changes.all {
            self.changes.keys.push(key.into());
            self.grow(key.len());
        }
    }

    fn append(&mut self, mut later: Records) {
        if self.changes.all || later.changes.all {
            *self = Records::all();
        } else {
            self.changes.keys.append(&mut later.changes.keys);
            self.grow(later.bytes);
        }
    }

    fn grow(&mut self, bytes: usize) {
        self.bytes += bytes;
        if self.bytes > DUPLICATE_BYTES_MAX.max(2 * self.distinct_bytes) {
            self.remove_duplicates();
        }
    }

    /// Keeps the first record of each key.
    fn remove_duplicates(&mut self) {
        let mut seen = BTreeSet::new();
        let mut is_first = Vec::from_iter(self.changes.keys.iter().map(|key| seen.insert(key))).into_iter();
        self.changes.keys.retain(|_| is_first.next() == Some(true));
        self.distinct_bytes = self.changes.keys.iter().map(|key| key.len()).sum();
        self.bytes = self.distinct_bytes;
    }
}

impl ChangedKeys {
    /// Enables or disables recording for tracking, and clears its records.
    pub(crate) fn set_tracking(&mut self, on: bool) {
        self.is_tracking = on;
        self.tracked = Records::default();
    }

    /// Like [`ChangedKeys::set_tracking`], for the replica feed.
    pub(crate) fn set_feeding(&mut self, on: bool) {
        self.is_feeding = on;
        self.feed = Records::default();
    }

    #[inline]
    pub(crate) fn record(&mut self, key: &[u8]) {
        if self.is_tracking {
            self.tracked.push(key);
            self.tracked.changes.enforce_limit();
        }
        // Needs no limit on the count: the feed's changes are taken after every entry.
        if self.is_feeding {
            self.feed.push(key);
        }
    }

    pub(crate) fn record_all(&mut self) {
        if self.is_tracking {
            self.tracked = Records::all();
        }
        if self.is_feeding {
            self.feed = Records::all();
        }
    }

    /// Takes all records out, so that later ones can be discarded separately.
    pub(crate) fn save(&mut self) -> SavedChanges {
        let (tracked, feed) = (mem::take(&mut self.tracked), mem::take(&mut self.feed));
        SavedChanges { tracked, feed, flushed_keys: self.flushed_keys }
    }

    /// Replaces the current records with earlier ones.
    pub(crate) fn restore(&mut self, earlier: SavedChanges) {
        (self.tracked, self.feed, self.flushed_keys) = (earlier.tracked, earlier.feed, earlier.flushed_keys);
    }

    /// Puts earlier records in front of the current ones.
    pub(crate) fn prepend(&mut self, earlier: SavedChanges) {
        let SavedChanges { tracked, feed, flushed_keys } = self.save();
        self.restore(SavedChanges { flushed_keys, ..earlier });
        self.tracked.append(tracked);
        self.tracked.changes.enforce_limit();
        self.feed.append(feed);
    }

    pub(crate) fn take_feed(&mut self) -> Changes {
        mem::take(&mut self.feed).changes
    }

    pub(crate) fn take_tracked(&mut self) -> Changes {
        mem::take(&mut self.tracked).changes
    }
}

#[cfg(test)]
mod tests {
    use crate::{DbIndex, Keyspace, Millis, Seed, Value, Version};

    #[test]
    fn feed_changes_are_separate_and_per_database() {
        let mut keyspace = Keyspace::new(Seed([1; 16]));
        let (db, now, version) = (DbIndex::ZERO, Millis(10), Version(1));
        let other = DbIndex::new(3).expect("a valid index");
        keyspace.feed_changes(true);
        keyspace.db_mut(db).set(b"a", Value::integer(1), None, version);
        keyspace.db_mut(other).set(b"b", Value::integer(1), None, version);
        assert!(keyspace.take_changes().is_empty());
        let feed = keyspace.take_feed_changes();
        assert_eq!(feed.iter().map(|(db, _)| *db).collect::<Vec<_>>(), [db, other]);
        assert_eq!(feed[1].1.keys, [Box::<[u8]>::from(*b"b")]);
        assert!(keyspace.take_feed_changes().is_empty());
        keyspace.db_mut(other).flush(now, version);
        assert!(keyspace.take_feed_changes().iter().all(|(db, changes)| *db == other && changes.all));
        keyspace.feed_changes(false);
        keyspace.flush_all(now, version);
        assert!(keyspace.take_feed_changes().is_empty());
    }

    #[test]
    fn flushed_keys_are_counted_unless_rolled_back() {
        let mut keyspace = Keyspace::new(Seed([1; 16]));
        let (db, now, version) = (DbIndex::ZERO, Millis(10), Version(1));
        keyspace.db_mut(db).set(b"a", Value::integer(1), None, version);
        for (is_kept, expected) in [(false, 0), (true, 1)] {
            keyspace.begin_journal(crate::JournalCharge::ByPart);
            keyspace.flush_all(now, version);
            keyspace.swap(db, DbIndex::new(1).expect("a valid index"), now, version);
            if is_kept {
                keyspace.commit()
            } else {
                keyspace.roll_back()
            }
            assert_eq!(keyspace.flushed_keys(), expected);
        }
    }

    #[test]
    fn changes_are_recorded_only_while_tracking() {
        let mut keyspace = Keyspace::new(Seed([1; 16]));
        let mut change = |on: bool, work: &dyn Fn(&mut Keyspace)| {
            keyspace.track_changes(on);
            work(&mut keyspace);
            keyspace.take_changes()
        };
        let (db, now, version) = (DbIndex::ZERO, Millis(10), Version(1));
        let set = |key: &'static [u8], expires: Option<i64>| {
            move |all: &mut Keyspace| {
                all.db_mut(db).set(key, Value::integer(1), expires.map(Millis), version);
            }
        };
        assert!(change(false, &set(b"a", None)).is_empty());
        assert_eq!(change(true, &set(b"a", None)).keys, [Box::<[u8]>::from(*b"a")]);
        assert_eq!(change(true, &set(b"b", Some(20))).keys, [Box::<[u8]>::from(*b"b")]);
        assert_eq!(
            change(true, &|all| drop(all.db_mut(db).get_mut(b"a", now, version))).keys,
            [Box::<[u8]>::from(*b"a")]
        );
        assert!(change(true, &|all| drop(all.db_mut(db).get_mut(b"x", now, version))).is_empty());
        assert!(change(true, &|all| drop(all.db_mut(db).remove(b"x", now, version))).is_empty());
        assert_eq!(
            change(true, &|all| drop(all.remove_expired_keys(Millis(20), 9))).keys,
            [Box::<[u8]>::from(*b"b")]
        );
        let renamed = change(true, &|all| {
            all.db_mut(db).rename(b"a", b"c", now, version);
        });
        assert_eq!(renamed.keys, [Box::<[u8]>::from(*b"a"), Box::<[u8]>::from(*b"c")]);
        assert!(
            change(true, &|all| {
                all.flush_all(now, version);
            })
            .all
        );
        let many = |all: &mut Keyspace| {
            for key in 0..super::KEYS_MAX + 1 {
                all.db_mut(db).set(key.to_string().as_bytes(), Value::integer(1), None, version);
            }
        };
        let many = change(true, &many);
        assert!(many.all && many.keys.is_empty());
        assert!(change(true, &|all| all.swap(db, DbIndex::new(1).expect("a valid index"), now, version)).all);
    }
}
