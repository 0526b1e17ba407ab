//! Leader completeness: the newest leader's log has every entry that any node has applied. At level `memory`, a
//! leader may lack entries after all voters have crashed; `losses` then checks which.

use super::Sample;

/// The maximum staleness of the consensus metrics, in milliseconds.
const STALENESS_MAX: u128 = 50;

#[derive(Debug, Default)]
pub(super) struct Completeness {
    highest: Option<(u64, u64)>,
    /// A time, and the last entry that was applied anywhere around then.
    settled: (u128, u64),
    recent: (u128, u64),
}

impl Completeness {
    /// Returns the last entry that any node has applied.
    pub(super) fn applied(&self) -> u64 {
        self.recent.1
    }

    pub(super) fn forget_from(&mut self, first: u64) {
        self.settled.1 = self.settled.1.min(first - 1);
        self.recent.1 = self.recent.1.min(first - 1);
    }

    pub(super) fn check(&mut self, sample: &Sample, may_lose: impl Fn() -> bool) -> Result<(), String> {
        let report = &sample.report;
        let follows = report.leader.map(|leader| (report.term, leader));
        self.highest = self.highest.max(follows);
        let leads = follows.is_some() && follows == self.highest && report.leader == sample.id;
        if leads
            && self.settled.0 + STALENESS_MAX < sample.now
            && report.last_log < self.settled.1
            && !may_lose()
        {
            return Err(format!(
                "node {} leads in term {} with {} entries, and entry {} was applied",
                sample.number, report.term, report.last_log, self.settled.1
            ));
        }
        if self.recent.0 + STALENESS_MAX < sample.now {
            self.settled = self.recent;
            self.recent = (sample.now, self.recent.1);
        }
        self.recent.1 = self.recent.1.max(report.applied);
        Ok(())
    }
}
