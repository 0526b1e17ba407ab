//! State shared by the log writer and its callers: the operation queue and the in-memory tail.

use std::{collections::VecDeque, ops::Range};

use super::{
    Done, LogEngine, LogMemory, LogState, Record,
    pacing::Pacing,
    view::{LogView, shrink},
};
use crate::{
    error::Error,
    id::{Entry, LogId, Vote},
};

/// Larger entries are rejected, so that every length on disk fits in 32 bits.
const ENTRY_BYTES_MAX: u64 = 2 << 30;

/// A queued operation and its completion callback.
pub(super) struct Operation {
    pub(super) records: Vec<Record>,
    pub(super) bytes: usize,
    pub(super) is_append: bool,
    /// Nobody waits for its fsync.
    pub(super) is_lazy: bool,
    pub(super) done: Option<Done>,
}

pub(super) struct State {
    pub(super) queue: VecDeque<Operation>,
    /// Bytes of queued operations and of the commit group being written.
    pub(super) unsynced_bytes: u64,
    pub(super) view: LogView,
    pub(super) vote: Option<Vote>,
    pub(super) committed: Option<LogId>,
    /// The committed position changed since it was last written.
    pub(super) committed_unsaved: bool,
    /// The last entries, without gap up to the end of the view.
    pub(super) tail: VecDeque<Entry>,
    pub(super) tail_bytes: usize,
    /// Entries below this index are durable, and nothing that is queued removes them.
    pub(super) durable_end: u64,
    /// The entry before `durable_end`, remembered past a purge of the view. `None` once it is purged on disk.
    pub(super) last_written: Option<LogId>,
    pub(super) disk_full: bool,
    pub(super) overtaking_votes: u64,
    pub(super) poisoned: Option<String>,
    pub(super) closing: bool,
    /// The writer is idle, and must be woken or scheduled.
    pub(super) sleeping: bool,
    pub(super) pacing: Pacing,
    /// The writer takes the engine out while it writes.
    pub(super) engine: Option<Box<dyn LogEngine>>,
}

impl State {
    pub(super) fn log_state(&self) -> LogState {
        let last_durable = self.durable_end.checked_sub(1).and_then(|index| self.view.log_id_at(index));
        LogState {
            last: self.view.last(),
            purged: self.view.purged(),
            durable: last_durable.or(self.view.purged()),
            vote: self.vote,
            committed: self.committed,
            bytes: self.view.bytes(),
            unsynced_bytes: self.unsynced_bytes,
            disk_full: self.disk_full,
            overtaking_votes: self.overtaking_votes,
        }
    }

    pub(super) fn memory(&self) -> LogMemory {
        let unwritten = usize::try_from(self.view.bytes_from(self.durable_end)).unwrap_or(usize::MAX);
        LogMemory {
            backlog_bytes: usize::try_from(self.unsynced_bytes).unwrap_or(usize::MAX),
            cache_bytes: self.tail_bytes.saturating_sub(unwritten),
        }
    }

    /// Panics if the log could report an entry as durable that is not, or serve a wrong one.
    pub(super) fn assert_invariants(&self) {
        let stored = self.view.indexes();
        assert!(
            self.durable_end <= stored.end,
            "the durable end {} is beyond the log {stored:?}",
            self.durable_end
        );
        if let (Some(first), Some(last)) = (self.tail.front(), self.tail.back()) {
            let tail = first.id.index..last.id.index.saturating_add(1);
            assert!(
                stored.start <= tail.start
                    && tail.end == stored.end
                    && tail.end - tail.start == self.tail.len() as u64,
                "the {} entries in memory, {tail:?}, are not the contiguous end of the log {stored:?}",
                self.tail.len()
            );
        }
    }

    /// Panics if the vote goes back: this node could then vote twice in one term.
    pub(super) fn set_vote(&mut self, vote: Vote) {
        let last = self.vote.replace(vote).unwrap_or_default();
        assert!(last.leader <= vote.leader, "the vote went back from {last:?} to {vote:?}");
    }

    pub(super) fn check_open(&self) -> Result<(), Error> {
        match &self.poisoned {
            Some(reason) => Err(Error::Poisoned { reason: reason.clone() }),
            None if self.closing => Err(Error::Closed),
            None => Ok(()),
        }
    }

    pub(super) fn check_contiguous(&self, entries: &[Entry]) -> Result<(), Error> {
        let mut expected = self.view.next_index();
        for entry in entries {
            let (found, bytes) = (entry.id.index, entry.bytes() as u64);
            if bytes > ENTRY_BYTES_MAX {
                return Err(Error::TooLarge { what: "entry", bytes, bytes_max: ENTRY_BYTES_MAX });
            }
            if let Some(expected) = expected.filter(|expected| *expected != found) {
                return Err(Error::NotContiguous { expected, found });
            }
            expected = Some(found.saturating_add(1));
        }
        Ok(())
    }

    /// Index of the first entry in memory, or that of the next entry to come.
    pub(super) fn tail_start(&self) -> u64 {
        self.tail.front().map_or_else(|| self.view.indexes().end, |entry| entry.id.index)
    }

    /// Adds entries of the tail, which covers `range`, until `bytes_max` are reached.
    pub(super) fn read_tail(
        &self,
        range: &Range<u64>,
        bytes_max: usize,
        mut bytes: usize,
        entries: &mut Vec<Entry>,
    ) {
        let skip = usize::try_from(range.start.saturating_sub(self.tail_start())).unwrap_or(usize::MAX);
        let count = usize::try_from(range.end - range.start).unwrap_or(usize::MAX);
        for entry in self.tail.iter().skip(skip).take(count) {
            bytes += entry.bytes();
            if !entries.is_empty() && bytes > bytes_max {
                break;
            }
            entries.push(entry.clone());
        }
    }

