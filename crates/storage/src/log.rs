//! The Raft log: entries, the vote and the committed position, made durable in submission order.
//!
//! [`Log`] queues operations, and keeps recent entries in memory. A single writer does group commit: it turns
//! everything queued into one *commit group*, with one write and one fsync. Votes are fsynced the same way. A
//! `LogEngine` defines the disk format: `segments` (the default) or `sled_engine`.
//!
//! ```text
//! append ─┐                       ┌─ engine.write(records): one write and fsync
//! vote ───┼─► queue ─► writer ────┤
//! purge ──┘     │                 └─► done callbacks, in order, on the writer's thread
//!               └─► view and in-memory tail: readable at once
//! ```
//!
//! Invariants:
//! - `done(Ok)` is called after the fsync that covers the operation, in submission order. A saved vote therefore
//!   implies that all earlier entries are durable. The exception is a full disk, where purges and votes overtake the
//!   appends that wait for free space ([`LogState::overtaking_votes`]).
//! - An entry is evicted from memory only once it is durable, so reads never wait for the writer.
//! - A failed write or fsync poisons the log: nothing more is written until recovery at the next start.
//! - A full disk does not poison it: the affected appends fail or wait, and leave no trace.
//!
//! Any thread may call [`Log`]. Write operations do not block; `read` may read from disk.

use std::{ops::Range, sync::Arc};

use quorate_settings as settings;

use crate::{
    disk::Disk,
    error::Error,
    id::{Entry, LogId, Vote},
};

mod engine;
pub(crate) mod inspection;
mod metrics;
mod pacing;
mod segments;
mod sled_engine;
mod space;
mod state;
mod view;
mod writer;

pub(crate) use self::engine::{LogEngine, LogReader, Record};
pub use self::metrics::LogMetrics;
pub use self::segments::FORMAT_VERSION;
pub(crate) use self::segments::exist as has_segments;
pub(crate) use self::sled_engine::DIR as SLED_DIR;
pub use self::space::LogSpace;
use self::writer::Handle;

/// Limits and sizes of a log.
#[derive(Clone, Debug)]
pub struct LogOptions {
    /// Size of a segment file in bytes; a larger single append gets a segment of its own size. Segments are smaller
    /// while the volume has free space for fewer than eight.
    pub segment_bytes: u64,
    /// Bytes of entries in memory above which the durable ones are evicted. [`Log::evict`] evicts them earlier.
    pub recent_bytes_max: usize,
    /// Size limit of a commit group. A larger operation gets a group of its own.
    pub commit_group_bytes_max: usize,
    /// Purged segments that are kept for reuse instead of being removed.
    pub recycled_segments_max: usize,
    /// What happens to an append when the disk is full.
    pub when_full: WhenFull,
    /// Seed of the segments' salts; `None` draws one. Set it where runs must replay exactly.
    pub salt_seed: Option<u64>,
}

impl Default for LogOptions {
    fn default() -> Self {
        Self {
            segment_bytes: settings::SEGMENT_BYTES.default,
            recent_bytes_max: 64 << 20,
            commit_group_bytes_max: 8 << 20,
            recycled_segments_max: 2,
            when_full: WhenFull::Fail,
            salt_seed: None,
        }
    }
}

/// What happens to an append when the disk is full.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WhenFull {
    /// Its `done` gets [`Error::DiskFull`]; it and the appends queued behind it are no longer readable.
    Fail,
    /// It stays readable and waits for free space. Later operations wait too, except for votes and for purges, which
    /// free space. [`LogState::disk_full`] tells the proposer to stop. [`Executor::Inline`] cannot wait, and fails
    /// instead.
    Wait,
}

/// Which format the log has on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogEngineKind {
    /// Segmented write-ahead log.
    Segments,
    /// A sled database; experimental and several times slower. Needs a real directory.
    Sled,
}

impl From<settings::LogEngine> for LogEngineKind {
    fn from(setting: settings::LogEngine) -> Self {
        match setting {
            settings::LogEngine::Wal => Self::Segments,
            settings::LogEngine::Sled => Self::Sled,
        }
    }
}

impl Default for LogEngineKind {
    fn default() -> Self {
        settings::LOG_ENGINE.default.into()
    }
}

