//! Hash commands, as of Redis 8.2.
//!
//! All checks precede the first change. An empty hash does not exist, and a command that changes no field leaves the
//! key's version unchanged. Expired fields are invisible even while they are still stored.

pub(crate) mod arithmetic;
pub(crate) mod combined;
pub(crate) mod expiry;
pub(crate) mod random;
pub(crate) mod reading;
pub(crate) mod scan;
pub(crate) mod writing;

use quorate_keyspace::{Entry, HashValue, LiveHash, Millis, Place};

use crate::{Error, EventClass, Read, Write};

/// Returns an entry's hash as of `now`, or `WRONGTYPE`.
fn as_hash(entry: &Entry, now: Millis) -> Result<LiveHash<'_>, Error> {
    entry.value().as_hash().map(|hash| hash.at(now)).ok_or(Error::WrongType)
}

/// Returns the hash of an entry whose type has been checked.
fn hash_mut(entry: &mut Entry) -> &mut HashValue {
    entry.value_mut().as_hash_mut().expect("the type was checked")
}

impl<'a> Read<'a> {
    /// The hash at a key, if there is one.
    fn hash(&self, key: &[u8]) -> Result<Option<LiveHash<'a>>, Error> {
        self.get(key).map(|entry| as_hash(entry, self.now)).transpose()
    }
}

impl Write<'_> {
    /// The hash at a key, if there is one.
    fn hash(&self, key: &[u8]) -> Result<Option<LiveHash<'_>>, Error> {
        self.get(key).map(|entry| as_hash(entry, self.now)).transpose()
    }

    /// Deletes those of `fields` that have expired but are still stored, and emits `hexpired`. A write then sees the
    /// fields as readers do.
    fn expire_fields_if_needed<'f>(&mut self, key: &[u8], fields: impl Iterator<Item = &'f [u8]>) {
        let now = self.now;
        let Some(entry) = self.get(key).filter(|entry| entry.has_expiring_fields()) else { return };
        let Some(hash) = entry.value().as_hash().filter(|hash| hash.at(now).has_expired_fields()) else {
            return;
        };
        let has_expired = |field: &&[u8]| hash.contains(field) && !hash.at(now).contains(field);
        let expired: Vec<&[u8]> = fields.filter(has_expired).collect();
        if expired.is_empty() {
            return;
        }
        let mut entry = self.get_mut_at(key, Place::Fields(&expired)).expect("the hash was found");
        let hash = hash_mut(&mut entry);
        expired.iter().for_each(|field| {
            hash.remove(field);
        });
        drop(entry);
        self.notify(EventClass::Hash, "hexpired", key);
    }
}
