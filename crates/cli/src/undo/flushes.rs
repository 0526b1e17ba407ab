//! Selects the flush to undo: the last one that removed a key which `--db` and `--pattern` select.

use std::ops::ControlFlow;

use quorate_recovery::replay::Position;
use quorate_recovery::undo::Scope;

use crate::exit::Failure;
use crate::progress::Progress;
use crate::replay::{self, Flush, Source};

/// Returns the position of the flush to undo, and the flushes back to it, newest first. With `lists_all`, the search
/// continues to the start of the source.
pub(super) fn select(
    source: &dyn Source,
    scope: &Scope,
    lists_all: bool,
    progress: &mut Progress,
) -> Result<(Position, Vec<Flush>), Failure> {
    // Without the latest entries, the last flush is unknown.
    source.resolve(None)?;
    let mut flushes = Vec::new();
    let searched = replay::for_each_flush(source, scope, progress, |_, flush| {
        let is_done = flush.is_in_scope && !lists_all;
        flushes.push(flush);
        if is_done { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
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
