//! A node's memory budget: how its memory limit is shared, as pure functions of the limit and of measurements.
//!
//! ```text
//! 0                                                       90 %                    the limit
//! ├─ data ───────────────────┼─ process, fragmentation ─┼───┼── fixed shares ──┼── margin ──┤
//!                                                       ├─ headroom: clients, snapshot copies
//! ```
//!
//! | part | share | reaction at the share |
//! |---|---|---|
//! | data | the replicated ceiling | evict or reject |
//! | process, connections, fragmentation | up to 90 %, with the data | compact, then lower the ceiling ([`Pressure`]) |
//! | unwritten entries, log cache, archiver | fixed, and reserved while unused | pause, or drop from the cache |
//! | client buffers | half of the headroom, if it is still free | pause, then disconnect the largest |
//! | snapshot copies | what the others leave | pause apply |
//!
//! A pause of apply stops only the data from growing. So the other parts must fit into the limit at their full shares.
//!
//! Scripts run on all nodes, so their share follows from the ceiling. See `docs/decisions/0030-memory-ceiling.md`.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// Memory use counts as lasting once this many measurements in a row have seen it.
pub(crate) const LASTING_SAMPLES: usize = 3;
/// How long jemalloc keeps freed pages.
const FREED_PAGES_DECAY: Duration = Duration::from_secs(10);
/// Clients always get this much, so that a full node still serves them.
const CLIENTS_BYTES_MIN: usize = 8 << 20;
/// The least margin. It absorbs what is allocated between two measurements.
const MARGIN_BYTES_MIN: usize = 12 << 20;

/// The shares of one memory limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Budget {
    limit_bytes: usize,
}

impl Budget {
    /// The budget of a node with this memory limit; `None` if it has none.
    pub(crate) fn of(limit_bytes: Option<u64>) -> Budget {
        Budget {
            limit_bytes: limit_bytes.and_then(|bytes| usize::try_from(bytes).ok()).unwrap_or(usize::MAX),
        }
    }

    /// The share of the log entries that stay in memory after they are written.
    pub(crate) fn log_cache_bytes(self) -> usize {
        (self.limit_bytes / 32).min(64 << 20)
    }

    /// The share of the log entries that are not written yet. They displace the log cache.
    pub(crate) fn log_backlog_bytes(self) -> usize {
        (self.limit_bytes / 32).clamp(4 << 20, 256 << 20)
    }

    /// The share of the archiver's uploads. One part of a snapshot takes 8 MiB, and more than 32 MiB have no use.
    pub(crate) fn archiver_bytes(self) -> usize {
        (self.limit_bytes / 32).clamp(16 << 20, 32 << 20)
    }

    /// The use from which apply waits for memory to be freed.
    pub(crate) fn pause_bytes(self) -> usize {
        self.limit_bytes.saturating_sub((self.limit_bytes / 32).max(MARGIN_BYTES_MIN))
    }

    /// The lasting use from which the node lowers the ceiling.
    pub(crate) fn pressure_bytes(self) -> usize {
        self.limit_bytes - self.limit_bytes / 10
    }

    /// Whether this use is high enough to set the ceiling.
    fn is_near_pressure(self, used_bytes: usize) -> bool {
        self.pressure_bytes().saturating_sub(used_bytes) < self.limit_bytes / 4
    }

    /// Whether the allocator's freed pages, which are part of `used_bytes`, have to be released so that they do not count
    /// as [`Pressure`]. Releasing them costs page faults, so they stay while the ceiling has room for the deleted data.
    pub(crate) fn needs_release(self, used_bytes: usize, deleted_bytes: usize) -> bool {
        let left = self.pressure_bytes().saturating_sub(used_bytes);
        self.is_near_pressure(used_bytes) && left <= deleted_bytes.max(self.step_bytes())
    }

    /// What a lasting use of `used_bytes` leaves for client buffers and snapshot copies.
    pub(crate) fn headroom_bytes(self, used_bytes: usize) -> usize {
        self.pause_bytes().saturating_sub(used_bytes)
    }

