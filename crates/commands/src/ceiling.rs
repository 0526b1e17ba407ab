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
//! Invariants: every check is a function of the replicated state, and comes before the allocation and before the
//! command's first change. Without a replicated limit every check passes.
//! Called by: commands whose allocation is not bounded by the size of their request, and the node before each request.

use quorate_keyspace::Value;

use crate::{Error, State, Write};

/// Growth up to this size is an ordinary write: it is only rejected once the data has reached the ceiling.
const SMALL_GROWTH_BYTES_MAX: usize = 1 << 20;
/// Memory that a node needs without any data: code, threads, and the buffers of the log and of connections.
const PROCESS_BYTES: usize = 56 << 20;
/// Large allocations stay this much lower: they come at once, before freed memory has gone back to the system.
const LARGE_MARGIN_BYTES: usize = 16 << 20;
const RESERVE_BYTES_MIN: usize = 8 << 20;

/// The limits that follow from the voters' memory. The node sets them before each entry; a capture does not hold them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct MemoryCeiling {
    limits: Option<Limits>,
    /// The running script's memory outside the keyspace.
    pub(crate) script_bytes: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Limits {
    /// The ceiling for ordinary writes.
    majority: usize,
    /// How far a transaction or a script that began below `majority` may go.
    overdraft: usize,
    /// The ceiling for large allocations.
    smallest: usize,
    reserve: usize,
}

impl MemoryCeiling {
    /// The limits for voters with these amounts of memory, in ascending order, that hold `used_bytes` of data. A minority
    /// that is too small even for the present data is ignored: nothing would save it.
    pub fn new(ascending: &[u64], used_bytes: usize) -> MemoryCeiling {
        let bytes = |limit: &u64| usize::try_from(*limit).unwrap_or(usize::MAX);
        let ceiling = |limit: usize, kept| (limit - limit / 8).saturating_sub(kept).max(limit / 4);
        let limits = ascending.get(ascending.len().saturating_sub(1) / 2).map(bytes).map(|majority| {
            let smallest = ascending.iter().map(bytes).find(|limit| *limit >= used_bytes);
            let smallest = smallest.map_or(majority, |limit| limit.min(majority));
            Limits {
                majority: ceiling(majority, PROCESS_BYTES),
                overdraft: ceiling(majority, PROCESS_BYTES) + majority / 32,
                smallest: ceiling(smallest, PROCESS_BYTES + LARGE_MARGIN_BYTES),
                reserve: (smallest / 16).max(RESERVE_BYTES_MIN),
            }
        });
        MemoryCeiling { limits, script_bytes: 0 }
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

impl State {
    /// Whether a request or a transaction may begin that stores about `bytes` of its own arguments.
    pub fn fits_ceiling(&self, bytes: usize) -> bool {
        let Some(limits) = self.memory.limits else { return true };
        if bytes <= SMALL_GROWTH_BYTES_MAX {
            return self.occupied_bytes() < limits.majority;
        }
        bytes <= self.growth_bytes_max()
    }

    /// The memory that is left for replies, temporary buffers and scripts.
    pub fn free_bytes(&self) -> usize {
        let Some(limits) = self.memory.limits else { return usize::MAX };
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

    /// By how much one command may grow the data.
    pub(crate) fn growth_bytes_max(&self) -> usize {
        let Some(limits) = self.memory.limits else { return usize::MAX };
        let occupied = self.occupied_bytes().saturating_add(self.memory.script_bytes);
        limits.smallest.saturating_sub(occupied).max(SMALL_GROWTH_BYTES_MAX)
    }

    /// Rejects growth of the data beyond the ceiling.
    pub(crate) fn check_growth(&self, bytes: usize) -> Result<(), Error> {
        if bytes <= self.growth_bytes_max() { Ok(()) } else { Err(Error::MemoryCeiling) }
    }

    /// Rejects growth beyond the overdraft. It bounds a transaction or a script that began below the ceiling, and
    /// commands that have to work at the ceiling although they store something, such as `XREADGROUP`.
    pub(crate) fn check_overdraft(&self, bytes: usize) -> Result<(), Error> {
        match self.memory.limits {
            Some(limits) if self.occupied_bytes().saturating_add(bytes) > limits.overdraft => {
                Err(Error::MemoryCeiling)
            }
            _ => Ok(()),
        }
    }

    /// Values that a running script deletes stay allocated until it ends, because it may be rolled back.
    fn occupied_bytes(&self) -> usize {
        let scripts_bytes = self.scripts.scripts_bytes() + self.scripts.libraries_bytes();
        self.used_bytes() + self.keyspace.journal_bytes() + scripts_bytes
    }
}

impl Write<'_> {
    /// Rejects a change in place that leaves a string of `len` bytes. All of it counts, not only the growth: the string
    /// is copied if a snapshot shares it, and only this node knows whether one does.
    pub(crate) fn check_string_edit(&self, len: usize) -> Result<(), Error> {
        self.state.check_growth(len)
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
    fn the_reserve_is_left_at_the_ceiling() {
        let full = state(&[4], 0);
        assert!(!full.fits_ceiling(1));
        assert_eq!(full.free_bytes(), RESERVE_BYTES_MIN);
    }
}
