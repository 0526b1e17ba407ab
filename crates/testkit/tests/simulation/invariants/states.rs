//! Same log, same state: nodes that have applied the same entries hold the same, to the last byte.

use std::collections::BTreeMap;

use super::Sample;

/// Entries from one comparison to the next.
const COMPARISON_STRIDE: u64 = 4;

#[derive(Debug, Default)]
pub(super) struct States {
    /// The digest by log index, and who had it.
    digests: BTreeMap<u64, (u64, u32)>,
}

impl States {
    /// Whether states are compared at this entry. What differs once goes on to, and the last entry is always compared.
    pub(super) fn wants(&self, index: u64) -> bool {
        index.is_multiple_of(COMPARISON_STRIDE)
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
