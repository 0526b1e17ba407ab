//! All databases together: what one state machine holds.

use smallvec::SmallVec;

use crate::{
    AccessClock, Blob, Changes, CowTree, DATABASES, Db, DbIndex, Keys, Millis, Seed, Snapshot, Value, Version,
};

/// All databases. A keyspace that is replaced whole (a snapshot was installed) is slow to free:
/// drop it where nobody waits.
///
/// The first [`DATABASES`] always exist. Each further one is allocated on first use, so that unused databases cost
/// nothing. Nodes differ in which empty databases they have allocated, so no result may depend on that.
#[derive(Debug)]
pub struct Keyspace {
    seed: Seed,
    dbs: Vec<Db>,
    /// The number of each of `dbs`, in ascending order.
    indexes: Vec<DbIndex>,
    /// What a read sees of a database that is not allocated.
    unallocated: Db,
    is_tracking: bool,
    is_feeding: bool,
    /// While changes can be rolled back: the databases that have a journal.
    journaled: Option<SmallVec<[DbIndex; 4]>>,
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

    /// The same with their contents.
    pub fn dbs(&self) -> impl Iterator<Item = (DbIndex, &Db)> {
        self.indexes().zip(&self.dbs)
    }

    /// A database to read.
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
        let position = self.position(index).unwrap_or_else(|position| self.allocate(position, index));
        let db = &mut self.dbs[position];
        if let Some(journaled) = &mut self.journaled
            && db.begin_journal()
        {
            journaled.push(index);
        }
        db
    }

    /// Records all changes from now on, until [`Keyspace::commit`] or [`Keyspace::roll_back`]. Meanwhile nobody may take
    /// the notes of changed keys, or start or stop waiting for a key.
    ///
    /// # Panics
    /// A journal is open already.
    pub fn begin_journal(&mut self) {
        assert!(self.journaled.replace(SmallVec::new()).is_none(), "journals are not nested");
    }

    /// Ends the journal, if there is one, and keeps the changes.
    pub fn commit(&mut self) {
        self.journaled.take().into_iter().flatten().for_each(|db| self.db_mut(db).commit());
    }

    /// Ends the journal, if there is one, and undoes the changes: data, expiries, versions, accounted memory, and the
    /// notes for tracking, replicas and blocked clients.
    pub fn roll_back(&mut self) {
        self.journaled.take().into_iter().flatten().for_each(|db| self.db_mut(db).roll_back());
    }

    /// An estimate of the memory that the journal holds beyond [`Keyspace::memory_bytes`]; equal on all nodes.
    pub fn journal_bytes(&self) -> usize {
        self.journaled.iter().flatten().map(|db| self.db(*db).journal_bytes()).sum()
    }

    /// Says how uses of keys are noted from now on. Not a part of snapshots: it follows from the clock
    /// and the settings, so set it whenever either changes.
    pub fn set_access_clock(&mut self, clock: AccessClock) {
        self.dbs.iter_mut().for_each(|db| db.set_access_clock(clock));
        self.unallocated.set_access_clock(clock);
    }

    /// Has changed keys noted from now on, or not; [`Keyspace::take_changes`] tells them. What is stored does not
    /// depend on it.
    pub fn track_changes(&mut self, on: bool) {
        if on != self.is_tracking {
            self.is_tracking = on;
            self.dbs.iter_mut().for_each(|db| db.changed_keys.set_tracking(on));
        }
    }

    /// What has changed since this was last asked, of all databases; nothing unless it is noted.
    pub fn take_changes(&mut self) -> Changes {
        let mut changes = Changes::default();
        if self.is_tracking {
            self.dbs.iter_mut().for_each(|db| changes.merge(db.changed_keys.take_tracked()));
        }
        changes
    }

    /// As [`Keyspace::track_changes`], for those who ask [`Keyspace::take_followed`] after every entry.
    pub fn feed_changes(&mut self, on: bool) {
        if on != self.is_feeding {
            self.is_feeding = on;
            self.dbs.iter_mut().for_each(|db| db.changed_keys.set_feeding(on));
        }
    }

    /// What has changed in which database since this was last asked; nothing unless it is followed.
    pub fn take_feed_changes(&mut self) -> Vec<(DbIndex, Changes)> {
        if !self.is_feeding {
            return Vec::new();
        }
        let taken = self.dbs.iter_mut().map(|db| db.changed_keys.take_feed());
        self.indexes.iter().copied().zip(taken).filter(|(_, changes)| !changes.is_empty()).collect()
    }

    /// Exchanges two different databases (SWAPDB). Keys that exist in either count as changed in both.
    /// Where an expired key is still stored, a missing one of that name may do so too: remove those first.
    ///
    /// # Panics
    /// They are the same one.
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

    /// The default databases, and those further ones that have keys. Flushes are passed on to Redis replicas, which may
    /// have only the default databases.
    pub fn indexes_to_flush(&self) -> Vec<DbIndex> {
        let dbs = self.dbs().filter(|(index, db)| index.index() < DATABASES || !db.is_empty());
        dbs.map(|(index, _)| index).collect()
    }

    /// All that a snapshot holds, as of now, in constant time; it stays as it is while this
    /// keyspace changes. Drop it off the apply task: it may hold the last share of much.
    pub fn capture(&self) -> Snapshot {
        let is_used = |db: &Db| !db.map.is_empty() || !db.removals.is_empty();
        let used = self.dbs().filter(|(index, db)| index.index() < DATABASES || is_used(db));
        let dbs = used.map(|(index, db)| (index, db.map.clone(), db.removals.clone())).collect();
        let has_timed_hashes = self.dbs.iter().any(|db| db.expiring_fields_len() > 0);
        Snapshot { seed: self.seed, dbs, has_timed_hashes }
    }

    /// A checksum of all that is stored; see [`Snapshot::digest`].
    pub fn digest(&self) -> u64 {
        self.capture().digest()
    }

    /// Estimate of the memory in use: a function of contents alone, so it is equal on all nodes.
    pub fn memory_bytes(&self) -> usize {
        self.dbs.iter().map(Db::memory_bytes).sum()
    }

    /// The size of what [`Keyspace::take_garbage`] would return. It depends on this node's history: no result may.
    pub fn garbage_bytes(&self) -> usize {
        self.dbs.iter().map(Db::garbage_bytes).sum()
    }

    /// What was removed and is slow to free; drop it on another thread.
    pub fn take_garbage(&mut self) -> Vec<Garbage> {
        let mut garbage = Vec::new();
        self.dbs.iter_mut().for_each(|db| db.take_garbage(&mut garbage));
        garbage
    }

    /// Whether a key that somebody waits for has changed; see [`Db::take_changed`].
    pub fn has_ready_keys(&self) -> bool {
        self.dbs.iter().any(Db::has_ready_keys)
    }

    /// The first such database after `after`.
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

    /// Removes at most `max` fields that are expired at `now`; a hash that has no other goes whole. Returns which hashes,
    /// ordered by (first expiry, database, key). Those that stay count as changed at `version`.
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

/// A hash of which [`Keyspace::expire_fields`] removed fields.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExpiredFields {
    /// Its database.
    pub db: DbIndex,
    /// Its key.
    pub key: Blob,
    /// How many fields went.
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

/// Something removed that is slow to free. Its only use is to be dropped where nobody waits.
#[derive(Debug)]
pub enum Garbage {
    /// A large value.
    Value(Value),
    /// A database's keys.
    Keys(Keys),
    /// A database's index of expiries.
    Expiries(CowTree<(Millis, Blob)>),
}
