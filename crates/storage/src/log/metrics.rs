//! Counters and the fsync latency histogram of the log.

use std::sync::atomic::AtomicU64;

use crate::LatencyHistogram;

/// Counters since the log was opened. All are monotonic.
#[derive(Debug, Default)]
pub struct LogMetrics {
    /// Successful fsyncs.
    pub syncs: AtomicU64,
    /// Commit groups written.
    pub commit_groups: AtomicU64,
    /// Commit groups that failed because the disk was full.
    pub disk_full: AtomicU64,
    /// Latency of the write and fsync of each commit group.
    pub sync_time: LatencyHistogram,
}
