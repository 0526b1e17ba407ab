//! Drives the replay engine from a [`Source`].

use std::io::{self, Read};
use std::ops::{ControlFlow, RangeInclusive};

use anyhow::anyhow;
use quorate_recovery::replay::{Entry, Observer, Replay, entry_time_ms};

use crate::failure::{Code, Failure};
use crate::flush::{Flush, last_flush};
use crate::progress::Progress;
use crate::{Moment, Snapshot, Source, Span, Stop, format_time};

/// The place of a [`Moment`] in a source.
#[derive(Debug)]
pub struct Target<'a> {
    /// The span that has the moment.
    pub span: &'a Span,
    /// Where a replay of that span stops.
    pub stop: Stop,
    /// The flush that follows the stop, for [`Moment::BeforeLastFlush`].
    pub flush: Option<Flush>,
}

/// Finds a moment. The error for a moment that the source lacks names the moments that it has.
pub fn locate<'a>(
    source: &'a dyn Source,
    moment: &Moment,
    progress: &mut Progress,
) -> Result<Target<'a>, Failure> {
    if let (Moment::In(cluster, _), Some(stop)) = (moment, moment.stop()) {
        let has_stop =
            |span: &&Span| span.cluster == *cluster && span.starts_before(stop) && span.reaches(stop);
        let span = source.spans().iter().find(has_stop).ok_or_else(|| {
            let spans = source.spans().iter().map(|span| format!("{span} of cluster {}", span.cluster));
            let covered = spans.collect::<Vec<_>>().join(", and ");
            anyhow!("{stop} of cluster {cluster} is not in {}, which covers {covered}", source.name())
        })?;
        return Ok(Target { span, stop, flush: None });
    }
    // Without the latest entries, the last flush is unknown too.
    let (span, stop) = source.resolve(moment.stop())?;
    if let Some(others) = moment.stop().and_then(|stop| source.alternatives(stop, span.cluster)) {
        progress.note(&format!("warning: using {stop} of cluster {}; {others}", span.cluster));
    }
    if *moment != Moment::BeforeLastFlush {
        return Ok(Target { span, stop, flush: None });
    }
    let (span, flush) = last_flush(source, progress)?;
    Ok(Target { span, stop: Stop::Before(flush.position), flush: Some(flush) })
}

/// Returns the spans from a moment on, and the moment's stop in the first. A time may precede the history or fall into
/// a gap; the first span then starts after it, and there is no stop.
pub fn spans_since<'a>(
    source: &'a dyn Source,
    since: Option<&Moment>,
    progress: &mut Progress,
) -> Result<(&'a [Span], Option<Stop>), Failure> {
    let spans = source.spans();
    let Some(since) = since else { return Ok((spans, None)) };
    since.announce(progress);
    if let Moment::Time(time) = since {
        let stop = Stop::Time(time.ms);
        let first = spans.iter().position(|span| span.reaches(stop)).unwrap_or(spans.len().saturating_sub(1));
        let is_inside = spans.get(first).is_some_and(|span| span.starts_before(stop));
        return Ok((&spans[first..], is_inside.then_some(stop)));
    }
    let Target { span, stop, flush } = locate(source, since, progress)?;
    if let Some(flush) = flush {
        progress.note(&format!("the last flush is {flush}"));
    }
    Ok((&spans[spans.iter().position(|other| other == span).unwrap_or(0)..], Some(stop)))
}

/// Loads the newest intact snapshot before a stop, or returns the empty state.
pub fn load(
    source: &dyn Source,
    span: &Span,
    stop: Stop,
    progress: &mut Progress,
) -> Result<Replay, Failure> {
    load_any(source, span, span.snapshots_before(stop).iter().rev(), progress)
}

/// Loads the earliest intact state of a span.
pub fn load_oldest(source: &dyn Source, span: &Span, progress: &mut Progress) -> Result<Replay, Failure> {
    if span.from_empty {
        Ok(Replay::empty())
    } else {
        load_any(source, span, span.snapshots.iter(), progress)
    }
}

/// Loads the first intact one of these snapshots. The last resort is the empty state.
pub(crate) fn load_any<'a>(
    source: &dyn Source,
    span: &Span,
    snapshots: impl Iterator<Item = &'a Snapshot>,
    progress: &mut Progress,
) -> Result<Replay, Failure> {
    let mut snapshots = snapshots.peekable();
    while let Some(snapshot) = snapshots.next() {
        match load_snapshot(source, span, snapshot, progress) {
            Err(failure)
                if failure.code != Code::Unavailable && (span.from_empty || snapshots.peek().is_some()) =>
            {
                progress.note(&format!("warning: skipping an unusable snapshot: {failure}"));
            }
            result => return result,
        }
    }
    if span.from_empty {
        return Ok(Replay::empty());
    }
    Err(anyhow!("{} has no snapshot that is old enough; it covers {span}", source.name()).into())
}

/// Loads one snapshot.
pub fn load_snapshot(
    source: &dyn Source,
    span: &Span,
    snapshot: &Snapshot,
    progress: &mut Progress,
) -> Result<Replay, Failure> {
    let name = format!("the snapshot {} of {}", snapshot.id, source.name());
    load_from(source.open_snapshot(span, snapshot)?, &name, snapshot, progress)
}

