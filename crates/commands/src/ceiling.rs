//! The memory ceiling: how much a command may allocate, given the memory that the voters have.
//!
//! ```text
//! 0                                    ceiling   + reserve      the voter's limit
//! ├─ data, scripts, libraries ─────────┼─────────┼─ the process itself, fragmentation ─┤
//!                      ├─ free: replies, temporary buffers, Lua ─┤
//! ```
//!
//! Stored data grows up to the ceiling. The reserve above it keeps reads, scripts and deletions working there. Writes of
//! ordinary size are checked against the limit that a majority of the voters has, so one small host does not stop the
//! cluster. Large allocations are checked against the smallest voter, so no single command kills it.
//!
//! From [`State::MEMORY_BUDGET`] on, that majority consists of voters that are up, and a voter whose resident memory is
//! near its limit reports a lower ceiling. An eviction policy then evicts at the ceiling ([`crate::eviction`]).
//!
//! Invariants: every check is a function of the replicated state, and comes before the allocation and before the
//! command's first change. Without a replicated limit every check passes.
//! Called by: commands whose allocation is not bounded by the size of their request, and the node before each request.

use quorate_keyspace::Value;

use crate::{Error, Read, State, Write};

/// Growth up to this size is an ordinary write: it is only rejected once the data has reached the ceiling.
const SMALL_GROWTH_BYTES_MAX: usize = 1 << 20;
/// Memory that a node needs without any data: code, threads, and the buffers of the log and of connections.
const PROCESS_BYTES: usize = 56 << 20;
/// Large allocations stay this much lower: they come at once, before freed memory has gone back to the system.
const LARGE_MARGIN_BYTES: usize = 16 << 20;
const RESERVE_BYTES_MIN: usize = 8 << 20;

const VOTER_DOWN: &str = "OOM command not allowed when it would exceed the memory of the voters that are up: start the \
     stopped voter, or run quorate backup and delete data";
const PRESSURE: &str = "OOM command not allowed when the cluster's hosts are nearly out of memory: see INFO memory for what \
     uses it, then give the voters more memory, or run quorate backup and delete data";

/// The limits that follow from the voters' memory. The node sets them before each entry; a capture does not hold them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct MemoryCeiling {
    limits: Option<Limits>,
    /// The running script's memory outside the keyspace.
    pub(crate) script_bytes: usize,
}

/// What a node reports about its memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemoryReport {
    /// Its memory limit.
    pub limit_bytes: u64,
    /// Under memory pressure: the most data that it can hold.
    pub data_bytes_max: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Limits {
    /// The ceiling for ordinary writes.
    majority: usize,
    /// The error for such a write, if the ceiling is lower than the voters' limits imply.
    lowered_by: Option<&'static str>,
    /// How far a transaction or a script that began below `majority` may go.
    overdraft: usize,
    /// The ceiling for large allocations.
    smallest: usize,
    reserve: usize,
    /// The size of the data before the entry.
    before_bytes: usize,
}

impl MemoryCeiling {
    /// The limits for voters with these amounts of memory, in ascending order, that hold `used_bytes` of data. A minority
    /// that is too small even for the present data is ignored: nothing would save it.
    pub fn new(ascending: &[u64], used_bytes: usize) -> MemoryCeiling {
        let limits = ascending.get(ascending.len().saturating_sub(1) / 2).map(size).map(|majority| {
            let smallest = ascending.iter().map(size).find(|limit| *limit >= used_bytes);
            let smallest = smallest.map_or(majority, |limit| limit.min(majority));
            Limits {
                majority: ceiling(majority, PROCESS_BYTES),
                lowered_by: None,
                overdraft: overdraft(majority),
                smallest: ceiling(smallest, PROCESS_BYTES + LARGE_MARGIN_BYTES),
                reserve: (smallest / 16).max(RESERVE_BYTES_MIN),
                before_bytes: used_bytes,
            }
        });
        MemoryCeiling { limits, script_bytes: 0 }
    }

