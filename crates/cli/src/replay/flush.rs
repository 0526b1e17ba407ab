//! Finds the last `FLUSHALL` or `FLUSHDB` that removed keys.
//!
//! The log alone does not show it: a batch may be logged twice, a transaction aborted, and a script may or may not
//! flush. So the search replays the log between two snapshots, newest first, wherever an entry could hold a flush.

use std::fmt;
use std::ops::ControlFlow;

use anyhow::anyhow;
use quorate_recovery::replay::{Cause, Data, Observer, Position, Step, may_flush};

use super::driver::load_any;
use super::{Snapshot, Source, Span, for_each_entry, format_time};
use crate::exit::Failure;
use crate::progress::Progress;

/// A request that removed keys by a flush.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Flush {
    pub(crate) position: Position,
    pub(crate) time_ms: u64,
    /// The node that received it.
    pub(crate) node: Option<u32>,
    /// The flush, or the command of the script that called it.
    pub(crate) command: String,
    pub(crate) keys: u64,
}

impl fmt::Display for Flush {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Flush { position, time_ms, node, command, keys } = self;
        let node = node.map(|node| format!(" on node {node}")).unwrap_or_default();
        let plural = if *keys == 1 { "" } else { "s" };
        write!(
            f,
            "{command} at {} (position {position}){node}, which removed {keys} key{plural}",
            format_time(*time_ms)
        )
    }
}

/// Searches a source from its end.
pub(super) fn last_flush<'a>(
    source: &'a dyn Source,
    progress: &mut Progress,
) -> Result<(&'a Span, Flush), Failure> {
    let mut later: Option<&Span> = None;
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
            if let Some(flush) = last_after(source, span, snapshots, last, progress)? {
                return Ok((span, flush));
            }
            last = snapshots.last().map_or(0, |snapshot| snapshot.index);
        }
        later = Some(span);
    }
    let covered: Vec<_> = source.spans().iter().map(Span::to_string).collect();
    let (name, covered) = (source.name(), covered.join(", and "));
    Err(anyhow!("found no FLUSHALL or FLUSHDB that removed keys in {name}, which covers {covered}").into())
}

/// Searches the entries after the newest of `snapshots`, up to `last`.
fn last_after(
    source: &dyn Source,
    span: &Span,
    snapshots: &[Snapshot],
    last: u64,
    progress: &mut Progress,
) -> Result<Option<Flush>, Failure> {
    let first = snapshots.last().map_or(0, |snapshot| snapshot.index + 1);
    let mut candidate = None;
    progress.phase("searching for the last flush", (last + 1).saturating_sub(first), "entries");
    for_each_entry(source, span, first..=last, |entry| {
        if may_flush(entry) {
            candidate = Some(entry.id.index);
        }
        progress.add(1);
        Ok(ControlFlow::Continue(()))
    })?;
    let Some(candidate) = candidate else { return Ok(None) };
    let mut replay = load_any(source, span, snapshots.iter().rev(), progress)?;
    let mut found = LastFlush(None);
    progress.phase("replaying to find the last flush", candidate + 1 - replay.next_index(), "entries");
    for_each_entry(source, span, replay.next_index()..=candidate, |entry| {
        let observer = may_flush(entry).then_some(&mut found as &mut dyn Observer);
        replay.apply(entry, observer).map_err(anyhow::Error::from)?;
        progress.add(1);
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(found.0)
}

struct LastFlush(Option<Flush>);

impl Observer for LastFlush {
    fn step(&mut self, step: &Step<'_>, _: Data<'_>) {
        if let Cause::Command { call, .. } = step.cause
            && step.flushed_keys > 0
        {
            // A transaction may flush several databases.
            let earlier = self.0.take().filter(|flush| flush.position == step.position);
            self.0 = Some(Flush {
                position: step.position,
                time_ms: step.time_ms,
                node: step.node,
                command: call.name(),
                keys: step.flushed_keys + earlier.map_or(0, |flush| flush.keys),
            });
        }
    }
}
