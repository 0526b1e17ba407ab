//! Back-pressure on apply: at the memory limit, it waits until memory has been freed.
//!
//! In order: removed values are freed, the allocator is purged, running snapshots release their copies, and the data is
//! compacted. Apply goes on as soon as the node is below [`Budget::pause_bytes`], or nothing is left to free.
//!
//! The waits are [recorded](crate::clients::apply_pauses): a paused node names that cause, and a leader steps down.
//!
//! Invariants: the gate decides only when an entry is applied, never its result. It never blocks the consensus thread.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_commands::State;
use quorate_keyspace::CopyGate;

use super::compaction::{Compactor, Urgency};
use super::long_commands::run_blocking;
use super::shared::SharedState;
use crate::clients::context::ServerContext;
use crate::host::budget::Budget;
use crate::host::process;

/// The most that one command is expected to allocate: the longest string.
const COMMAND_BYTES_MAX: usize = 512 << 20;
/// The fastest expected growth of resident memory. It sets the time until the next measurement.
const GROWTH_BYTES_PER_MS_MAX: usize = 4 << 20;
const CHECK_INTERVAL_MIN: Duration = Duration::from_millis(1);
const CHECK_INTERVAL_MAX: Duration = Duration::from_millis(250);
/// How long apply waits for compaction, for removed values to be freed, or for a streamed backup, which is then aborted.
const PAUSE_TIMEOUT: Duration = Duration::from_secs(60);
/// How long apply waits for other captures. It has to outlast a large snapshot on a slow host, because the alternative
/// is the OOM killer. Only a hung file system should reach it.
const CAPTURE_TIMEOUT: Duration = Duration::from_secs(15 * 60);
/// How long apply waits for the capture of a Redis replica, which can sync again.
const REPLICA_TIMEOUT: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// A longer pause is logged.
const LOGGED_PAUSE_MIN: Duration = Duration::from_secs(1);
/// How long a node that stays full goes without another attempt, unless it grows.
const RETRY_BACKOFF: Duration = Duration::from_secs(1);

/// Delays apply while the node is at its memory limit.
#[derive(Debug)]
pub(crate) struct MemoryGate {
    context: Arc<ServerContext>,
    pub(crate) compactor: Compactor,
    checks: Mutex<Checks>,
}

#[derive(Debug, Default)]
struct Checks {
    next: Option<Instant>,
    /// The last attempt, if it failed.
    stuck: Option<Attempt>,
    /// A wait for the present captures has timed out.
    has_given_up: bool,
}

/// An attempt to free memory that left the node full.
#[derive(Debug, Clone, Copy)]
struct Attempt {
    used_bytes: usize,
    ended: Instant,
    /// Within an entry, the state is locked.
    could_compact: bool,
}

impl Attempt {
    /// Whether another attempt may achieve more.
    fn is_outdated(self, used_bytes: usize, can_compact: bool, budget: Budget) -> bool {
        (can_compact && !self.could_compact)
            || used_bytes >= self.used_bytes + budget.step_bytes()
            || self.ended.elapsed() >= RETRY_BACKOFF
    }
}

impl MemoryGate {
    pub(crate) fn new(context: Arc<ServerContext>) -> Arc<MemoryGate> {
        Arc::new(MemoryGate { context, compactor: Compactor::default(), checks: Mutex::default() })
    }

    /// Before an entry, without the state lock.
    pub(crate) fn before_entry(&self, shared: &SharedState) {
        self.context.memory.use_data_arena();
        self.check(Some(shared));
    }

    /// Before and after a command that may allocate much. A command that `adds_data` also waits for snapshot copies.
    /// Blocks: never call it on the consensus thread.
    pub(crate) fn around_large_command(&self, state: &State, adds_data: bool) {
        let needed = state.free_bytes().min(COMMAND_BYTES_MAX);
        if adds_data && !fits(&self.context, needed) {
            self.free(needed, None);
        } else {
            purge_for(&self.context, state);
        }
    }

