//! Point-in-time snapshots of a keyspace, their consuming traversal, and their digest.

use std::hash::Hasher;

use siphasher::sip::SipHasher13;

use crate::cow_map::MapDrain;
use crate::format::{Contents, WalkPosition};
use crate::removals::Removals;
use crate::{Blob, DbIndex, DrainOrder, Entry, Keys, Keyspace, Seed};

/// All databases as they were at [`Keyspace::capture`].
///
/// Encode it ([`Snapshot::encode`]) and drop it on another thread, because it may hold the last reference to a lot of
/// data that the live keyspace has replaced since.
#[derive(Clone, Debug)]
pub struct Snapshot {
    pub(crate) seed: Seed,
    /// The default databases and those further ones that have been written to, in ascending order.
    pub(crate) dbs: Vec<(DbIndex, Keys, Removals)>,
    /// Whether a hash has fields that expire.
    pub(crate) has_timed_hashes: bool,
}

/// The entries of a [`Snapshot`] that are not yet visited, expired ones included.
///
/// It releases visited entries, and first visits those of which the live keyspace has made copies. It therefore keeps
/// far less memory allocated than the snapshot would. Without concurrent writes, the order is (database, hash, key).
#[derive(Debug)]
pub struct Drain {
    indexes: Vec<DbIndex>,
    maps: MapDrain<Entry>,
}

impl Drain {
    /// Returns the next entry. It stays the next until [`Drain::advance`].
    pub fn peek(&mut self) -> Option<(DbIndex, &Blob, &Entry)> {
        self.maps.peek().map(|(position, key, entry)| (self.indexes[position], key, entry))
    }

    /// Moves past the entry that [`Drain::peek`] returned. This may free large values.
    pub fn advance(&mut self) {
        self.maps.advance();
    }
}

const _: fn() = || {
    fn is_send<T: Send + Sync>() {}
    is_send::<Snapshot>();
    is_send::<Keyspace>();
};

impl Snapshot {
    /// Whether any hash has expiring fields. Older replicas cannot read such a
    /// hash.
    pub fn has_expiring_fields(&self) -> bool {
        self.has_timed_hashes
    }

    /// How many keys are stored in all databases, expired ones included.
    pub fn len(&self) -> usize {
        self.dbs.iter().map(|(_, map, _)| map.len()).sum()
    }

    /// Whether no key is stored.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// How many keys a database has, expired ones included.
    pub fn db_len(&self, db: DbIndex) -> usize {
        self.keys(db).map_or(0, Keys::len)
    }

    /// Returns the entry of a key, expired or not.
    pub fn get(&self, db: DbIndex, key: &[u8]) -> Option<&Entry> {
        self.keys(db)?.get(key)
    }

    /// All keys of a database with what is stored, expired ones included.
    pub fn entries(&self, db: DbIndex) -> impl Iterator<Item = (&Blob, &Entry)> + Send {
        self.keys(db).into_iter().flatten()
    }

    /// Consumes the snapshot entry by entry. This call takes constant time.
    pub fn drain(self, order: DrainOrder) -> Drain {
        let (indexes, maps) = self.dbs.into_iter().map(|(index, map, _)| (index, map)).unzip();
        Drain { indexes, maps: MapDrain::new(maps, order) }
    }

    fn keys(&self, db: DbIndex) -> Option<&Keys> {
        let position = self.dbs.binary_search_by_key(&db, |(index, ..)| *index).ok()?;
        Some(&self.dbs[position].1)
    }

    /// Computes a checksum over all stored data, including expired keys. It is equal on nodes that applied the same
    /// log, whether or not they installed a snapshot. It is a sum over entries, so it could be maintained
    /// incrementally.
    pub fn digest(&self) -> u64 {
        self.clone().into_digest()
    }

    /// Computes [`Snapshot::digest`] with a [`Drain`], for a keyspace that is being written to.
    pub fn into_digest(self) -> u64 {
        let mut digest = Digest::new(0, 0);
        digest.bytes(&self.seed.0);
        let mut sum = digest.finish();
        for &(db, _, ref removals) in &self.dbs {
            let mut digest = Digest::new(1, db.as_u8());
            digest.number(removals.floor().0);
            digest.number(removals.swapped().0);
            sum = sum.wrapping_add(digest.finish());
            for (prefix, version) in removals.above_floor() {
                let mut digest = Digest::new(2, db.as_u8());
                digest.number(prefix as u64);
                digest.number(version.0);
                sum = sum.wrapping_add(digest.finish());
            }
        }
        let mut entries = self.drain(DrainOrder::Interleaved);
        while let Some((db, key, entry)) = entries.peek() {
            sum = sum.wrapping_add(entry_digest(db, key, entry));
            entries.advance();
        }
        sum
    }
}

fn entry_digest(db: DbIndex, key: &Blob, entry: &Entry) -> u64 {
    let mut digest = Digest::new(3, db.as_u8());
    digest.bytes(key);
    digest.number(entry.version().0);
    match entry.expires() {
        Some(at) => digest.number(at.0 as u64),
        None => digest.byte(0),
    }
    digest.number(entry.accessed().into());
    digest.byte(entry.value().format_type());
    match entry.value().contents(&WalkPosition::Start) {
        Contents::Number(bytes) => digest.number(u64::from_le_bytes(bytes)),
        Contents::Bytes(bytes) => digest.bytes(bytes),
        Contents::Pieces(mut walk, _) => {
            let mut piece = Vec::new();
            while walk.next_piece(&mut piece) {
                digest.bytes(&piece);
                piece.clear();
            }
        }
    }
    digest.finish()
}

/// A hash over self-delimiting parts.
struct Digest(SipHasher13);

impl Digest {
    fn new(kind: u8, db: u8) -> Digest {
        let mut digest = Digest(SipHasher13::new());
        digest.byte(kind);
        digest.byte(db);
        digest
    }

    fn byte(&mut self, byte: u8) {
        self.0.write(&[byte]);
    }

    fn number(&mut self, number: u64) {
        self.0.write(&number.to_le_bytes());
    }

    fn bytes(&mut self, bytes: &[u8]) {
        self.number(bytes.len() as u64);
        self.0.write(bytes);
    }

    fn finish(self) -> u64 {
        self.0.finish()
    }
}
