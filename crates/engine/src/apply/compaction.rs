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
use crate::host::allocator::ProcessMemory;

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
    /// Clients are writing, and fragmentation is using up the headroom: it starts at 1.5 %, and takes half of the time.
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
    /// The allocator's statistics and the applied index at the start of `pass`.
    initial: (ProcessMemory, u64),
    /// The fragmentation that a pass could not lower, perhaps because writes left new holes behind it.
    remaining_bytes: u64,
    /// Whether `pass` began while there were few writes.
    began_quiet: bool,
    /// The fragmentation that neither such a pass nor an earlier one could lower. A pass without writes also sets it.
    quiet_remaining_bytes: u64,
    /// The fragmentation that a pass without concurrent writes could not lower. It is not in the keyspace.
    immovable_bytes: u64,
}

impl Progress {
    /// Returns whether to start or continue a pass.
    fn is_worthwhile(&mut self, stats: ProcessMemory, applied: u64, urgency: Urgency) -> bool {
        let fragmented = stats.fragmented_bytes();
        self.remaining_bytes = self.remaining_bytes.min(fragmented);
        self.quiet_remaining_bytes = self.quiet_remaining_bytes.min(fragmented);
        self.immovable_bytes = self.immovable_bytes.min(fragmented);
        if self.pass.is_some() {
            return true;
        }
        let (kept, divisor) = match urgency {
            Urgency::Busy => (self.remaining_bytes, 10),
            Urgency::Soon => (self.remaining_bytes, 64),
            // The writes that defeated the last pass may have ended.
            Urgency::Quiet => (self.quiet_remaining_bytes, 64),
            // Writes are paused, so this pass can succeed where the last one failed.
            Urgency::Full => (self.immovable_bytes, 64),
        };
        (self.initial, self.began_quiet) = ((stats, applied), urgency == Urgency::Quiet);
        fragmented > kept + (stats.allocated_bytes / divisor).max(FRAGMENTED_BYTES_MIN)
    }

    /// Ends the pass. Another one follows if it has gained much, or if much fragmentation has arisen meanwhile.
    fn finish(&mut self, stats: ProcessMemory, applied: u64) {
        self.pass = None;
        let (initial, initial_applied) = self.initial;
        if stats.fragmented_bytes() > initial.fragmented_bytes() / 4 * 3 {
            // The pass has not tried to fill the holes that appeared behind it.
            let freed_bytes = initial.allocated_bytes.saturating_sub(stats.allocated_bytes);
            let left_bytes =
                stats.fragmented_bytes().saturating_sub(freed_bytes).min(initial.fragmented_bytes());
            if applied == initial_applied {
                (self.immovable_bytes, self.quiet_remaining_bytes) = (left_bytes, left_bytes);
            } else if self.began_quiet {
                // Even a few writes can undo a pass without changing the totals.
                self.quiet_remaining_bytes = left_bytes.min(self.remaining_bytes);
            }
            self.remaining_bytes = left_bytes;
        }
    }
}

