//! Bounded resources: queues, the log and memory stay within their limits, whatever fails.

use std::sync::LazyLock;

use quorate_engine::NodeConfig;
use quorate_engine::admin::NodeReport;

use super::Sample;
use crate::services::HOLD_BYTES_MAX;
use crate::world::{self, Quotas};

/// Slack in the log's size: a snapshot starts at most once a second, and takes a while on a slow disk.
const LOG_BYTES_SLACK: u64 = 512 << 10;

static OPTIONS: LazyLock<NodeConfig> = LazyLock::new(|| world::options(1, 1, Quotas::default()));

/// A node that exceeds its memory quota is killed, and so are all others, as they apply the same entry.
pub(super) fn check_memory(number: u32, report: &NodeReport, quotas: Quotas) -> Result<(), String> {
    let (used, index) = (report.memory_bytes, report.applied);
    match quotas.memory_bytes {
        Some(quota) if used > quota => {
            Err(format!("node {number} is out of memory at entry {index}: {used} bytes, quota {quota}"))
        }
        _ => Ok(()),
    }
}

pub(super) fn check(sample: &Sample, quotas: Quotas, is_archived: bool) -> Result<(), String> {
    let limits = &OPTIONS.limits;
    // The log's size includes entries that wait in memory for free space.
    let kept = quotas.disk_bytes.unwrap_or(OPTIONS.snapshot_log_bytes + OPTIONS.log_kept_bytes_max);
    let held = if is_archived && quotas.disk_bytes.is_none() { HOLD_BYTES_MAX } else { 0 };
    let log_max = kept + held + LOG_BYTES_SLACK;
    let usage = [
        ("bytes that wait", sample.gauges.waiting_bytes as u64, limits.waiting_bytes_max as u64),
        ("batches in flight", sample.gauges.open as u64, limits.batches_in_flight_max as u64 + 1),
        ("bytes of log", sample.report.log_bytes, log_max),
    ];
    match usage.into_iter().find(|(_, count, max)| count > max) {
        Some((what, count, max)) => {
            Err(format!("node {} has {count} {what}, and {max} are allowed", sample.number))
        }
        None => Ok(()),
    }
}
