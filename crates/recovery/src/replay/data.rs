//! Read access to the keys of a replay, for tools that do not link the keyspace.

use quorate_commands::{State, rdb};
use quorate_keyspace::{DbIndex, Entry, Millis, Snapshot};

/// The keys of a replay at its current position.
#[derive(Debug, Clone, Copy)]
pub struct Data<'a>(pub(crate) &'a State);

impl<'a> Data<'a> {
    /// Returns the cluster time, in milliseconds since the Unix epoch.
    #[must_use]
    pub fn time_ms(self) -> u64 {
        self.0.clock.0.unsigned_abs()
    }

    /// Returns a key, unless it is absent or has expired.
    #[must_use]
    pub fn get<'k>(self, db: u8, name: &'k [u8]) -> Option<Key<'k>>
    where
        'a: 'k,
    {
        let entry = self.0.keyspace.db(DbIndex::new(db.into())?).get(name, self.0.clock)?;
        Some(Key { db, name, entry })
    }

    /// Takes a copy-on-write snapshot in constant time.
    #[must_use]
    pub fn capture(self) -> Dataset {
        Dataset { keyspace: self.0.keyspace.capture(), time: self.0.clock }
    }
}

/// The keys as they were at [`Data::capture`].
#[derive(Debug, Clone)]
pub struct Dataset {
    pub(crate) keyspace: Snapshot,
    pub(crate) time: Millis,
}

impl Dataset {
    /// Returns the cluster time of the capture.
    #[must_use]
    pub fn time_ms(&self) -> u64 {
        self.time.0.unsigned_abs()
    }

    /// Returns a key, unless it was absent or had expired.
    #[must_use]
    pub fn get<'a>(&'a self, db: u8, name: &'a [u8]) -> Option<Key<'a>> {
        let entry = self.keyspace.get(DbIndex::new(db.into())?, name)?;
        (!entry.is_expired(self.time)).then_some(Key { db, name, entry })
    }

    /// Iterates over the keys that had not expired, by database.
    pub fn keys(&self) -> impl Iterator<Item = Key<'_>> {
        DbIndex::all().flat_map(move |db| self.keys_in(db.as_u8()))
    }

    pub(crate) fn keys_in(&self, db: u8) -> impl Iterator<Item = Key<'_>> {
        let entries = DbIndex::new(db.into()).into_iter().flat_map(move |db| self.keyspace.entries(db));
        let live = entries.filter(move |(_, entry)| !entry.is_expired(self.time));
        live.map(move |(name, entry)| Key { db, name, entry })
    }
}

/// A key with its value.
#[derive(Debug, Clone, Copy)]
pub struct Key<'a> {
    /// Its database.
    pub db: u8,
    /// Its name.
    pub name: &'a [u8],
    pub(crate) entry: &'a Entry,
}

impl Key<'_> {
    /// Returns the expiry time, in milliseconds since the Unix epoch.
    #[must_use]
    pub fn expires_ms(&self) -> Option<i64> {
        self.entry.expires().map(|at| at.0)
    }

    /// Returns the version of the last write, which grows with its position in the log.
    #[must_use]
    pub fn version(&self) -> u64 {
        self.entry.version().0
    }

    /// Returns the reply to `TYPE`.
    #[must_use]
    pub fn type_name(&self) -> &'static str {
        self.entry.value().type_name()
    }

    /// Returns the reply to `DUMP`.
    #[must_use]
    pub fn dump(&self) -> Vec<u8> {
        rdb::dump(self.entry.value())
    }
}