    /// Before a snapshot replaces the state, without the state lock. A capture would keep the old state in memory beside
    /// the new one.
    pub(crate) fn before_replacing_state(&self) {
        let _guard = is_measured(&self.context).then(|| self.context.memory.pauses.begin());
        self.wait_for_captures(self.context.memory.lasting_bytes(), &|| true);
    }

    /// Measures if that is due, and frees memory if the node is full. `unlocked` allows compaction.
    fn check(&self, unlocked: Option<&SharedState>) {
        let memory = &self.context.memory;
        let mut checks = self.checks.lock();
        checks.has_given_up &= memory.captures.get() > 0;
        if !is_measured(&self.context) || checks.next.is_some_and(|next| Instant::now() < next) {
            return;
        }
        let (budget, used) = (memory.budget(), used_bytes(&self.context));
        checks.next = Some(next_check(budget, used));
        let is_stuck = |last: Attempt| !last.is_outdated(used, unlocked.is_some(), budget);
        if used <= budget.pause_bytes() || checks.stuck.is_some_and(is_stuck) {
            return;
        }
        drop(checks);
        run_blocking(|| self.free(0, unlocked));
        let attempt = Attempt {
            used_bytes: used_bytes(&self.context),
            ended: Instant::now(),
            could_compact: unlocked.is_some(),
        };
        self.checks.lock().stuck = (attempt.used_bytes > budget.pause_bytes()).then_some(attempt);
    }

    /// Frees memory until `needed` bytes fit, or nothing is left to free.
    fn free(&self, needed: usize, unlocked: Option<&SharedState>) {
        let context = &*self.context;
        let (began, _waiting) = (Instant::now(), context.memory.pauses.begin());
        purge(context);
        let worth_bytes = 2 * context.memory.budget().step_bytes() as u64;
        // A capture also keeps compaction from moving anything.
        self.wait_for_captures(needed, &|| {
            let sample = context.memory.sample(process::resident_bytes());
            let fragmented = sample.allocator.unwrap_or_default().fragmented_bytes();
            context.memory_parts(sample).snapshot_copies + fragmented > worth_bytes
        });
        if let Some(shared) = unlocked {
            let compaction_began = Instant::now();
            while !fits(context, needed)
                && compaction_began.elapsed() < PAUSE_TIMEOUT
                && self.compactor.run(shared, &context.memory, Urgency::Full)
            {
                context.release_memory();
            }
            context.release_memory();
        }
        if began.elapsed() >= LOGGED_PAUSE_MIN {
            tracing::warn!(
                paused_ms = began.elapsed().as_millis() as u64,
                "writes were paused at the memory limit, for a snapshot or for compaction; lower maxmemory or give the \
                 node more memory"
            );
        }
    }

    /// Waits until `needed` bytes fit, the captures have ended, or waiting for them no longer `helps`.
    fn wait_for_captures(&self, needed: usize, helps: &dyn Fn() -> bool) {
        let context = &*self.context;
        let began = Instant::now();
        while context.memory.captures.get() > 0 {
            if self.checks.lock().has_given_up || fits(context, needed) || !helps() {
                return;
            }
            if began.elapsed() >= REPLICA_TIMEOUT {
                context.abort_full_syncs();
            }
            if began.elapsed() >= PAUSE_TIMEOUT {
                context.memory.abort_backups.notify_waiters();
            }
            self.checks.lock().has_given_up = began.elapsed() >= CAPTURE_TIMEOUT;
            std::thread::sleep(POLL_INTERVAL);
            context.release_memory();
        }
        self.checks.lock().has_given_up = false;
    }
}

impl CopyGate for MemoryGate {
    fn before_changes(&self) {
        self.check(None);
    }

    fn before_copy(&self, bytes: usize, is_shared: &dyn Fn() -> bool) {
        if !fits(&self.context, bytes) {
            let _guard = self.context.memory.pauses.begin();
            run_blocking(|| {
                purge(&self.context);
                self.wait_for_captures(bytes, is_shared);
            });
        }
    }
}

