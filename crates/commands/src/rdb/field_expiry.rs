//! Hashes of which fields expire.
//!
//! ```text
//! 22 := count ( expires:length field value )*              of pre-releases of Redis 7.4; 0: it stays
//! 23 := listpack:string                                    the same; field, value and time in turn
//! 24 := first:i64 count ( after:length field value )*      `after` counts from one before `first`, the earliest expiry
//! 25 := first:i64 listpack:string
//! 22 := count ( field value expires:i64 )*                 of Valkey 9; -1: it stays
//! ```
//!
//! For: reading all of them, and writing type 24, of which Redis makes a listpack where it has one. Leaves to others: the
//! hash that comes of it. Invariant: a field that has expired is read as any other; the hash knows how to hide it.

use quorate_keyspace::{HashValue, Millis};

use super::kind::{HASH_LISTPACK_EX, HASH_LISTPACK_EX_PRE_GA, HASH_METADATA, HASH_METADATA_PRE_GA};
use super::save::{length, string};
use super::{Dialect, Error, Reader, Source, packed};

const CORRUPT: Error = Error::Corrupt("a hash with field expiration");

/// Takes a field with its value, and when it expires, if ever.
type Insert<'i> = &'i mut dyn FnMut(&[u8], &[u8], Option<Millis>) -> Result<(), Error>;

/// Gives each field of a value of one of these types to `insert`.
pub(super) fn load(kind: u8, reader: &mut Reader<'_>, insert: Insert<'_>) -> Result<(), Error> {
    if reader.dialect() == Dialect::Valkey {
        for _ in 0..reader.length()? {
            let (field, value) = (reader.string()?, reader.string()?);
            let at = reader.millis()?;
            insert(&field, &value, (at != -1).then_some(Millis(at)))?;
        }
        return Ok(());
    }
    let first = match kind {
        HASH_METADATA | HASH_LISTPACK_EX => reader.millis()?,
        _ => 0,
    };
    if matches!(kind, HASH_LISTPACK_EX | HASH_LISTPACK_EX_PRE_GA) {
        return records(&reader.string()?, insert);
    }
    for _ in 0..reader.length()? {
        let after = reader.length()?;
        let expires = expiry(kind, first, after).ok_or(CORRUPT)?;
        insert(&reader.string()?, &reader.string()?, expires)?;
    }
    Ok(())
}

/// When a field expires, as [`HASH_METADATA`] or the form before it says; nothing where that is no time.
pub fn expiry(kind: u8, first: i64, after: u64) -> Option<Option<Millis>> {
    let after = i64::try_from(after).ok()?;
    match after {
        0 => Some(None),
        at if kind == HASH_METADATA_PRE_GA => Some(Some(Millis(at))),
        after => first.checked_add(after - 1).map(|at| Some(Millis(at))),
    }
}

/// Gives each field of a listpack with expiries to `insert`.
///
/// # Errors
/// The bytes are none, or `insert` fails.
pub fn records(bytes: &[u8], insert: Insert<'_>) -> Result<(), Error> {
    let mut record: Vec<Vec<u8>> = Vec::with_capacity(2);
    packed::listpack(bytes, &mut |element| {
        let [field, value] = &record[..] else {
            record.push(element.to_vec());
            return Ok(());
        };
        let at = crate::args::parse_integer(element).filter(|at| *at >= 0).ok_or(CORRUPT)?;
        insert(field, value, (at > 0).then_some(Millis(at)))?;
        record.clear();
        Ok(())
    })?;
    if record.is_empty() { Ok(()) } else { Err(CORRUPT) }
}

/// Appends a hash as [`HASH_METADATA`].
pub(super) fn save(hash: &HashValue, out: &mut Vec<u8>) {
    let first = hash.first_expiry().expect("a field expires").0;
    out.extend(first.to_le_bytes());
    length(hash.len() as u64, out);
    for (field, value, expires) in hash.iter_with_expiries() {
        length(expires.map_or(0, |at| at.0.abs_diff(first) + 1), out);
        string(field, out);
        string(value, out);
    }
}
