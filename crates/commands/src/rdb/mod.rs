//! The RDB value format, used by `DUMP`, `RESTORE` and RDB files.
//!
//! Reads every encoding of Redis 2.8 to 7.2, and later ones that have an equivalent here. Module values are rejected.
//! Importers parse the file structure themselves, and use [`Reader`] and [`load`] for the values.
//!
//! ```text
//! payload := type:u8 value version:u16le crc64:u64le      the checksum of all before it
//! ```
//!
//! ```text
//! type                value                                                     since Redis
//! 0                   string                                                    1.0
//! 1, 2                list, set: count and elements                             1.0
//! 3, 5                sorted set: count, members with text or binary scores     1.2, 4.0
//! 10, 14, 18          list: a ziplist; ziplists; listpacks and plain elements   2.0, 3.2, 7.0
//! 11, 20              set: intset, listpack                                     2.2, 7.2
//! 12, 17              sorted set: ziplist, listpack                             2.4, 7.0
//! 4                   hash: count, fields and values                            2.0
//! 9, 13, 16           hash: zipmap, ziplist, listpack                           2.2, 2.6, 7.0
//! 22 to 25            hash with field expiries (field_expiry.rs)                7.4
//! 29, 31              hash: field names, then values (templates.rs)             8.10
//! 15, 19, 21, 26, 27  stream (streams.rs)                                       5.0, 7.0, 7.2, 8.6, 8.8
//! ```
//!
//! Redis and Valkey share the types up to 21. The payload's version decides what later numbers mean ([`Dialect`]).
//!
//! Input is untrusted: it never causes a panic, and a declared length alone never causes an allocation. Output is
//! uncompressed and has version 10 (Redis 7.0), 9 for older targets, 12 (Redis 7.4) for hashes with field expiries, or
//! 13 (Redis 8.6) for streams with idempotent producers.

mod chunks;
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

pub use self::chunks::{Chunks, dump_in_chunks, dump_len};
pub use self::crc64::{crc64, crc64_update};
pub use self::field_expiry::{expiry, records};
pub use self::load::{load, visit};
pub use self::read::Reader;
pub use self::save::{FieldExpiries, length as write_length, string as write_string};
pub use self::source::{Malformed, Source};
pub use self::streams::RELEASED_CONSUMER;
use crate::{FEATURE_LEVEL_MAX, Settings, State};

/// The newest RDB version that Redis and Valkey share, that of Redis 7.2.
pub const VERSION_SHARED: u16 = 11;
/// The first Valkey-specific version.
const VERSION_VALKEY: u16 = 80;
/// The version that Redis 5.0 to 6.2 read.
const VERSION_LEGACY: u16 = 9;
/// The version that is written, that of Redis 7.0.
const VERSION: u16 = 10;
/// The version for hashes with field expiries, that of Redis 7.4.
const VERSION_EXPIRIES: u16 = 12;
/// The version for streams with idempotent producers, that of Redis 8.6.
const VERSION_PRODUCERS: u16 = 13;

/// An error in decoding a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The payload's version is too new, or its checksum is wrong.
    #[error("payload version or checksum are wrong")]
    Payload,
    /// The input ends too early.
    #[error("the value is truncated")]
    Truncated,
    /// The named structure is invalid.
    #[error("{0} is corrupt")]
    Corrupt(&'static str),
    /// A module type or an unknown type.
    #[error("unsupported RDB value type {0}")]
    Type(u8),
    /// The value needs more memory than the reader allows.
    #[error("the value is too large for the remaining memory")]
    TooLarge,
}

/// The server whose extended types a payload or file uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Dialect {
    /// Only the types that Redis and Valkey share.
    Shared,
    /// Those of Redis 7.4 and later.
    Redis,
    /// Those of Valkey 9 and later.
    Valkey,
}

impl Dialect {
    /// Returns the dialect of an RDB version. Valkey leaves versions up to 79 to Redis.
    pub fn of(version: u16) -> Dialect {
        match version {
            0..=VERSION_SHARED => Dialect::Shared,
            VERSION_VALKEY.. => Dialect::Valkey,
            _ => Dialect::Redis,
        }
    }
}