impl Compactor {
    /// Compacts for a short time, if that is worthwhile. Returns whether to call again: a pass that has
    /// just ended may have begun long ago, and need a successor. Blocks.
    pub(crate) fn run(&self, shared: &SharedState, memory: &NodeMemory, urgency: Urgency) -> bool {
        let (Some(allocator), Some(stats)) = (memory.allocator.get(), memory.allocator_stats()) else {
            return false;
        };
        let mut progress = self.0.lock();
        if !progress.is_worthwhile(stats, shared.applied(), urgency) {
            return false;
        }
        let pause_factor = match urgency {
            Urgency::Busy => 19,
            Urgency::Quiet | Urgency::Soon => 1,
            Urgency::Full => 0,
        };
        (allocator.use_data_arena)();
        (allocator.set_thread_cache)(false);
        let began = Instant::now();
        // What a capture shares cannot be moved.
        while memory.captures.get() == 0 && began.elapsed() < SLICE_INTERVAL {
            let (pass, step_began) = (progress.pass.get_or_insert_default(), Instant::now());
            if shared.try_change_layout(|keyspace| keyspace.compact(pass)) == Some(true) {
                progress.finish(memory.allocator_stats().unwrap_or_default(), shared.applied());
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
        memory.is_compacting.store(progress.pass.is_some(), std::sync::atomic::Ordering::Relaxed);
        memory.captures.get() == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const URGENCIES: [Urgency; 4] = [Urgency::Busy, Urgency::Quiet, Urgency::Soon, Urgency::Full];

    fn memory(allocated_mib: u64, fragmented_mib: u64) -> ProcessMemory {
        let (allocated_bytes, active_bytes) = (allocated_mib << 20, (allocated_mib + fragmented_mib) << 20);
        ProcessMemory { allocated_bytes, active_bytes, ..ProcessMemory::default() }
    }

    fn fragmented() -> ProcessMemory {
        memory(800, 200)
    }

    #[test]
    fn a_full_node_compacts_again_after_writes_have_fragmented_it() {
        let (stats, mut progress) = (fragmented(), Progress::default());
        assert!(progress.is_worthwhile(stats, 1, Urgency::Soon));
        progress.finish(stats, 5000);
        assert!(!progress.is_worthwhile(stats, 5000, Urgency::Soon));
        assert!(progress.is_worthwhile(stats, 5000, Urgency::Full));
        // Without writes it has gained nothing either, so another pause would be in vain.
        progress.finish(stats, 5000);
        assert!(!progress.is_worthwhile(stats, 5001, Urgency::Full));
    }

    #[test]
    fn compaction_is_repeated_once_fragmenting_writes_end() {
        let (stats, mut progress) = (fragmented(), Progress::default());
        assert!(progress.is_worthwhile(stats, 1, Urgency::Busy));
        progress.finish(stats, 5000);
        assert!(!progress.is_worthwhile(stats, 6000, Urgency::Busy));
        assert!(progress.is_worthwhile(stats, 6000, Urgency::Quiet));
        // A trickle of writes does not make it run for ever.
        progress.finish(stats, 6010);
        assert!(!progress.is_worthwhile(stats, 6020, Urgency::Quiet));
    }

    #[test]
    fn fragmentation_that_arises_during_a_pass_gets_another_pass() {
        // A large deletion, one that cancels the gain of the pass, and values replaced by others of a different size.
        for after in [memory(200, 700), memory(600, 190), memory(800, 400)] {
            for urgency in URGENCIES {
                // Without a new entry, a background thread has freed the values.
                for applied in [1, 2] {
                    let mut progress = Progress::default();
                    assert!(progress.is_worthwhile(fragmented(), 1, urgency));
                    progress.finish(after, applied);
                    assert!(progress.is_worthwhile(after, applied, urgency), "{urgency:?}: {after:?}");
                    progress.finish(after, applied);
                    assert!(!progress.is_worthwhile(after, applied, urgency), "{urgency:?}: {after:?}");
                }
            }
        }
    }

    #[test]
    fn a_quiet_pass_that_writes_have_undone_is_repeated_once() {
        // Deletions cancel its gain, and new values of another size hide them in the totals.
        let (stats, mut progress) = (fragmented(), Progress::default());
        for applied in [1, 11] {
            assert!(progress.is_worthwhile(stats, applied, Urgency::Quiet));
            progress.finish(stats, applied + 10);
        }
        assert!(!progress.is_worthwhile(stats, 30, Urgency::Quiet));
    }

    #[test]
    fn growth_and_small_deletions_do_not_repeat_a_pass_that_gained_nothing() {
        for after in [memory(1000, 200), memory(790, 210), memory(790, 200)] {
            for urgency in URGENCIES {
                let mut progress = Progress::default();
                assert!(progress.is_worthwhile(fragmented(), 1, urgency));
                progress.finish(after, 1);
                assert!(!progress.is_worthwhile(after, 1, urgency), "{urgency:?}: {after:?}");
            }
        }
    }
}