/// Where log writes and fsyncs run.
#[derive(Clone, Copy, Debug, Default)]
pub enum Executor {
    /// On a dedicated thread. For production.
    #[default]
    Thread,
    /// On the caller's thread, before the call returns. For deterministic simulation.
    Inline,
    /// On the given scheduler, one job at a time. For simulating disk latency.
    Later(&'static dyn Later),
}

impl Executor {
    /// Whether there are threads.
    #[must_use]
    pub fn has_threads(self) -> bool {
        matches!(self, Self::Thread)
    }
}

/// A scheduler of deferred jobs.
pub trait Later: Send + Sync + std::fmt::Debug {
    /// Runs `work` some time after this call returns, or drops it if the process ends first.
    fn run(&self, work: Box<dyn FnOnce() + Send>);
}

/// Completion callback, called once on the writer's thread when an operation is durable or has failed.
pub type Done = Box<dyn FnOnce(Result<(), Arc<Error>>) + Send + 'static>;

/// The state of the log as readers see it, including operations that are not durable yet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogState {
    /// The last entry, or the purged position if no entry follows it.
    pub last: Option<LogId>,
    /// Everything up to here is no longer in the log.
    pub purged: Option<LogId>,
    /// Everything up to here is on this disk: in the log, or in the snapshot for which it was purged.
    pub durable: Option<LogId>,
    /// The saved vote.
    pub vote: Option<Vote>,
    /// The last committed position that was saved.
    pub committed: Option<LogId>,
    /// Bytes of the entries in the log.
    pub bytes: u64,
    /// Bytes of the operations that are not durable yet.
    pub unsynced_bytes: u64,
    /// The last write failed for lack of free space.
    pub disk_full: bool,
    /// Votes that were saved ahead of appends that waited for free space. Such a vote does not imply that earlier
    /// entries are durable.
    pub overtaking_votes: u64,
}

/// The entries that a log holds in memory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogMemory {
    /// Bytes of the operations that are not durable yet. The log does not limit them; its caller must.
    pub backlog_bytes: usize,
    /// Bytes of the durable entries that are cached.
    pub cache_bytes: usize,
}

/// The result of log recovery.
#[derive(Clone, Debug, Default)]
pub struct Recovered {
    /// The log as recovered.
    pub state: LogState,
    /// Whether there was no log before.
    pub is_new: bool,
}

/// A cheap handle to a node's log. The log closes when the last handle is dropped.
#[derive(Clone)]
pub struct Log {
    handle: Arc<Handle>,
}

impl std::fmt::Debug for Log {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Log").field("state", &self.state()).finish_non_exhaustive()
    }
}

impl Log {
    /// Recovers or creates the log on `disk`, and starts its writer.
    ///
    /// # Errors
    /// [`Error::Corrupt`] for corruption that a torn write cannot explain; nothing is modified in that case.
    /// [`Error::OtherEngine`] if the existing log was written by the other engine.
    pub fn open(
        disk: Arc<dyn Disk>,
        options: LogOptions,
        engine: LogEngineKind,
        executor: Executor,
    ) -> Result<(Self, Recovered), Error> {
        let (engine, recovery) = engine::open(&disk, &options, engine, executor)?;
        let (handle, recovered) = Handle::start(engine, recovery, options, executor)?;
        Ok((Self { handle: Arc::new(handle) }, recovered))
    }

    /// Appends entries, which must follow the last one. They are readable when the call returns, and durable when
    /// `done(Ok)` is called. An empty log takes any first index.
    pub fn append(&self, entries: Vec<Entry>, done: impl FnOnce(Result<(), Arc<Error>>) + Send + 'static) {
        self.handle.append(entries, false, Box::new(done));
    }

    /// Like [`Log::append`], for entries whose fsync nobody waits for. While only such entries are queued, the writer
    /// thread starts at most one write per 10 ms, which saves CPU time.
    pub fn append_lazily(
        &self,
        entries: Vec<Entry>,
        done: impl FnOnce(Result<(), Arc<Error>>) + Send + 'static,
    ) {
        self.handle.append(entries, true, Box::new(done));
    }

    /// Writes lazy appends without delay: those that are queued, and those of the next 10 ms.
    pub fn expedite(&self) {
        self.handle.expedite();
    }

    /// Calls `done(Ok)` once all earlier operations are durable.
    pub fn flush(&self, done: impl FnOnce(Result<(), Arc<Error>>) + Send + 'static) {
        self.append(Vec::new(), done);
    }

    /// Writes and fsyncs the vote, after all earlier operations. The vote is durable when `done(Ok)` is called.
    pub fn save_vote(&self, vote: Vote, done: impl FnOnce(Result<(), Arc<Error>>) + Send + 'static) {
        self.handle.save_vote(vote, Box::new(done));
    }

