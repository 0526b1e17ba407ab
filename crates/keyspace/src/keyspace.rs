//! All databases together: what one state machine holds.

use smallvec::SmallVec;

use crate::compact::{Compact, Compaction, STEP_WORK};
use crate::copy_gate::Gate;
use crate::fork::ForkBudget;
use crate::{
    AccessClock, Blob, Changes, CowTree, DATABASES, Db, DbIndex, JournalCharge, Keys, Millis, Seed, Snapshot,
    Value, Version,
};

/// All databases. A keyspace that a snapshot replaces is slow to free, so drop it on a background thread.
///
/// The first [`DATABASES`] always exist. Each further one is allocated on first use, so that unused databases cost
/// nothing. Nodes differ in which empty databases they have allocated, so no result may depend on that.
#[derive(Debug)]
pub struct Keyspace {
    seed: Seed,
    dbs: Vec<Db>,
    /// The number of each of `dbs`, in ascending order.
    indexes: Vec<DbIndex>,
    /// The empty database that reads of an unallocated one see.
    unallocated: Db,
    is_tracking: bool,
    is_feeding: bool,
    /// While changes can be rolled back: the databases that have a journal.
    journaled: Option<SmallVec<DbIndex, 4>>,
    journal_charge: JournalCharge,
    pub(crate) gate: Option<Gate>,
    pub(crate) fork_budget: Option<ForkBudget>,
}

impl Keyspace {
    /// Empty databases under this hash seed.
    pub fn new(seed: Seed) -> Keyspace {
        Keyspace {
            seed,
            dbs: (0..DATABASES).map(|_| Db::new(seed)).collect(),
            indexes: DbIndex::all().take(DATABASES).collect(),
            unallocated: Db::new(seed),
            is_tracking: false,
            is_feeding: false,
            journaled: None,
            journal_charge: JournalCharge::ByPart,
            gate: None,
            fork_budget: None,
        }
    }

    /// Returns a copy-on-write copy with a budget of `work_max`. It copies the keys that clients are blocked on, and takes
    /// constant time otherwise. It records no changes yet, and has no gate.
    ///
    /// # Panics
    /// If a journal is open.
    pub fn fork(&self, work_max: usize) -> Keyspace {
        assert!(self.journaled.is_none(), "a keyspace is forked between entries");
        Keyspace {
            seed: self.seed,
            dbs: self.dbs.iter().map(Db::fork).collect(),
            indexes: self.indexes.clone(),
            unallocated: self.unallocated.fork(),
            is_tracking: false,
            is_feeding: false,
            journaled: None,
            journal_charge: JournalCharge::ByPart,
            gate: None,
            fork_budget: Some(ForkBudget::Left(work_max)),
        }
    }

    /// The hash seed.
    pub fn seed(&self) -> Seed {
        self.seed
    }

    /// The allocated databases in ascending order. All others are empty.
    pub fn indexes(&self) -> impl Iterator<Item = DbIndex> {
        self.indexes.iter().copied()
    }

    /// Iterates over the allocated databases and their indexes.
    pub fn dbs(&self) -> impl Iterator<Item = (DbIndex, &Db)> {
        self.indexes().zip(&self.dbs)
    }

    /// A database to read.
    #[inline]
    pub fn db(&self, index: DbIndex) -> &Db {
        self.position(index).map_or(&self.unallocated, |position| &self.dbs[position])
    }

    /// The position of a database in `dbs`, or the position at which it would be inserted.
    #[inline]
    fn position(&self, index: DbIndex) -> Result<usize, usize> {
        if index.index() < DATABASES { Ok(index.index()) } else { self.indexes.binary_search(&index) }
    }

    #[cold]
    fn allocate(&mut self, position: usize, index: DbIndex) -> usize {
        let mut db = Db::new(self.seed);
        db.set_access_clock(self.unallocated.access_clock());
        db.changed_keys.set_tracking(self.is_tracking);
        db.changed_keys.set_feeding(self.is_feeding);
        self.dbs.insert(position, db);
        self.indexes.insert(position, index);
        position
    }

    /// A database to change.
    pub fn db_mut(&mut self, index: DbIndex) -> &mut Db {
        if let Some(gate) = &mut self.gate {
            gate.before_change();
        }
        let position = self.position(index).unwrap_or_else(|position| self.allocate(position, index));
        let db = &mut self.dbs[position];
        if let Some(journaled) = &mut self.journaled
            && db.begin_journal(self.journal_charge)
        {
            journaled.push(index);
        }
        db
    }

    /// Records all changes until [`Keyspace::commit`] or [`Keyspace::roll_back`]. Meanwhile, callers must not take the
    /// changed keys, nor block or unblock a client.
    ///
    /// # Panics
    /// If a journal is already open.
    pub fn begin_journal(&mut self, charge: JournalCharge) {
        self.journal_charge = charge;
        assert!(self.journaled.replace(SmallVec::new()).is_none(), "journals are not nested");
    }

