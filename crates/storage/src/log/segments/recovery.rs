//! Reads the segments at start, in order, and decides where the log ends.
//!
//! Groups are numbered without gaps, and group *g+2* is written only after the sync of group *g+1* returned. So after
//! the last whole group *g*, whole records of *g+1* may lie beside torn ones: the power went before its sync returned,
//! nobody was told that it is durable, and it is cut. A record of *g+2* or later anywhere after the end means that
//! something durable is missing before it: that is damage, and is reported.
//! An incomplete *last* group is cut whether it is torn or corrupt. [`super::tail`] tells which, and a corrupt one is
//! recorded as a [`CorruptTail`].
//!
//! Nothing is written before all segments were judged. Then the last whole group is written once more: its sync may have
//! failed, or never begun, and what was read may be in the kernel's memory alone. So may the names of the files.

use std::{io::IoSlice, ops::Range, sync::Arc};

use parking_lot::RwLock;
use quorate_mutations::Mutation;

use super::{
    DIR,
    format::{RECORD_HEADER_BYTES, SEGMENT_HEADER_BYTES},
    index::{Index, Segment, SegmentReader},
    scanner::{BUFFER_BYTES, Scanned, Scanner},
    segment_number, segment_path,
    tail::Tail,
};
use crate::{
    corrupt_tail::CorruptTail,
    disk::Disk,
    error::Error,
    id::LogId,
    log::{Record, engine::Recovery, inspection::Inspection},
};

/// The segments as found, and what to go on with.
pub(super) struct RecoveredSegments {
    pub(super) index: Index,
    pub(super) recovery: Recovery,
    /// Number of the last whole group.
    pub(super) group: u64,
    /// A segment that was made ready and holds nothing yet.
    pub(super) ready: Option<Segment>,
    /// Segments that hold nothing of the log any more.
    pub(super) retired: Vec<Segment>,
}

/// Where a segment's whole groups end.
struct End {
    offset: u64,
    /// Where the first torn record begins.
    torn_at: u64,
}

/// Splits the segments among `names` into those that a purge left over, and the consecutive ones that hold the log.
fn strays_and_chain(names: &[String]) -> (Vec<u64>, Vec<u64>) {
    let mut numbers: Vec<u64> = names.iter().filter_map(|name| segment_number(name)).collect();
    // Purged segments go oldest first, but a crash may undo some removals and not others: what lies before a gap is
    // left over from a purge, or else the check for a missing beginning fails.
    let chain_start =
        numbers.windows(2).rposition(|pair| !matches!(pair, [a, b] if a + 1 == *b)).map_or(0, |gap| gap + 1);
    let chain = numbers.split_off(chain_start);
    (numbers, chain)
}

/// Reads the log as [`recover`] does, up to any corruption, and writes nothing.
pub(in crate::log) fn inspect(disk: &dyn Disk) -> Result<Inspection, Error> {
    let (_, chain) = strays_and_chain(&disk.list(DIR).map_err(|error| Error::io("list", DIR, error))?);
    let mut replay = Replay::new(&chain);
    let corruption = match replay.run(disk, &chain).and_then(|()| replay.check_beginning(&chain)) {
        Ok(()) => None,
        Err(error @ Error::Corrupt { .. }) => Some(error),
        Err(error) => return Err(error),
    };
    let reader = Arc::new(SegmentReader { index: Arc::new(RwLock::new(replay.index)) });
    Ok(Inspection { recovery: replay.recovery, reader, corrupt_tail: replay.corrupt_tail, corruption })
}