    /// Saves the committed position lazily, with the next commit group and without an fsync of its own. After a crash,
    /// recovery may return an older position or none, but never one whose entry was lost.
    pub fn save_committed(&self, committed: LogId) {
        self.handle.save_committed(committed);
    }

    /// Removes the entries after `last`, all of them for `None`. Durable when `done(Ok)` is called.
    pub fn truncate_after(
        &self,
        last: Option<LogId>,
        done: impl FnOnce(Result<(), Arc<Error>>) + Send + 'static,
    ) {
        self.handle.truncate_after(last, Box::new(done));
    }

    /// Purges the entries up to and including `upto`, which may be beyond the last entry after a snapshot install. The
    /// snapshot that replaces them must already be durable. Disk space is freed some time after `done(Ok)`.
    pub fn purge(&self, upto: LogId, done: impl FnOnce(Result<(), Arc<Error>>) + Send + 'static) {
        self.handle.purge(upto, Box::new(done));
    }

    /// Reads the available entries of `range`, from memory or disk. Stops at `bytes_max`, but not before the first
    /// entry.
    ///
    /// # Errors
    /// [`Error::Corrupt`], or an I/O error.
    pub fn read(&self, range: Range<u64>, bytes_max: usize) -> Result<Vec<Entry>, Error> {
        self.handle.read(range, bytes_max)
    }

    /// Like [`Log::read`], but does no I/O: it returns nothing unless the first entry of `range` is in memory.
    #[must_use]
    pub fn read_recent(&self, range: Range<u64>, bytes_max: usize) -> Vec<Entry> {
        self.handle.read_recent(&range, bytes_max)
    }

    /// Evicts the durable entries before `index` from memory. They stay readable from disk.
    pub fn evict(&self, index: u64) {
        self.handle.evict(index);
    }

    /// Returns the size of the entries in memory.
    #[must_use]
    pub fn memory(&self) -> LogMemory {
        self.handle.memory()
    }

    /// Returns the current state.
    #[must_use]
    pub fn state(&self) -> LogState {
        self.handle.state()
    }

    /// Returns the log id at `index`, which may be the purged position. Does no I/O.
    #[must_use]
    pub fn log_id_at(&self, index: u64) -> Option<LogId> {
        self.handle.log_id_at(index)
    }

    /// Bytes of the entries after `index`; of all entries for `None`.
    #[must_use]
    pub fn bytes_after(&self, index: Option<u64>) -> u64 {
        self.handle.with_view(|view| view.bytes_from(index.map_or(0, |index| index.saturating_add(1))))
    }

    /// The last entry that is followed by at least `bytes` of entries.
    #[must_use]
    pub fn index_before(&self, bytes: u64) -> Option<u64> {
        self.handle.with_view(|view| view.index_before(bytes))
    }

    /// Keeps `bytes` of the volume free for other files, and reports how much the log can still store. Appends that
    /// would need the reserve find the disk full; votes and purges may use it. If less than the reserve is free, purged
    /// segments are deleted instead of being kept for reuse.
    ///
    /// # Errors
    /// If the free space cannot be measured.
    pub fn reserve(&self, bytes: u64) -> Result<LogSpace, Error> {
        self.reserve_and_lend(bytes, bytes)
    }

    /// Like [`Log::reserve`], but appends may use all of the reserve except `kept_bytes`. They take as little of it as
    /// they can, and [`LogSpace::writable_bytes`] does not count it.
    ///
    /// # Errors
    /// If the free space cannot be measured.
    pub fn reserve_and_lend(&self, bytes: u64, kept_bytes: u64) -> Result<LogSpace, Error> {
        self.handle.reserve(space::Reserve { bytes, kept_bytes: kept_bytes.min(bytes) })
    }

    /// Returns a file of this log on `disk` that was deleted, moved or replaced.
    pub(crate) fn missing_file(&self, disk: &dyn Disk) -> Option<String> {
        self.handle.missing_file(disk)
    }

    /// Returns the counters and the fsync latency histogram.
    #[must_use]
    pub fn metrics(&self) -> Arc<LogMetrics> {
        self.handle.metrics()
    }

    /// Writes what is queued and the last committed position, then stops the writer. Later calls fail with
    /// [`Error::Closed`].
    ///
    /// # Errors
    /// [`Error::Poisoned`] if not everything became durable.
    pub fn close(&self) -> Result<(), Error> {
        self.handle.close()
    }
}
