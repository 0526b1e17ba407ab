//! The memory that only this node holds: requests and replies in flight, removed values, and snapshots being written.
//!
//! The replicated memory ceiling cannot count these, because they differ between nodes. So this node rejects requests
//! and reads that do not fit beside them, and frees what it can before a command that may allocate much.
//!
//! Invariant: nothing here changes the result of a write. It only decides whether a request enters the log, whether a
//! reply is built, and when an entry is applied.
//! Called by: connection tasks, the apply task.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_commands::State;

use crate::host::process;

/// Smaller replies are not counted.
const COUNTED_REPLY_BYTES_MIN: usize = 64 << 10;
/// The replies of one connection may always take this much. It is more than a session gathers before it writes.
const REPLY_BYTES_MIN: usize = 2 << 20;
/// Enough for an error or a number, which every write may reply.
const WRITE_REPLY_BYTES_MIN: usize = 512;
/// A write is in memory four times: as it was received, in its batch, in the log's buffer, and in the keyspace.
const REQUEST_COPIES: usize = 4;
/// The most that one command is expected to allocate: the longest string.
const COMMAND_BYTES_MAX: usize = 512 << 20;
/// Resident memory is read at most this often. Little can be allocated in between.
const RESIDENT_CHECK_INTERVAL: Duration = Duration::from_millis(2);
/// The allocator is purged again only after resident memory has grown by this much.
const PURGE_STEP_BYTES: u64 = 8 << 20;
/// How long apply waits for memory that another thread is about to free.
const FREE_TIMEOUT: Duration = Duration::from_secs(5);
const FREE_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// The memory that this node holds outside the replicated state.
#[derive(Debug)]
pub(crate) struct NodeMemory {
    /// [`State::free_bytes`] after the last entry.
    free_bytes: AtomicUsize,
    /// The memory ceiling after the last entry; 0 if there is none.
    pub(super) ceiling_bytes: AtomicUsize,
    /// Bytes of large replies that have not been written to their clients.
    replies: Counter,
    /// Sets of removed values that wait for the thread that frees them.
    pub(crate) garbage: Counter,
    /// Captures of the state, which keep every value alive that has changed since.
    pub(crate) captures: Counter,
    /// The memory limit of this process; 0 if it is unknown.
    limit_bytes: AtomicU64,
    checks: Mutex<Checks>,
}

#[derive(Debug, Default)]
struct Checks {
    last: Option<Instant>,
    /// The least resident memory since the allocator was purged.
    purged_bytes: u64,
    /// A wait for the present captures has timed out.
    has_given_up: bool,
}

/// A sum of amounts that are held.
#[derive(Debug, Default)]
pub(crate) struct Counter(Arc<AtomicUsize>);

/// A value that counts in a [`Counter`] until it has been dropped.
#[derive(Debug)]
pub(crate) struct Counted<T> {
    pub(crate) value: T,
    _share: Share,
}

#[derive(Debug)]
struct Share(Arc<AtomicUsize>, usize);

impl Counter {
    pub(crate) fn count<T>(&self, amount: usize, value: T) -> Counted<T> {
        self.0.fetch_add(amount, Relaxed);
        Counted { value, _share: Share(self.0.clone(), amount) }
    }

    fn get(&self) -> usize {
        self.0.load(Relaxed)
    }

    /// Blocks until nothing is held; false after [`FREE_TIMEOUT`].
    fn wait_for_zero(&self) -> bool {
        let began = Instant::now();
        while self.get() > 0 && began.elapsed() < FREE_TIMEOUT {
            std::thread::sleep(FREE_POLL_INTERVAL);
        }
        self.get() == 0
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.0.fetch_sub(self.1, Relaxed);
    }
}

impl AsRef<[u8]> for Counted<Bytes> {
    fn as_ref(&self) -> &[u8] {
        &self.value
    }
}

impl Default for NodeMemory {
    fn default() -> NodeMemory {
        NodeMemory {
            ceiling_bytes: AtomicUsize::new(0),
            free_bytes: AtomicUsize::new(usize::MAX),
            replies: Counter::default(),
            garbage: Counter::default(),
            captures: Counter::default(),
            limit_bytes: AtomicU64::new(0),
            checks: Mutex::default(),
        }
    }
}

