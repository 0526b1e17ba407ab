//! Finds the keys that only the target has, before an import starts.

use crate::compare::{only_in_target, parse_scan_page};
use crate::deferral::MARKER_KEY;
use crate::error::quoted;
use crate::{Connection, Databases, Error};

const KEYS_PER_PAGE: &[u8] = b"500";

/// Returns the `(source, target)` pairs to visit: those of `--db`, or else one for each database in `found`.
pub(crate) fn database_pairs(databases: &Databases, found: impl IntoIterator<Item = u32>) -> Vec<(u32, u32)> {
    if !databases.is_identity() {
        return databases.pairs().to_vec();
    }
    let mut all: Vec<(u32, u32)> = found.into_iter().map(|db| (db, db)).collect();
    all.sort_unstable();
    all.dedup();
    all
}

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
    for (from, to) in database_pairs(databases, occupied.iter().map(|(db, _)| *db)) {
        if !occupied.iter().any(|(db, _)| *db == to) {
            continue;
        }
        source.select(from)?;
        target.select(to)?;
        let mut cursor = b"0".to_vec();
        loop {
            let (next, mut keys) =
                parse_scan_page(&target.call(&[b"SCAN", &cursor, b"COUNT", KEYS_PER_PAGE])?);
            keys.retain(|key| key != MARKER_KEY);
            others.extend(only_in_target(source, keys)?.into_iter().map(|key| (to, key)));
            if others.len() > max {
                return Ok(others);
            }
            if next.is_empty() || next == b"0" {
                break;
            }
            cursor = next;
        }
    }
    Ok(others)
}

/// Formats a key and its database for a message.
pub(crate) fn describe_key((db, key): &(u32, Vec<u8>)) -> String {
    format!("{} in database {db}", quoted(key))
}
