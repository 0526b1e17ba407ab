//! Libraries in Redis' own format: `FUNCTION DUMP` and `RESTORE`.
//!
//! ```text
//! payload := ( 0xf5 string )* version:u16 crc64:u64      string as in an RDB file, numbers little-endian
//! ```

use crate::rdb::Source as _;
use crate::{Error, rdb};

/// The RDB opcode of a function library.
const FUNCTION_2: u8 = 245;

pub(crate) fn write<'a>(codes: impl Iterator<Item = &'a [u8]>) -> Vec<u8> {
    let mut payload = Vec::new();
    for code in codes {
        payload.push(FUNCTION_2);
        rdb::write_string(code, &mut payload);
    }
    rdb::seal(payload)
}

pub(super) fn read(version_max: u16, bytes_max: usize, payload: &[u8]) -> Result<Vec<Vec<u8>>, Error> {
    let bad = || Error::text("ERR DUMP payload version or checksum are wrong");
    let mut reader = rdb::verify_payload(version_max, payload).ok_or_else(bad)?.within(bytes_max);
    let mut codes = Vec::new();
    while !reader.rest().is_empty() {
        let kind = reader.byte().map_err(|_| Error::text("ERR can not read data type"))?;
        if kind != FUNCTION_2 {
            return Err(Error::text("ERR given type is not a function"));
        }
        let code = reader.string().map_err(|error| match error {
            rdb::Error::TooLarge => Error::MemoryCeiling,
            _ => Error::text("ERR failed loading the given functions payload"),
        })?;
        codes.push(code.into_owned());
    }
    Ok(codes)
}
