//! The segment pool: preallocates the next segment, and recycles purged ones.
//!
//! Zero-filling 64 MiB takes as long as hundreds of commit groups, so a background thread does it while the current
//! segment is being written. A recycled segment needs no zero-filling, because its blocks are already written.
//!
//! Each step is durable before the next, so that recovery can handle a crash between any two:
//!
//! ```text
//! new:       create next.tmp ─► zeros, header, fsync ───────────────┐
//! recycled:  N.log ─rename─► next.tmp ─► fsync dir ─► header, fsync ┴─► rename M.log ─► fsync dir
//! ```
//!
//! Space is freed in whole segments, so a segment takes at most an eighth of the free space above the reserve. A
//! segment out of a lent reserve has the smallest size. In simulation there is no thread, and the same steps run on
//! demand.

use std::{collections::VecDeque, io, io::IoSlice, sync::Arc, thread};

use parking_lot::{Condvar, Mutex};

use super::{DIR, format::SegmentHeader, index::Segment, segment_path};
use crate::{
    disk::{self, Disk},
    error::Error,
    log::{LogSpace, space::Reserve},
    panics::catch_panic,
};

const TEMPORARY: &str = "log/next.tmp";
/// Space that a new segment must leave free for the identity, the ledger and directory entries.
const FREE_BYTES_MIN: u64 = 4 << 20;
/// A new segment takes at most this fraction of the allocatable space.
const SEGMENTS_MIN: u64 = 8;
/// Segments do not shrink below this size for lack of space.
const SMALL_SEGMENT_BYTES: u64 = 1 << 20;

/// Supplies new segments, and owns the preallocation thread.
pub(super) struct SegmentPool {
    shared: Arc<PoolShared>,
    thread: Option<thread::JoinHandle<()>>,
}

/// The unused segments: the preallocated next one, and purged ones.
pub(super) struct PoolShared {
    disk: Arc<dyn Disk>,
    segment_bytes: u64,
    salt_seed: u64,
    recycled_max: usize,
    with_thread: bool,
    state: Mutex<State>,
    changed: Condvar,
    /// Held while segments are deleted, so that an allocation waits for their space.
    deleting: Mutex<()>,
}

/// Where the file of a new segment comes from.
enum Source {
    Recycled(Segment),
    /// A new file of this length.
    New(u64),
}

#[derive(Default)]
struct State {
    /// Number of the segment to preallocate.
    wanted: Option<u64>,
    /// The result of the last preallocation.
    ready: Option<Result<Segment, Error>>,
    /// Purged segments, oldest first, still under their names.
    retired: VecDeque<Segment>,
    /// Bytes of the segment that is being made or deleted, which are neither free nor in the fields above.
    transit_bytes: u64,
    /// Free space that segments for entries must leave.
    reserve: Reserve,
    /// The free space is below the reserve: keep no purged segment.
    is_short: bool,
    stop: bool,
}

impl SegmentPool {
    pub(super) fn start(
        disk: Arc<dyn Disk>,
        segment_bytes: u64,
        salt_seed: u64,
        recycled_max: usize,
        with_thread: bool,
    ) -> Result<Self, Error> {
        let state = Mutex::new(State::default());
        let shared = Arc::new(PoolShared {
            disk,
            segment_bytes,
            salt_seed,
            recycled_max,
            with_thread,
            state,
            changed: Condvar::new(),
            deleting: Mutex::new(()),
        });
        let thread = if with_thread {
            let shared = Arc::clone(&shared);
            let thread = thread::Builder::new().name("quorate-segments".into()).spawn(move || shared.run());
            Some(thread.map_err(|error| Error::io("start", "the segment thread", error))?)
        } else {
            None
        };
        Ok(Self { shared, thread })
    }

    /// Starts preallocating segment `number`, or adopts the `ready` one that recovery found.
    pub(super) fn prepare(&self, number: u64, ready: Option<Segment>) {
        let mut state = self.shared.state.lock();
        match ready {
            Some(segment) => state.ready = Some(Ok(segment)),
            None if self.thread.is_some() => state.wanted = Some(number),
            None => {}
        }
        self.shared.changed.notify_all();
    }

    /// Returns segment `number`, at least `file_bytes_min` long, and starts preallocating the next. A segment that is
    /// not `for_entries` may use the reserve.
    pub(super) fn take(&self, number: u64, file_bytes_min: u64, for_entries: bool) -> Result<Segment, Error> {
        let segment = match self.take_ready() {
            Some(Ok(segment)) if segment.number == number && segment.file_bytes >= file_bytes_min => segment,
            // No segment is ready, or it is too small: create one under the same name. An earlier preallocation error
            // is ignored: it affected no log data, and this attempt reports the cause if it persists.
            ready => match self.shared.source(file_bytes_min) {
                Ok(source) => self.shared.make(number, source)?,
                Err(Error::DiskFull { .. }) if !for_entries => {
                    self.shared.make(number, Source::New(file_bytes_min.next_multiple_of(4096)))?
                }
                Err(error) => {
                    self.shared.state.lock().ready = ready;
                    return Err(error);
                }
            },
        };
        self.prepare(number.saturating_add(1), None);
        Ok(segment)
    }