    pub(super) fn truncate(&mut self, next: u64) {
        if next < self.durable_end {
            self.last_written = next.checked_sub(1).and_then(|index| self.view.log_id_at(index));
        }
        self.view.truncate(next);
        self.durable_end = self.durable_end.min(next);
        while self.tail.back().is_some_and(|entry| entry.id.index >= next) {
            let entry = self.tail.pop_back();
            self.tail_bytes -= entry.map_or(0, |entry| entry.bytes());
        }
    }

    /// Drops what was purged from the front of the tail.
    pub(super) fn trim_tail_front(&mut self) {
        let first = self.view.indexes().start;
        while self.tail.front().is_some_and(|entry| entry.id.index < first) {
            let entry = self.tail.pop_front();
            self.tail_bytes -= entry.map_or(0, |entry| entry.bytes());
        }
    }

    /// Drops durable entries until the tail is within its limit.
    pub(super) fn evict(&mut self, recent_bytes_max: usize) {
        while self.tail_bytes > recent_bytes_max
            && self.tail.front().is_some_and(|entry| entry.id.index < self.durable_end)
        {
            let entry = self.tail.pop_front();
            self.tail_bytes -= entry.map_or(0, |entry| entry.bytes());
        }
    }

    /// Takes the durable entries before `index` out of the tail.
    pub(super) fn take_before(&mut self, index: u64) -> Vec<Entry> {
        let end = index.min(self.durable_end);
        let count = self.tail.partition_point(|entry| entry.id.index < end);
        let taken: Vec<Entry> = self.tail.drain(..count).collect();
        self.tail_bytes -= taken.iter().map(Entry::bytes).sum::<usize>();
        shrink(&mut self.tail);
        taken
    }

    /// Advances `durable_end` past a written commit group, except for entries that a queued truncation removes: other
    /// entries may have replaced those.
    pub(super) fn advance_durable(&mut self, commit_group: &[&Record]) {
        let next = |id: &LogId| id.index.saturating_add(1);
        let queued = self.queue.iter().flat_map(|operation| operation.records.first());
        let cuts = queued.filter(|record| matches!(record, Record::Truncate(_)));
        for record in commit_group.iter().copied().chain(cuts) {
            match record {
                Record::Entry(entry) => {
                    (self.durable_end, self.last_written) = (next(&entry.id), Some(entry.id));
                }
                Record::Truncate(last) if last.as_ref().map_or(0, next) < self.durable_end => {
                    (self.durable_end, self.last_written) = (last.as_ref().map_or(0, next), *last);
                }
                Record::Purge(upto) if next(upto) >= self.durable_end => {
                    (self.durable_end, self.last_written) = (next(upto), None);
                }
                Record::Truncate(_) | Record::Purge(_) | Record::Vote(_) | Record::Committed(_) => {}
            }
        }
    }

    /// Takes the queued operations for one commit group, in order.
    pub(super) fn take_commit_group(&mut self, bytes_max: usize) -> Vec<Operation> {
        let mut operations = Vec::new();
        let mut bytes = 0;
        while let Some(operation) = self.queue.front() {
            if !operations.is_empty() && bytes + operation.bytes > bytes_max {
                break;
            }
            bytes += operation.bytes;
            operations.extend(self.queue.pop_front());
        }
        operations
    }

    /// Takes the operations that may overtake an append that waits for free space: all before it, votes, and purges.
    ///
    /// A purge beyond the durable entries must stay behind the appends that it covers. Its durable part is purged now,
    /// because that may free the space those appends need.
    pub(super) fn take_overtaking(&mut self) -> Vec<Operation> {
        let (mut ahead, mut is_behind, mut covers_durable) = (Vec::new(), false, false);
        for operation in std::mem::take(&mut self.queue) {
            is_behind |= operation.is_append;
            match operation.records[..] {
                _ if !is_behind => ahead.push(operation),
                [Record::Vote(_)] => {
                    self.overtaking_votes += 1;
                    ahead.push(operation);
                }
                [Record::Purge(upto)] if upto.index < self.durable_end => ahead.push(operation),
                _ => {
                    covers_durable |= matches!(operation.records[..], [Record::Purge(_)]);
                    self.queue.push_back(operation);
                }
            }
        }
        if let Some(upto) = self.last_written.take_if(|_| covers_durable) {
            let records = vec![Record::Purge(upto)];
            ahead.push(Operation { records, bytes: 0, is_append: false, is_lazy: false, done: None });
        }
        ahead
    }

    /// After a disk-full failure, takes the commit group's appends and all queued ones. Only durable entries stay
    /// readable.
    pub(super) fn take_failed_appends(&mut self, operations: &mut Vec<Operation>) -> Vec<Operation> {
        let mut failed: Vec<Operation> = operations.extract_if(.., |operation| operation.is_append).collect();
        let queued = std::mem::take(&mut self.queue);
        for operation in queued {
            if operation.is_append {
                failed.push(operation);
            } else {
                self.queue.push_back(operation);
            }
        }
        self.truncate(self.durable_end);
        for operation in &failed {
            self.unsynced_bytes = self.unsynced_bytes.saturating_sub(operation.bytes as u64);
        }
        failed
    }
}
