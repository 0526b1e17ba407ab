//! Incremental writer for RDB files.
//!
//! ```text
//! file := header aux* function* ( ( database | select ) key* )* end      see `quorate-migrate` for the bytes of each
//! ```
//!
//! Each function appends to a buffer. A caller that drains it must keep a running checksum ([`super::crc64_update`]).

use quorate_keyspace::{DbIndex, Millis, Value};

use super::save::{self, length, string};
use super::{FieldExpiries, VERSION, VERSION_EXPIRIES, crc64_update};

const FUNCTION: u8 = 0xf5;
const AUX: u8 = 0xfa;
const RESIZE: u8 = 0xfb;
const EXPIRES_MILLIS: u8 = 0xfc;
const DATABASE: u8 = 0xfe;
const END: u8 = 0xff;

/// Writes the header of the version that Redis 7.0 reads.
pub fn header(out: &mut Vec<u8>) {
    out.extend(format!("REDIS{VERSION:04}").as_bytes());
}

/// Writes the header of the version that Redis 7.4 reads, which supports hash field expiry.
pub fn header_with_expiries(out: &mut Vec<u8>) {
    out.extend(format!("REDIS{VERSION_EXPIRIES:04}").as_bytes());
}

/// Writes an auxiliary field.
pub fn aux(name: &str, value: &str, out: &mut Vec<u8>) {
    out.push(AUX);
    string(name.as_bytes(), out);
    string(value.as_bytes(), out);
}

/// Writes a function library.
pub fn function(code: &[u8], out: &mut Vec<u8>) {
    out.push(FUNCTION);
    string(code, out);
}

/// Starts a database with about `keys` keys.
pub fn database(db: DbIndex, keys: usize, out: &mut Vec<u8>) {
    select(db, out);
    out.push(RESIZE);
    length(keys as u64, out);
    // The number of expiring keys is only a sizing hint.
    length(0, out);
}

/// Returns to a database that was started before.
pub fn select(db: DbIndex, out: &mut Vec<u8>) {
    out.push(DATABASE);
    length(db.as_u8().into(), out);
}

/// Writes a key, with or without field expiries.
pub fn key_with(
    key: &[u8],
    value: &Value,
    expires: Option<Millis>,
    fields: FieldExpiries,
    out: &mut Vec<u8>,
) {
    key_head(key, value, expires, fields, out);
    save::body(value, fields, out);
}

/// Writes a key up to its value, which the caller continues with [`super::Chunks`].
pub fn key_head(
    key: &[u8],
    value: &Value,
    expires: Option<Millis>,
    fields: FieldExpiries,
    out: &mut Vec<u8>,
) {
    if let Some(expires) = expires {
        out.push(EXPIRES_MILLIS);
        out.extend(expires.0.to_le_bytes());
    }
    out.push(save::kind(value, fields));
    string(key, out);
}

/// Writes the trailer. `checksum` covers the bytes already drained from the buffer.
pub fn end(checksum: u64, out: &mut Vec<u8>) {
    out.push(END);
    let checksum = crc64_update(checksum, out);
    out.extend(checksum.to_le_bytes());
}