    /// Ends the journal, if there is one, and keeps the changes.
    pub fn commit(&mut self) {
        self.journaled.take().into_iter().flatten().for_each(|db| self.db_mut(db).commit());
    }

    /// Ends the journal, if there is one, and undoes the changes: data, expiries, versions, accounted memory, and the
    /// changed keys recorded for tracking, replicas and blocked clients.
    pub fn roll_back(&mut self) {
        self.journaled.take().into_iter().flatten().for_each(|db| self.db_mut(db).roll_back());
    }

    /// An estimate of the memory that the journal holds beyond [`Keyspace::memory_bytes`]; equal on all nodes.
    pub fn journal_bytes(&self) -> usize {
        self.journaled.iter().flatten().map(|db| self.db(*db).journal_bytes()).sum()
    }

    /// Sets the clock for LRU or LFU access tracking. Snapshots omit it: it is derived from cluster time and the
    /// settings, so call this whenever either changes.
    pub fn set_access_clock(&mut self, clock: AccessClock) {
        self.dbs.iter_mut().for_each(|db| db.set_access_clock(clock));
        self.unallocated.set_access_clock(clock);
    }

    /// Enables or disables recording changed keys for [`Keyspace::take_changes`]. This does not affect the stored data.
    pub fn track_changes(&mut self, on: bool) {
        if on != self.is_tracking {
            self.is_tracking = on;
            self.dbs.iter_mut().for_each(|db| db.changed_keys.set_tracking(on));
        }
    }

    /// Returns the keys of all databases that changed since the last call. Empty unless tracking is enabled.
    pub fn take_changes(&mut self) -> Changes {
        let mut changes = Changes::default();
        if self.is_tracking {
            self.dbs.iter_mut().for_each(|db| changes.merge(db.changed_keys.take_tracked()));
        }
        changes
    }

    /// Like [`Keyspace::track_changes`], for the replica feed, which calls [`Keyspace::take_feed_changes`] after every
    /// entry.
    pub fn feed_changes(&mut self, on: bool) {
        if on != self.is_feeding {
            self.is_feeding = on;
            self.dbs.iter_mut().for_each(|db| db.changed_keys.set_feeding(on));
        }
    }

    /// Returns the keys that changed since the last call, by database. Empty unless the feed is enabled.
    pub fn take_feed_changes(&mut self) -> Vec<(DbIndex, Changes)> {
        if !self.is_feeding {
            return Vec::new();
        }
        let taken = self.dbs.iter_mut().map(|db| db.changed_keys.take_feed());
        self.indexes.iter().copied().zip(taken).filter(|(_, changes)| !changes.is_empty()).collect()
    }

    /// Swaps two databases (SWAPDB). Keys that exist in either count as changed in both. Remove expired keys first: one
    /// that is still stored may make a missing key of that name count as changed.
    ///
    /// # Panics
    /// If `a` and `b` are equal.
    pub fn swap(&mut self, a: DbIndex, b: DbIndex, now: Millis, version: Version) {
        // This allocates them and starts their journals.
        self.db_mut(a);
        self.db_mut(b);
        let positions = [a, b].map(|index| self.position(index).expect("the database was just allocated"));
        let [a, b] = self.dbs.get_disjoint_mut(positions).expect("two different databases");
        a.swap_keys(b, now, version);
    }

    /// Removes every key of every database; returns how many were stored.
    pub fn flush_all(&mut self, now: Millis, version: Version) -> usize {
        self.indexes_to_flush().into_iter().map(|db| self.db_mut(db).flush(now, version)).sum()
    }

    /// Counts the keys that flushes have removed, except flushes that were rolled back. The count restarts when a
    /// snapshot is loaded, so no result may depend on it.
    pub fn flushed_keys(&self) -> u64 {
        self.dbs.iter().map(|db| db.changed_keys.flushed_keys).sum()
    }

    /// The default databases, and those further ones that have keys. Flushes are passed on to Redis replicas, which may
    /// have only the default databases.
    pub fn indexes_to_flush(&self) -> Vec<DbIndex> {
        let dbs = self.dbs().filter(|(index, db)| index.index() < DATABASES || !db.is_empty());
        dbs.map(|(index, _)| index).collect()
    }

    /// Takes a copy-on-write snapshot in constant time. Drop it off the apply task, because it may hold the last
    /// reference to a lot of data.
    pub fn capture(&self) -> Snapshot {
        let is_used = |db: &Db| !db.map.is_empty() || !db.removals.is_empty();
        let used = self.dbs().filter(|(index, db)| index.index() < DATABASES || is_used(db));
        let dbs = used.map(|(index, db)| (index, db.map.clone(), db.removals.clone())).collect();
        let has_timed_hashes = self.dbs.iter().any(|db| db.expiring_fields_len() > 0);
        Snapshot { seed: self.seed, dbs, has_timed_hashes }
    }

    /// A checksum of all that is stored; see [`Snapshot::digest`].
    pub fn digest(&self) -> u64 {
        self.capture().into_digest()
    }

