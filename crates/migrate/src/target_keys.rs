//! Finds the keys that only the target has, before an import starts.

use crate::compare::only_in_target;
use crate::cursor::Cursor;
use crate::deferral::MARKER_KEY;
use crate::error::quoted;
use crate::{Connection, Databases, Error};

const KEYS_PER_PAGE: &[u8] = b"500";

/// Returns the target's keys that the source lacks, each with its target database. Stops once there are more than
/// `max`.
pub(crate) fn target_only_keys(
    source: &mut Connection,
    target: &mut Connection,
    databases: &Databases,
    max: usize,
) -> Result<Vec<(u32, Vec<u8>)>, Error> {
    let mut others = Vec::new();
    let occupied = target.databases()?;
    for (from, to) in databases.pairs(occupied.iter().map(|(db, _)| *db)) {
        if !occupied.iter().any(|(db, _)| *db == to) {
            continue;
        }
        source.select(from)?;
        target.select(to)?;
        let mut cursor = Cursor::new();
        while !cursor.is_done {
            let mut keys = cursor.scan(target, &[b"COUNT", KEYS_PER_PAGE])?;
            keys.retain(|key| key != MARKER_KEY);
            others.extend(only_in_target(source, keys)?.into_iter().map(|key| (to, key)));
            if others.len() > max {
                return Ok(others);
            }
        }
    }
    Ok(others)
}

/// Formats a key and its database for a message.
pub(crate) fn describe_key((db, key): &(u32, Vec<u8>)) -> String {
    format!("{} in database {db}", quoted(key))
}