    /// Lowers the ceiling to what `quorum` of the voters that are up can hold. Here too, a voter that is too small for
    /// the present data is ignored, so that a restart of another one cannot evict most of a cache.
    #[must_use]
    pub fn with_voters_up(mut self, up: &[MemoryReport], quorum: usize) -> MemoryCeiling {
        let Some(limits) = &mut self.limits else { return self };
        let before_bytes = limits.before_bytes;
        let of_quorum = |amount: fn(&MemoryReport) -> usize| {
            let counted = up.iter().filter(|voter| size(&voter.limit_bytes) >= before_bytes);
            let mut amounts: Vec<usize> = counted.map(amount).collect();
            amounts.sort_unstable();
            amounts.get(amounts.len().saturating_sub(quorum)).copied().unwrap_or(usize::MAX)
        };
        limits.overdraft = limits.overdraft.min(of_quorum(|voter| overdraft(size(&voter.limit_bytes))));
        let by_limits = of_quorum(|voter| MemoryCeiling::of_limit(voter.limit_bytes));
        let by_pressure = of_quorum(|voter| {
            MemoryCeiling::of_limit(voter.limit_bytes).min(size(&voter.data_bytes_max.unwrap_or(u64::MAX)))
        });
        for (lowered, cause) in [(by_limits, VOTER_DOWN), (by_pressure, PRESSURE)] {
            if lowered < limits.majority {
                (limits.majority, limits.lowered_by) = (lowered, Some(cause));
                limits.smallest = limits.smallest.min(lowered);
            }
        }
        self
    }

    /// The ceiling of voters with this memory limit and no memory pressure.
    pub fn of_limit(limit_bytes: u64) -> usize {
        ceiling(size(&limit_bytes), PROCESS_BYTES)
    }

    /// The size of the data from which commands that add data are rejected; `None` while no limit is replicated.
    pub fn ceiling(&self) -> Option<usize> {
        self.limits.map(|limits| limits.majority)
    }

    /// The memory above the ceiling that is kept for replies, temporary buffers and scripts.
    pub fn reserve(&self) -> usize {
        self.limits.map_or(usize::MAX, |limits| limits.reserve)
    }
}

fn size(bytes: &u64) -> usize {
    usize::try_from(*bytes).unwrap_or(usize::MAX)
}

fn ceiling(limit: usize, kept_bytes: usize) -> usize {
    (limit - limit / 8).saturating_sub(kept_bytes).max(limit / 4)
}

fn overdraft(limit: usize) -> usize {
    ceiling(limit, PROCESS_BYTES) + limit / 32
}

impl State {
    /// The most memory that a stored argument takes beyond its bytes.
    pub const ARGUMENT_BYTES: usize = 64;

    /// Whether a request or a transaction may begin that stores about `bytes` of its own arguments.
    pub fn fits_ceiling(&self, bytes: usize) -> bool {
        let Some(limits) = self.memory.limits else { return true };
        if bytes <= SMALL_GROWTH_BYTES_MAX {
            return self.occupied_bytes() < limits.majority || self.evicts_at_ceiling();
        }
        bytes <= self.growth_bytes_max()
    }

    /// The error for a request that does not [fit](State::fits_ceiling). It names what has set the ceiling.
    pub fn ceiling_error(&self) -> Error {
        self.memory.limits.and_then(|limits| limits.lowered_by).map_or(Error::MemoryCeiling, Error::text)
    }

    /// The most that [`State::used_bytes`] can be below the ceiling.
    pub(crate) fn used_bytes_below_ceiling(&self) -> Option<usize> {
        Some(self.memory.ceiling()?.saturating_sub(self.scripts_bytes() + 1))
    }

    /// The memory that is left for replies, temporary buffers and scripts.
    pub fn free_bytes(&self) -> usize {
        self.free_bytes_below(self.memory)
    }

    /// [`State::free_bytes`] for a single node with this memory limit.
    pub fn free_bytes_of(&self, limit_bytes: Option<u64>) -> usize {
        self.free_bytes_below(limit_bytes.map_or(self.memory, |limit| MemoryCeiling::new(&[limit], 0)))
    }

    fn free_bytes_below(&self, ceiling: MemoryCeiling) -> usize {
        let Some(limits) = ceiling.limits else { return usize::MAX };
        let free = (limits.smallest + limits.reserve).saturating_sub(self.occupied_bytes());
        free.max(limits.reserve / 2).max(RESERVE_BYTES_MIN).saturating_sub(self.memory.script_bytes)
    }

    /// The largest reply or temporary buffer. A buffer is copied when it grows, so it gets half of the free memory.
    pub fn buffer_bytes_max(&self) -> usize {
        self.free_bytes() / 2
    }

    /// Rejects a reply or a temporary buffer that is too large.
    pub(crate) fn check_buffer(&self, bytes: usize) -> Result<(), Error> {
        if bytes <= self.buffer_bytes_max() { Ok(()) } else { Err(Error::MemoryCeiling) }
    }

    /// By how much one command may grow the data. A full cache may borrow half of the reserve, because eviction follows.
    pub(crate) fn growth_bytes_max(&self) -> usize {
        let Some(limits) = self.memory.limits else { return usize::MAX };
        let occupied = self.occupied_bytes().saturating_add(self.memory.script_bytes);
        let left = limits.smallest.saturating_sub(occupied);
        if left < limits.reserve / 2 && self.evicts_at_ceiling() {
            return limits.reserve / 2;
        }
        left.max(SMALL_GROWTH_BYTES_MAX)
    }