pub(super) fn recover(disk: &dyn Disk) -> Result<RecoveredSegments, Error> {
    let names = disk.list(DIR).map_err(|error| Error::io("list", DIR, error))?;
    for name in names.iter().filter(|name| name.ends_with(".tmp")) {
        let path = format!("{DIR}/{name}");
        disk.remove(&path).map_err(|error| Error::io("remove", path, error))?;
    }
    let (strays, chain) = strays_and_chain(&names);
    let mut replay = Replay::new(&chain);
    replay.run(disk, &chain)?;
    replay.check_beginning(&chain)?;
    let mut found = replay.finish(disk)?;
    for number in strays {
        let path = segment_path(number);
        let file = disk.open(&path).map_err(|error| Error::io("open", path.as_str(), error))?;
        let file_bytes = file.len().map_err(|error| Error::io("measure", path.as_str(), error))?;
        found.retired.insert(0, Segment::new(number, path, file, 0, file_bytes));
    }
    Ok(found)
}

struct Replay {
    index: Index,
    recovery: Recovery,
    /// Last whole group; `None` before the first of a log whose beginning was purged.
    group: Option<u64>,
    /// The purged position must reach this far for the missing beginning to be explained.
    missing_before: u64,
    /// Number of the segment with the last purge, whose group repeats vote and committed position; 0 for none.
    purge_segment: u64,
    /// Segments after the end.
    after: Vec<Segment>,
    /// Records of a cut group that must not be found again.
    wipes: Vec<Wipe>,
    /// Segment number and extent of the last whole group.
    last_group: Option<(u64, Range<u64>)>,
    corrupt_tail: Option<CorruptTail>,
}

struct Wipe {
    file: Arc<dyn crate::disk::File>,
    path: String,
    start: u64,
    bytes: u64,
}

impl Replay {
    fn new(chain: &[u64]) -> Self {
        let group = (chain.first() == Some(&1)).then_some(0);
        let recovery = Recovery { segments: chain.len() as u64, ..Recovery::default() };
        Self {
            index: Index::default(),
            recovery,
            group,
            missing_before: 0,
            purge_segment: 0,
            after: Vec::new(),
            wipes: Vec::new(),
            last_group: None,
            corrupt_tail: None,
        }
    }

    fn run(&mut self, disk: &dyn Disk, chain: &[u64]) -> Result<(), Error> {
        let mut numbers = chain.iter().copied();
        let Some(first) = numbers.next() else { return Ok(()) };
        let mut current = Scanner::open(disk, first)?;
        loop {
            self.index.segments.push_back(current.segment.clone());
            let end = self.replay_segment(&mut current)?;
            let mut next = numbers.next().map(|number| Scanner::open(disk, number)).transpose()?;
            if let Some(mut following) = next.take() {
                let first = following.record_at(SEGMENT_HEADER_BYTES)?;
                if first.is_some_and(|first| first.header.group == self.next_group()) {
                    self.reject_later_records(&mut current, end.offset, &end)?;
                    current = following;
                    continue;
                }
                next = Some(following);
            }
            self.check_tail(&mut current, end.offset, &end)?;
            for after in next.map(Ok).into_iter().chain(numbers.map(|number| Scanner::open(disk, number))) {
                let mut after = after?;
                self.check_tail(&mut after, SEGMENT_HEADER_BYTES, &end)?;
                self.after.push(after.segment);
            }
            return Ok(());
        }
    }

    fn next_group(&self) -> u64 {
        self.group.map_or(0, |group| group.saturating_add(1))
    }

    /// Applies the whole groups of a segment.
    fn replay_segment(&mut self, scanner: &mut Scanner) -> Result<End, Error> {
        let mut end = End { offset: SEGMENT_HEADER_BYTES, torn_at: SEGMENT_HEADER_BYTES };
        let mut group: Vec<Scanned> = Vec::new();
        while let Some(record) = scanner.record_at(end.torn_at)? {
            let number =
                group.first().map(|first| first.header.group).or(self.group.map(|_| self.next_group()));
            if number.is_some_and(|number| number != record.header.group) {
                break;
            }
            group.push(record);
            end.torn_at = record.end();
            if record.header.is_last_of_group {
                if let Some(segment) = self.index.segments.back_mut() {
                    segment.end = record.end();
                }
                for record in group.drain(..) {
                    self.apply(&record, &scanner.segment.path)?;
                }
                self.last_group = Some((scanner.segment.number, end.offset..record.end()));
                self.group = Some(record.header.group);
                end.offset = record.end();
            }
        }
        Ok(end)
    }

