//! Which flat lists may be read as pairs.
//!
//! RESP3 nests the pairs of strings, hashes, sets and sorted sets. So a flat reply of their commands is a list of separate
//! values, and its pairs would make a value the key or the score of its neighbour.

use quorate_commands::{Group, lookup};
use quorate_resp::Value;

use super::replies::Mismatch;

/// Fails if a command's reply must not be grouped into the elements of the collection `T`.
pub(in crate::client) fn check<T>(command: &[&[u8]], reply: &Value) -> Result<(), Mismatch> {
    let (Value::Array(items) | Value::Set(items)) = reply else { return Ok(()) };
    let has_separate_values = |name: &&[u8]| {
        lookup(name).is_some_and(|command| {
            matches!(command.group, Group::String | Group::Hash | Group::Set | Group::SortedSet)
                || command.name == "keys"
        })
    };
    match &items[..] {
        [] | [Value::Array(_), ..] => Ok(()),
        // One record, as `ZPOPMIN` and `ZMPOP` return it.
        [Value::Bulk(_), .., Value::Double(_) | Value::Array(_)] => Ok(()),
        _ if command.first().is_some_and(has_separate_values) => {
            Err(Mismatch::of::<T>(reply, " separate values"))
        }
        _ => Ok(()),
    }
}
