//! This node's memory limit and memory pressure, and their reports through the log, which the memory ceiling follows.
//!
//! A node reports before it becomes ready, and again when either changes, the cluster reaches the feature level, or the
//! leader has reported it as down (`clients::departures`). It writes nothing while the replicated value is right.
//! [`quorate_machine::state::voter_memory`] derives the ceiling.

mod monitor;

use std::sync::Arc;
use std::time::Duration;

use quorate_commands::{MemoryCeiling, MemoryReport};
use tokio::sync::watch;

use super::{Common, Lifecycle, NodeConfig, ReplicationCell, Tasks};
use crate::apply::memory_gate::MemoryGate;
use crate::apply::shared::SharedState;
use crate::host::budget::Budget;
use crate::host::memory;
use crate::replication::peers::Peers;
use crate::requests::batcher::Batcher;
use crate::session::ServerContext;
use quorate_machine::state::internal;
use quorate_machine::state::machine::Replicated;

/// How often the limit is compared with the replicated one. A cgroup's limit may change while the node runs.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long a start waits for its report. A cluster that cannot commit must not keep the node from serving reads.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a start waits for the first reports of the other voters.
const OTHER_VOTERS_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) struct Memory {
    /// The most data that this node can hold, while it is near its memory limit.
    data_bytes_max: watch::Sender<Option<usize>>,
    config: Arc<NodeConfig>,
    context: Arc<ServerContext>,
    shared: Arc<SharedState>,
    peers: Peers,
    memory_gate: Arc<MemoryGate>,
    lifecycle: Arc<Lifecycle>,
    replication: ReplicationCell,
}

impl Memory {
    pub(crate) fn new(common: &Common, lifecycle: &Arc<Lifecycle>, replication: &ReplicationCell) -> Memory {
        Memory {
            data_bytes_max: watch::Sender::new(None),
            config: common.config.clone(),
            context: common.context.clone(),
            shared: common.shared.clone(),
            peers: common.peers.clone(),
            memory_gate: common.memory_gate.clone(),
            lifecycle: lifecycle.clone(),
            replication: replication.clone(),
        }
    }

    pub(crate) fn start_monitor(self: &Arc<Self>, tasks: &Tasks) {
        if !self.config.is_simulated() {
            tasks.spawn_critical_with("memory", |stop| monitor::run(self.clone(), stop));
        }
    }

    pub(crate) fn start_reports(self: &Arc<Self>, tasks: &Tasks, batcher: Arc<Batcher>) {
        tasks.spawn_critical("memory limit", self.clone().keep_reported(batcher));
    }

    /// The node's memory budget.
    pub(crate) fn budget(&self) -> Budget {
        Budget::of(self.limit())
    }

    /// Waits, for a bounded time, until the ceiling reflects this node's limit and those of the other voters.
    pub(crate) async fn report_at_start(&self, batcher: &Batcher) {
        self.context.memory.set_limit(self.limit());
        if tokio::time::timeout(REPORT_TIMEOUT, self.report(batcher)).await != Ok(true) {
            return;
        }
        let mut applied = self.shared.applied.subscribe();
        let others = async {
            while !self.shared.read_async(|replicated| replicated.memory.is_complete()).await {
                let _ = applied.changed().await;
            }
        };
        // A voter that is down reports when it is back.
        let _ = tokio::time::timeout(OTHER_VOTERS_TIMEOUT, others).await;
    }

    /// Keeps the replicated report up to date.
    async fn keep_reported(self: Arc<Self>, batcher: Arc<Batcher>) {
        let mut rounds = self.peers.transport().ticker().every(CHECK_INTERVAL);
        let mut pressure = self.data_bytes_max.subscribe();
        let mut warned = None;
        loop {
            tokio::select! {
                biased;
                _ = rounds.tick() => self.context.memory.set_limit(self.limit()),
                Ok(()) = pressure.changed() => {}
            }
            // Until then the replicated value may be an old one.
            if self.lifecycle.has_caught_up() {
                self.report(&batcher).await;
                self.warn_of_maxmemory(&mut warned).await;
            }
        }
    }

