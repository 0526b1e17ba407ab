//! An archive as a [`Source`]: a cluster's files, and those of the clusters from which it was restored.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::{self, Read};
use std::path::Path;

use anyhow::{Context, anyhow};
use quorate_archive::{
    Archive, Catalog, Defect, Error, Location, LogReader, Options, SegmentFile, SnapshotReader, Target,
    Timeline,
};
use quorate_recovery::replay::{Entry, LogId};
use quorate_settings::ClusterId;
use tokio::runtime::Runtime;

use crate::failure::{Code, Failure};
use crate::progress::Progress;
use crate::{Moment, Snapshot, Source, Span, Stop};

/// An archive's contents at the time when it was opened.
pub struct ArchiveSource {
    archive: Archive,
    catalog: Catalog,
    cluster: Option<ClusterId>,
    /// Oldest first, and the selected cluster last.
    lineage: Vec<ClusterId>,
    spans: Vec<Span>,
    cursor: RefCell<Option<Cursor>>,
    /// The state digests in the segments that were read, by cluster and index.
    digests: RefCell<BTreeMap<(ClusterId, u64), u64>>,
    /// Downloads and decompresses while the calling thread replays.
    runtime: Runtime,
}

/// The position of sequential log reads.
struct Cursor {
    /// The cluster and the last entry of the span.
    span: (ClusterId, u64),
    reader: LogReader,
    /// The entries that were read last. A replay may stop among them and continue.
    entries: Vec<Entry>,
    next: u64,
}

impl ArchiveSource {
    /// Lists an archive. A `moment` that names a cluster, or that its clusters have in common, needs no `cluster`. It
    /// must not be called from async code.
    pub fn open(
        location: &str,
        options: &Options,
        cluster: Option<ClusterId>,
        moment: &Moment,
    ) -> Result<Self, Failure> {
        let cluster = if let Moment::In(named, _) = moment { Some(*named) } else { cluster };
        ArchiveSource::list(&location.parse().map_err(failure)?, options, |catalog| {
            cluster.or_else(|| catalog.any_with(target_of(moment.stop()?)))
        })
    }

    /// Like [`ArchiveSource::open`], for the cluster that `select` picks, or else the latest.
    pub fn list(
        location: &Location,
        options: &Options,
        select: impl FnOnce(&Catalog) -> Option<ClusterId>,
    ) -> Result<Self, Failure> {
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        let runtime = builder.worker_threads(1).enable_all().build().context("cannot start a thread")?;
        let (archive, catalog) = runtime
            .block_on(async {
                let archive = Archive::open(location, options)?;
                let catalog = archive.catalog().await?;
                if catalog.is_empty() {
                    archive.confirm_empty().await?;
                }
                Ok((archive, catalog))
            })
            .map_err(failure)?;
        let cluster = select(&catalog);
        let timelines =
            if catalog.is_empty() { Vec::new() } else { catalog.lineage(cluster).map_err(failure)? };
        let lineage = timelines.iter().rev().map(|timeline| timeline.cluster()).collect();
        let spans = timelines.into_iter().rev().flat_map(spans_of).collect();
        let (cursor, digests) = Default::default();
        Ok(ArchiveSource { archive, catalog, cluster, lineage, spans, cursor, digests, runtime })
    }

    /// Adds the histories that the selected cluster has lost in a rollback.
    pub fn with_closed_branches(mut self) -> Self {
        let Some(selected) = self.lineage.pop() else { return self };
        let closed = self.catalog.closed_branches(selected).map(Timeline::cluster);
        let closed: Vec<_> = closed.filter(|branch| !self.lineage.contains(branch)).collect();
        self.lineage.extend(closed.into_iter().chain([selected]));
        self.spans = self.timelines().flat_map(spans_of).collect();
        self
    }

    /// Returns the id under which a running cluster archives.
    pub fn branch_of(&self, cluster: ClusterId) -> ClusterId {
        self.catalog.newest_branch(cluster)
    }

    /// Returns the history of the clusters that are not read.
    pub fn other_spans(&self) -> Vec<Span> {
        let others = self.catalog.timelines().iter().filter(|other| !self.lineage.contains(&other.cluster()));
        others.flat_map(spans_of).collect()
    }

    /// Names the clusters that are not read.
    pub fn note_others(&self, progress: &mut Progress) {
        for span in self.other_spans() {
            let cluster = span.cluster;
            progress.note(&format!(
                "the archive also holds {span} of another cluster; --cluster {cluster} selects it"
            ));
        }
    }

    /// Returns whether nothing was ever archived. An archive that has lost files has no span either, but is not empty.
    pub fn is_empty(&self) -> bool {
        self.catalog.is_empty()
    }

    /// Iterates over the files of each cluster of the lineage, oldest first.
    pub fn timelines(&self) -> impl Iterator<Item = &Timeline> {
        self.lineage.iter().filter_map(|cluster| self.catalog.timeline(*cluster))
    }

