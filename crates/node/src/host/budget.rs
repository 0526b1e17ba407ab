//! A node's memory budget: how its memory limit is shared between the consumers of memory.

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
}
