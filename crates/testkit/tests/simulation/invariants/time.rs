//! Cluster time never decreases from one entry to the next, on any node. While at most one clock is wrong, it is never
//! ahead of true time, so no key expires early.

use std::collections::{BTreeMap, BTreeSet};

use quorate_history::{Action, Anomaly, AnomalyKind, History};

use super::Sample;
use crate::run::DRIFT;
use crate::sim;
use crate::world::EPOCH;

/// The tolerance for the error of correct clocks and for the time between their samples, in milliseconds.
const AHEAD_MAX: i64 = 1_000;

#[derive(Debug, Default)]
pub(crate) struct Time {
    /// Cluster time by log index.
    clocks: BTreeMap<u64, i64>,
    /// The highest cluster time that any node had applied, by simulated milliseconds.
    latest: BTreeMap<u128, i64>,
    /// The longest time without a new timestamp.
    gap_max_ms: i64,
    /// The times of restarts, with the node.
    starts: Vec<(u128, u32)>,
}

impl Time {
    pub(super) fn restarted(&mut self, number: u32) {
        self.starts.push((sim::now().as_millis(), number));
    }

    /// Returns whether a key expired early in the one allowed way: it was set while cluster time was behind, a majority
    /// of nodes has restarted since, and it lost no more than cluster time was behind.
    pub(crate) fn explains(&self, anomaly: &Anomaly, history: &History, nodes: u32) -> bool {
        let (AnomalyKind::Early | AnomalyKind::HeldByTwo, [set, gone]) =
            (anomaly.kind, &anomaly.operations[..])
        else {
            return false;
        };
        let (set, gone) = (&history.operations[*set], &history.operations[*gone]);
        let (Action::Lend { ttl_ms, .. } | Action::Acquire { ttl_ms, .. }) = set.action else { return false };
        let [called, over, seen] =
            [set.called, set.completed(), gone.completed()].map(|micros| u128::from(micros / 1_000));
        let Some((_, timestamp)) = self.latest.range(..=over).next_back() else { return false };
        let behind = EPOCH + over as i64 - timestamp;
        let lost = (ttl_ms - ttl_ms / DRIFT) as i64 - (seen - called) as i64;
        let started = self.starts.iter().filter(|(at, _)| (called..=seen).contains(at));
        let started: BTreeSet<u32> = started.map(|(_, number)| *number).collect();
        started.len() > nodes as usize / 2 && lost <= behind
    }

    pub(super) fn forget_from(&mut self, first: u64) {
        self.clocks.retain(|index, _| *index < first);
    }

    pub(super) fn check(&mut self, sample: &Sample) -> Result<(), String> {
        let index @ 1.. = sample.report.applied else { return Ok(()) };
        let (number, clock) = (sample.number, sample.clock);
        let earlier = self.clocks.range(..=index).next_back().filter(|(_, earlier)| **earlier > clock);
        let later = self.clocks.range(index..).next().filter(|(_, later)| **later < clock);
        if let Some((at, other)) = earlier.or(later) {
            return Err(format!("on node {number} it was {clock} at entry {index}, and {other} at {at}"));
        }
        self.clocks.insert(index, clock);
        if self.latest.last_key_value().is_none_or(|(_, latest)| *latest < clock) {
            let before = self.latest.last_key_value().map_or(sample.now, |(at, _)| *at);
            self.gap_max_ms = self.gap_max_ms.max((sample.now - before) as i64);
            self.latest.insert(sample.now, clock);
        }
        let ahead = clock - EPOCH - i64::try_from(sample.now).unwrap_or(i64::MAX);
        // Without a leader nothing corrects the rate of the monotonic clocks, which gain up to a sixteenth.
        if ahead > AHEAD_MAX.max(AHEAD_MAX / 2 + self.gap_max_ms / 16) {
            return Err(format!("on node {number} cluster time is {ahead} ms ahead at entry {index}"));
        }
        Ok(())
    }
}