    /// By how much more a command may grow the data if it replaces these bytes. They are freed only afterwards, so the old
    /// and the new data must fit in the free memory together.
    pub(crate) fn replacement_credit(&self, replaced_bytes: usize) -> usize {
        replaced_bytes.min(self.free_bytes().saturating_sub(self.growth_bytes_max()))
    }

    /// Rejects growth of the data beyond the ceiling.
    pub(crate) fn check_growth(&self, bytes: usize) -> Result<(), Error> {
        let fits = bytes <= SMALL_GROWTH_BYTES_MAX || bytes <= self.growth_bytes_max();
        if fits { Ok(()) } else { Err(Error::MemoryCeiling) }
    }

    /// Rejects growth beyond the overdraft. It bounds a transaction or a script that began below the ceiling, and
    /// commands that have to work at the ceiling although they store something, such as `XREADGROUP`.
    pub(crate) fn check_overdraft(&self, bytes: usize) -> Result<(), Error> {
        let Some(limits) = self.memory.limits else { return Ok(()) };
        let after = self.occupied_bytes().saturating_add(bytes);
        // A cache takes several entries to evict down to a lowered ceiling, and accepts writes meanwhile.
        let is_evicting = || {
            after <= limits.before_bytes + self.scripts_bytes() + limits.reserve / 2
                && self.evicts_at_ceiling()
        };
        if after <= limits.overdraft || is_evicting() { Ok(()) } else { Err(Error::MemoryCeiling) }
    }

    /// The growth that fits both in a buffer and within the overdraft. Near the ceiling, that is more than
    /// [`State::growth_bytes_max`].
    pub(crate) fn overdraft_bytes_max(&self) -> usize {
        let Some(limits) = self.memory.limits else { return usize::MAX };
        limits.overdraft.saturating_sub(self.occupied_bytes()).min(self.buffer_bytes_max())
    }

    /// Rejects growth that is neither ordinary nor within the overdraft, for commands whose bookkeeping is usually small
    /// and must work at the ceiling.
    pub(crate) fn check_bookkeeping(&self, bytes: usize) -> Result<(), Error> {
        self.check_growth(bytes).or_else(|_| self.check_buffer(bytes).and(self.check_overdraft(bytes)))
    }

    /// Whether the data fits beside removed values that are not yet freed. Deleting alone never makes this false. The
    /// garbage differs between nodes, so no result may depend on it.
    pub(crate) fn fits_beside_garbage(&self, garbage_bytes: usize) -> bool {
        self.memory.limits.is_none_or(|limits| {
            self.used_bytes() + garbage_bytes <= limits.smallest.max(limits.before_bytes) + limits.reserve / 2
        })
    }

    /// Whether this entry has changed the size of the data by more than a node may allocate without measuring its
    /// memory. The ceiling alone does not protect it then, because the pages of deleted data may still be resident.
    pub(crate) fn has_changed_much(&self) -> bool {
        self.memory
            .limits
            .is_some_and(|limits| self.used_bytes().abs_diff(limits.before_bytes) > limits.reserve / 4)
    }

    /// Values that a running script deletes stay allocated until it ends, because it may be rolled back.
    fn occupied_bytes(&self) -> usize {
        self.used_bytes() + self.keyspace.journal_bytes() + self.scripts_bytes()
    }

    /// The size of the cached scripts and of the libraries.
    pub fn scripts_bytes(&self) -> usize {
        let counts_functions = self.feature_level >= State::FUNCTIONS_GROWTH;
        let functions_bytes = if counts_functions { self.scripts.registered_bytes() } else { 0 };
        self.scripts.scripts_bytes() + self.scripts.libraries_bytes() + functions_bytes
    }
}

impl Read<'_> {
    /// The memory that is left for this read's reply and temporary buffers.
    pub(crate) fn free_bytes(&self) -> usize {
        self.state.free_bytes_of(self.memory_limit)
    }

    /// As [`State::buffer_bytes_max`].
    pub(crate) fn buffer_bytes_max(&self) -> usize {
        self.free_bytes() / 2
    }

    /// As [`State::check_buffer`].
    pub(crate) fn check_buffer(&self, bytes: usize) -> Result<(), Error> {
        if bytes <= self.buffer_bytes_max() { Ok(()) } else { Err(Error::MemoryCeiling) }
    }
}

