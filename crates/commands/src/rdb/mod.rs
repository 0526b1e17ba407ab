//! Values in Redis' own format: what `DUMP` writes and `RESTORE` reads, and what an RDB file holds for each key.
//!
//! For: reading every encoding of values that Redis 2.8 to 7.2 has written, and of later ones what has a counterpart here;
//! writing what Redis 7.0 and later read.
//! Leaves to others: reading the frame of an RDB file (databases, expiries, its own header), and modules' values, which are
//! refused. Called by: the commands; an importer of files can use [`Reader`] and [`load`] alike.
//!
//! ```text
//! payload := type:u8 value version:u16le crc64:u64le      the checksum of all before it
//! ```
//!
//! | type | value | since |
//! |---|---|---|
//! | 0 | string | 1.0 |
//! | 1, 2 | list, set: count and elements | 1.0 |
//! | 3, 5 | sorted set: count, member and score in turn, as text or as a double | 1.2, 4.0 |
//! | 10, 14, 18 | list: ziplist in a string; ziplists; listpacks and single elements | 2.0, 3.2, 7.0 |
//! | 11, 20 | set in a string: intset, listpack | 2.2, 7.2 |
//! | 12, 17 | sorted set in a string: ziplist, listpack | 2.4, 7.0 |
//! | 4 | hash: count, field and value in turn | 2.0 |
//! | 9, 13, 16 | hash in a string: zipmap, ziplist, listpack | 2.2, 2.6, 7.0 |
//! | 22 to 25 | hash of which fields expire, see `rdb/field_expiry.rs` | 7.4 |
//! | 29, 31 | hash: the names of its fields, then its values, see `rdb/templates.rs` | 8.10 |
//! | 15, 19, 21, 26, 27 | stream, see `rdb/streams.rs` | 5.0, 7.0, 7.2, 8.6, 8.8 |
//!
//! Redis and Valkey share the types up to 21. What a later number means depends on whose version the payload has
//! ([`Maker`]).
//!
//! Invariants: bytes are never trusted and never make a panic; nothing is allocated by an announced length alone.
//! What is written is of version 10, that of Redis 7.0, or of 9 for an older one, and not compressed; where fields of a hash expire, of version 12,
//! that of Redis 7.4; where a stream knows its producers' messages, of version 13, that of Redis 8.6.

mod crc64;
mod field_expiry;
pub mod file;
pub mod kind;
mod load;
mod lzf;
mod packed;
mod read;
mod save;
mod source;
mod streams;
mod templates;

use quorate_keyspace::{Seed, Value};

pub use self::crc64::{crc64, crc64_update};
pub use self::field_expiry::{expiry, records};
pub use self::load::{load, visit};
pub use self::read::Reader;
pub use self::save::{FieldExpiries, length as write_length, string as write_string};
pub use self::source::{Malformed, Source};
pub use self::streams::RELEASED_CONSUMER;
use crate::{Settings, State};

/// The newest version of values that Redis and Valkey share, that of Redis 7.2.
pub const VERSION_SHARED: u16 = 11;
/// The first version of Valkey's own.
const VERSION_VALKEY: u16 = 80;
/// The version of values that Redis 5.0 to 6.2 read.
const VERSION_LEGACY: u16 = 9;
/// The version that is written, that of Redis 7.0.
const VERSION: u16 = 10;
/// The version that is written where fields of a hash expire, that of Redis 7.4.
const VERSION_EXPIRIES: u16 = 12;
/// The version that is written where a stream knows its producers' messages, that of Redis 8.6.
const VERSION_PRODUCERS: u16 = 13;

/// Why bytes are no value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// A payload of a newer version, or with another checksum.
    #[error("payload version or checksum are wrong")]
    Payload,
    /// They end too soon.
    #[error("the value is truncated")]
    Truncated,
    /// Something that Redis does not write.
    #[error("{0} is corrupt")]
    Corrupt(&'static str),
    /// A type that is not read: a module's, or one that does not exist.
    #[error("unsupported RDB value type {0}")]
    Type(u8),
    /// The value needs more memory than the reader allows.
    #[error("the value is too large for the remaining memory")]
    TooLarge,
}