    /// Estimate of the memory in use: a function of contents alone, so it is equal on all nodes.
    pub fn memory_bytes(&self) -> usize {
        self.dbs.iter().map(Db::memory_bytes).sum()
    }

    /// Returns the size of the pending garbage. It depends on this node's history, so no result may depend on it.
    pub fn garbage_bytes(&self) -> usize {
        self.dbs.iter().map(Db::garbage_bytes).sum()
    }

    /// Returns the removed data that is slow to free. Drop it on another thread.
    pub fn take_garbage(&mut self) -> Vec<Garbage> {
        let mut garbage = Vec::new();
        self.dbs.iter_mut().for_each(|db| db.take_garbage(&mut garbage));
        garbage
    }

    /// Runs one step of a compaction pass, and returns whether the pass is complete; a further call starts the next
    /// one. A step takes about 200 µs and changes nothing observable. Between steps, the keyspace may be changed or
    /// replaced. A pass skips the data that a [`Snapshot`] shares.
    ///
    /// Call it on a thread that has no jemalloc thread cache and uses the arena that holds the data.
    pub fn compact(&mut self, cursor: &mut Compaction) -> bool {
        self.compact_within(cursor, STEP_WORK)
    }

    pub(crate) fn compact_within(&mut self, cursor: &mut Compaction, work_max: usize) -> bool {
        let mut dbs = self.indexes.iter().zip(&mut self.dbs);
        cursor.step(work_max, |step| {
            dbs.try_for_each(|(index, db)| step.part(index.as_u8(), |step| db.compact(step)))
        })
    }

    /// Whether a key with blocked clients has changed; see [`Db::take_ready_keys`].
    pub fn has_ready_keys(&self) -> bool {
        self.dbs.iter().any(Db::has_ready_keys)
    }

    /// Returns the first database after `after` that has ready keys.
    pub fn next_ready_db(&self, after: Option<DbIndex>) -> Option<DbIndex> {
        self.dbs().find(|(index, db)| db.has_ready_keys() && Some(*index) > after).map(|(index, _)| index)
    }

    /// The earliest expiry of any key, or any field of a hash.
    pub fn next_expiry(&self) -> Option<Millis> {
        let keys = self.dbs.iter().filter_map(Db::first_expiry);
        keys.chain(self.dbs.iter().filter_map(Db::first_field_expiry)).map(|(at, _)| *at).min()
    }

    /// Removes at most `max` keys that are expired at `now`, ordered by (expiry, database, key);
    /// returns them.
    pub fn remove_expired_keys(&mut self, now: Millis, max: usize) -> Vec<Expired> {
        let mut expired = Vec::new();
        while expired.len() < max {
            let first =
                self.dbs().filter_map(|(index, db)| db.first_expiry().map(|(at, _)| (*at, index))).min();
            let Some((at, db)) = first.filter(|(at, _)| *at <= now) else { break };
            let key = self.db_mut(db).remove_first_expiry().expect("the key's expiry was just read");
            expired.push(Expired { db, key, at });
        }
        expired
    }

    /// Removes at most `max` fields that are expired at `now`; a hash without live fields is removed whole. Returns the
    /// affected hashes, ordered by (first expiry, database, key). Those that remain count as changed at `version`.
    pub fn remove_expired_fields(&mut self, now: Millis, version: Version, max: usize) -> Vec<ExpiredFields> {
        let (mut expired, mut left) = (Vec::new(), max);
        while left > 0 {
            let first = self
                .dbs()
                .filter_map(|(index, db)| db.first_field_expiry().map(|(at, _)| (*at, index)))
                .min();
            let Some((_, db)) = first.filter(|(at, _)| *at <= now) else { break };
            let (key, fields, is_emptied) = self
                .db_mut(db)
                .remove_first_fields(now, version, left)
                .expect("the key's expiry was just read");
            assert!(fields > 0, "the field expiry index matches the hashes and their earliest field expiry");
            left = left.saturating_sub(fields);
            expired.push(ExpiredFields { db, key, fields, is_emptied });
        }
        expired
    }
}

/// A hash from which [`Keyspace::remove_expired_fields`] removed fields.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExpiredFields {
    /// Its database.
    pub db: DbIndex,
    /// Its key.
    pub key: Blob,
    /// The number of removed fields.
    pub fields: usize,
    /// Whether they were the last, and the key is gone.
    pub is_emptied: bool,
}

/// A key that [`Keyspace::remove_expired_keys`] removed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Expired {
    /// Its database.
    pub db: DbIndex,
    /// The key.
    pub key: Blob,
    /// When it expired.
    pub at: Millis,
}

/// Removed data that is slow to free. Drop it on a background thread.
#[derive(Debug)]
pub enum Garbage {
    /// A large value.
    Value(Value),
    /// A database's keys.
    Keys(Keys),
    /// A database's index of expiries.
    Expiries(CowTree<(Millis, Blob)>),
}
