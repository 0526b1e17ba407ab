//! Background compaction, like Redis' active defragmentation: moves the data out of partly used pages.
//!
//! A pass reallocates every small object. The allocator serves each from its oldest page with a free slot, so the newer
//! pages become empty. That needs the arena that holds the data, and no thread cache, which would return the slot that
//! was just freed.
//!
//! Invariants: no replicated state changes. The state lock is held for one short step at a time.

use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_keyspace::Compaction;

use super::shared::SharedState;
use crate::clients::node_memory::NodeMemory;

/// Less fragmentation is never worth a pass.
const FRAGMENTED_BYTES_MIN: u64 = 4 << 20;
/// How long one call of [`Compactor::run`] lasts.
const SLICE_INTERVAL: Duration = Duration::from_millis(50);

/// How much compaction may cost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Urgency {
    /// Clients are writing: a pass starts at 10 % fragmentation, as in Redis, and takes a twentieth of the time.
    Busy,
    /// There are few writes: it starts at 1.5 %, and takes half of the time.
    Quiet,
    /// Fragmentation is using up the headroom: it starts at 1.5 %, and takes half of the time.
    Soon,
    /// Apply is waiting: it takes all of the time.
    Full,
}

/// The progress of compaction.
#[derive(Debug, Default)]
pub(crate) struct Compactor(Mutex<Progress>);

#[derive(Debug, Default)]
struct Progress {
    pass: Option<Compaction>,
    /// The fragmentation at the start of `pass`.
    initial_bytes: u64,
    /// The fragmentation that a pass could not lower. It is not in the keyspace, so another pass would not remove it.
    remaining_bytes: u64,
}

impl Compactor {
    /// Compacts for a short time, if that is worthwhile. Returns whether a pass is unfinished. Blocks.
    pub(crate) fn run(&self, shared: &SharedState, memory: &NodeMemory, urgency: Urgency) -> bool {
        let (Some(allocator), Some(stats)) = (memory.allocator.get(), memory.allocator_stats()) else {
            return false;
        };
        let mut progress = self.0.lock();
        progress.remaining_bytes = progress.remaining_bytes.min(stats.fragmented_bytes());
        let (divisor, pause_factor) = match urgency {
            Urgency::Busy => (10, 19),
            Urgency::Quiet | Urgency::Soon => (64, 1),
            Urgency::Full => (64, 0),
        };
        let tolerated =
            progress.remaining_bytes + (stats.allocated_bytes / divisor).max(FRAGMENTED_BYTES_MIN);
        if progress.pass.is_none() {
            if stats.fragmented_bytes() <= tolerated {
                return false;
            }
            progress.initial_bytes = stats.fragmented_bytes();
        }
        (allocator.use_data_arena)();
        (allocator.set_thread_cache)(false);
        let began = Instant::now();
        // What a capture shares cannot be moved.
        while memory.captures.get() == 0 && began.elapsed() < SLICE_INTERVAL {
            let (pass, step_began) = (progress.pass.get_or_insert_default(), Instant::now());
            if shared.try_change_layout(|keyspace| keyspace.compact(pass)) == Some(true) {
                progress.pass = None;
                // Concurrent writes leave holes behind a pass, so one that has gained much is followed by another.
                let left = memory.allocator_stats().unwrap_or_default().fragmented_bytes();
                if left > progress.initial_bytes / 4 * 3 {
                    progress.remaining_bytes = left;
                }
                (allocator.release)();
                break;
            }
            let pause = (step_began.elapsed() * pause_factor).min(SLICE_INTERVAL);
            // Meanwhile apply may take over, with a higher urgency.
            parking_lot::MutexGuard::unlocked_fair(&mut progress, || std::thread::sleep(pause));
            if progress.pass.is_none() {
                break;
            }
        }
        (allocator.set_thread_cache)(true);
        let is_running = progress.pass.is_some();
        memory.is_compacting.store(is_running, std::sync::atomic::Ordering::Relaxed);
        is_running && memory.captures.get() == 0
    }
}
