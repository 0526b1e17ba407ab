//! The memory that writes hold on their way from the batcher through the log to the archive.

use crate::node::{Inner, Node, memory_limit};

#[allow(dead_code, reason = "for INFO and the metrics")]
impl Inner {
    /// Returns the bytes of entries that are not written yet, and of the batches that wait to be proposed here.
    pub(crate) fn log_backlog_bytes(&self) -> usize {
        let running = self.running.get();
        running.map_or(0, |running| running.raft.log_memory().backlog_bytes + running.leader.inbox_bytes())
    }

    /// Returns the bytes of written entries that are still in memory.
    pub(crate) fn log_cache_bytes(&self) -> usize {
        self.running.get().map_or(0, |running| running.raft.log_memory().cache_bytes)
    }

    /// Returns the bytes of this node's write requests that are queued or in flight.
    pub(crate) fn batched_bytes(&self) -> usize {
        self.running.get().map_or(0, |running| running.batcher.held_bytes())
    }

    /// Returns the bytes that the archiver's uploads hold.
    pub(crate) fn archiver_bytes(&self) -> usize {
        self.running.get().map_or(0, |running| running.archiver_memory.get())
    }
}

/// For `quorate-server`; not part of the library's API.
#[doc(hidden)]
impl Node {
    /// Returns the archiver's share of the memory limit. May read the limit from the cgroup's files.
    pub fn archiver_bytes_max(&self) -> usize {
        memory_limit::budget(&self.inner).archiver_bytes()
    }

    /// Counts `bytes` as the archiver's memory until the result is dropped.
    #[must_use]
    pub fn count_archiver_bytes(&self, bytes: usize) -> Box<dyn Send> {
        Box::new(self.inner.running.get().map(|running| running.archiver_memory.count(bytes, ())))
    }
}
