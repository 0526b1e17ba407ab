//! The lock around this node's replicated state, and the values that can be read without it. Only the apply task
//! changes the state.
//!
//! Invariants: the published applied index is never ahead of the state. The lock never blocks the consensus thread,
//! neither for a task that reads during a long command, nor for apply behind a long read
//! ([`crate::apply::long_commands`]).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, RwLock, RwLockReadGuard, RwLockWriteGuard};
use quorate_commands::{EvictedWithoutTtl, Interpreter, State};
use quorate_keyspace::{Keyspace, Millis};
use quorate_machine::ids::number_of;
use quorate_machine::level;
use quorate_raft::{LeaderId, LogId, Members, NodeId};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use crate::apply::durability::AppliedDurability;
use crate::apply::long_commands::run_blocking;
use crate::apply::summary::DataSummary;
use quorate_machine::state::effects::EntryStats;
use quorate_machine::state::machine::Replicated;

/// Only a long read holds the lock for longer than this.
const WRITE_LOCK_TIMEOUT: Duration = Duration::from_millis(2);
/// After an entry that takes this long, a switch to the waiting readers costs little.
const FAIR_UNLOCK_TIMEOUT: Duration = Duration::from_millis(1);
/// How long a task waits for the next entry before it retries the lock.
const READ_RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// How often a blocked reader checks whether it waits for a whole snapshot.
const LOADING_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// How many readers wait for a long command on threads of their own. Only these are sure to run before the next one.
const BLOCKED_READERS_MAX: u32 = 8;

/// A node is busy once it has been applying entries for this long without a break.
const BUSY_TIMEOUT: Duration = Duration::from_millis(200);
const TRY_READ_TIMEOUT: Duration = Duration::from_micros(200);
/// The summary that readers get during a long command may lack the writes of this long before it.
const SUMMARY_INTERVAL: Duration = Duration::from_millis(100);
pub(crate) const NEVER_DUE: Millis = Millis(i64::MAX);

/// The leaders whose entries were applied last.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Proposers {
    /// The leader of the last entry.
    pub(crate) last: LeaderId,
    /// The leader before that one.
    pub(crate) before: LeaderId,
    /// The leader of the newest timestamp.
    pub(crate) timestamped: LeaderId,
}

/// Receives a batch's log index, the ID and incarnation of its origin, and its sequence number.
pub(crate) type BatchObserver = Arc<dyn Fn(u64, (u64, u64), u64) + Send + Sync>;
/// Receives an entry's id, with the ids of the voters if it is a membership entry.
pub(crate) type EntryObserver = Arc<dyn Fn(LogId, Option<Vec<u64>>) + Send + Sync>;

/// This node's copy of the replicated state, shared by the apply task and all readers.
#[derive(Default)]
pub(crate) struct SharedState {
    replicated: RwLock<Replicated>,
    /// The readers that wait for the lock on a thread of their own.
    blocked_readers: AtomicU32,
    reader_unblocked: Notify,
    pub(crate) applied: watch::Sender<u64>,
    /// A copy that is read without a write to shared memory.
    applied_index: AtomicU64,
    /// The members after the last applied entry.
    members: Mutex<BTreeSet<NodeId>>,
    /// The highest id that each node number had by then.
    highest_ids: Mutex<BTreeMap<u32, NodeId>>,
    pub(crate) durability: AppliedDurability,
    proposers: Mutex<Proposers>,
    clock: AtomicI64,
    next_due: AtomicI64,
    level: AtomicU32,
    keys: AtomicU64,
    memory_bytes: AtomicU64,
    /// Signals an earlier due time, or more keys to evict.
    due_moved: Notify,
    writes: AtomicU64,
    expired: AtomicU64,
    evicted: AtomicU64,
    pub(crate) evicted_without_ttl: Mutex<EvictedWithoutTtl>,
    out_of_memory: AtomicBool,
    has_more_to_evict: AtomicBool,
    /// A snapshot is being loaded, so the published values do not describe what is in memory. It stays set if that fails.
    is_loading: AtomicBool,
    /// The state was dropped for a snapshot that is not loaded. Readers can see this only if the load has failed.
    is_dropped: AtomicBool,
    /// When a start or a snapshot has last dropped the marks of reads, and the last entry whose keys may have had one.
    forgotten_reads: Mutex<Option<(Instant, u64)>>,
    /// A recent summary of the state, and when apply took it.
    summary: Mutex<(DataSummary, Option<Instant>)>,
    /// When the apply task took the entries that it is applying now.
    applying_since: Mutex<Option<Instant>>,
    /// Since when it has been waiting for a read to release the lock.
    behind_read_since: Mutex<Option<Instant>>,
    /// The Lua state of the apply task, which changes threads after each long command.
    interpreter: Mutex<Interpreter>,
    pub(crate) batch_observer: Option<BatchObserver>,
    pub(crate) entry_observer: Option<EntryObserver>,
}