/// Loads a snapshot from its open file.
pub fn load_from(
    input: Box<dyn Read + '_>,
    name: &str,
    snapshot: &Snapshot,
    progress: &mut Progress,
) -> Result<Replay, Failure> {
    progress.phase(format!("loading the snapshot of entry {}", snapshot.index), snapshot.bytes, "bytes");
    let mut file = SnapshotFile { input, progress, error: None };
    let loaded = Replay::load(name, &mut file);
    if let Some(error) = file.error {
        return Err(read_failure(error));
    }
    let replay = loaded.map_err(anyhow::Error::from)?;
    match replay.last().map(|last| last.index) {
        Some(index) if index == snapshot.index => Ok(replay),
        _ => Err(anyhow!("{name} does not end at entry {}, as its name states", snapshot.index).into()),
    }
}

/// Classifies an error of [`Source::open_snapshot`]'s reader.
pub fn read_failure(error: io::Error) -> Failure {
    let code = if error.kind() == io::ErrorKind::InvalidData { Code::Failed } else { Code::Unavailable };
    Failure::new(code, error.into())
}

/// Reports the progress of reading a snapshot, and keeps the source's error.
struct SnapshotFile<'a, 'p> {
    input: Box<dyn Read + 'a>,
    progress: &'p mut Progress,
    error: Option<io::Error>,
}

impl Read for SnapshotFile<'_, '_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self.input.read(buffer) {
            Ok(read) => {
                self.progress.add(read as u64);
                Ok(read)
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => Err(error),
            Err(error) => Err(self.error.insert(error).kind().into()),
        }
    }
}

/// Applies the entries up to a stop. An observer does not see the entry of a [`Stop::Before`].
pub fn advance(
    source: &dyn Source,
    span: &Span,
    replay: &mut Replay,
    stop: Stop,
    observer: Option<&mut dyn Observer>,
    progress: &mut Progress,
) -> Result<(), Failure> {
    advance_with_checkpoints(source, span, replay, stop, observer, &mut |_, _, _| (), progress)
}

/// Like [`advance`]. `checkpoint` sees the state between entries, and once more, with `true`, if the source fails.
pub fn advance_with_checkpoints(
    source: &dyn Source,
    span: &Span,
    replay: &mut Replay,
    stop: Stop,
    mut observer: Option<&mut dyn Observer>,
    checkpoint: &mut dyn FnMut(&Replay, bool, &mut Progress),
    progress: &mut Progress,
) -> Result<(), Failure> {
    let last = match stop {
        Stop::Time(_) => span.last,
        Stop::After(index) => index,
        Stop::Before(position) => position.index,
    };
    let entries = replay.next_index()..=last;
    let start_ms = replay.time_ms();
    match stop {
        Stop::Time(end_ms) if start_ms > 0 => {
            progress.phase("replaying", end_ms.saturating_sub(start_ms) / 1000, "seconds of the log");
        }
        _ => progress.phase("replaying", (last + 1).saturating_sub(*entries.start()), "entries"),
    }
    let mut is_intact = true;
    let result = for_each_entry(source, span, entries, |entry| {
        checkpoint(replay, false, progress);
        let applied = match stop {
            Stop::Time(end_ms) if entry_time_ms(entry).is_some_and(|time_ms| time_ms > end_ms) => {
                return Ok(ControlFlow::Break(()));
            }
            Stop::Before(position) if position.index == entry.id.index => {
                replay.apply_first(entry, position.request)
            }
            _ => replay.apply(entry, observer.as_mut().map(|observer| &mut **observer as &mut dyn Observer)),
        };
        if let Err(error) = applied {
            is_intact = false;
            let reached =
                format!("{} (entry {})", format_time(replay.time_ms()), entry.id.index.saturating_sub(1));
            return Err(
                anyhow!("{error}; the latest moment that can be replayed before it is {reached}").into()
            );
        }
        match stop {
            Stop::Time(_) if start_ms > 0 => progress.set((replay.time_ms() - start_ms) / 1000),
            _ => progress.add(1),
        }
        Ok(ControlFlow::Continue(()))
    });
    if result.is_err() && is_intact {
        checkpoint(replay, true, progress);
    }
    result
}

/// Visits consecutive entries of a span.
pub fn for_each_entry(
    source: &dyn Source,
    span: &Span,
    indexes: RangeInclusive<u64>,
    mut visit: impl FnMut(&Entry) -> Result<ControlFlow<()>, Failure>,
) -> Result<(), Failure> {
    let mut next = *indexes.start();
    while next <= *indexes.end() {
        let entries = source.read_log(span, next)?;
        if entries.first().is_none_or(|first| first.id.index != next) {
            return Err(anyhow!("entry {next} is missing from {}", source.name()).into());
        }
        for entry in entries.iter().take_while(|entry| indexes.contains(&entry.id.index)) {
            if visit(entry)?.is_break() {
                return Ok(());
            }
        }
        next += entries.len() as u64;
    }
    Ok(())
}
