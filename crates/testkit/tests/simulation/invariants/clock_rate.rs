//! Cluster time advances at the rate of real time while one node leads, so no key lives too long. `time` checks that it
//! is monotonic and never ahead.
//!
//! The moment at which an entry was timestamped is not observable. It lies after the last sample in which the leader's
//! log lacked the entry, and before the first in which a node had applied it.

use std::collections::BTreeMap;

use quorate_engine::admin::NodeReport;
use quorate_storage::{LeaderId, LogId};

use super::Sample;
use crate::run::DRIFT;

/// The rounding error from simulation ticks and whole milliseconds.
const COARSE_MS: u128 = 6;

#[derive(Debug, Default)]
pub(super) struct ClockRate {
    /// The last entry that any node has applied.
    last: Option<Applied>,
    /// For each leader, when its log was last seen to end with that entry.
    still: BTreeMap<LeaderId, u128>,
}

#[derive(Debug, Clone, Copy)]
struct Applied {
    entry: LogId,
    clock: i64,
    /// When it was first seen.
    at: u128,
    /// Whether its timestamp is known to come from its own leader.
    is_own: bool,
}

impl ClockRate {
    /// Records where a leader's log ends. Called for every sample, changed or not.
    pub(super) fn note(&mut self, id: Option<u64>, report: &NodeReport, now: u128) {
        if let Some(node) = id.filter(|id| report.leader == Some(*id))
            && self.last.is_some_and(|last| last.entry.index == report.last_log)
        {
            self.still.insert(LeaderId { term: report.term, node }, now);
        }
    }

    pub(super) fn check(&mut self, sample: &Sample) -> Result<(), String> {
        let is_next = |entry: &LogId| self.last.is_none_or(|last| last.entry.index < entry.index);
        let Some(entry) = sample.entry.filter(|entry| entry.index == sample.report.applied).filter(is_next)
        else {
            return Ok(());
        };
        let before = self.last.filter(|last| last.entry.leader == entry.leader && last.clock < sample.clock);
        self.last = Some(Applied { entry, clock: sample.clock, at: sample.now, is_own: before.is_some() });
        let still = std::mem::take(&mut self.still).remove(&entry.leader);
        let (Some(before), Some(still)) = (before.filter(|before| before.is_own), still) else {
            return Ok(());
        };
        let (passed, counted) = (still - before.at, sample.clock.abs_diff(before.clock));
        if u128::from(counted + counted / DRIFT) + COARSE_MS < passed {
            let (from, to) = (before.entry.index, entry.index);
            return Err(format!(
                "{passed} ms passed between the entries {from} and {to}, and {counted} of cluster time"
            ));
        }
        Ok(())
    }
}
