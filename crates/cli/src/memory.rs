//! jemalloc: statistics, returning freed memory to the OS, and the thread settings that compaction needs.

use std::cell::Cell;

use parking_lot::Mutex;
use quorate_server::{Allocator, ProcessMemory};
use tikv_jemalloc_ctl::{
    Access, AsName, arenas, background_thread, epoch, max_background_threads, opt, stats,
};

/// jemalloc, as a node uses it.
pub(crate) const ALLOCATOR: Allocator =
    Allocator { stats: allocator_stats, release, use_data_arena, set_thread_cache };

/// The arena of all threads that store data. Only its own threads can fill the free slots in an arena's pages.
const DATA_ARENA: u32 = 0;

/// Disables transparent huge pages for this process, as Redis does. In the mode `always`, the kernel fills unused and
/// freed ranges with huge pages, which count towards the memory limit and which jemalloc cannot release.
pub(crate) fn disable_huge_pages() {
    // Only emulators and sandboxes reject the call. The memory ceiling then follows the larger resident size.
    #[cfg(target_os = "linux")]
    let _ = rustix::thread::disable_transparent_huge_pages(true);
}

/// Starts jemalloc's background thread, which returns freed memory to the OS. Without it, purging happens only during
/// allocations, so an idle node would keep the memory and count as full.
pub(crate) fn configure_purging() {
    if let Err(error) = release_large_at_once() {
        tracing::warn!(%error, "cannot configure the allocator; large freed values stay resident for some seconds");
    }
    if cfg!(target_os = "macos") {
        // jemalloc has no background thread there.
        return;
    }
    let started = max_background_threads::write(1).and_then(|()| background_thread::write(true));
    if let Err(error) = started {
        tracing::warn!(%error, "cannot start the allocator's background thread; freed memory is returned to the OS only \
             during allocations");
    }
}

/// Makes the allocator return allocations of 8 MiB and more to the system as soon as they are freed. The memory ceiling
/// counts them as free from then on.
fn release_large_at_once() -> tikv_jemalloc_ctl::Result<()> {
    // They use a separate arena after the ordinary ones, which the first such allocation creates.
    let threshold: usize = b"opt.oversize_threshold\0".name().read()?;
    drop(std::hint::black_box(Vec::<u8>::with_capacity(threshold)));
    format!("arena.{}.dirty_decay_ms\0", opt::narenas::read()?).name().write(0_isize)
}

/// Returns all freed memory to the system now. Otherwise it stays resident for seconds, and only threads of the same arena
/// can reuse it.
fn release() {
    // A second caller would return before the pages are gone, and could restore the first one's decay time of zero.
    static RELEASING: Mutex<()> = Mutex::new(());
    let _guard = RELEASING.lock();
    for arena in 0..arenas::narenas::read().unwrap_or(0) {
        // Only a decay time of zero purges at once while the background thread runs. This fails for an arena that was never used.
        let name = format!("arena.{arena}.dirty_decay_ms\0");
        let _ = name.name().read().and_then(|decay_ms: isize| {
            name.name().write(0_isize).and_then(|()| name.name().write(decay_ms))
        });
    }
}

fn use_data_arena() {
    thread_local!(static IS_BOUND: Cell<bool> = const { Cell::new(false) });
    if !IS_BOUND.replace(true) {
        // This fails only if the operator has configured arenas per CPU.
        let _ = b"thread.arena\0".name().write(DATA_ARENA);
    }
}

fn set_thread_cache(is_enabled: bool) {
    // This cannot fail.
    let _ = b"thread.tcache.enabled\0".name().write(is_enabled);
}

/// Reads the allocator's statistics.
fn allocator_stats() -> Option<ProcessMemory> {
    // jemalloc refreshes its statistics only when the epoch advances.
    epoch::advance().ok()?;
    let bytes = |read: tikv_jemalloc_ctl::Result<usize>| read.ok().and_then(|n| u64::try_from(n).ok());
    Some(ProcessMemory {
        allocated_bytes: bytes(stats::allocated::read())?,
        active_bytes: bytes(stats::active::read())?,
        resident_bytes: bytes(stats::resident::read())?,
    })
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use super::*;

    /// The keyspace's `REUSABLE_STRING_BYTES_MAX` relies on it.
    #[test]
    fn allocations_are_large_from_8_mib() {
        assert_eq!(b"opt.oversize_threshold\0".name().read(), Ok(8_usize << 20));
    }

    /// A single test, because the statistics are process-wide.
    #[test]
    fn allocator_counts_live_memory_and_releases_freed_memory() {
        configure_purging();
        let current = || allocator_stats().expect("jemalloc keeps statistics");
        let before = current();
        let held: Vec<Vec<u8>> = (0..256).map(|_| vec![1; 1 << 20]).collect();
        let full = current();
        assert!(full.allocated_bytes >= before.allocated_bytes + (250 << 20), "{before:?} {full:?}");
        assert!(full.resident_bytes >= full.allocated_bytes / 2);
        drop(held);
        // The memory is released without further allocations.
        let began = Instant::now();
        while current().resident_bytes + (200 << 20) > full.resident_bytes {
            assert!(began.elapsed() < Duration::from_secs(60), "{full:?} {:?}", current());
            std::thread::sleep(Duration::from_millis(50));
        }
    }
}
