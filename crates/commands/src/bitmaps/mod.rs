//! Bitmap commands.
//!
//! Bit 0 is the most significant bit of byte 0, and bits past the end read as 0. A command that changes no bit leaves
//! the key's version unchanged.

pub(crate) mod combine;
pub(crate) mod count;
pub(crate) mod field;
pub(crate) mod single;

use quorate_keyspace::DbIndex;
use quorate_resp::parse_i64;

use crate::work_estimate::near_bytes_max;
use crate::{Args, Error, State};

/// Whether no argument, read as an offset, leaves a gap that is slow to fill.
pub(crate) fn has_low_offsets(state: &State, db: DbIndex, args: Args<'_>) -> bool {
    let bits_max = 8 * near_bytes_max(state, db, args);
    args.from(2).iter().all(|arg| match arg {
        [b'#', units @ ..] => parse_i64(units).is_none_or(|units| units <= bits_max / 64),
        text => parse_i64(text).is_none_or(|offset| offset <= bits_max),
    })
}

/// Parses a bit offset, which must lie within `proto-max-bulk-len`.
fn bit_offset(state: &State, text: &[u8]) -> Result<u64, Error> {
    checked_offset(state, parse_i64(text))
}

/// Like [`bit_offset`], but `#N` counts in units of `width` bits.
fn field_offset(state: &State, text: &[u8], width: u32) -> Result<u64, Error> {
    let offset = match text {
        [b'#', units @ ..] => parse_i64(units).and_then(|units| units.checked_mul(i64::from(width))),
        text => parse_i64(text),
    };
    checked_offset(state, offset)
}

fn checked_offset(state: &State, offset: Option<i64>) -> Result<u64, Error> {
    let bytes_max = u64::try_from(state.settings.proto_max_bulk_len()).unwrap_or(u64::MAX);
    offset
        .and_then(|offset| u64::try_from(offset).ok())
        .filter(|offset| offset / 8 < bytes_max)
        .ok_or(Error::text("ERR bit offset is not an integer or out of range"))
}

/// Whether a bit is set.
fn bit_at(bytes: &[u8], offset: u64) -> bool {
    let byte = usize::try_from(offset / 8).ok().and_then(|at| bytes.get(at)).copied().unwrap_or(0);
    byte & 0x80 >> (offset % 8) != 0
}
