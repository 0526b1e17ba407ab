//! Log matching: an entry at an index has one proposer on all nodes, and later entries never come from lesser leaders.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use quorate_storage::LeaderId;

use super::Sample;

#[derive(Debug, Default)]
pub(super) struct Matching {
    /// The proposer of each entry that was seen applied, by index.
    proposers: BTreeMap<u64, LeaderId>,
}

impl Matching {
    /// Returns the proposer of the last entry that was seen applied.
    pub(super) fn last_proposer(&self) -> LeaderId {
        self.proposers.values().next_back().copied().unwrap_or_default()
    }

    pub(super) fn forget_from(&mut self, first: u64) {
        self.proposers.retain(|index, _| *index < first);
    }

    pub(super) fn check(&mut self, sample: &Sample) -> Result<(), String> {
        let Some(entry) = sample.entry else { return Ok(()) };
        let (leader, index) = (entry.leader, entry.index);
        let earlier = self.proposers.range(..=index).next_back();
        let later = self.proposers.range(index..).next();
        for (at, by) in earlier.into_iter().chain(later) {
            let is_in_order = match at.cmp(&index) {
                Ordering::Less => *by <= leader,
                Ordering::Equal => *by == leader,
                Ordering::Greater => *by >= leader,
            };
            if !is_in_order {
                let number = sample.number;
                return Err(format!(
                    "node {number} applied entry {index} of leader {leader:?}, and entry {at} is of {by:?}"
                ));
            }
        }
        self.proposers.insert(index, leader);
        Ok(())
    }
}
