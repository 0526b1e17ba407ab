//! The log writer, which does group commit. See [`super`] for its invariants.
//!
//! Locking: `state` is held only briefly, never across disk I/O or a callback.

use std::{
    collections::VecDeque,
    ops::Range,
    sync::{Arc, atomic::Ordering::Relaxed},
    thread,
    time::{Duration, Instant},
};

use parking_lot::{Condvar, Mutex, MutexGuard};

use super::{
    Done, Executor, Later, LogEngine, LogMemory, LogMetrics, LogOptions, LogReader, LogSpace, LogState,
    Record, Recovered, WhenFull,
    engine::Recovery,
    pacing::Pacing,
    space::Allocator,
    state::{Operation, State},
    view::LogView,
};
use crate::{
    error::Error,
    id::{Entry, LogId, Vote},
    panics::{self, catch_panic},
};

/// How often waiting appends are retried while the disk is full.
const DISK_FULL_RETRY_INTERVAL: Duration = Duration::from_millis(25);

/// The writer's name in panic errors.
const WRITER: &str = "the log writer";

struct Shared {
    state: Mutex<State>,
    wake: Condvar,
    reader: Arc<dyn LogReader>,
    allocator: Arc<dyn Allocator>,
    metrics: Arc<LogMetrics>,
    options: LogOptions,
    executor: Executor,
}

/// Owns the log; the writer thread ends with it.
pub(super) struct Handle {
    shared: Arc<Shared>,
    writer: Mutex<Option<thread::JoinHandle<()>>>,
}

impl Handle {
    pub(super) fn start(
        engine: Box<dyn LogEngine>,
        recovery: Recovery,
        options: LogOptions,
        executor: Executor,
    ) -> Result<(Self, Recovered), Error> {
        let state = State {
            queue: VecDeque::new(),
            unsynced_bytes: 0,
            durable_end: recovery.view.indexes().end,
            last_written: recovery.view.last(),
            vote: recovery.vote,
            // The committed position is saved with any commit group, so it may be ahead of the last durable entry.
            committed: recovery.committed.filter(|committed| recovery.view.has(*committed)),
            view: recovery.view,
            committed_unsaved: false,
            tail: VecDeque::new(),
            tail_bytes: 0,
            disk_full: false,
            overtaking_votes: 0,
            poisoned: None,
            closing: false,
            sleeping: !executor.has_threads(),
            pacing: Pacing::default(),
            engine: None,
        };
        let recovered = Recovered { state: state.log_state(), is_new: recovery.is_new };
        let (reader, allocator) = (engine.reader(), engine.allocator());
        let metrics = Arc::new(LogMetrics::default());
        let shared = Shared {
            state: Mutex::new(state),
            wake: Condvar::new(),
            reader,
            allocator,
            metrics,
            options,
            executor,
        };
        shared.state.lock().engine = Some(engine);
        let shared = Arc::new(shared);
        let writer = match executor {
            Executor::Inline | Executor::Later(_) => None,
            Executor::Thread => {
                let shared = Arc::clone(&shared);
                let body = move || {
                    let ended = catch_panic(WRITER, || {
                        shared.write_until_closed();
                        Ok(())
                    });
                    if let Err(error) = ended {
                        shared.poison(&mut shared.state.lock(), Vec::new(), error);
                    }
                };
                let thread = thread::Builder::new().name("quorate-log".into()).spawn(body);
                Some(thread.map_err(|error| Error::io("start", "the log writer thread", error))?)
            }
        };
        Ok((Self { shared, writer: Mutex::new(writer) }, recovered))
    }

    pub(super) fn append(&self, entries: Vec<Entry>, is_lazy: bool, done: Done) {
        let mut state = self.shared.state.lock();
        let check = state.check_open().and_then(|()| state.check_contiguous(&entries));
        if let Err(error) = check {
            drop(state);
            return done(Err(Arc::new(error)));
        }
        let mut bytes = 0;
        for entry in &entries {
            bytes += entry.bytes();
            state.view.push(entry);
            state.tail.push_back(entry.clone());
        }
        state.tail_bytes += bytes;
        state.evict(self.shared.options.recent_bytes_max);
        state.assert_invariants();
        let records = entries.into_iter().map(Record::Entry).collect();
        self.shared.submit(state, Operation { records, bytes, is_append: true, is_lazy, done: Some(done) });
    }

