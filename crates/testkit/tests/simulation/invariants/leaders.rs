//! One leader at a time has a quorum. Leaders are ordered by term and node (decision 0019): a node that has promised
//! itself to one never goes back to a lesser one.

use std::collections::BTreeMap;

use super::Sample;

/// A term, and the node that leads in it.
type Leader = (u64, u64);

#[derive(Debug, Default)]
pub(super) struct Leaders {
    highest: Option<Leader>,
    /// By node, the greatest leader that it has followed in this life, and its term.
    followed: BTreeMap<u32, (Option<Leader>, u64)>,
}

impl Leaders {
    pub(super) fn restarted(&mut self, number: u32) {
        self.followed.remove(&number);
    }

    /// The greatest leader that a node was seen to follow or to be.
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