    /// The share of client buffers. `taken_bytes` is all that other parts use or reserve now, lasting or not.
    pub(crate) fn clients_bytes(self, lasting_bytes: usize, taken_bytes: usize) -> usize {
        let free = self.headroom_bytes(taken_bytes).saturating_add(CLIENTS_BYTES_MIN);
        (self.headroom_bytes(lasting_bytes) / 2).clamp(CLIENTS_BYTES_MIN, free)
    }

    /// What connections without buffers may take even on a full node. It is less than the limit leaves above
    /// [`Budget::pressure_bytes`], because they arrive before data has been evicted.
    pub(crate) fn connections_bytes(self) -> usize {
        self.limit_bytes / 16
    }

    /// A smaller amount is not worth a report, a pause or an eviction.
    pub(crate) fn step_bytes(self) -> usize {
        self.limit_bytes / 128
    }
}

/// The latest measurements of an amount of memory.
#[derive(Debug, Default)]
pub(crate) struct Lasting {
    samples: VecDeque<usize>,
}

impl Lasting {
    /// Takes a measurement, and returns the least of the last [`LASTING_SAMPLES`].
    pub(crate) fn update(&mut self, bytes: usize) -> usize {
        self.samples.truncate(LASTING_SAMPLES - 1);
        self.samples.push_front(bytes);
        self.samples.iter().copied().fold(bytes, usize::min)
    }
}

/// Tracks how much the data has shrunk so recently that its pages may still be resident.
#[derive(Debug, Default)]
pub(crate) struct RecentDeletions {
    /// The recent sizes of the data that no later size has reached, oldest and largest first.
    peaks: VecDeque<(Instant, usize)>,
    /// Freed pages lower the ceiling only once they are lasting use, so a job that soon rebuilds its data keeps them.
    deleted: Lasting,
}

impl RecentDeletions {
    /// Takes a measurement, and returns how far the data has stayed below its recent peak.
    pub(crate) fn update(&mut self, now: Instant, data_bytes: usize) -> usize {
        self.peaks.retain(|&(at, bytes)| bytes > data_bytes && now - at < FREED_PAGES_DECAY);
        self.peaks.push_back((now, data_bytes));
        self.deleted.update(self.peaks[0].1 - data_bytes)
    }
}

/// Derives the most data that a node can hold from its lasting memory use.
///
/// Below 90 % of the limit, the data may grow by what is left. Above it, the data must shrink by the excess, but only
/// once: an allocator may keep the freed pages, and the next data then reuses them.
///
/// In an embedded node, the use includes the application's heap, whose growth no eviction can stop. There, data of up to a
/// tenth of the limit stops growing, but stays: the excess alone can be that large.
#[derive(Debug, Default)]
pub(crate) struct Pressure {
    /// While the use is above 90 %: the greatest excess so far, and the most data.
    above: Option<(usize, usize)>,
    is_embedded: bool,
    /// The data that the present excess does not displace.
    kept_bytes: usize,
}

impl Pressure {
    pub(crate) fn new(is_embedded: bool) -> Pressure {
        Pressure { is_embedded, ..Pressure::default() }
    }

