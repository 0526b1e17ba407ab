//! The files of one cluster, and the moments that they can restore. Pure: everything follows from the file names.
//!
//! ```text
//! snapshots      S           S                      S
//! log          ───────────────────────   (hole)   ─────────────
//! restorable     [===================]              [=========]
//! ```
//!
//! A range starts at a snapshot, or at entry 0, and ends where the log after it ends. A hole is a *gap* if the cluster
//! recorded it, and a missing file otherwise.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use quorate_mutations::Mutation;

use crate::archive::Checked;
use crate::branch::CLOSING_INDEX;
use crate::format::body::ClusterRecord;
use crate::format::{LOG, Name, PART_BYTES, SNAPSHOTS, Upload};
use crate::store::Object;
use crate::{
    ClusterId, Defect, End, Error, FileError, Gap, Moment, Parent, Range, SegmentFile, SnapshotFile,
    format_time,
};

/// The moment to restore.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Target {
    /// The last archived entry.
    Latest,
    /// The last entry with a timestamp at or before this time.
    Time(i64),
    /// This entry.
    Index(u64),
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Target::Latest => f.write_str("the latest state"),
            Target::Time(ms) => f.write_str(&format_time(*ms)),
            Target::Index(index) => write!(f, "entry {index}"),
        }
    }
}

/// The files that restore a target: load the snapshot, then apply the entries `first..=last`. For [`Target::Time`],
/// stop before the first entry with a later timestamp.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Plan {
    /// The cluster that wrote the files.
    pub cluster: ClusterId,
    /// The snapshot, or `None` to start from the empty state.
    pub snapshot: Option<SnapshotFile>,
    /// The first entry. It is greater than `last` if the snapshot suffices.
    pub first: u64,
    /// The last entry.
    pub last: u64,
    /// The stored size of the segments with these entries.
    pub log_bytes: u64,
}

/// The files of one cluster.
#[derive(Debug, Clone)]
pub struct Timeline {
    cluster: ClusterId,
    /// The path or URL of the cluster's directory, for messages.
    directory: String,
    record: Checked<ClusterRecord>,
    snapshots: Vec<SnapshotFile>,
    /// The first missing part of each snapshot that lacks any.
    incomplete: BTreeMap<Upload, u64>,
    segments: Vec<SegmentFile>,
    gaps: Vec<Gap>,
    is_closed: bool,
    /// For each cluster that was here before this one: the first entry that it had not archived then.
    seen: BTreeMap<ClusterId, u64>,
}

impl Timeline {
    /// Builds a timeline from a listing. Files with unknown names are ignored.
    pub(crate) fn new(
        cluster: ClusterId,
        directory: String,
        record: Checked<ClusterRecord>,
        objects: &[Object],
    ) -> Timeline {
        let (mut snapshots, mut segments, mut gaps) = (Vec::new(), Vec::new(), Vec::new());
        let mut parts: BTreeMap<Upload, (BTreeSet<u64>, u64)> = BTreeMap::new();
        let (mut seen, mut is_closed) = (BTreeMap::new(), false);
        for object in objects {
            let stored_bytes = object.bytes;
            match Name::parse(&object.key) {
                Some(Name::Segment { first, last }) => {
                    segments.push(SegmentFile { first, last, stored_bytes })
                }
                Some(Name::Manifest { at, id, bytes }) => {
                    snapshots.push(SnapshotFile { at, id, bytes, stored_bytes })
                }
                Some(Name::Part(upload, number)) => {
                    let (numbers, bytes) = parts.entry(upload).or_default();
                    numbers.insert(number);
                    *bytes += stored_bytes;
                }
                Some(Name::Gap(Gap { last: CLOSING_INDEX, .. })) => is_closed = true,
                Some(Name::Gap(gap)) => gaps.push(gap),
                Some(Name::Seen { cluster, next }) => {
                    // A registration may have been repeated.
                    let earliest = seen.entry(cluster).or_insert(next);
                    *earliest = next.min(*earliest);
                }
                Some(Name::Cluster) | None => {}
            }
        }
        let mut incomplete = BTreeMap::new();
        for snapshot in &mut snapshots {
            let upload = Upload::from(&*snapshot);
            let (numbers, bytes) = parts.entry(upload).or_default();
            snapshot.stored_bytes += *bytes;
            let absent = (0..snapshot.bytes.div_ceil(PART_BYTES)).find(|number| !numbers.contains(number));
            incomplete.extend(absent.map(|number| (upload, number)));
        }
        snapshots.sort_unstable();
        segments.sort_unstable();
        gaps.sort_unstable();
        Timeline { cluster, directory, record, snapshots, incomplete, segments, gaps, is_closed, seen }
    }