    pub(super) fn expedite(&self) {
        let mut state = self.shared.state.lock();
        state.pacing.expedited = Some(Instant::now());
        if state.pacing.is_waiting {
            self.shared.wake.notify_one();
        }
    }

    pub(super) fn save_vote(&self, vote: Vote, done: Done) {
        self.submit_record(Record::Vote(vote), done, |state| {
            state.set_vote(vote);
            true
        });
    }

    pub(super) fn truncate_after(&self, last: Option<LogId>, done: Done) {
        let next = last.map_or(0, |last| last.index.saturating_add(1));
        self.submit_record(Record::Truncate(last), done, |state| {
            state.truncate(next);
            true
        });
    }

    pub(super) fn purge(&self, upto: LogId, done: Done) {
        self.submit_record(Record::Purge(upto), done, |state| {
            let changes = state.view.purge(upto);
            state.trim_tail_front();
            changes
        });
    }

    /// Queues a single-record operation. If `change` returns false, only its callback is queued.
    fn submit_record(&self, record: Record, done: Done, change: impl FnOnce(&mut State) -> bool) {
        let mut state = self.shared.state.lock();
        if let Err(error) = state.check_open() {
            drop(state);
            return done(Err(Arc::new(error)));
        }
        let records = if change(&mut state) { vec![record] } else { Vec::new() };
        let bytes = crate::id::ENTRY_OVERHEAD_BYTES;
        self.shared
            .submit(state, Operation { records, bytes, is_append: false, is_lazy: false, done: Some(done) });
    }

    pub(super) fn save_committed(&self, committed: LogId) {
        let mut state = self.shared.state.lock();
        if state.committed != Some(committed) {
            state.committed = Some(committed);
            state.committed_unsaved = true;
        }
    }

    pub(super) fn read(&self, mut range: Range<u64>, bytes_max: usize) -> Result<Vec<Entry>, Error> {
        let mut entries: Vec<Entry> = Vec::new();
        let mut bytes = 0;
        loop {
            let state = self.shared.state.lock();
            if let Some(reason) = &state.poisoned {
                return Err(Error::Poisoned { reason: reason.clone() });
            }
            let held = state.view.indexes();
            range = range.start.max(held.start)..range.end.min(held.end);
            let tail_start = state.tail_start();
            let follows = entries.last().is_none_or(|last| last.id.index.saturating_add(1) == range.start);
            if range.is_empty() || !follows || (!entries.is_empty() && bytes >= bytes_max) {
                return Ok(entries);
            }
            if range.start >= tail_start {
                state.read_tail(&range, bytes_max, bytes, &mut entries);
                return Ok(entries);
            }
            drop(state);
            let stop = range.end.min(tail_start);
            let read = self.shared.reader.read(range.start..stop, bytes_max - bytes.min(bytes_max))?;
            let read_bytes: usize = read.iter().map(Entry::bytes).sum();
            bytes += read_bytes;
            if read.is_empty() || (!entries.is_empty() && bytes > bytes_max) {
                return Ok(entries);
            }
            range.start = read.last().map_or(stop, |last| last.id.index.saturating_add(1));
            entries.extend(read);
            if range.start < stop {
                return Ok(entries);
            }
        }
    }

    pub(super) fn read_recent(&self, range: &Range<u64>, bytes_max: usize) -> Vec<Entry> {
        let (state, mut entries) = (self.shared.state.lock(), Vec::new());
        if !range.is_empty() && range.start >= state.tail_start() {
            state.read_tail(range, bytes_max, 0, &mut entries);
        }
        entries
    }

    pub(super) fn evict(&self, index: u64) {
        let evicted = self.shared.state.lock().take_before(index);
        // Without the lock, which the writer needs.
        drop(evicted);
    }

    pub(super) fn memory(&self) -> LogMemory {
        self.shared.state.lock().memory()
    }

    pub(super) fn state(&self) -> LogState {
        self.shared.state.lock().log_state()
    }

    pub(super) fn log_id_at(&self, index: u64) -> Option<LogId> {
        self.shared.state.lock().view.log_id_at(index)
    }

    pub(super) fn with_view<T>(&self, read: impl FnOnce(&LogView) -> T) -> T {
        read(&self.shared.state.lock().view)
    }

    pub(super) fn missing_file(&self, disk: &dyn crate::Disk) -> Option<String> {
        self.shared.reader.missing_file(disk)
    }

    pub(super) fn reserve(&self, reserve: super::space::Reserve) -> Result<LogSpace, Error> {
        self.shared.allocator.reserve(reserve).map_err(|error| Error::io("measure", "the free space", error))
    }