/// What the applied log says of a node id.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Standing {
    Member,
    /// It was a member. Ids are never reused, so this is final.
    Removed,
    /// It has not been admitted.
    Unknown,
}

impl SharedState {
    pub(crate) fn new() -> Arc<SharedState> {
        SharedState::observed(None, None)
    }

    pub(crate) fn observed(
        batch_observer: Option<BatchObserver>,
        entry_observer: Option<EntryObserver>,
    ) -> Arc<SharedState> {
        let next_due = AtomicI64::new(NEVER_DUE.0);
        Arc::new(SharedState { next_due, batch_observer, entry_observer, ..SharedState::default() })
    }

    /// Reads the state, blocking while an entry is applied. For connection tasks. Keep it short, because apply waits.
    pub(crate) fn read<R>(&self, reader: impl FnOnce(&Replicated) -> R) -> R {
        // Health checks and heartbeats share this thread.
        let replicated = self.lock_unless_held_up().unwrap_or_else(|| self.lock_on_own_thread());
        assert!(
            !self.is_dropped.load(Ordering::Relaxed),
            "nothing is read after a snapshot has failed to load"
        );
        reader(&replicated)
    }

    fn lock_on_own_thread(&self) -> RwLockReadGuard<'_, Replicated> {
        self.blocked_readers.fetch_add(1, Ordering::SeqCst);
        let replicated = run_blocking(|| self.replicated.read());
        self.blocked_readers.fetch_sub(1, Ordering::SeqCst);
        self.reader_unblocked.notify_waiters();
        replicated
    }

    /// Waits, without a thread, until a [read](SharedState::read) may block one.
    pub(crate) async fn wait_to_read(&self) {
        let is_full = || self.blocked_readers.load(Ordering::SeqCst) >= BLOCKED_READERS_MAX;
        while is_full() {
            // Boxed, because the future of every read would contain it.
            let unblocked = Box::pin(self.reader_unblocked.notified());
            if is_full() {
                unblocked.await;
            }
        }
    }

    fn lock_unless_held_up(&self) -> Option<RwLockReadGuard<'_, Replicated>> {
        let mut locked = self.replicated.try_read();
        while locked.is_none() && !self.is_held_up() {
            locked = self.replicated.try_read_for(LOADING_POLL_INTERVAL);
        }
        locked
    }

    /// Summarises the state. During a long command or the load of a snapshot, returns the summary from before it.
    pub(crate) fn summary(&self) -> DataSummary {
        match self.lock_unless_held_up().filter(|_| !self.is_dropped.load(Ordering::Relaxed)) {
            Some(replicated) => DataSummary::of(&replicated.state),
            None => self.summary.lock().0.clone(),
        }
    }

    /// For the apply task, before it may hold the lock for long.
    fn keep_summary(&self, now: Instant) {
        let mut kept = self.summary.lock();
        if kept.1.is_none_or(|taken| now - taken >= SUMMARY_INTERVAL)
            && let Some(replicated) = self.replicated.try_read()
        {
            *kept = (DataSummary::of(&replicated.state), Some(now));
        }
    }

    /// Replaces the state by the one that `load` returns, and passes it to `publish` under the write lock. The old state
    /// is dropped before `load` is called, so that the two are never in memory together. Readers wait meanwhile. After an
    /// error there is no state, and the node has to stop.
    pub(crate) fn replace<E>(
        &self,
        load: impl FnOnce() -> Result<Replicated, E>,
        publish: impl FnOnce(&mut Replicated),
    ) -> Result<(), E> {
        self.keep_summary(Instant::now());
        self.is_loading.store(true, Ordering::Release);
        let mut replicated;
        if self.applied() == 0 {
            // There is nothing to drop.
            let loaded = load()?;
            replicated = self.write();
            *replicated = loaded;
        } else {
            replicated = self.write();
            self.forget_reads(0);
            self.is_dropped.store(true, Ordering::Relaxed);
            *replicated = Replicated::new();
            *replicated = load()?;
            self.is_dropped.store(false, Ordering::Relaxed);
        }
        publish(&mut replicated);
        self.is_loading.store(false, Ordering::Release);
        Ok(())
    }

    /// Records that the marks of reads are lost, for the keys of the applied entries and of those up to `index`.
    pub(crate) fn forget_reads(&self, index: u64) {
        let mut forgotten = self.forgotten_reads.lock();
        let index = index.max(self.applied()).max(forgotten.map_or(0, |(_, earlier)| earlier));
        *forgotten = (index > 0).then(|| (Instant::now(), index));
    }

    /// Returns how long ago the marks of reads were lost, and up to which entry.
    pub(crate) fn forgotten_reads(&self) -> Option<(Duration, u64)> {
        self.forgotten_reads.lock().map(|(at, index)| (at.elapsed(), index))
    }

    /// Whether a snapshot is being loaded.
    pub(crate) fn is_loading(&self) -> bool {
        self.is_loading.load(Ordering::Acquire)
    }

    /// Whether a reader may have to wait long for the lock.
    pub(crate) fn is_held_up(&self) -> bool {
        self.is_loading() || self.is_busy()
    }

    /// Runs `apply`, which applies entries. Meanwhile the node may become [busy](SharedState::is_busy).
    pub(crate) fn applying<R>(&self, apply: impl FnOnce() -> R) -> R {
        let now = Instant::now();
        self.keep_summary(now);
        *self.applying_since.lock() = Some(now);
        let result = self.interpreter.lock().lend(apply);
        *self.applying_since.lock() = None;
        result
    }

    /// Whether a script or another long command keeps all later entries waiting.
    pub(crate) fn is_busy(&self) -> bool {
        self.applying_since.lock().is_some_and(|since| since.elapsed() >= BUSY_TIMEOUT)
    }

    /// Reads the state, unless that would take longer than applying an ordinary batch.
    pub(crate) fn try_read<R>(&self, reader: impl FnOnce(&Replicated) -> R) -> Option<R> {
        self.replicated.try_read_for(TRY_READ_TIMEOUT).map(|replicated| reader(&replicated))
    }

    /// Reads the state, unless apply holds it.
    #[inline]
    pub(crate) fn read_if_free<R>(&self, reader: impl FnOnce(&Replicated) -> R) -> Option<R> {
        let replicated = self.replicated.try_read().filter(|_| !self.is_dropped.load(Ordering::Relaxed))?;
        Some(reader(&replicated))
    }

    /// Reads the state without blocking the thread, for tasks on the consensus thread.
    pub(crate) async fn read_async<R>(&self, reader: impl FnOnce(&Replicated) -> R) -> R {
        let mut applied = self.applied.subscribe();
        loop {
            if let Some(replicated) =
                self.replicated.try_read().filter(|_| !self.is_dropped.load(Ordering::Relaxed))
            {
                return reader(&replicated);
            }
            // A failed entry publishes no index, hence the timeout.
            let _ = tokio::time::timeout(READ_RETRY_INTERVAL, applied.changed()).await;
        }
    }

    /// Takes the write lock, for the apply task. Behind a long read, it gives up its thread to other tasks.
    pub(crate) fn write(&self) -> RwLockWriteGuard<'_, Replicated> {
        if let Some(replicated) = self.replicated.try_write_for(WRITE_LOCK_TIMEOUT) {
            return replicated;
        }
        *self.behind_read_since.lock() = Some(Instant::now());
        let replicated = run_blocking(|| self.replicated.write());
        *self.behind_read_since.lock() = None;
        replicated
    }

    /// Releases the write lock, which was taken at `locked`. The lock is unfair, so apply could take it again before a
    /// waiting reader wakes. After a long entry, or if a reader has waited long, it passes to the readers first.
    pub(crate) fn unlock(&self, replicated: RwLockWriteGuard<'_, Replicated>, locked: Instant) {
        if self.blocked_readers.load(Ordering::SeqCst) > 0 || locked.elapsed() >= FAIR_UNLOCK_TIMEOUT {
            RwLockWriteGuard::unlock_fair(replicated);
        }
    }

    /// Returns for how long a read has kept the apply task waiting, if that is long.
    pub(crate) fn time_behind_read(&self) -> Option<Duration> {
        self.behind_read_since.lock().map(|since| since.elapsed()).filter(|time| *time >= BUSY_TIMEOUT)
    }

    /// Runs a short step that moves data in memory without changing it. Returns `None` if the lock is in use: behind a
    /// long read, waiting for it would block all other readers.
    pub(crate) fn try_change_layout<R>(&self, step: impl FnOnce(&mut Keyspace) -> R) -> Option<R> {
        let mut replicated = self.replicated.try_write_for(WRITE_LOCK_TIMEOUT)?;
        let result = step(&mut replicated.state.keyspace);
        RwLockWriteGuard::unlock_fair(replicated);
        Some(result)
    }

    /// Publishes the values that are read without the lock. Called before the write lock is released.
    pub(crate) fn publish(&self, replicated: &Replicated) {
        let State { keyspace, waiters, clock, .. } = &replicated.state;
        self.note_due(keyspace.next_expiry().into_iter().chain(waiters.next_deadline()).min());
        self.level.store(replicated.level, Ordering::Relaxed);
        let keys: usize = keyspace.dbs().map(|(_, db)| db.len()).sum();
        self.keys.store(keys as u64, Ordering::Relaxed);
        self.memory_bytes.store(keyspace.memory_bytes() as u64, Ordering::Relaxed);
        self.clock.store(clock.0, Ordering::Release);
    }

    /// The last applied log index.
    #[inline]
    pub(crate) fn applied(&self) -> u64 {
        self.applied_index.load(Ordering::SeqCst)
    }

    /// Returns the previous index.
    pub(crate) fn set_applied(&self, index: u64) -> u64 {
        self.applied_index.store(index, Ordering::SeqCst);
        self.applied.send_replace(index)
    }

    /// Publishes an entry as applied.
    pub(crate) fn publish_index(&self, id: LogId, has_timestamp: bool) {
        self.note_proposer(id.leader, has_timestamp);
        let before = self.set_applied(id.index);
        assert!(before < id.index || id.index == 0, "entries are applied in the order of the log");
    }

    /// Publishes the members of an entry or a snapshot. Called before its index is published.
    pub(crate) fn publish_members(&self, members: &Members, highest_ids: BTreeMap<u32, NodeId>) {
        let mut current = self.members.lock();
        *current = members.nodes.keys().copied().collect();
        *self.highest_ids.lock() = highest_ids;
    }

    /// Returns a node's standing, and an applied index. For a member, the index is no earlier than the entry that added
    /// it. Otherwise it is no later than the membership that was checked.
    pub(crate) fn standing_of(&self, node: NodeId) -> (Standing, u64) {
        let (before, members) = (self.applied(), self.members.lock());
        if members.contains(&node) {
            return (Standing::Member, self.applied());
        }
        let was_admitted = self.highest_ids.lock().get(&number_of(node)) >= Some(&node);
        (if was_admitted { Standing::Removed } else { Standing::Unknown }, before)
    }

    /// Records an entry's leader. Called after its timestamp is published, and before its index is.
    pub(crate) fn note_proposer(&self, leader: LeaderId, is_timestamped: bool) {
        let mut proposers = self.proposers.lock();
        if proposers.last != leader {
            proposers.before = std::mem::replace(&mut proposers.last, leader);
        }
        if is_timestamped {
            proposers.timestamped = leader;
        }
    }

    pub(crate) fn proposers(&self) -> Proposers {
        *self.proposers.lock()
    }

    /// Returns the timestamp of the last applied entry.
    pub(crate) fn clock(&self) -> Millis {
        Millis(self.clock.load(Ordering::Acquire))
    }

    /// Returns when the next key expires or the next waiter times out; [`NEVER_DUE`] if none does.
    pub(crate) fn next_due(&self) -> Millis {
        Millis(self.next_due.load(Ordering::Relaxed))
    }

    /// Resolves when the next due time has moved earlier.
    pub(crate) async fn due_moved(&self) {
        self.due_moved.notified().await;
    }

    fn note_due(&self, next: Option<Millis>) {
        let next = next.unwrap_or(NEVER_DUE).0;
        if next < self.next_due.swap(next, Ordering::Relaxed) {
            self.due_moved.notify_one();
        }
    }

    /// The cluster's feature level.
    pub(crate) fn level(&self) -> u32 {
        self.level.load(Ordering::Relaxed)
    }

    /// Whether the cluster has the level that clients need. Until then, this node neither reads nor writes for them.
    pub(crate) fn has_serving_level(&self) -> bool {
        self.level() >= level::MIN
    }

    pub(crate) async fn wait_for_level(&self, level: u32) {
        // The sender is a field of `self`.
        let _ = self.applied.subscribe().wait_for(|_| self.level() >= level).await;
    }

    /// Returns the number of keys, including expired ones that are not yet removed.
    pub(crate) fn keys(&self) -> u64 {
        self.keys.load(Ordering::Relaxed)
    }

    /// Returns the accounted size of the data.
    pub(crate) fn memory_bytes(&self) -> u64 {
        self.memory_bytes.load(Ordering::Relaxed)
    }

    /// Write commands applied since the start, for metrics.
    pub(crate) fn writes(&self) -> u64 {
        self.writes.load(Ordering::Relaxed)
    }

    /// Expired keys removed since the start, for metrics.
    pub(crate) fn expired(&self) -> u64 {
        self.expired.load(Ordering::Relaxed)
    }

    /// Keys evicted since the start, for metrics.
    pub(crate) fn evicted(&self) -> u64 {
        self.evicted.load(Ordering::Relaxed)
    }

    /// Adds an entry's counters. If eviction must continue, another entry is due.
    pub(crate) fn record_stats(&self, stats: &EntryStats) {
        self.writes.fetch_add(stats.writes, Ordering::Relaxed);
        self.expired.fetch_add(stats.expired_keys, Ordering::Relaxed);
        self.evicted.fetch_add(stats.evicted.keys, Ordering::Relaxed);
        if stats.evicted.without_ttl.keys > 0 {
            self.evicted_without_ttl.lock().add(&stats.evicted.without_ttl);
        }
        self.out_of_memory.store(stats.evicted.is_full, Ordering::Relaxed);
        let has_more = stats.evicted.has_more;
        if !self.has_more_to_evict.swap(has_more, Ordering::Relaxed) && has_more {
            self.due_moved.notify_one();
        }
    }

    /// Returns whether the data exceeds `maxmemory` and the next entry continues to evict.
    pub(crate) fn has_more_to_evict(&self) -> bool {
        self.has_more_to_evict.load(Ordering::Relaxed)
    }

    /// Returns whether the data exceeds `maxmemory` and nothing can be evicted, so commands that add data are rejected.
    pub(crate) fn out_of_memory(&self) -> bool {
        self.out_of_memory.load(Ordering::Relaxed)
    }

    /// Waits until this index has been applied.
    pub(crate) async fn wait_applied(&self, index: u64) {
        if self.applied() >= index {
            return;
        }
        let mut applied = self.applied.subscribe();
        // The sender lives in `self`, so the wait cannot fail.
        let _ = applied.wait_for(|applied| *applied >= index).await;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::OnceLock;

    use procfs_core::FromRead;
    use procfs_core::process::Stat;

    use super::*;

    #[test]
    fn a_blocked_reader_runs_before_the_next_entry() {
        let shared = SharedState::new();
        // A reader can also sleep on its way to the lock, for example in the allocator. It is then overtaken.
        let runs_in_between = || {
            let (stat_file, has_read) = (OnceLock::new(), AtomicBool::new(false));
            let is_asleep = |file| Stat::from_file(file).is_ok_and(|stat| stat.state == 'S');
            std::thread::scope(|scope| {
                let first = shared.write();
                scope.spawn(|| {
                    stat_file.get_or_init(|| std::fs::canonicalize("/proc/thread-self/stat").expect("Linux"));
                    let _state = shared.lock_on_own_thread();
                    has_read.store(true, Ordering::SeqCst);
                });
                while shared.blocked_readers.load(Ordering::SeqCst) == 0 || !is_asleep(stat_file.wait()) {
                    std::thread::yield_now();
                }
                shared.unlock(first, Instant::now());
                let _second = shared.write();
                has_read.load(Ordering::SeqCst)
            })
        };
        assert!((0..5).any(|_| (0..20).all(|_| runs_in_between())));
    }
}
