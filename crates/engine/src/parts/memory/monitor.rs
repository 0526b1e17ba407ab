//! The memory monitor: measures this node's memory, compacts it, and derives its memory pressure.
//!
//! It runs from the start, because recovery needs the limit too. A simulated node has none.
//!
//! Invariant: memory pressure follows only from measurements of a node that has caught up, and during which no snapshot
//! was being loaded. Loaded data is not accounted until it is complete, so it would count as overhead.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use tokio_util::sync::CancellationToken;

use super::Memory;
use crate::apply::compaction::Urgency;
use crate::host::budget::{LASTING_SAMPLES, Lasting, Pressure, RecentDeletions};
use crate::host::{memory, process};
use crate::parts::Stage;

/// How often a node that uses more than half of its limit measures.
const NEAR_INTERVAL: Duration = Duration::from_millis(100);
const FAR_INTERVAL: Duration = Duration::from_secs(1);
/// A node is quiet while it applies fewer writes per second.
const QUIET_WRITES_MAX: f64 = 1000.0;

/// Measures and compacts until the node stops.
pub(super) async fn run(part: Arc<Memory>, stop: CancellationToken) {
    let mut monitor = Monitor { pressure: Pressure::new(part.config.is_embedded), ..Monitor::default() };
    while !stop.is_cancelled() {
        let measured = part.clone();
        let round = tokio::task::spawn_blocking(move || (monitor.round(&measured), monitor));
        let Ok((pause, after)) = round.await else { return };
        monitor = after;
        if let Some(pause) = pause {
            let next = part.peers.transport().ticker().next(pause);
            stop.run_until_cancelled(tokio::time::sleep_until(next)).await;
        }
    }
}

#[derive(Debug, Default)]
struct Monitor {
    pressure: Pressure,
    deletions: RecentDeletions,
    /// The use beyond the data, without buffers and snapshot copies.
    overhead: Lasting,
    /// How many measurements in a row may count towards memory pressure.
    settled_samples: usize,
    /// The number of applied writes at the last round.
    writes: Option<(u64, Instant)>,
    is_above_pressure: bool,
}

impl Monitor {
    /// Returns the interval until the next round, or `None` while compaction continues.
    fn round(&mut self, part: &Memory) -> Option<Duration> {
        let memory = &part.context.memory;
        let limit = self.measure(part);
        let (budget, stats) = (memory.budget(), memory.allocator_stats().unwrap_or_default());
        let (writes, now) = (part.shared.writes(), Instant::now());
        let is_quiet = self.writes.replace((writes, now)).is_some_and(|(before, at)| {
            ((writes - before) as f64) < QUIET_WRITES_MAX * (now - at).as_secs_f64()
        });
        let left = budget.pressure_bytes().saturating_sub(memory.lasting_bytes());
        let urgency = match is_quiet {
            true => Urgency::Quiet,
            false if stats.fragmented_bytes() > left as u64 => Urgency::Soon,
            false => Urgency::Busy,
        };
        if part.memory_gate.compactor.run(&part.shared, memory, urgency) {
            return None;
        }
        Some(if memory.measured.used_bytes.load(Relaxed) > limit / 2 { NEAR_INTERVAL } else { FAR_INTERVAL })
    }

    /// Publishes the measurements and the memory pressure. Returns the tightest limit.
    fn measure(&mut self, part: &Memory) -> u64 {
        let (context, setting) = (&part.context, part.config.process_memory_max);
        let (memory, measured) = (&context.memory, &context.memory.measured);
        let was_loading = part.shared.is_loading();
        let mut usage = memory::tightest_usage(setting);
        measured.limit_bytes.store(usage.max, Relaxed);
        let budget = memory.budget();
        let deleted_bytes = self.deletions.update(Instant::now(), memory.stored_bytes());
        if budget.needs_release(usage.used as usize, deleted_bytes) {
            context.release_memory();
            usage = memory::tightest_usage(setting);
        }
        let (resident, had_captures) = (process::resident_bytes(), memory.captures.get() > 0);
        measure_log(part);
        let parts = context.memory_parts(memory.sample(resident));
        measured.used_bytes.store(usage.used, Relaxed);
        measured.others_bytes.store(usage.used.saturating_sub(resident) as usize, Relaxed);
        measured.is_archived.store(part.config.holds.is_archived, Relaxed);
        context.measure_claimed_bytes(resident);
        if was_loading || part.shared.is_loading() {
            self.settled_samples = 0;
            return usage.max;
        }
        // A script's heap and removed values are about to be freed.
        if part.shared.is_busy() || memory.garbage.get() > 0 {
            return usage.max;
        }
        if !had_captures && memory.captures.get() == 0 {
            measured.process_bytes.store(parts.process, Relaxed);
        }
        let buffers = parts.clients.saturating_sub(context.clients.memory.connections_bytes() as u64);
        let (stored, passing) = (memory.stored_bytes(), buffers + parts.log_backlog + parts.snapshot_copies);
        // An upload starts whatever else is in memory, so its memory is reserved.
        let lasting = usage.used.saturating_sub(passing) as usize + memory.archiver_reserve_bytes();
        let overhead = self.overhead.update(lasting.saturating_sub(stored));
        measured.overhead_bytes.store(overhead, Relaxed);
        self.settled_samples = match part.lifecycle.stage() {
            Stage::Configuring | Stage::Serving => self.settled_samples.saturating_add(1),
            // A replay needs memory that it frees afterwards.
            Stage::Recovering | Stage::Blank | Stage::Rejoining | Stage::CatchingUp | Stage::Leaderless => 0,
            Stage::Reloading | Stage::Removed | Stage::Ended => 0,
        };
        if self.settled_samples < LASTING_SAMPLES {
            return usage.max;
        }
        let data_max = self.pressure.update(budget, stored, stored + overhead);
        part.data_bytes_max.send_if_modified(|known| std::mem::replace(known, data_max) != data_max);
        self.log_changes(part, &usage, stored + overhead);
        usage.max
    }

    fn log_changes(&mut self, part: &Memory, usage: &memory::Usage, lasting_bytes: usize) {
        let budget = part.context.memory.budget();
        let (percent, max_bytes, limit) = (usage.percent(), usage.max, usage.limit);
        let is_full = lasting_bytes >= budget.pressure_bytes();
        if is_full && !std::mem::replace(&mut self.is_above_pressure, true) {
            tracing::warn!(
                percent,
                max_bytes,
                "memory usage is close to {limit}; the node lowers the memory ceiling, so data is evicted or writes \
                 are rejected. See INFO memory for what uses it"
            );
        } else if lasting_bytes + 8 * budget.step_bytes() < budget.pressure_bytes()
            && std::mem::take(&mut self.is_above_pressure)
        {
            tracing::info!(percent, max_bytes, "memory usage is back to normal");
        }
    }
}

/// Publishes the memory of the log.
fn measure_log(part: &Memory) {
    let Some(replication) = part.replication.get() else { return };
    let (log, measured) = (replication.log_memory(), &part.context.memory.measured);
    measured.log_backlog_bytes.store(log.backlog_bytes as u64, Relaxed);
    measured.log_cache_bytes.store(log.cache_bytes as u64, Relaxed);
}
