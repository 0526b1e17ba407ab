//! Finds the `FLUSHALL` and `FLUSHDB` requests that removed keys.
//!
//! The log alone does not show them: a batch may be logged twice, a transaction aborted, and a script may or may not
//! flush. So the search replays the log between two snapshots, newest first, wherever an entry could hold a flush.

use std::fmt;
use std::ops::ControlFlow;

use anyhow::anyhow;
use quorate_recovery::replay::{Cause, Data, Dataset, Observer, Position, Step, may_flush};
use quorate_recovery::undo::Scope;

use crate::driver::load_any;
use crate::failure::Failure;
use crate::progress::Progress;
use crate::{Snapshot, Source, Span, for_each_entry, format_time};

/// A request that removed keys by a flush.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Flush {
    /// Its place in the log.
    pub position: Position,
    /// The cluster time of its entry.
    pub time_ms: u64,
    /// The node that received it.
    pub node: Option<u32>,
    /// The flush, or the command of the script that called it.
    pub command: String,
    /// How many keys it removed.
    pub keys: u64,
    /// The database that it flushed, or `None` for several.
    pub db: Option<u8>,
    /// Whether it removed a key in the scope of the search.
    pub is_in_scope: bool,
}

impl fmt::Display for Flush {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Flush { position, time_ms, node, command, keys, db, .. } = self;
        let node = node.map(|node| format!(" on node {node}")).unwrap_or_default();
        let plural = if *keys == 1 { "" } else { "s" };
        let db = db.map(|db| format!(" of database {db}")).unwrap_or_default();
        write!(
            f,
            "{command} at {} (position {position}){node}, which removed {keys} key{plural}{db}",
            format_time(*time_ms)
        )
    }
}

/// Returns the last flush of a source.
pub(crate) fn last_flush<'a>(
    source: &'a dyn Source,
    progress: &mut Progress,
) -> Result<(&'a Span, Flush), Failure> {
    let mut last = None;
    for_each_flush(source, &Scope::default(), progress, |span, flush| {
        last = Some((span, flush));
        ControlFlow::Break(())
    })?;
    last.ok_or_else(|| no_flush(source, "keys"))
}

/// Returns the error for a search in which no flush has removed `what`.
pub fn no_flush(source: &dyn Source, what: &str) -> Failure {
    let covered: Vec<_> = source.spans().iter().map(Span::to_string).collect();
    let (name, covered) = (source.name(), covered.join(", and "));
    anyhow!("found no FLUSHALL or FLUSHDB that removed {what} in {name}, which covers {covered}").into()
}

/// Visits the flushes of a source, newest first. To continue, `visit` returns the cluster time back to which the search
/// must go.
pub fn for_each_flush<'a>(
    source: &'a dyn Source,
    scope: &Scope,
    progress: &mut Progress,
    mut visit: impl FnMut(&'a Span, Flush) -> ControlFlow<(), u64>,
) -> Result<(), Failure> {
    let (mut later, mut oldest_ms): (Option<&Span>, u64) = (None, 0);
    for span in source.spans().iter().rev() {
        if let Some(next) = later.filter(|later| later.cluster == span.cluster).and_then(Span::first_index) {
            let (first, last) = (span.last + 1, next.saturating_sub(1));
            progress.note(&format!(
                "warning: {} lacks entries {first} to {last}, so a flush among them cannot be found",
                source.name()
            ));
        }
        let mut last = span.last;
        for count in (usize::from(!span.from_empty)..=span.snapshots.len()).rev() {
            let snapshots = &span.snapshots[..count];
            for flush in flushes_after(source, span, snapshots, last, scope, progress)?.into_iter().rev() {
                let ControlFlow::Continue(time_ms) = visit(span, flush) else { return Ok(()) };
                oldest_ms = time_ms;
            }
            if snapshots.last().is_some_and(|snapshot| snapshot.time_ms < oldest_ms) {
                return Ok(());
            }
            last = snapshots.last().map_or(0, |snapshot| snapshot.index);
        }
        later = Some(span);
    }
    Ok(())
}

/// Searches the entries after the newest of `snapshots`, up to `last`.
fn flushes_after(
    source: &dyn Source,
    span: &Span,
    snapshots: &[Snapshot],
    last: u64,
    scope: &Scope,
    progress: &mut Progress,
) -> Result<Vec<Flush>, Failure> {
    let first = snapshots.last().map_or(0, |snapshot| snapshot.index + 1);
    let mut candidate = None;
    progress.phase("searching for flushes", (last + 1).saturating_sub(first), "entries");
    for_each_entry(source, span, first..=last, |entry| {
        if may_flush(entry) {
            candidate = Some(entry.id.index);
        }
        progress.add(1);
        Ok(ControlFlow::Continue(()))
    })?;
    let Some(candidate) = candidate else { return Ok(Vec::new()) };
    let mut replay = load_any(source, span, snapshots.iter().rev(), progress)?;
    let mut found = Flushes { scope, before: None, all: Vec::new() };
    progress.phase("replaying to find flushes", candidate + 1 - replay.next_index(), "entries");
    for_each_entry(source, span, replay.next_index()..=candidate, |entry| {
        // The replay starts before `first` if a snapshot is unusable.
        let observer =
            (entry.id.index >= first && may_flush(entry)).then_some(&mut found as &mut dyn Observer);
        replay.apply(entry, observer).map_err(anyhow::Error::from)?;
        found.before = None;
        progress.add(1);
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(found.all)
}

struct Flushes<'a> {
    scope: &'a Scope,
    /// The keys before the current request, if the scope has a filter.
    before: Option<Dataset>,
    /// Oldest first.
    all: Vec<Flush>,
}

impl Observer for Flushes<'_> {
    fn before_request(&mut self, _: Position, data: Data<'_>) {
        self.before = (!self.scope.is_everything()).then(|| data.capture());
    }

    fn step(&mut self, step: &Step<'_>, _: Data<'_>) {
        let Cause::Command { call, .. } = step.cause else { return };
        if step.flushed_keys == 0 {
            return;
        }
        let dbs: Vec<_> = step.replaced_dbs().collect();
        let has_keys = |before: &Dataset| dbs.iter().any(|db| self.scope.includes_any(before, *db));
        let mut flush = Flush {
            position: step.position,
            time_ms: step.time_ms,
            node: step.node,
            command: call.name(),
            keys: step.flushed_keys,
            db: dbs.first().copied().filter(|_| dbs.len() == 1),
            is_in_scope: self.before.as_ref().is_none_or(has_keys),
        };
        // A transaction may flush several databases.
        if let Some(earlier) = self.all.pop_if(|earlier| earlier.position == step.position) {
            flush.keys += earlier.keys;
            flush.db = flush.db.filter(|_| flush.db == earlier.db);
            flush.is_in_scope |= earlier.is_in_scope;
        }
        self.all.push(flush);
    }
}