/// The parameters that decide a loaded value's in-memory encoding.
#[derive(Debug, Clone, Copy)]
pub struct LoadOptions<'a> {
    /// The keyspace's seed.
    pub seed: Seed,
    /// The limits of the compact encodings.
    pub settings: &'a Settings,
}

/// Serialises a value without loss, as `DUMP` does.
pub fn dump(value: &Value) -> Vec<u8> {
    dump_at_level(value, FEATURE_LEVEL_MAX)
}

/// As [`dump`], with the bytes that every node of this feature level returns: a script can store them.
pub(crate) fn dump_at_level(value: &Value, feature_level: u32) -> Vec<u8> {
    match value {
        Value::Stream(stream) if let Some(producers) = stream.producers() => {
            let mut payload = streams::dump(stream, kind::STREAM_4);
            streams::producer_pieces(producers, feature_level).for_each(|piece| piece.write(&mut payload));
            seal_as(VERSION_PRODUCERS, payload)
        }
        _ => dump_with(value, FieldExpiries::Kept),
    }
}

/// Like [`dump`], with or without field expiries, and with streams in the format of Redis 7.0.
pub fn dump_with(value: &Value, expiries: FieldExpiries) -> Vec<u8> {
    let mut payload = Vec::new();
    save::value(value, expiries, &mut payload);
    let version = if expiries.expiring_hash(value).is_some() { VERSION_EXPIRIES } else { VERSION };
    seal_as(version, payload)
}

/// Like [`dump`], for Redis 5.0 to 6.2. Hashes with field expiries keep the newer format.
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

/// Appends the version and the checksum.
pub(crate) fn seal(payload: Vec<u8>) -> Vec<u8> {
    seal_as(VERSION, payload)
}

fn seal_as(version: u16, mut payload: Vec<u8>) -> Vec<u8> {
    payload.extend(version.to_le_bytes());
    let checksum = crc64(&payload);
    payload.extend(checksum.to_le_bytes());
    payload
}

/// Decodes a `DUMP` payload.
pub fn restore(payload: &[u8], shape: LoadOptions<'_>) -> Result<Value, Error> {
    let mut reader = verify_payload(u16::MAX, payload).ok_or(Error::Payload)?;
    load(reader.byte()?, &mut reader, shape)
}

/// As [`restore`], within the feature level and the memory ceiling of `state`. `replaced_bytes` is the size of the
/// value that the result replaces.
pub(crate) fn restore_for(state: &State, payload: &[u8], replaced_bytes: usize) -> Result<Value, Error> {
    let reader = verify_payload(version_max(state), payload).ok_or(Error::Payload)?;
    let room = state.growth_bytes_max();
    // The value and the decompressed strings that it is built from are in memory together.
    let mut reader = reader.within(room.min(state.buffer_bytes_max()));
    if state.feature_level >= State::WHOLE_STREAM_GROWTH {
        let room = room + state.replacement_credit(replaced_bytes);
        reader = reader.with_stream_within(room.max(state.overdraft_bytes_max()));
    }
    load(reader.byte()?, &mut reader, LoadOptions { seed: state.keyspace.seed(), settings: &state.settings })
}

/// Returns the newest payload version that every node accepts. Only the types really matter, but a payload that an
/// older node rejects for its version must be rejected by all.
pub(crate) fn version_max(state: &State) -> u16 {
    if state.feature_level < State::NEWER_PAYLOADS { VERSION_SHARED } else { u16::MAX }
}

/// Verifies the version and the checksum, and returns a reader for the body.
pub(crate) fn verify_payload(version_max: u16, payload: &[u8]) -> Option<Reader<'_>> {
    let (rest, checksum) = payload.split_last_chunk::<8>()?;
    let (value, version) = rest.split_last_chunk::<2>()?;
    let version = u16::from_le_bytes(*version);
    let matches = u64::from_le_bytes(*checksum) == crc64(rest);
    (version <= version_max && matches).then(|| Reader::of_version(value, version))
}

#[cfg(test)]
mod tests;