    /// Reports the limit and the pressure if they differ from the replicated ones. Returns whether a report was applied.
    async fn report(&self, batcher: &Batcher) -> bool {
        let (memory, pressure) = (&self.context.memory, *self.data_bytes_max.borrow());
        let own = memory.limit().map(|limit_bytes| {
            let data_bytes_max = pressure.filter(|bytes| *bytes < MemoryCeiling::of_limit(limit_bytes));
            MemoryReport { limit_bytes, data_bytes_max: data_bytes_max.map(|bytes| bytes as u64) }
        });
        let me = batcher.origin().node;
        let is_known = match (self.shared.read_async(|replicated| replicated.memory.report_of(me)).await, own)
        {
            (Some(known), Some(own)) => is_close(known, own, memory.stored_bytes() as u64),
            (known, own) => known == own,
        };
        if is_known || batcher.write_internal(internal::memory_limit(own)).await.is_err() {
            return false;
        }
        tracing::debug!(report = ?own, "replicated the memory limit of this node");
        true
    }

    /// Logs once for each value that `maxmemory` is above the ceiling.
    async fn warn_of_maxmemory(&self, warned: &mut Option<(usize, usize)>) {
        let unreachable = |replicated: &Replicated| {
            let ceiling = replicated.memory.full_ceiling().filter(|_| replicated.memory.is_complete())?;
            Some((replicated.state.settings.maxmemory(), ceiling))
                .filter(|(maxmemory, _)| *maxmemory > ceiling)
        };
        let now = self.shared.read_async(unreachable).await;
        if let Some((maxmemory, ceiling)) = now.filter(|_| std::mem::replace(warned, now) != now) {
            tracing::warn!(
                maxmemory,
                ceiling,
                "maxmemory cannot be reached: data is evicted, or writes are rejected, at the lower memory ceiling. Lower \
                 maxmemory, or give the voters more memory"
            );
        }
        *warned = now;
    }

    /// The memory limit of this node. A simulated node has only its setting.
    fn limit(&self) -> Option<u64> {
        let setting = self.config.process_memory_max;
        if self.config.is_simulated() {
            Some(setting).filter(|bytes| *bytes > 0)
        } else {
            memory::limit(setting)
        }
    }
}

/// Whether two reports differ too little for a log entry. Resident memory fluctuates, and so does the memory of a virtual
/// machine. The ceiling needs to be precise only while the data is near it.
fn is_close(known: MemoryReport, own: MemoryReport, stored_bytes: u64) -> bool {
    let ceiling = |report: MemoryReport| {
        report.data_bytes_max.unwrap_or_else(|| MemoryCeiling::of_limit(report.limit_bytes) as u64)
    };
    let step = Budget::of(Some(own.limit_bytes)).step_bytes() as u64;
    let distance = ceiling(known).min(ceiling(own)).saturating_sub(stored_bytes);
    let has_ended = known.data_bytes_max.is_some() && own.data_bytes_max.is_none();
    known.limit_bytes.abs_diff(own.limit_bytes) <= step
        && ceiling(known).abs_diff(ceiling(own)) <= step.max(distance / 2)
        && !has_ended
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pressure_is_reported_precisely_only_near_the_ceiling() {
        let report = |data_mib: Option<u64>| MemoryReport {
            limit_bytes: 1 << 30,
            data_bytes_max: data_mib.map(|mib| mib << 20),
        };
        let close = |known, own, stored_mib: u64| is_close(report(known), report(own), stored_mib << 20);
        assert!(close(Some(800), Some(795), 795) && !close(Some(800), Some(780), 795));
        assert!(close(Some(800), Some(780), 600) && close(None, Some(835), 835));
        assert!(!close(None, Some(700), 600) && !close(Some(839), None, 0));
    }
}