    /// Returns the cluster's id.
    #[must_use]
    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// Returns the cluster and the moment from which this cluster was restored.
    #[must_use]
    pub fn parent(&self) -> Option<Parent> {
        self.record.as_ref().ok()?.parent
    }

    /// Returns the time at which the cluster started archiving, or 0 if that is unknown.
    #[must_use]
    pub fn created_ms(&self) -> i64 {
        let recorded = self.record.as_ref().ok().map(|record| record.created_ms);
        // The record is written late if the store is unreachable at first.
        let first_entry = self.segments.iter().map(|segment| segment.first.time_ms).find(|time| *time > 0);
        recorded.into_iter().chain(first_entry).min().unwrap_or(0)
    }

    /// Returns the snapshots, oldest first, including those with a missing part.
    #[must_use]
    pub fn snapshots(&self) -> &[SnapshotFile] {
        &self.snapshots
    }

    /// Returns the segments, ordered by their first entry. They may overlap.
    #[must_use]
    pub fn segments(&self) -> &[SegmentFile] {
        &self.segments
    }

    /// Returns the recorded gaps, oldest first.
    #[must_use]
    pub fn gaps(&self) -> &[Gap] {
        &self.gaps
    }

    /// Returns whether the cluster was rolled back, and continues in another [branch](crate::Head).
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.is_closed
    }

    /// Returns the newest files.
    #[must_use]
    pub fn newest_files(&self) -> End {
        End {
            log: self.log_end(),
            segment: self.segments.iter().max_by_key(|segment| segment.last.index).copied(),
            snapshot: self.snapshots.last().filter(|snapshot| self.is_complete(snapshot)).copied(),
            gap: self.gaps.iter().max_by_key(|gap| gap.last).copied(),
            is_closed: self.is_closed,
        }
    }

    /// Returns the size of all snapshots and segments in the store.
    #[must_use]
    pub fn stored_bytes(&self) -> u64 {
        let snapshots = self.snapshots.iter().map(|snapshot| snapshot.stored_bytes);
        snapshots.chain(self.segments.iter().map(|segment| segment.stored_bytes)).sum()
    }

    /// Adds a segment that was uploaded after the listing.
    pub fn add_segment(&mut self, segment: SegmentFile) {
        insert(&mut self.segments, segment);
    }

    /// Adds a snapshot that was uploaded after the listing.
    pub fn add_snapshot(&mut self, snapshot: SnapshotFile) {
        self.incomplete.remove(&Upload::from(&snapshot));
        self.snapshots.retain(|listed| Name::from(listed) != Name::from(&snapshot));
        insert(&mut self.snapshots, snapshot);
    }

    /// Adds a gap that was recorded after the listing.
    pub fn add_gap(&mut self, gap: Gap) {
        insert(&mut self.gaps, gap);
    }

    /// Returns the timeline without a snapshot that has turned out to be unusable.
    #[must_use]
    pub fn without_snapshot(&self, snapshot: &SnapshotFile) -> Timeline {
        let mut timeline = self.clone();
        timeline.remove(Name::from(snapshot));
        timeline
    }

    /// Returns the restorable ranges, oldest first.
    #[must_use]
    pub fn ranges(&self) -> Vec<Range> {
        let runs = self.runs();
        let needs_no_snapshot = |run: &&Range| run.first.index == 0 || Mutation::RangeWithoutSnapshot.is_on();
        let mut ranges: Vec<Range> = runs.first().filter(needs_no_snapshot).copied().into_iter().collect();
        for first in self.complete_snapshots().map(|snapshot| snapshot.at) {
            let run = runs.get(runs.partition_point(|run| run.last.index <= first.index));
            let last = match run.filter(|run| run.first.index <= first.index + 1) {
                Some(run) => Moment { time_ms: run.last.time_ms.max(first.time_ms), ..run.last },
                None => first,
            };
            match ranges.last_mut() {
                Some(range) if first.index <= range.last.index => range.last = range.last.max(last),
                _ => ranges.push(Range { first, last }),
            }
        }
        ranges
    }

    /// Returns the latest restorable moment.
    #[must_use]
    pub fn latest(&self) -> Option<Moment> {
        self.ranges().last().map(|range| range.last)
    }

    /// Returns an error for each defect that shows without reading the segments and snapshots: holes in the log that
    /// are not recorded gaps, missing parts, and an unusable cluster record.
    #[must_use]
    pub fn missing(&self) -> Vec<Error> {
        let ranges = self.ranges();
        let holes = self.holes().into_iter().map(|hole| self.hole_error(&ranges, hole));
        let parts = self.incomplete.iter().map(|(upload, number)| {
            self.describe(&ranges, Name::Part(*upload, *number), upload.index, Defect::Missing)
        });
        let record = self.record.clone().err().filter(|_| !self.is_unused());
        holes
            .chain(parts)
            .chain(record.map(|defect| self.describe(&ranges, Name::Cluster, 0, defect)))
            .collect()
    }

    /// Selects the files that restore a target.
    ///
    /// # Errors
    /// The target is outside the restorable ranges. [`Target::Latest`] also fails if the archive has later entries or
    /// snapshots than it can restore, so that no data is left out unnoticed.
    pub fn plan(&self, target: Target) -> Result<Plan, Error> {
        let ranges = self.ranges();
        let end = self.end();
        let range = ranges.iter().rfind(|range| match target {
            Target::Latest => end.is_some_and(|end| end.index == range.last.index),
            Target::Time(_) | Target::Index(_) => {
                target.is_at_or_after(range.first) && !target.is_after(range.last)
            }
        });
        let Some(range) = range else { return Err(self.explain(target, ranges)) };
        let snapshot = self.complete_snapshots().rfind(|snapshot| {
            (range.first.index..=range.last.index).contains(&snapshot.at.index)
                && target.is_at_or_after(snapshot.at)
        });
        let first = snapshot.map_or(0, |snapshot| snapshot.at.index + 1);
        let mut last = if let Target::Index(index) = target { index } else { range.last.index };
        let mut log_bytes = 0;
        for segment in self.chain(first, last) {
            log_bytes += segment.stored_bytes;
            if matches!(target, Target::Time(time) if segment.last.time_ms > time) {
                last = segment.last.index;
                break;
            }
        }
        Ok(Plan { cluster: self.cluster, snapshot: snapshot.copied(), first, last, log_bytes })
    }

    /// Returns why no range has a target.
    fn explain(&self, target: Target, ranges: Vec<Range>) -> Error {
        let Some(end) = self.end() else {
            return match self.missing().pop() {
                Some(error) => error,
                None => Error::Empty { location: self.directory.clone() },
            };
        };
        let is_archived = target == Target::Latest || !target.is_after(end);
        // The target lies between the end of one range and the start of the next.
        let from =
            ranges.iter().rfind(|range| target.is_at_or_after(range.last)).map(|range| range.last.index);
        let to =
            ranges.iter().find(|range| !target.is_at_or_after(range.first)).map(|range| range.first.index);
        let is_between = |index: u64| from.is_none_or(|from| index > from) && to.is_none_or(|to| index <= to);
        let incomplete = self.snapshots.iter().rfind(|snapshot| {
            !self.is_complete(snapshot) && is_between(snapshot.at.index) && target.is_at_or_after(snapshot.at)
        });
        if is_archived {
            if let Some(upload) = incomplete.map(Upload::from) {
                let part = Name::Part(upload, self.incomplete[&upload]);
                return self.describe(&ranges, part, upload.index, Defect::Missing);
            }
            if let Some(hole) = self.holes().into_iter().find(|hole| from.is_some() && is_between(hole.first))
            {
                return self.hole_error(&ranges, hole);
            }
            if let Some(run) =
                self.runs().last().filter(|run| to.is_none() && target.is_at_or_after(run.first))
            {
                let file = format!(
                    "{SNAPSHOTS}/*.snapshot (at or after entry {})",
                    run.first.index.saturating_sub(1)
                );
                return self.describe(&ranges, file, run.first.index, Defect::Missing);
            }
        }
        Error::NotRestorable { cluster: self.cluster, target, ranges }
    }

    /// Returns whether the cluster has archived no state, and has left no trace of any.
    pub(crate) fn is_unused(&self) -> bool {
        let is_plain = matches!(self.record, Ok(ClusterRecord { parent: None, .. }) | Err(Defect::Missing));
        is_plain && self.end().is_none() && self.gaps.is_empty()
    }

    /// Returns whether another cluster has archived nothing since this one began, if this one has recorded its end.
    pub(crate) fn saw_end_of(&self, other: &Timeline) -> Option<bool> {
        self.seen.get(&other.cluster).map(|next| other.end().is_none_or(|end| end.index < *next))
    }

    pub(crate) fn is_complete(&self, snapshot: &SnapshotFile) -> bool {
        !self.incomplete.contains_key(&Upload::from(snapshot))
    }

    pub(crate) fn complete_snapshots(&self) -> impl DoubleEndedIterator<Item = &SnapshotFile> {
        self.snapshots.iter().filter(|snapshot| self.is_complete(snapshot))
    }

    pub(crate) fn log_end(&self) -> Option<Moment> {
        self.runs().last().map(|run| run.last)
    }

    /// Returns the latest moment in any file, restorable or not.
    pub(crate) fn end(&self) -> Option<Moment> {
        let (log, snapshot) = (self.log_end(), self.snapshots.last().map(|snapshot| snapshot.at));
        let time_ms = log.iter().chain(&snapshot).map(|moment| moment.time_ms).max()?;
        Some(Moment { index: log.max(snapshot)?.index, time_ms })
    }

    /// Returns the fewest segments that hold the entries `first..=last`, up to the first hole.
    pub(crate) fn chain(&self, first: u64, last: u64) -> Vec<SegmentFile> {
        let (mut chain, mut next) = (Vec::new(), first);
        let mut segments = self.segments.iter().peekable();
        while next <= last {
            let started = std::iter::from_fn(|| segments.next_if(|segment| segment.first.index <= next));
            let longest = started.max_by_key(|segment| segment.last.index);
            let Some(segment) = longest.filter(|segment| segment.last.index >= next) else { break };
            chain.push(*segment);
            next = segment.last.index + 1;
        }
        chain
    }

    /// Returns the stretches of log without a hole.
    fn runs(&self) -> Vec<Range> {
        let mut runs: Vec<Range> = Vec::new();
        for segment in &self.segments {
            match runs.last_mut() {
                Some(run) if segment.first.index <= run.last.index + 1 => {
                    if run.first.time_ms == 0 {
                        run.first.time_ms = segment.first.time_ms;
                    }
                    run.last.index = run.last.index.max(segment.last.index);
                    run.last.time_ms = run.last.time_ms.max(segment.last.time_ms);
                }
                _ => runs.push(Range { first: segment.first, last: segment.last }),
            }
        }
        runs
    }

    /// Returns the entries that are in no segment and in no recorded gap. Entries before the oldest snapshot do not
    /// count, since retention deletes them, unless the log starts at entry 0.
    fn holes(&self) -> Vec<Gap> {
        let runs = self.runs();
        let mut next = match (runs.first(), self.snapshots.first()) {
            (Some(run), _) if run.first.index == 0 => 0,
            (_, Some(snapshot)) => snapshot.at.index + 1,
            (Some(run), None) => run.first.index,
            (None, None) => 0,
        };
        let runs = runs.iter().map(|run| Gap { first: run.first.index, last: run.last.index });
        let mut covered: Vec<_> = runs.chain(self.gaps.iter().copied()).collect();
        covered.sort_unstable();
        let mut holes = Vec::new();
        for span in covered {
            if span.first > next {
                holes.push(Gap { first: next, last: span.first - 1 });
            }
            next = next.max(span.last + 1);
        }
        holes
    }

    /// Forgets a file. A part stands for its snapshot.
    pub(crate) fn remove(&mut self, name: Name) {
        self.segments.retain(|segment| Name::from(segment) != name);
        self.snapshots.retain(|snapshot| match name {
            Name::Part(upload, _) => Upload::from(snapshot) != upload,
            _ => Name::from(snapshot) != name,
        });
    }

    /// Returns the error for a defective file, with the moments that are restorable without it.
    pub(crate) fn file_error(&self, name: Name, defect: Defect) -> Error {
        let index = match name {
            Name::Segment { last: at, .. } | Name::Manifest { at, .. } => at.index,
            Name::Part(upload, _) => upload.index,
            Name::Cluster | Name::Gap(_) | Name::Seen { .. } => 0,
        };
        let mut rest = self.clone();
        rest.remove(name);
        self.describe(&rest.ranges(), name, index, defect)
    }

    /// Returns the error for reading an entry that no segment has.
    pub(crate) fn entry_error(&self, index: u64) -> Error {
        let ranges = self.ranges();
        match self.holes().into_iter().find(|hole| (hole.first..=hole.last).contains(&index)) {
            Some(hole) => self.hole_error(&ranges, hole),
            None => Error::NotRestorable { cluster: self.cluster, target: Target::Index(index), ranges },
        }
    }

    fn hole_error(&self, ranges: &[Range], Gap { first, last }: Gap) -> Error {
        let file = format!("{LOG}/{first:020}-*.log (entries {first} to {last})");
        self.describe(ranges, file, first, Defect::Missing)
    }

    /// Builds the error for a file that is needed from the entry `index` on.
    fn describe(&self, ranges: &[Range], file: impl fmt::Display, index: u64, defect: Defect) -> Error {
        let preceding = ranges.iter().rfind(|range| range.first.index <= index);
        Error::File(Box::new(FileError {
            file: format!("{}/{file}", self.directory),
            defect,
            before: preceding.map(|range| range.last).filter(|last| last.index < index),
            latest: ranges.last().map(|range| range.last),
        }))
    }
}

impl Target {
    fn is_at_or_after(self, moment: Moment) -> bool {
        match self {
            Target::Latest => true,
            Target::Time(time) => time >= moment.time_ms,
            Target::Index(index) => index >= moment.index,
        }
    }

    fn is_after(self, moment: Moment) -> bool {
        match self {
            Target::Latest => true,
            Target::Time(time) => time > moment.time_ms,
            Target::Index(index) => index > moment.index,
        }
    }
}

fn insert<T: Ord>(sorted: &mut Vec<T>, item: T) {
    if let Err(position) = sorted.binary_search(&item) {
        sorted.insert(position, item);
    }
}