    pub(super) fn shared(&self) -> Arc<PoolShared> {
        Arc::clone(&self.shared)
    }

    fn take_ready(&self) -> Option<Result<Segment, Error>> {
        let mut state = self.shared.state.lock();
        while state.wanted.is_some() && !state.stop {
            self.shared.changed.wait(&mut state);
        }
        state.ready.take()
    }

    /// Returns purged segments to the pool, to be recycled or deleted.
    pub(super) fn retire(&self, segments: Vec<Segment>) -> Result<(), Error> {
        self.shared.state.lock().retired.extend(segments);
        if self.thread.is_some() {
            self.shared.changed.notify_all();
            return Ok(());
        }
        self.shared.remove_surplus(false)
    }
}

impl Drop for SegmentPool {
    fn drop(&mut self) {
        self.shared.state.lock().stop = true;
        self.shared.changed.notify_all();
        if let Some(thread) = self.thread.take() {
            // The panic hook has reported any panic, and recovery cleans up leftover files.
            let _ = thread.join();
        }
    }
}

impl State {
    fn retired_max(&self, recycled_max: usize) -> usize {
        if self.is_short { 0 } else { recycled_max }
    }
}

impl PoolShared {
    /// Sets the reserve. The result does not count the segment that is being written.
    pub(super) fn reserve(&self, reserve: Reserve) -> io::Result<LogSpace> {
        let (free, bytes) = (self.disk.free_bytes()?, reserve.bytes);
        let mut state = self.state.lock();
        (state.reserve, state.is_short) = (reserve, free < bytes);
        let spare = state.ready.iter().flatten().map(|segment| segment.file_bytes).sum::<u64>();
        let retired =
            state.retired.iter().map(|segment| segment.file_bytes).sum::<u64>() + state.transit_bytes;
        let allocatable = if state.is_short {
            self.allocatable(free.saturating_add(retired), bytes)
        } else {
            self.allocatable(free, bytes).saturating_add(retired)
        };
        let has_surplus = !state.stop && state.retired.len() > state.retired_max(self.recycled_max);
        drop(state);
        if has_surplus && self.with_thread {
            self.changed.notify_all();
        } else if has_surplus {
            self.remove_surplus(false).map_err(io::Error::other)?;
        }
        // A remainder of less than the smallest segment cannot be used.
        let borrowable =
            self.allocatable(free.saturating_add(retired), self.segment_bytes.min(SMALL_SEGMENT_BYTES));
        Ok(LogSpace::new(
            free,
            allocatable.saturating_add(spare),
            borrowable.saturating_add(spare),
            self.segment_bytes,
        ))
    }

    /// Returns the part of `free_bytes` that segments may use; 0 if the smallest segment does not fit.
    fn allocatable(&self, free_bytes: u64, reserved_bytes: u64) -> u64 {
        let slack = FREE_BYTES_MIN.min(self.segment_bytes / 4);
        let bytes = free_bytes.saturating_sub(reserved_bytes).saturating_sub(slack);
        if bytes < self.segment_bytes.min(SMALL_SEGMENT_BYTES) { 0 } else { bytes }
    }

    fn run(&self) {
        let mut state = self.state.lock();
        while !state.stop {
            if let Some(number) = state.wanted {
                parking_lot::MutexGuard::unlocked(&mut state, || {
                    let made = catch_panic("segment creation", || self.make(number, self.source(0)?));
                    let mut state = self.state.lock();
                    state.ready = Some(made);
                    state.wanted = None;
                    self.changed.notify_all();
                });
            } else if state.retired.len() > state.retired_max(self.recycled_max) {
                let result = parking_lot::MutexGuard::unlocked(&mut state, || {
                    catch_panic("segment removal", || self.remove_surplus(false))
                });
                if let Err(error) = result {
                    // Nothing is lost: the next start finds the files again and retires them.
                    tracing::warn!(%error, "cannot remove a purged log segment");
                    state.retired.clear();
                }
            } else {
                self.changed.wait(&mut state);
            }
        }
    }

    /// Deletes the purged segments that are not kept for reuse, or `all`.
    fn remove_surplus(&self, all: bool) -> Result<(), Error> {
        let _deleting = self.deleting.lock();
        let mut removed = false;
        loop {
            let mut state = self.state.lock();
            if !all && state.retired.len() <= state.retired_max(self.recycled_max) {
                break;
            }
            let Some(segment) = state.retired.pop_front() else { break };
            state.transit_bytes = segment.file_bytes;
            drop(state);
            let result = disk::remove_if_exists(self.disk.as_ref(), &segment.path)
                .map_err(|error| Error::io("remove", &segment.path, error));
            // The space is free once the file is closed.
            drop(segment);
            self.state.lock().transit_bytes = 0;
            result?;
            removed = true;
        }
        if removed {
            self.disk.sync_dir(DIR).map_err(|error| Error::io("sync", DIR, error))?;
        }
        Ok(())
    }