    /// Returns the digest that the cluster computed after an entry, if a segment that records it has been read.
    pub fn recorded_digest(&self, cluster: ClusterId, index: u64) -> Option<u64> {
        self.digests.borrow().get(&(cluster, index)).copied()
    }

    /// Verifies the checksums of one segment.
    pub fn check_segment(&self, timeline: &Timeline, file: &SegmentFile) -> Result<(), Failure> {
        let segment = self.runtime.block_on(self.archive.check_segment(timeline, file)).map_err(failure)?;
        self.record_digests(timeline.cluster(), &segment.digests);
        Ok(())
    }

    /// Downloads a snapshot's file, and keeps the part that `to` already has.
    pub fn download(
        &self,
        span: &Span,
        snapshot: &Snapshot,
        to: &Path,
        progress: &mut Progress,
    ) -> Result<(), Failure> {
        let (timeline, file) = self.snapshot_file(span, snapshot)?;
        progress.phase(
            format!("downloading the snapshot of entry {}", snapshot.index),
            snapshot.bytes,
            "bytes",
        );
        let download = self.archive.download_snapshot(timeline, file, to, |now| progress.set(now.done));
        self.runtime.block_on(download).map_err(failure)
    }

    fn snapshot_file(
        &self,
        span: &Span,
        snapshot: &Snapshot,
    ) -> Result<(&Timeline, &quorate_archive::SnapshotFile), Failure> {
        let timeline = self.timeline(span)?;
        let file = timeline.snapshots().iter().find(|file| file.name() == snapshot.id);
        Ok((timeline, file.with_context(|| format!("{} has no snapshot {}", self.name(), snapshot.id))?))
    }

    fn record_digests(&self, cluster: ClusterId, digests: &[quorate_archive::Digest]) {
        self.digests.borrow_mut().extend(digests.iter().map(|one| ((cluster, one.index), one.digest)));
    }

    fn timeline(&self, span: &Span) -> Result<&Timeline, Failure> {
        let timeline = self.catalog.timeline(span.cluster);
        timeline.ok_or_else(|| anyhow!("{} has no files of cluster {}", self.name(), span.cluster).into())
    }

    /// Returns the span of the lineage that has a stop.
    fn find(&self, stop: Stop) -> Result<&Span, Failure> {
        // A cluster that was restored to this position has only a part of the entry, so prefer its parent.
        if let Stop::Before(position) = stop
            && let Ok((span, _)) = self.plan(Target::Index(position.index.saturating_sub(1)))
            && span.reaches(stop)
        {
            return Ok(span);
        }
        Ok(self.plan(target_of(stop))?.0)
    }

    /// Describes the clusters that have a stop, except one.
    fn describe_covering(&self, stop: Stop, except: Option<ClusterId>) -> Option<String> {
        let covering = self.catalog.covering(target_of(stop)).map(Timeline::cluster);
        let ids: Vec<_> =
            covering.filter(|id| Some(*id) != except).map(|id| format!("--cluster {id}")).collect();
        (!ids.is_empty()).then(|| {
            format!("another cluster in the archive has {stop}: select it with {}", ids.join(" or "))
        })
    }

    /// Returns the span with a target, and the last entry that a replay needs.
    fn plan(&self, target: Target) -> Result<(&Span, u64), Failure> {
        let (_, plan) = self.catalog.plan(self.cluster, target).map_err(failure)?;
        let has_plan = |span: &&Span| span.cluster == plan.cluster && plan.last <= span.last;
        let span = self.spans.iter().find(has_plan).with_context(|| format!("cannot restore {target}"))?;
        Ok((span, plan.last))
    }
}

impl Source for ArchiveSource {
    fn name(&self) -> String {
        format!("the archive {}", self.archive.location())
    }

    fn spans(&self) -> &[Span] {
        &self.spans
    }

