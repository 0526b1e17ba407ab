//! The memory that writes hold on their way through the log to the archive.

use std::sync::atomic::Ordering::Relaxed;

use crate::node::{Inner, Node, memory_limit};

impl Inner {
    /// Publishes the memory of the log. Batches that wait to be proposed here count as unwritten entries.
    pub(crate) fn measure_log(&self) {
        let Some(running) = self.running.get() else { return };
        let (log, measured) = (running.raft.log_memory(), &self.context.memory.measured);
        measured.log_backlog_bytes.store((log.backlog_bytes + running.leader.inbox_bytes()) as u64, Relaxed);
        measured.log_cache_bytes.store(log.cache_bytes as u64, Relaxed);
    }
}

impl Node {
    /// Returns the archiver's share of the memory limit. May read the limit from the cgroup's files.
    pub fn archiver_bytes_max(&self) -> usize {
        memory_limit::budget(&self.inner).archiver_bytes()
    }

    /// Counts `bytes` as the archiver's memory until the result is dropped.
    #[must_use]
    pub fn count_archiver_bytes(&self, bytes: usize) -> Box<dyn Send> {
        Box::new(self.inner.context.memory.archiver.count(bytes, ()))
    }
}