    /// Takes a measurement, and returns the most data; `None` if the limit is still far.
    pub(crate) fn update(&mut self, budget: Budget, data_bytes: usize, used_bytes: usize) -> Option<usize> {
        let Some(excess) = used_bytes.checked_sub(budget.pressure_bytes()) else {
            self.above = None;
            let left = budget.pressure_bytes() - used_bytes;
            return budget.is_near_pressure(used_bytes).then(|| data_bytes + left);
        };
        if self.is_embedded && self.above.is_none() {
            self.kept_bytes = (data_bytes + budget.step_bytes()).min(budget.limit_bytes / 10);
        }
        let above = match self.above {
            None => (excess, data_bytes.saturating_sub(excess + budget.step_bytes())),
            Some((peak, data_max)) if excess > peak + budget.step_bytes() => {
                (excess, data_max.min(data_bytes).saturating_sub(excess - peak))
            }
            Some(above) => above,
        };
        Some(self.above.insert(above).1.max(self.kept_bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    fn data_max_mib(measurements: &[(usize, usize)]) -> Vec<Option<usize>> {
        let (budget, mut pressure) = (Budget::of(Some(1280 << 20)), Pressure::default());
        let update = |(data, used): &(usize, usize)| pressure.update(budget, data * MIB, used * MIB);
        measurements.iter().map(update).map(|bytes| bytes.map(|bytes| bytes / MIB)).collect()
    }

    #[test]
    fn the_data_may_grow_up_to_90_percent_of_the_limit() {
        assert_eq!(data_max_mib(&[(100, 400), (600, 900), (800, 1100)]), [None, Some(852), Some(852)]);
    }

    #[test]
    fn an_allocator_that_keeps_freed_pages_does_not_empty_a_cache() {
        let ceilings = data_max_mib(&[(900, 1172), (870, 1172), (870, 1175), (400, 1172)]);
        assert_eq!(ceilings, [Some(870); 4]);
    }

    #[test]
    fn further_growth_lowers_the_ceiling_again_and_relief_raises_it() {
        let ceilings = data_max_mib(&[(900, 1172), (400, 1202), (370, 1000), (370, 500)]);
        assert_eq!(ceilings, [Some(870), Some(370), Some(522), None]);
    }

    #[test]
    fn freed_pages_are_released_at_the_limit_and_after_a_large_deletion() {
        let needs_release = |used: usize, deleted: usize| {
            Budget::of(Some(1280 << 20)).needs_release(used * MIB, deleted * MIB)
        };
        assert!(needs_release(1145, 0) && needs_release(1000, 900) && needs_release(1100, 60));
        assert!(!needs_release(1100, 0), "overwrites and client buffers");
        assert!(
            !needs_release(950, 190) && needs_release(950, 210),
            "a deletion that fits again in what is left"
        );
        assert!(!needs_release(700, 600), "too little to set the ceiling");
    }

    /// The deleted bytes after each of these measurements, which are one second apart.
    fn deleted(data: &[usize]) -> Vec<usize> {
        let (mut deletions, start) = (RecentDeletions::default(), Instant::now());
        let update = |(second, data)| deletions.update(start + Duration::from_secs(second), data);
        (0..).zip(data.iter().copied()).map(update).collect()
    }

    #[test]
    fn a_deletion_counts_until_the_data_returns_or_its_pages_have_decayed() {
        assert_eq!(deleted(&[340, 100, 100, 100, 335, 340]), [0, 0, 0, 240, 5, 0]);
        assert_eq!(deleted(&[340, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0])[8..], [340, 340, 0]);
    }

    #[test]
    fn data_that_is_rebuilt_before_its_pages_count_as_lasting_use_is_not_deleted() {
        assert_eq!(deleted(&[355, 285, 285, 355, 285, 285, 355]), [0; 7]);
    }

    #[test]
    fn an_applications_heap_evicts_only_data_above_a_tenth_of_the_limit() {
        let ceilings = |is_embedded, data: usize| {
            let (budget, mut pressure) = (Budget::of(Some(1280 << 20)), Pressure::new(is_embedded));
            [1153, 1200, 1270].map(|used| pressure.update(budget, data * MIB, used * MIB).unwrap() / MIB)
        };
        assert_eq!((ceilings(true, 20), ceilings(false, 20)), ([30; 3], [9, 0, 0]));
        assert_eq!(ceilings(true, 200), [189, 142, 128]);
        assert_eq!(ceilings(true, 900), ceilings(false, 900));
    }

    #[test]
    fn clients_keep_a_share_on_a_full_node() {
        let budget = Budget::of(Some(1024 << 20));
        assert_eq!([792, 1024].map(|used| budget.clients_bytes(used * MIB, used * MIB) / MIB), [100, 8]);
    }

    #[test]
    fn clients_get_no_memory_that_snapshot_copies_have_taken() {
        let budget = Budget::of(Some(1024 << 20));
        let share = |copies: usize| budget.clients_bytes(792 * MIB, (792 + copies) * MIB) / MIB;
        assert_eq!([100, 150, 200, 220].map(share), [100, 58, 8, 8]);
    }
}