    /// Finds space for a segment of at least `file_bytes_min`. May delete purged segments, but changes no other file.
    fn source(&self, file_bytes_min: u64) -> Result<Source, Error> {
        let needed_bytes = file_bytes_min.next_multiple_of(4096);
        let mut may_delete = true;
        loop {
            let free = self.disk.free_bytes().map_err(|error| Error::io("measure", DIR, error))?;
            let mut state = self.state.lock();
            let allocatable = self.allocatable(free, state.reserve.kept_bytes);
            let share = (self.allocatable(free, state.reserve.bytes) / SEGMENTS_MIN).max(SMALL_SEGMENT_BYTES);
            let size = if share >= self.segment_bytes { self.segment_bytes } else { 1 << share.ilog2() };
            let file_bytes = size.max(needed_bytes);
            // On a short volume the size changes with the free space; a segment of a similar size will do.
            let spread = if size == self.segment_bytes { 1 } else { 2 };
            let sizes = needed_bytes.max(file_bytes / spread)..=file_bytes * spread;
            let fits = state.retired.iter().position(|segment| sizes.contains(&segment.file_bytes));
            let fits = fits.filter(|_| free >= state.reserve.bytes);
            if let Some(segment) = fits.and_then(|position| state.retired.remove(position)) {
                return Ok(Source::Recycled(segment));
            }
            drop(state);
            if file_bytes <= allocatable {
                return Ok(Source::New(file_bytes));
            }
            if !std::mem::take(&mut may_delete) {
                return Err(Error::DiskFull { what: "a log segment", needed_bytes: file_bytes });
            }
            self.remove_surplus(true)?;
        }
    }

    /// Creates a durable segment with a header and no records that match its salt.
    fn make(&self, number: u64, source: Source) -> Result<Segment, Error> {
        let file_bytes = match &source {
            Source::Recycled(segment) => segment.file_bytes,
            Source::New(file_bytes) => *file_bytes,
        };
        self.state.lock().transit_bytes = file_bytes;
        let path = segment_path(number);
        let salt = salt_of(self.salt_seed, number);
        let finish = |file: Arc<dyn disk::File>| -> io::Result<_> {
            let header = SegmentHeader { number, salt, file_bytes }.encode();
            file.write_at(0, &[IoSlice::new(&header)])?;
            file.sync_data()?;
            self.disk.rename(TEMPORARY, &path)?;
            self.disk.sync_dir(DIR)?;
            Ok(file)
        };
        let prepared = match source {
            Source::Recycled(segment) => self.recycle(&segment),
            Source::New(_) => self.fill(file_bytes),
        };
        let finished = match prepared.and_then(finish) {
            // Something has deleted the file. A failure would stop the node, whose memory may hold the only copy.
            Err(error) if disk::is_missing(&error) => self.fill(file_bytes).and_then(finish),
            finished => finished,
        };
        self.state.lock().transit_bytes = 0;
        match finished.map_err(|error| Error::io("make", path.as_str(), error)) {
            Ok(file) => Ok(Segment::new(number, path, file, salt, file_bytes)),
            Err(Error::DiskFull { .. }) => {
                // Free the space of a partial fill. If this fails, the next attempt replaces the file.
                let _ = self.disk.remove(TEMPORARY);
                Err(Error::DiskFull { what: "a log segment", needed_bytes: file_bytes })
            }
            Err(error) => Err(error),
        }
    }

    fn recycle(&self, segment: &Segment) -> io::Result<Arc<dyn crate::disk::File>> {
        self.disk.rename(&segment.path, TEMPORARY)?;
        // The rename must be durable before the content is overwritten.
        self.disk.sync_dir(DIR)?;
        let file = self.disk.open(TEMPORARY)?;
        // A file that does not end in zeros tells recovery that it holds stale records.
        file.write_at(segment.file_bytes.saturating_sub(8), &[IoSlice::new(&[0xff; 8])])?;
        Ok(file)
    }

    fn fill(&self, file_bytes: u64) -> io::Result<Arc<dyn crate::disk::File>> {
        let file = self.disk.create(TEMPORARY)?;
        file.zero_fill(0, file_bytes)?;
        Ok(file)
    }
}

/// Derives an unpredictable salt that differs for each use of a file. Never 0, which is how unused space reads.
fn salt_of(seed: u64, number: u64) -> u32 {
    let mut z = seed ^ number.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    ((z ^ (z >> 31)) as u32).max(1)
}
