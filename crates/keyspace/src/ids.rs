//! Newtypes for times, versions and database indexes.

/// How many databases every keyspace holds, as Redis' default `databases 16`.
pub const DATABASES: usize = 16;

/// How many databases a keyspace can hold. The log and snapshots store a database's number in one byte.
pub const DATABASES_MAX: usize = 256;

/// Cluster time: milliseconds since the Unix epoch, as in the log's entry timestamps.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Millis(pub i64);

impl Millis {
    /// This time moved by `millis`; `None` on overflow.
    pub fn checked_add(self, millis: i64) -> Option<Millis> {
        self.0.checked_add(millis).map(Millis)
    }

    /// Milliseconds from `earlier` to this time; negative where `earlier` is later.
    pub fn since(self, earlier: Millis) -> i64 {
        self.0.saturating_sub(earlier.0)
    }
}

/// The version of a change, for WATCH. It must increase with every request that changes data, even within one log
/// entry, or WATCH would miss a change. At most `u64::MAX / 2`, because [`crate::Db::key_version`] uses one bit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Version(pub u64);

/// The number of a database: below [`DATABASES_MAX`]. The setting `databases` limits which ones clients may use.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DbIndex(u8);

impl DbIndex {
    /// Database 0, where every connection starts.
    pub const ZERO: DbIndex = DbIndex(0);

    /// The database of this number; `None` where there is none.
    pub fn new(number: i64) -> Option<DbIndex> {
        u8::try_from(number).ok().map(DbIndex)
    }

    /// The number, for indexing.
    pub fn index(self) -> usize {
        usize::from(self.0)
    }

    /// The number as one byte, for wire and disk.
    pub fn as_u8(self) -> u8 {
        self.0
    }

    /// Every possible database, in order. [`crate::Keyspace::indexes`] skips the unused ones.
    pub fn all() -> impl Iterator<Item = DbIndex> {
        (0..=u8::MAX).map(DbIndex)
    }
}

impl std::fmt::Display for DbIndex {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}