/// Whose types a payload or a file has, beyond those that Redis and Valkey share.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Dialect {
    /// It has none.
    Shared,
    /// Those of Redis 7.4 and later.
    Redis,
    /// Those of Valkey 9 and later.
    Valkey,
}

impl Dialect {
    /// The maker of a version. Valkey leaves those up to 79 to Redis.
    pub fn of(version: u16) -> Dialect {
        match version {
            0..=VERSION_SHARED => Dialect::Shared,
            VERSION_VALKEY.. => Dialect::Valkey,
            _ => Dialect::Redis,
        }
    }
}

/// What decides how a value is kept once it is read.
#[derive(Debug, Clone, Copy)]
pub struct LoadOptions<'a> {
    /// The keyspace's seed.
    pub seed: Seed,
    /// The limits of compact forms.
    pub settings: &'a Settings,
}

/// The payload of a value, as `DUMP` replies it: all that there is of it.
pub fn dump(value: &Value) -> Vec<u8> {
    match value {
        Value::Stream(stream) if stream.producers().is_some() => {
            seal_as(VERSION_PRODUCERS, streams::dump(stream, kind::STREAM_4))
        }
        _ => dump_with(value, FieldExpiries::Kept),
    }
}

/// As [`dump`], with the expiries of fields or without; streams as Redis 7.0 knows them.
pub fn dump_with(value: &Value, expiries: FieldExpiries) -> Vec<u8> {
    let mut payload = Vec::new();
    save::value(value, expiries, &mut payload);
    let version = if expiries.expiring_hash(value).is_some() { VERSION_EXPIRIES } else { VERSION };
    seal_as(version, payload)
}

/// As [`dump`], for a Redis 5.0 to 6.2. What those have no form for is written as for later ones.
pub fn dump_legacy(value: &Value) -> Vec<u8> {
    if FieldExpiries::Kept.expiring_hash(value).is_some() {
        return dump(value);
    }
    let mut payload = Vec::new();
    match value {
        Value::Stream(stream) => payload = streams::dump(stream, kind::STREAM),
        _ => save::value(value, FieldExpiries::Kept, &mut payload),
    }
    seal_as(VERSION_LEGACY, payload)
}

/// A payload with version and checksum behind it.
pub(crate) fn seal(payload: Vec<u8>) -> Vec<u8> {
    seal_as(VERSION, payload)
}

fn seal_as(version: u16, mut payload: Vec<u8>) -> Vec<u8> {
    payload.extend(version.to_le_bytes());
    let checksum = crc64(&payload);
    payload.extend(checksum.to_le_bytes());
    payload
}

/// The value of a payload, as `RESTORE` is given it.
pub fn restore(payload: &[u8], shape: LoadOptions<'_>) -> Result<Value, Error> {
    restore_up_to(u16::MAX, usize::MAX, payload, shape)
}

/// As [`restore`], with no newer version than this, and for a value of at most `bytes_max` bytes.
pub(crate) fn restore_up_to(
    version_max: u16,
    bytes_max: usize,
    payload: &[u8],
    shape: LoadOptions<'_>,
) -> Result<Value, Error> {
    let mut reader = verify_payload(version_max, payload).ok_or(Error::Payload)?.within(bytes_max);
    let kind = reader.byte()?;
    load(kind, &mut reader, shape)
}

/// The newest version that every node of the cluster restores. It is the types in a payload that are known or not; but one
/// that an older node refuses for its version has to be refused by all.
pub(crate) fn version_max(state: &State) -> u16 {
    if state.feature_level < State::NEWER_PAYLOADS { VERSION_SHARED } else { u16::MAX }
}

/// What stands before version and checksum, if both are right.
pub(crate) fn verify_payload(version_max: u16, payload: &[u8]) -> Option<Reader<'_>> {
    let (rest, checksum) = payload.split_last_chunk::<8>()?;
    let (value, version) = rest.split_last_chunk::<2>()?;
    let version = u16::from_le_bytes(*version);
    let matches = u64::from_le_bytes(*checksum) == crc64(rest);
    (version <= version_max && matches).then(|| Reader::of_version(value, version))
}

#[cfg(test)]
mod tests;