impl Write<'_> {
    /// Rejects a change in place that ends at `end`, if it grows a string of `len` bytes too much. Below
    /// [`State::MEMORY_BUDGET`] the whole string counts, because an older node copies one that a snapshot shares.
    pub(crate) fn check_string_edit(&self, len: usize, end: usize) -> Result<(), Error> {
        let is_in_place = self.state.feature_level >= State::MEMORY_BUDGET;
        self.state.check_growth(if is_in_place { end.saturating_sub(len) } else { end.max(len) })
    }

    /// Rejects the removal of `count` of the `len` elements at a key if their reply would be too large.
    pub(crate) fn check_pop(&self, key: &[u8], count: usize, len: usize) -> Result<(), Error> {
        if count <= 1 {
            return Ok(());
        }
        let bytes = self.get(key).map_or(0, |entry| entry.value().heap_bytes());
        self.state.check_buffer(proportional_bytes(bytes, count, len))
    }

    /// Rejects a copy of a value. The copy shares memory with the original only until one changes or a node restarts.
    pub(crate) fn check_copy(&self, value: &Value) -> Result<(), Error> {
        self.state.check_growth(value.heap_bytes())
    }
}

/// The bytes of `count` average elements, where `len` elements take `bytes`.
pub(crate) fn proportional_bytes(bytes: usize, count: usize, len: usize) -> usize {
    if count >= len { bytes } else { bytes.div_ceil(len).saturating_mul(count) }
}

#[cfg(test)]
mod tests {
    use quorate_keyspace::Seed;

    use super::*;

    const MIB: usize = 1 << 20;

    fn state(limits_mib: &[u64], used_bytes: usize) -> State {
        let limits: Vec<u64> = limits_mib.iter().map(|limit| limit << 20).collect();
        State { memory: MemoryCeiling::new(&limits, used_bytes), ..State::new(Seed([0; 16])) }
    }

    #[test]
    fn without_a_limit_everything_fits() {
        let state = state(&[], 0);
        assert_eq!(state.memory.ceiling(), None);
        assert!(state.fits_ceiling(usize::MAX) && state.check_growth(usize::MAX).is_ok());
    }

    #[test]
    fn a_small_voter_limits_large_allocations_and_not_ordinary_writes() {
        let mixed = state(&[400, 4000, 8000], 0);
        assert_eq!(mixed.memory.ceiling(), Some(3444 * MIB));
        assert_eq!(mixed.growth_bytes_max(), 278 * MIB - State::BASE_BYTES);
        let outgrown = state(&[400, 4000, 8000], 401 * MIB);
        assert_eq!(outgrown.growth_bytes_max(), 3428 * MIB - State::BASE_BYTES);
        let two_small = state(&[400, 400, 8000], 401 * MIB);
        assert_eq!(two_small.growth_bytes_max(), 278 * MIB - State::BASE_BYTES);
    }

    #[test]
    fn a_quorum_of_the_voters_that_are_up_sets_the_ceiling() {
        let ceiling = |up: &[(u64, Option<u64>)], used_mib: usize| {
            let report = |(limit, data): &(u64, Option<u64>)| MemoryReport {
                limit_bytes: limit << 20,
                data_bytes_max: data.map(|data| data << 20),
            };
            let mut state = state(&[200, 800, 800], used_mib * MIB);
            state.memory = state.memory.with_voters_up(&up.iter().map(report).collect::<Vec<_>>(), 2);
            (state.memory.ceiling().expect("limits") / MIB, state.ceiling_error())
        };
        let (usual, down, pressure) = (Error::MemoryCeiling, Error::text(VOTER_DOWN), Error::text(PRESSURE));
        assert_eq!(ceiling(&[(200, None), (800, None), (800, None)], 0), (644, usual.clone()));
        assert_eq!(ceiling(&[(200, Some(9)), (800, None), (800, None)], 0), (644, usual.clone()));
        assert_eq!(ceiling(&[(200, None), (800, Some(500)), (800, None)], 0), (500, pressure));
        assert_eq!(ceiling(&[(800, None), (800, None)], 0), (644, usual.clone()));
        assert_eq!(ceiling(&[(200, None), (800, None)], 0), (119, down));
        assert_eq!(
            ceiling(&[(200, None), (800, None)], 201),
            (644, usual),
            "it has outgrown the small voter"
        );
    }

    #[test]
    fn a_single_node_has_its_own_free_memory() {
        let mixed = state(&[400, 4000, 8000], 0);
        assert_eq!(mixed.free_bytes_of(Some(400 << 20)), mixed.free_bytes());
        assert_eq!(mixed.free_bytes_of(Some(4000 << 20)), 3678 * MIB - State::BASE_BYTES);
    }

    #[test]
    fn the_reserve_is_left_at_the_ceiling() {
        let full = state(&[4], 0);
        assert!(!full.fits_ceiling(1));
        assert_eq!(full.free_bytes(), RESERVE_BYTES_MIN);
    }
}
