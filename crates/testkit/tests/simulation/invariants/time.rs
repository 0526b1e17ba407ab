//! The agreed time never runs backwards, from entry to entry on whatever node, and is never ahead of the right time while
//! no more than one clock is wrong: so no key ends early.

use std::collections::BTreeMap;

use quorate_history::{Anomaly, History, Kind};

use super::Look;
use crate::sim;
use crate::world::EPOCH;

/// What clocks that are right may be wrong, with what is between two samples of them, in milliseconds.
const AHEAD_MAX: i64 = 1_000;
/// Less than this is no error, in milliseconds.
const BEHIND_MIN: i64 = 20;

#[derive(Debug, Default)]
pub(crate) struct Time {
    /// By log index.
    clocks: BTreeMap<u64, i64>,
    /// The latest one that any node had applied, by simulated milliseconds.
    latest: BTreeMap<u128, i64>,
    /// When nodes have started again.
    starts: Vec<u128>,
}

impl Time {
    pub(super) fn reborn(&mut self) {
        self.starts.push(sim::now().as_millis());
    }

    /// Whether a key has ended early in the one way that is allowed: it was set while the agreed time was behind, and a
    /// leader that had just started has put that right.
    pub(crate) fn explains(&self, anomaly: &Anomaly, history: &History) -> bool {
        let (Kind::Early | Kind::HeldByTwo, [set, gone]) = (anomaly.kind, &anomaly.operations[..]) else {
            return false;
        };
        let (set, gone) = (&history.operations[*set], &history.operations[*gone]);
        let [called, over, seen] =
            [set.called, set.over(), gone.over()].map(|micros| u128::from(micros / 1_000));
        let stamp = self.latest.range(..=over).next_back().map_or(i64::MAX, |(_, clock)| *clock);
        stamp < EPOCH + called as i64 - BEHIND_MIN
            && self.starts.iter().any(|start| (called..=seen).contains(start))
    }

    pub(super) fn check(&mut self, look: &Look) -> Result<(), String> {
        let index @ 1.. = look.report.applied else { return Ok(()) };
        let (number, clock) = (look.number, look.clock);
        let earlier = self.clocks.range(..=index).next_back().filter(|(_, earlier)| **earlier > clock);
        let later = self.clocks.range(index..).next().filter(|(_, later)| **later < clock);
        if let Some((at, other)) = earlier.or(later) {
            return Err(format!("on node {number} it was {clock} at entry {index}, and {other} at {at}"));
        }
        self.clocks.insert(index, clock);
        if self.latest.last_key_value().is_none_or(|(_, latest)| *latest < clock) {
            self.latest.insert(look.now, clock);
        }
        let ahead = clock - EPOCH - i64::try_from(look.now).unwrap_or(i64::MAX);
        if ahead > AHEAD_MAX {
            return Err(format!("on node {number} the agreed time is {ahead} ms ahead at entry {index}"));
        }
        Ok(())
    }
}
