//! Compares two servers key by key, in both directions.
//!
//! Every key that a `SCAN` of either side returns is fetched from both. A scan can miss keys that are created or
//! deleted meanwhile, so the caller must have stopped all writes.

use super::{Comparison, KEYS_PER_PIPELINE, Side, queue_fetch, read_fetch, read_time};
use crate::cursor::Cursor;
use crate::deferral::{Deferral, Scope};
use crate::live::PROGRESS_KEY;
use crate::{Connection, Databases, Error, Observer, Progress};

/// Tolerance for an expiry that is computed from `PTTL`, which is read slightly earlier or later.
pub(crate) const PTTL_TOLERANCE_MILLIS: u64 = 2000;

/// Compares all keys of the source's databases with the target's, and the target's with the source's. The import's own
/// keys are left out, and the target's expiries are compared as they will be once they are restored.
///
/// # Errors
/// A server refuses, or a connection broke.
pub(crate) fn compare_servers(
    source: &mut Connection,
    target: &mut Connection,
    databases: &Databases,
    deferral: &Deferral,
    progress: &mut Progress,
    observer: &mut dyn Observer,
    mut on_page: impl FnMut(&mut Connection) -> Result<(), Error>,
) -> Result<Comparison, Error> {
    let mut comparison = Comparison::default();
    // PEXPIRETIME requires Redis 7.0.
    let uses_pttl = source.major_version()?.is_some_and(|major| major < 7);
    let mut dbs: Vec<u32> = source.databases()?.into_iter().map(|(db, _)| db).collect();
    dbs.extend(target.databases()?.into_iter().map(|(db, _)| db));
    dbs.sort_unstable();
    dbs.dedup();
    for from in dbs {
        let Some(to) = databases.to(from) else { continue };
        for is_reverse in [false, true] {
            let mut cursor = Cursor::new();
            while !cursor.is_done {
                on_page(source)?;
                source.select(from)?;
                target.select(to)?;
                let walked = if is_reverse { &mut *target } else { &mut *source };
                let count = KEYS_PER_PIPELINE.to_string();
                let mut keys = cursor.scan(walked, &[b"COUNT", count.as_bytes()])?;
                keys.retain(|key| !key.starts_with(PROGRESS_KEY));
                if is_reverse {
                    // The forward pass has compared the others.
                    keys = only_in_target(source, keys)?;
                }
                for keys in keys.chunks(KEYS_PER_PIPELINE) {
                    compare_batch(source, target, from, keys, uses_pttl, deferral, &mut comparison)?;
                    progress.keys += keys.len() as u64;
                    observer.progress(progress)?;
                }
            }
        }
    }
    Ok(comparison)
}

/// Returns those of `keys` that the source's selected database lacks.
pub(crate) fn only_in_target(source: &mut Connection, keys: Vec<Vec<u8>>) -> Result<Vec<Vec<u8>>, Error> {
    for key in &keys {
        source.queue(&[b"EXISTS", key])?;
    }
    source.flush()?;
    let mut only = Vec::new();
    for key in keys {
        if source.receive_checked(|| "EXISTS".into())?.as_integer() == Some(0) {
            only.push(key);
        }
    }
    Ok(only)
}

fn compare_batch(
    source: &mut Connection,
    target: &mut Connection,
    db: u32,
    keys: &[Vec<u8>],
    uses_pttl: bool,
    deferral: &Deferral,
    comparison: &mut Comparison,
) -> Result<(), Error> {
    source.queue(&[b"TIME"])?;
    for (server, uses_pttl) in [(&mut *source, uses_pttl), (&mut *target, false)] {
        for key in keys {
            queue_fetch(server, key, uses_pttl)?;
        }
        server.queue(&[b"TIME"])?;
        server.flush()?;
    }
    let source_now = read_time(source)?;
    let mut late = Vec::new();
    let mut sides = Vec::with_capacity(keys.len());
    for key in keys {
        let (left, mut right) =
            (read_fetch(source, key, uses_pttl, None), read_fetch(target, key, false, Some(deferral))?);
        // A key of an unsupported type was skipped.
        if matches!(left, Err(Error::UnsupportedType(_))) {
            sides.push(None);
            continue;
        }
        let mut left = left?;
        if uses_pttl {
            if let Some((_, Some(expires))) = &mut left {
                *expires += source_now;
            }
            late.extend(align(&left, &mut right).map(|expires| (key, expires)));
        }
        sides.push(Some((left, right)));
    }
    // With the earlier of the two clocks, an expired key could be reported as missing.
    let now = read_time(source)?.max(read_time(target)?);
    for (key, expires) in late {
        target.call(&[b"PEXPIREAT", key, Scope::Key.deferred(expires).to_string().as_bytes()])?;
    }
    for (key, sides) in keys.iter().zip(sides) {
        let Some((left, right)) = sides else { continue };
        comparison.record(db, key, left, right, now);
    }
    Ok(())
}

/// Aligns the target's expiry with the source's. A source before Redis 7 replicates relative times, which the target
/// applies late. Returns the expiry if the target needs correcting.
fn align(source: &Side, target: &mut Side) -> Option<i64> {
    match (source, target) {
        (Some((value, Some(there))), Some((same, Some(here)))) if value == same => {
            let difference = std::mem::replace(here, *there).abs_diff(*there);
            (difference > PTTL_TOLERANCE_MILLIS).then_some(*there)
        }
        // The key has expired in the source. It is left to expire in the target, because it looks like a key that was not
        // imported.
        (None, Some((_, Some(here)))) => {
            *here = 0;
            None
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::super::digest::Fingerprint;
    use super::*;

    #[test]
    fn expiries_are_aligned_with_an_old_source() {
        let aligned = |source: Side, mut target: Side| (align(&source, &mut target), target);
        let side = |digest, expires| Some((Fingerprint::from_digest(digest), expires));
        let source = side(1, Some(90_000));
        // A minute late, then 3 ms late.
        assert_eq!(aligned(source, side(1, Some(150_000))), (Some(90_000), source));
        assert_eq!(aligned(source, side(1, Some(90_003))), (None, source));
        assert_eq!(aligned(None, source), (None, side(1, Some(0))));
        // These differ, and stay different.
        for target in [side(2, Some(150_000)), side(1, None), None] {
            assert_eq!(aligned(source, target), (None, target));
        }
        assert_eq!(aligned(None, side(1, None)), (None, side(1, None)));
    }
}
