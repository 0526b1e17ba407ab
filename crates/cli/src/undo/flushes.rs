//! Selects the flush to undo: the last one that removed a key which `--db` and `--pattern` select.

use std::ops::ControlFlow;

use quorate_recovery::replay::Position;
use quorate_recovery::undo::Scope;

use crate::exit::Failure;
use crate::progress::Progress;
use crate::replay::{self, Flush, Source};

/// An undo also names the flushes of this period before the one that it undoes. They may have removed most of the data.
const EARLIER_FLUSHES_MS: u64 = 24 * 3_600_000;

/// Returns the position of the flush to undo, and the flushes around it, newest first. With `lists_all`, the search
/// continues to the start of the source.
pub(super) fn select(
    source: &dyn Source,
    scope: &Scope,
    lists_all: bool,
    progress: &mut Progress,
) -> Result<(Position, Vec<Flush>), Failure> {
    // Without the latest entries, the last flush is unknown.
    source.resolve(None)?;
    let (mut flushes, mut oldest_ms) = (Vec::new(), None);
    let searched = replay::for_each_flush(source, scope, progress, |_, flush| {
        if flush.is_in_scope && !lists_all {
            oldest_ms.get_or_insert(flush.time_ms.saturating_sub(EARLIER_FLUSHES_MS));
        }
        flushes.push(flush);
        ControlFlow::Continue(oldest_ms.unwrap_or(0))
    });
    if let Some(position) = flushes.iter().find(|flush| flush.is_in_scope).map(|flush| flush.position) {
        if let Err(failure) = searched {
            progress.note(&format!("warning: cannot list the earlier flushes: {failure}"));
        }
        return Ok((position, flushes));
    }
    searched?;
    // Filters may select nothing of a flush. But the flush of another database is not the one that was meant.
    match flushes.iter().find(|flush| flush.db.zip(scope.db).is_none_or(|(db, wanted)| db == wanted)) {
        Some(flush) => Ok((flush.position, flushes)),
        None => Err(replay::no_flush(
            source,
            &scope.db.map_or("keys".to_owned(), |db| format!("keys of database {db}")),
        )),
    }
}
