//! At most one leader has a quorum. Leaders are ordered by term and node (decision 0019), and a node that has followed
//! one never goes back to a lesser one.

use std::collections::BTreeMap;

use super::Sample;

/// A term, and the node that leads in it.
type Leader = (u64, u64);

#[derive(Debug, Default)]
pub(super) struct Leaders {
    highest: Option<Leader>,
    /// For each node: the greatest leader that it has followed since its start, and its term.
    followed: BTreeMap<u32, (Option<Leader>, u64)>,
}

impl Leaders {
    pub(super) fn restarted(&mut self, number: u32) {
        self.followed.remove(&number);
    }

    /// Returns the greatest leader that any node has reported.
    pub(super) fn highest(&self) -> Option<Leader> {
        self.highest
    }

    pub(super) fn check(&mut self, sample: &Sample) -> Result<(), String> {
        let follows = sample.report.leader.map(|leader| (sample.report.term, leader));
        let (followed, term) = self.followed.entry(sample.number).or_default();
        if sample.report.term < *term || (follows.is_some() && follows < *followed) {
            let (number, now) = (sample.number, sample.report.term);
            return Err(format!(
                "node {number} went back from leader {followed:?} in term {term} to {follows:?} in {now}"
            ));
        }
        *term = sample.report.term;
        *followed = follows.max(*followed);
        self.highest = self.highest.max(follows);
        Ok(())
    }
}