impl NodeMemory {
    pub(crate) fn set_limit(&self, bytes: Option<u64>) {
        self.limit_bytes.store(bytes.unwrap_or(0), Relaxed);
    }

    /// Notes the free memory after an entry.
    pub(crate) fn publish(&self, state: &State) {
        self.free_bytes.store(state.free_bytes(), Relaxed);
        self.ceiling_bytes.store(state.memory.ceiling().unwrap_or(0), Relaxed);
    }

    /// The largest request that a connection may receive. Its buffer is copied when it grows.
    pub(crate) fn request_bytes_max(&self) -> usize {
        self.free_bytes.load(Relaxed) / 2
    }

    /// Whether writes of this size fit into memory on their way through the log.
    pub(crate) fn fits_log(&self, bytes: usize) -> bool {
        bytes <= self.free_bytes.load(Relaxed) / REQUEST_COPIES
    }

    /// The largest reply to a read, behind `written_bytes` of earlier replies in the same buffer.
    pub(crate) fn read_reply_bytes_max(&self, state: &State, written_bytes: usize) -> usize {
        (self.free_beside_replies(state) / 2).max(REPLY_BYTES_MIN).saturating_sub(written_bytes)
    }

    /// The same for a write. It gets more, because its reply cannot be replaced by an error.
    pub(crate) fn write_reply_bytes_max(&self, state: &State, written_bytes: usize) -> usize {
        let bytes_max = self.free_beside_replies(state).max(2 * REPLY_BYTES_MIN);
        bytes_max.saturating_sub(written_bytes).max(WRITE_REPLY_BYTES_MIN)
    }

    /// Counts replies until they have been written to their client.
    pub(crate) fn count_replies(&self, replies: Bytes) -> Bytes {
        if replies.len() < COUNTED_REPLY_BYTES_MIN {
            return replies;
        }
        Bytes::from_owner(self.replies.count(replies.len(), replies))
    }

    /// Before and after a command that may allocate much: if the process is so full that it could pass its limit, waits until
    /// removed values are freed, and calls `purge` to return freed memory to the system. Before a command that
    /// `may_copy` a large value it also waits for the end of a snapshot. Blocks: never call it on the consensus thread.
    pub(crate) fn reclaim(&self, state: &State, may_copy: bool, purge: impl Fn()) {
        let limit = self.limit_bytes.load(Relaxed);
        let mut checks = self.checks.lock();
        if limit == 0 || !may_copy && checks.last.is_some_and(|at| at.elapsed() < RESIDENT_CHECK_INTERVAL) {
            return;
        }
        checks.last = Some(Instant::now());
        let needed = state.free_bytes().min(COMMAND_BYTES_MAX) as u64;
        let is_tight = |resident: u64| resident + needed > limit - limit / 32;
        let resident = process::resident_bytes();
        checks.purged_bytes = checks.purged_bytes.min(resident);
        checks.has_given_up &= self.captures.get() > 0;
        if !is_tight(resident) {
            return;
        }
        let has_garbage = self.garbage.get() > 0;
        if has_garbage || may_copy || resident > checks.purged_bytes + PURGE_STEP_BYTES {
            self.garbage.wait_for_zero();
            purge();
            checks.purged_bytes = process::resident_bytes();
        }
        if may_copy && !checks.has_given_up && self.captures.get() > 0 && is_tight(checks.purged_bytes) {
            checks.has_given_up = !self.captures.wait_for_zero();
            purge();
        }
    }

    fn free_beside_replies(&self, state: &State) -> usize {
        state.free_bytes().saturating_sub(self.replies.get())
    }
}

#[cfg(test)]
mod tests {
    use quorate_commands::MemoryCeiling;
    use quorate_keyspace::Seed;

    use super::*;

    #[test]
    fn unsent_replies_leave_less_for_the_next() {
        let (memory, mut state) = (NodeMemory::default(), State::new(Seed([0; 16])));
        state.memory = MemoryCeiling::new(&[400 << 20], 0);
        let before = memory.read_reply_bytes_max(&state, 0);
        let unsent = memory.count_replies(Bytes::from(vec![0; 8 << 20])).slice(1..);
        assert_eq!(memory.read_reply_bytes_max(&state, 100), before - (4 << 20) - 100);
        drop(unsent);
        assert_eq!(memory.read_reply_bytes_max(&state, 0), before);
    }
}
