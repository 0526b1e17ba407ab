//! State machine safety: nodes that have applied the same entries have identical states.

use std::collections::BTreeMap;

use super::Sample;

/// Entries between two comparisons.
const COMPARISON_STRIDE: u64 = 4;

#[derive(Debug, Default)]
pub(super) struct States {
    /// The digest at each log index, and the node that reported it.
    pub(super) digests: BTreeMap<u64, (u64, u32)>,
}

impl States {
    /// Returns whether states are compared at this entry. A divergence persists, and the last entry is always compared.
    pub(super) fn wants(&self, index: u64) -> bool {
        index.is_multiple_of(COMPARISON_STRIDE)
    }

    pub(super) fn forget_from(&mut self, first: u64) {
        self.digests.retain(|index, _| *index < first);
    }

    pub(super) fn check(&mut self, sample: &Sample) -> Result<(), String> {
        let (index, Some(digest)) = (sample.report.applied, sample.digest) else { return Ok(()) };
        let (known, other) = *self.digests.entry(index).or_insert((digest, sample.number));
        if known != digest {
            return Err(format!("at entry {index} the states of nodes {other} and {} differ", sample.number));
        }
        Ok(())
    }
}