    fn apply(&mut self, scanned: &Scanned, path: &str) -> Result<(), Error> {
        let (view, offset) = (&mut self.recovery.view, scanned.start);
        match scanned.decode(path)? {
            Record::Entry(entry) => {
                let index = entry.id.index;
                if let Some(expected) = view.next_index().filter(|expected| *expected != index) {
                    if view.len() > 0 || index < expected {
                        let reason = format!("found entry {index} where entry {expected} was expected");
                        return Err(Error::corrupt(path, offset, reason));
                    }
                    // The entries between were in segments that a later purge or truncation gave up.
                    self.missing_before = index;
                }
                view.push_sized(entry.id, entry.bytes() as u64 + scanned.payload_bytes());
                self.index.push(index, offset);
            }
            Record::Vote(vote) => self.recovery.vote = Some(vote),
            Record::Committed(id) => self.recovery.committed = Some(id),
            Record::Truncate(last) => {
                let next = last.map_or(0, |last: LogId| last.index.saturating_add(1));
                view.truncate(next);
                self.index.truncate(next);
                self.missing_before = self.missing_before.min(next);
            }
            Record::Purge(upto) => {
                // A position that changes nothing is only found where the beginning was given up.
                let _ = view.purge(upto);
                self.index.purge(upto.index.saturating_add(1));
                self.purge_segment = self.index.segments.back().map_or(0, |segment| segment.number);
            }
        }
        Ok(())
    }

    /// Fails if a record of a group after the next one lies at or beyond `start`. Returns where the records of the next
    /// group end.
    fn reject_later_records(&self, scanner: &mut Scanner, start: u64, end: &End) -> Result<u64, Error> {
        let (mut at, mut last) = (start, start);
        while let Some(record) = scanner.next_record(at)? {
            // With no group known there is nothing that could be torn.
            if self.group.is_none() || record.header.group > self.next_group() {
                let reason = format!(
                    "commit group {} is missing, but group {} is at byte {} of {}",
                    self.next_group(),
                    record.header.group,
                    record.start,
                    scanner.segment.path
                );
                let path = self.index.segments.back().map_or("", |segment| &segment.path);
                return Err(Error::corrupt(path, end.torn_at, reason));
            }
            at = record.end();
            if record.header.group == self.next_group() {
                last = at.min(scanner.segment.file_bytes);
            }
        }
        Ok(last)
    }

    /// The log ends at `start` of this segment, or in an earlier one. Makes sure that nothing durable follows, tells a
    /// corrupt group from a torn one, and notes what to wipe.
    fn check_tail(&mut self, scanner: &mut Scanner, start: u64, end: &End) -> Result<(), Error> {
        let mut wipe_end = self.reject_later_records(scanner, start, end)?;
        if !scanner.is_recycled()? {
            // The next torn write here is recognised by the zeros that it leaves.
            wipe_end = scanner.used_end(wipe_end..u64::MAX)?;
        }
        if self.corrupt_tail.is_none() && !Mutation::CorruptAsTorn.is_on() {
            let mut tail = Tail { scanner, start, group: self.next_group() };
            self.corrupt_tail = tail.corruption(self.recovery.view.last(), self.recovery.vote)?;
            // In a recycled segment nothing else would remove the header of a corrupt record.
            if let Some(corrupt) = &self.corrupt_tail {
                wipe_end = wipe_end.max(corrupt.offset + RECORD_HEADER_BYTES as u64);
            }
        }
        self.wipes.extend(Wipe::of(&scanner.segment, start, wipe_end));
        Ok(())
    }