    pub(super) fn metrics(&self) -> Arc<LogMetrics> {
        Arc::clone(&self.shared.metrics)
    }

    pub(super) fn close(&self) -> Result<(), Error> {
        let mut state = self.shared.state.lock();
        state.closing = true;
        if !self.shared.executor.has_threads() {
            self.shared.drain(&mut state);
            state.engine = None;
        }
        self.shared.wake.notify_one();
        drop(state);
        let writer = self.writer.lock().take();
        // A callback may drop the last handle. The writer cannot join itself, and exits anyway.
        if let Some(writer) = writer
            && writer.thread().id() != thread::current().id()
            && writer.join().is_err()
        {
            return Err(Error::Poisoned { reason: "the writer thread panicked".into() });
        }
        match &self.shared.state.lock().poisoned {
            Some(reason) => Err(Error::Poisoned { reason: reason.clone() }),
            None => Ok(()),
        }
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        // Each operation's callback has already reported any error.
        let _ = self.close();
    }
}

impl Shared {
    fn submit(self: &Arc<Self>, mut state: MutexGuard<'_, State>, operation: Operation) {
        state.unsynced_bytes += operation.bytes as u64;
        let is_urgent =
            state.disk_full && !operation.is_append || state.pacing.is_waiting && !operation.is_lazy;
        state.queue.push_back(operation);
        match self.executor {
            Executor::Inline => self.drain(&mut state),
            Executor::Later(later) => self.drain_later(state, later),
            Executor::Thread => {
                let wake = std::mem::take(&mut state.sleeping) || is_urgent;
                drop(state);
                if wake {
                    self.wake.notify_one();
                }
            }
        }
    }

    /// Schedules a drain. This replaces the writer thread in simulation.
    fn drain_later(self: &Arc<Self>, mut state: MutexGuard<'_, State>, later: &'static dyn Later) {
        if !std::mem::take(&mut state.sleeping) {
            return;
        }
        drop(state);
        let shared = Arc::clone(self);
        later.run(Box::new(move || {
            let mut state = shared.state.lock();
            state.sleeping = true;
            shared.drain(&mut state);
            if !state.queue.is_empty() && !state.closing {
                // Appends are waiting for free space.
                shared.drain_later(state, later);
            }
        }));
    }

    /// The writer thread.
    fn write_until_closed(&self) {
        let mut state = self.state.lock();
        loop {
            self.drain(&mut state);
            if state.closing && (state.queue.is_empty() || state.poisoned.is_some()) {
                break;
            }
            if state.queue.is_empty() {
                state.sleeping = true;
                self.wake.wait(&mut state);
            } else {
                // Appends are waiting for free space.
                self.wake.wait_for(&mut state, DISK_FULL_RETRY_INTERVAL);
            }
        }
        // Close the engine's files before the caller of `close` releases the directory lock.
        state.engine = None;
    }

    /// Writes commit groups until the queue is empty or must wait for free space. A reentrant call from a callback does
    /// nothing: the outer call writes what the callback queued.
    fn drain(&self, state: &mut MutexGuard<'_, State>) {
        let Some(mut engine) = state.engine.take() else { return };
        loop {
            self.pace(state);
            let operations = state.take_commit_group(self.options.commit_group_bytes_max);
            let saves_committed = state.committed_unsaved && (!operations.is_empty() || state.closing);
            if operations.is_empty() && !saves_committed {
                break;
            }
            if !self.write_commit_group(state, engine.as_mut(), operations) {
                break;
            }
        }
        state.engine = Some(engine);
    }

    /// On the writer thread: lets lazy appends accumulate until their write is due, or another operation is queued.
    fn pace(&self, state: &mut MutexGuard<'_, State>) {
        let is_lazy = !state.queue.is_empty() && state.queue.iter().all(|operation| operation.is_lazy);
        if is_lazy
            && !state.closing
            && self.executor.has_threads()
            && let Some(due) = state.pacing.delay_until(Instant::now())
        {
            state.pacing.is_waiting = true;
            self.wake.wait_until(state, due);
            state.pacing.is_waiting = false;
        }
    }