    fn open_snapshot(&self, span: &Span, snapshot: &Snapshot) -> Result<Box<dyn Read + '_>, Failure> {
        let (timeline, file) = self.snapshot_file(span, snapshot)?;
        let reader = self.archive.read_snapshot(timeline, file);
        Ok(Box::new(SnapshotParts { runtime: &self.runtime, reader, part: io::Cursor::default() }))
    }

    fn read_log(&self, span: &Span, from: u64) -> Result<Vec<Entry>, Failure> {
        let continues = |cursor: &Cursor| {
            cursor.span == (span.cluster, span.last)
                && (cursor.next - cursor.entries.len() as u64..=cursor.next).contains(&from)
        };
        let mut cursor = match self.cursor.take().filter(continues) {
            Some(cursor) => cursor,
            None => Cursor {
                span: (span.cluster, span.last),
                reader: self.archive.read_log(self.timeline(span)?, from, span.last),
                entries: Vec::new(),
                next: from,
            },
        };
        while cursor.next == from {
            let segment = self.runtime.block_on(cursor.reader.next()).map_err(failure)?;
            let segment = segment.with_context(|| format!("{} ends before entry {from}", self.name()))?;
            self.record_digests(span.cluster, &segment.digests);
            cursor.entries = segment.entries.into_iter().map(log_entry).collect();
            cursor.next += cursor.entries.len() as u64;
        }
        let entries = cursor.entries.iter().filter(|entry| entry.id.index >= from).cloned().collect();
        self.cursor.replace(Some(cursor));
        Ok(entries)
    }

    /// The catalog follows the lineage, and names the missing file that is in the way.
    fn resolve(&self, stop: Option<Stop>) -> Result<(&Span, Stop), Failure> {
        let Some(stop) = stop else {
            return self.plan(Target::Latest).map(|(span, last)| (span, Stop::After(last)));
        };
        let span = self.find(stop).map_err(|failure| match self.describe_covering(stop, None) {
            Some(others) => Failure::new(failure.code, anyhow!("{failure}; {others}")),
            None => failure,
        })?;
        Ok((span, stop))
    }

    fn alternatives(&self, stop: Stop, cluster: ClusterId) -> Option<String> {
        self.describe_covering(stop, Some(cluster))
    }

    fn first_abandoned(&self, cluster: ClusterId) -> Option<u64> {
        let mut first = None;
        for timeline in self.catalog.lineage(self.cluster).ok()? {
            if timeline.cluster() == cluster {
                return first;
            }
            // The entry after the branch point is the parent's, as in `find`.
            let after = timeline.parent().map(|parent| parent.at.index.saturating_add(2));
            first = first.into_iter().chain(after).min();
        }
        Some(0)
    }
}

fn target_of(stop: Stop) -> Target {
    match stop {
        Stop::Time(time_ms) => Target::Time(time_ms.try_into().unwrap_or(i64::MAX)),
        Stop::After(index) => Target::Index(index),
        Stop::Before(position) => Target::Index(position.index),
    }
}

/// Reads a snapshot's parts as one file.
struct SnapshotParts<'a> {
    runtime: &'a Runtime,
    reader: SnapshotReader,
    part: io::Cursor<Vec<u8>>,
}

impl Read for SnapshotParts<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.part.position() == self.part.get_ref().len() as u64 {
            match self.runtime.block_on(self.reader.next()) {
                Ok(Some(part)) => self.part = io::Cursor::new(part.into()),
                Ok(None) => return Ok(0),
                Err(error) if error.is_transient() => return Err(io::Error::other(error)),
                Err(error) => return Err(io::Error::new(io::ErrorKind::InvalidData, error)),
            }
        }
        self.part.read(buffer)
    }
}

fn spans_of(timeline: &Timeline) -> Vec<Span> {
    let has_start = timeline.segments().first().is_some_and(|segment| segment.first.index == 0);
    let span = |range: quorate_archive::Range| {
        let indexes = range.first.index..=range.last.index;
        let snapshots = timeline.snapshots().iter().filter(|file| indexes.contains(&file.at.index));
        let snapshots = snapshots.map(|file| Snapshot {
            id: file.name(),
            index: file.at.index,
            time_ms: file.at.time_ms.unsigned_abs(),
            bytes: file.bytes,
        });
        Span {
            cluster: timeline.cluster(),
            from_empty: has_start && range.first.index == 0,
            snapshots: snapshots.collect(),
            last: range.last.index,
            end_ms: range.last.time_ms.unsigned_abs(),
        }
    };
    timeline.ranges().into_iter().map(span).collect()
}

fn log_entry(entry: quorate_archive::Entry) -> Entry {
    Entry { id: LogId::new(entry.term, entry.leader, entry.index), kind: entry.kind, payload: entry.data }
}

/// If a read has failed because retention overtook it, returns the entry of the snapshot that is now the oldest.
pub fn expired_up_to(failure: &Failure) -> Option<u64> {
    let from_reader = || failure.reason.downcast_ref::<io::Error>()?.get_ref()?.downcast_ref();
    let Error::File(error) = failure.reason.downcast_ref::<Error>().or_else(from_reader)? else {
        return None;
    };
    if let Defect::Expired(oldest) = error.defect { Some(oldest) } else { None }
}

/// Gives an archive's error its exit status.
pub fn failure(error: Error) -> Failure {
    let code = match error {
        Error::Store { .. } => Code::Unavailable,
        Error::Location { .. }
        | Error::Credentials { .. }
        | Error::Tls(_)
        | Error::Input { .. }
        | Error::Ambiguous { .. }
        | Error::UnknownCluster { .. } => Code::Usage,
        _ => Code::Failed,
    };
    Failure::new(code, error.into())
}
