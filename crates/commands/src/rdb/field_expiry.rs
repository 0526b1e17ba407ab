//! RDB encodings of hashes with field expiries.
//!
//! ```text
//! 22 := count ( expires:length field value )*              pre-releases of Redis 7.4; 0: no expiry
//! 23 := listpack:string                                    likewise; triples of field, value and time
//! 24 := first:i64 count ( after:length field value )*      expiry = first + after - 1; `first` is the earliest
//! 25 := first:i64 listpack:string
//! 22 := count ( field value expires:i64 )*                 Valkey 9; -1: no expiry
//! ```
//!
//! All are read; only type 24 is written. Expired fields are loaded like any other, and the hash hides them.

use quorate_keyspace::{HashValue, Millis};
use quorate_resp::parse_i64;

use super::kind::{HASH_LISTPACK_EX, HASH_LISTPACK_EX_PRE_GA, HASH_METADATA, HASH_METADATA_PRE_GA};
use super::save::{Piece, Pieces};
use super::{Dialect, Error, Reader, Source, packed};

const CORRUPT: Error = Error::Corrupt("a hash with field expiration");

/// A callback that receives a field, its value and its expiry.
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

/// Decodes a field's expiry in [`HASH_METADATA`] or its pre-release form. The outer `None` means overflow.
pub fn expiry(kind: u8, first: i64, after: u64) -> Option<Option<Millis>> {
    let after = i64::try_from(after).ok()?;
    match after {
        0 => Some(None),
        at if kind == HASH_METADATA_PRE_GA => Some(Some(Millis(at))),
        after => first.checked_add(after - 1).map(|at| Some(Millis(at))),
    }
}

/// Passes each field of a listpack with expiries to `insert`.
///
/// # Errors
/// The listpack is corrupt, or `insert` fails.
pub fn records(bytes: &[u8], insert: Insert<'_>) -> Result<(), Error> {
    let mut record: Vec<Vec<u8>> = Vec::with_capacity(2);
    packed::listpack(bytes, &mut |element| {
        let [field, value] = &record[..] else {
            record.push(element.to_vec());
            return Ok(());
        };
        let at = parse_i64(element).filter(|at| *at >= 0).ok_or(CORRUPT)?;
        insert(field, value, (at > 0).then_some(Millis(at)))?;
        record.clear();
        Ok(())
    })?;
    if record.is_empty() { Ok(()) } else { Err(CORRUPT) }
}

/// Returns the pieces of a hash of which a field expires, in Redis 7.4's format.
pub(super) fn pieces(hash: &HashValue) -> Pieces<'_> {
    let first = hash.first_expiry().expect("a field expires").0;
    let fields = hash.iter_with_expiries().flat_map(move |(field, value, expires)| {
        [
            Piece::Length(expires.map_or(0, |at| at.0.abs_diff(first) + 1)),
            Piece::String(field),
            Piece::String(value),
        ]
    });
    Box::new([Piece::Word(first.to_le_bytes()), Piece::count(hash.len())].into_iter().chain(fields))
}