    /// Writes and fsyncs one commit group, then runs its callbacks. Returns false if the queue must wait for free
    /// space.
    fn write_commit_group(
        &self,
        state: &mut MutexGuard<'_, State>,
        engine: &mut dyn LogEngine,
        operations: Vec<Operation>,
    ) -> bool {
        if let Some(reason) = state.poisoned.clone() {
            // Otherwise a closing log would retry saving the committed position forever.
            state.committed_unsaved = false;
            self.finish(state, operations, Err(Arc::new(Error::Poisoned { reason })));
            return true;
        }
        let committed = std::mem::take(&mut state.committed_unsaved).then_some(state.committed).flatten();
        let committed = committed.map(Record::Committed);
        let records: Vec<&Record> =
            operations.iter().flat_map(|operation| &operation.records).chain(&committed).collect();
        if records.is_empty() {
            // Everything before is durable, and there is nothing to write.
            self.finish(state, operations, Ok(()));
            return true;
        }
        let started = Instant::now();
        state.pacing.last_write = Some(started);
        let result = MutexGuard::unlocked(state, || catch_panic(WRITER, || engine.write(&records)));
        self.metrics.sync_time.record(started.elapsed());
        match result {
            Ok(()) => {
                self.metrics.syncs.fetch_add(1, Relaxed);
                self.metrics.commit_groups.fetch_add(1, Relaxed);
                state.advance_durable(&records);
                state.evict(self.options.recent_bytes_max);
                state.assert_invariants();
                let has_caught_up = self.waits_for_space() && state.queue.is_empty();
                if has_caught_up || operations.iter().any(|operation| operation.is_append) {
                    state.disk_full = false;
                }
                self.finish(state, operations, Ok(()));
                true
            }
            Err(error @ Error::DiskFull { .. }) => {
                state.committed_unsaved |= committed.is_some();
                self.on_disk_full(state, engine, operations, error)
            }
            Err(error) => {
                self.poison(state, operations, error);
                true
            }
        }
    }

    fn waits_for_space(&self) -> bool {
        self.options.when_full == WhenFull::Wait && !matches!(self.executor, Executor::Inline)
    }

    /// Handles a commit group that did not fit on the disk. Returns false if the group now waits in the queue.
    fn on_disk_full(
        &self,
        state: &mut MutexGuard<'_, State>,
        engine: &mut dyn LogEngine,
        mut operations: Vec<Operation>,
        error: Error,
    ) -> bool {
        let waits = self.waits_for_space() && !state.closing;
        self.metrics.disk_full.fetch_add(1, Relaxed);
        if !std::mem::replace(&mut state.disk_full, true) {
            // Usually a snapshot is about to free space. The caller knows whether it is, and warns if not.
            tracing::debug!(%error, waits, "a log write failed: no free disk space");
        }
        let has_appends = operations.iter().any(|operation| operation.is_append);
        if waits {
            for operation in operations.into_iter().rev() {
                state.queue.push_front(operation);
            }
            let ahead = if has_appends { state.take_overtaking() } else { Vec::new() };
            return !ahead.is_empty() && self.write_commit_group(state, engine, ahead);
        }
        if !has_appends {
            // Even the reserve for votes and purges is used up. The view may be ahead of the disk, so a restart is
            // needed.
            self.poison(state, operations, error);
            return true;
        }
        let failed = state.take_failed_appends(&mut operations);
        run_callbacks(state, failed, &Err(Arc::new(error)));
        for operation in operations.into_iter().rev() {
            state.queue.push_front(operation);
        }
        true
    }

    fn poison(&self, state: &mut MutexGuard<'_, State>, operations: Vec<Operation>, error: Error) {
        tracing::error!(%error, "cannot write the log; it is unusable until a restart. Check the disk");
        state.poisoned = Some(error.to_string());
        let queued = state.queue.drain(..);
        let operations = operations.into_iter().chain(queued).collect();
        self.finish(state, operations, Err(Arc::new(error)));
    }

    fn finish(
        &self,
        state: &mut MutexGuard<'_, State>,
        operations: Vec<Operation>,
        result: Result<(), Arc<Error>>,
    ) {
        let bytes: usize = operations.iter().map(|operation| operation.bytes).sum();
        state.unsynced_bytes = state.unsynced_bytes.saturating_sub(bytes as u64);
        run_callbacks(state, operations, &result);
    }
}

/// Runs the operations' callbacks, with the lock released.
fn run_callbacks(state: &mut MutexGuard<'_, State>, ended: Vec<Operation>, result: &Result<(), Arc<Error>>) {
    let dones = ended.into_iter().filter_map(|operation| operation.done);
    MutexGuard::unlocked(state, || panics::run_all(dones.map(|done| || done(result.clone()))));
}
