//! The limit of the Lua heap during one run, and its accounted size under the cluster's memory ceiling.
//!
//! The true heap size is the same on every node only on a fresh machine. Commands are therefore given at least a fixed
//! allowance, and a run on a used machine is abandoned before a fresh one could exceed that allowance. Either way, a
//! command sees the same number on every node.

use mlua::Lua;

use crate::Abort;
use crate::Limits;

/// The heap of a fresh machine is reported in multiples of this.
const GRANULE_BYTES: usize = 1 << 20;
/// A run on a used machine is not worth trying with less.
const USED_BYTES_MIN: usize = 64 << 10;

/// Whether a machine has run other scripts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum History {
    /// It has: the run is valid only if it stays well below all limits.
    Used,
    /// It has not: the run is the same on every node.
    Fresh,
}

/// The heap accounting of one run.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Heap {
    limits: Limits,
    history: History,
    /// The size of the heap before the run.
    base_bytes: usize,
}

impl Heap {
    /// The account of a run that is about to begin.
    pub(crate) fn new(lua: &Lua, limits: Limits, history: History) -> Heap {
        Heap { limits, history, base_bytes: lua.used_memory() }
    }

    /// Whether the ceiling is so close that a run on a used machine would be abandoned at once.
    pub(crate) fn needs_fresh_machine(&self) -> bool {
        self.history == History::Used && self.bytes_max(0) < USED_BYTES_MIN
    }

    /// Sets the heap limit, given the memory that commands retain. Returns false if the heap already exceeds it.
    pub(crate) fn limit(&self, lua: &Lua, retained_bytes: usize) -> bool {
        let limit = self.base_bytes + self.bytes_max(retained_bytes);
        let fits = lua.used_memory() <= limit;
        if fits {
            let _ = lua.set_memory_limit(limit);
        }
        fits
    }

    fn bytes_max(&self, retained_bytes: usize) -> usize {
        let by_ceiling = self.free_bytes(retained_bytes) / 2;
        match self.history {
            History::Fresh => by_ceiling.min(self.limits.memory_bytes_max),
            History::Used => {
                // A fresh machine has to allocate the strings that this one has already.
                let with_margin =
                    (by_ceiling.min(self.limits.free_bytes / 8) / 4 * 3).saturating_sub(self.base_bytes);
                with_margin.min(self.limits.with_margin().memory_bytes_max)
            }
        }
    }

    /// The memory that is left beside what commands retain.
    pub(crate) fn free_bytes(&self, retained_bytes: usize) -> usize {
        self.limits.free_bytes.saturating_sub(retained_bytes)
    }

    /// Returns the heap's accounted size for a command, plus a quarter for the allocator's size classes.
    pub(crate) fn counted_bytes(&self, lua: &Lua) -> usize {
        let allowance = self.limits.memory_bytes_max.min(self.limits.free_bytes / 8);
        let used = lua.used_memory().saturating_sub(self.base_bytes);
        let bytes = match self.history {
            History::Fresh if used > allowance => used.next_multiple_of(GRANULE_BYTES),
            History::Fresh | History::Used => allowance,
        };
        bytes + bytes / 4
    }

    /// Returns the limit that a run with a full heap has reached.
    pub(crate) fn abort_reason(&self, retained_bytes: usize) -> Abort {
        let is_ceiling = self.free_bytes(retained_bytes) / 2 < self.limits.memory_bytes_max;
        if is_ceiling { Abort::Ceiling } else { Abort::Memory }
    }
}