/// Before and after a read or a script that may allocate much: purges if the process is so full that it could pass its
/// limit. Blocks: never call it on the consensus thread.
pub(crate) fn purge_for(context: &ServerContext, state: &State) {
    let memory = &context.memory;
    if !is_measured(context) {
        return;
    }
    let Some(mut last) = memory.last_purge.try_lock() else { return };
    if last.is_some_and(|(_, next)| Instant::now() < next) {
        return;
    }
    let mut used = used_bytes(context);
    let mut purged = last.map_or(0, |(purged, _)| purged.min(used));
    let needed = state.free_bytes_of(memory.limit()).min(COMMAND_BYTES_MAX);
    let has_grown = memory.garbage.get() > 0 || used > purged + 2 * memory.budget().step_bytes();
    if has_grown && used + needed > memory.budget().pause_bytes() {
        purge(context);
        used = used_bytes(context);
        purged = used;
    }
    *last = Some((purged, next_check(memory.budget(), used + needed) + CHECK_INTERVAL_MIN));
}

/// Returns when a node that uses this much can be full at the earliest.
fn next_check(budget: Budget, used_bytes: usize) -> Instant {
    let left_ms = (budget.headroom_bytes(used_bytes) / GROWTH_BYTES_PER_MS_MAX) as u64;
    Instant::now() + Duration::from_millis(left_ms).clamp(CHECK_INTERVAL_MIN, CHECK_INTERVAL_MAX)
}

/// Waits until removed values are freed, and returns the unused pages to the system.
fn purge(context: &ServerContext) {
    let began = Instant::now();
    while context.memory.garbage.get() > 0 && began.elapsed() < PAUSE_TIMEOUT {
        std::thread::sleep(POLL_INTERVAL);
    }
    context.release_memory();
}

fn is_measured(context: &ServerContext) -> bool {
    context.memory.measured.limit_bytes.load(Relaxed) > 0
}

fn fits(context: &ServerContext, bytes: usize) -> bool {
    !is_measured(context) || used_bytes(context) + bytes <= context.memory.budget().pause_bytes()
}

/// The present use of the tightest limit, with what the log and the archiver may still take while apply waits.
fn used_bytes(context: &ServerContext) -> usize {
    context.measure_claimed_bytes(process::resident_bytes())
}

#[cfg(test)]
mod tests {
    use quorate_commands::Settings;

    use super::*;

    /// A gate whose limit this process has exceeded.
    fn full_gate() -> Arc<MemoryGate> {
        let context = Arc::new(ServerContext::new(Settings::default()));
        context.memory.measured.limit_bytes.store(1 << 20, Relaxed);
        MemoryGate::new(context)
    }

    /// Returns whether `wait` lasts until a capture that another thread holds for a moment has ended.
    fn outlasts_a_capture(gate: &MemoryGate, wait: impl FnOnce()) -> bool {
        let (capture, (sender, returned)) =
            (gate.context.memory.captures.count(1, ()), std::sync::mpsc::channel());
        let holder = std::thread::spawn(move || (returned.recv_timeout(50 * POLL_INTERVAL), drop(capture)).0);
        wait();
        let has_ended = gate.context.memory.captures.get() == 0;
        let _ = sender.send(());
        let _ = holder.join().expect("the thread does not panic");
        has_ended
    }

    #[test]
    fn giving_up_on_one_capture_does_not_extend_to_the_next() {
        let gate = full_gate();
        *gate.checks.lock() =
            Checks { has_given_up: true, next: Some(Instant::now() + CAPTURE_TIMEOUT), stuck: None };
        gate.before_changes();
        assert!(outlasts_a_capture(&gate, || gate.before_copy(1, &|| true)));
    }

    #[test]
    fn a_received_snapshot_is_not_loaded_beside_a_capture_unless_both_fit() {
        let gate = full_gate();
        assert!(outlasts_a_capture(&gate, || gate.before_replacing_state()));
        gate.context.memory.measured.limit_bytes.store(1 << 40, Relaxed);
        let _guard = gate.context.memory.captures.count(1, ());
        gate.before_replacing_state();
    }
}
