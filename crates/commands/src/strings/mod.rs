//! String commands, as of Redis 7.2, plus the additions of Redis 8 and Valkey 9. All checks precede the first change.

pub(crate) mod comparison;
pub(crate) mod get;
pub(crate) mod increment;
pub(crate) mod lcs;
pub(crate) mod multi_key;
pub(crate) mod range;
pub(crate) mod removal;
pub(crate) mod set;

use quorate_keyspace::StringValue;
use quorate_resp::Reply;

use crate::{Error, State};

/// Writes a stored string as a bulk string.
pub(crate) fn write_string(string: &StringValue, reply: &mut Reply) {
    string.with_bytes(|bytes| reply.bulk(bytes));
}

/// As [`write_string`], for a command that writes: whether the reply fits is decided on every node, before any change.
pub(crate) fn write_old_string(state: &State, string: &StringValue, reply: &mut Reply) -> Result<(), Error> {
    state.check_buffer(string.len())?;
    write_string(string, reply);
    Ok(())
}

/// Rejects a string that would exceed `proto-max-bulk-len`.
pub(crate) fn check_length(state: &State, len: usize, added: usize) -> Result<(), Error> {
    match len.checked_add(added) {
        Some(total) if total <= state.settings.proto_max_bulk_len() => Ok(()),
        _ => Err(Error::StringTooLong),
    }
}
