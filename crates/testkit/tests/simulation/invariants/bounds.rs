//! Everything that waits or is kept has a bound, whatever goes wrong.

use std::sync::LazyLock;

use quorate::NodeOptions;

use super::Look;
use crate::world;

/// What a log may have beside what it has to keep: a snapshot is begun once a second at most, and a slow disk takes its time.
const LOG_BYTES_MORE: u64 = 512 << 10;

static OPTIONS: LazyLock<NodeOptions> = LazyLock::new(|| world::options(1, 1));

pub(super) fn check(look: &Look) -> Result<(), String> {
    let limits = &OPTIONS.limits;
    let log_max = OPTIONS.snapshot_log_bytes + OPTIONS.log_kept_bytes_max + LOG_BYTES_MORE;
    let figures = [
        ("bytes that wait", look.gauges.waiting_bytes as u64, limits.waiting_bytes_max as u64),
        ("batches in flight", look.gauges.open as u64, limits.batches_in_flight_max as u64 + 1),
        ("bytes of log", look.report.log_bytes, log_max),
    ];
    match figures.into_iter().find(|(_, count, max)| count > max) {
        Some((what, count, max)) => {
            Err(format!("node {} has {count} {what}, and {max} are allowed", look.number))
        }
        None => Ok(()),
    }
}