    /// Entries may be missing at the beginning only if they were purged.
    fn check_beginning(&self, chain: &[u64]) -> Result<(), Error> {
        let Some(first) = chain.first().filter(|first| **first > 1) else { return Ok(()) };
        let view = &self.recovery.view;
        let next = view.purged().map(|purged| purged.index.saturating_add(1));
        let starts_at = if view.len() > 0 { view.indexes().start } else { 0 };
        if self.group.is_none() || next.is_none_or(|next| next < self.missing_before || next < starts_at) {
            let reason = format!("the segment is missing, although entries were purged only before {next:?}");
            return Err(Error::corrupt(segment_path(first - 1), 0, reason));
        }
        Ok(())
    }

    fn finish(mut self, disk: &dyn Disk) -> Result<RecoveredSegments, Error> {
        if let Some((number, group)) = self.last_group {
            rewrite_group(disk, number, group)?;
        }
        if let Some(CorruptTail { file, offset, .. }) = &self.corrupt_tail {
            tracing::error!(
                file,
                offset,
                "the last commit group of the log is corrupt and was dropped; check the disk"
            );
        }
        CorruptTail::update(disk, self.corrupt_tail, self.recovery.view.last(), self.recovery.vote)?;
        if !self.index.segments.is_empty() {
            disk.sync_dir(DIR).map_err(|error| Error::io("sync", DIR, error))?;
        }
        for wipe in &self.wipes {
            wipe.run()?;
        }
        self.recovery.torn_bytes = self.wipes.iter().map(|wipe| wipe.bytes).sum();
        let mut after = self.after.into_iter();
        let ready = after.next();
        // There are two when the power went just after a segment was taken and the next one made.
        for segment in after {
            disk.remove(&segment.path).map_err(|error| Error::io("remove", segment.path, error))?;
        }
        self.recovery.is_new = self.index.segments.is_empty();
        let retired = self.index.take_empty(self.purge_segment);
        Ok(RecoveredSegments {
            index: self.index,
            recovery: self.recovery,
            group: self.group.unwrap_or(0),
            ready,
            retired,
        })
    }
}

/// Makes a group durable. A sync alone would not: after one that failed, the kernel takes its pages for written.
fn rewrite_group(disk: &dyn Disk, number: u64, group: Range<u64>) -> Result<(), Error> {
    let mut scanner = Scanner::open(disk, number)?;
    let segment = scanner.segment.clone();
    let io = |error| Error::io("write and fsync", segment.path.as_str(), error);
    for start in group.clone().step_by(BUFFER_BYTES as usize) {
        segment.file.write_at(start, &[IoSlice::new(scanner.bytes(start..group.end)?)]).map_err(io)?;
    }
    segment.file.sync_data().map_err(io)?;
    // The kernel may have dropped such pages since they were checked. The next start then finds the group torn.
    let (mut scanner, mut at) = (Scanner::of(segment.clone()), group.start);
    while at < group.end {
        let changed = || {
            io(std::io::Error::other(
                "the last commit group changed while it was being read; restart the node",
            ))
        };
        at = scanner.record_at(at)?.ok_or_else(changed)?.end();
    }
    Ok(())
}

impl Wipe {
    fn of(segment: &Segment, start: u64, end: u64) -> Option<Self> {
        let bytes = end.checked_sub(start).filter(|bytes| *bytes > 0)?;
        Some(Self { file: Arc::clone(&segment.file), path: segment.path.clone(), start, bytes })
    }

    /// Overwrites the records of the cut group, whose number will be given again.
    fn run(&self) -> Result<(), Error> {
        let io = |error| Error::io("wipe", self.path.as_str(), error);
        let zeros = vec![0; 1 << 16];
        let mut done = 0;
        while done < self.bytes {
            let count = (self.bytes - done).min(zeros.len() as u64) as usize;
            let piece = zeros.get(..count).unwrap_or_default();
            self.file.write_at(self.start + done, &[IoSlice::new(piece)]).map_err(io)?;
            done += count as u64;
        }
        self.file.sync_data().map_err(io)
    }
}
