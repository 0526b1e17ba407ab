//! Builds a sorted set without two searches of the packed form for each member.
//!
//! Invariant: the members, the encoding and the accounted size are always those of one `ZADD` for each member.

use super::{HEAD_BYTES, PackedScores, PackedScoresIter, Shared, SortedSetLimits, SortedSetValue};
use super::{compare, push_scored};
use crate::blob::UNSHARED_BYTES_MAX;
use crate::small::Repr;
use crate::{Seed, size_class};

/// A sorted set under construction.
#[derive(Debug)]
pub struct SortedSetBuilder {
    /// The scored members in order of insertion, and their hashes, until there is a `set`.
    unsorted: Vec<u8>,
    hashes: Vec<u32>,
    /// Exists once a member has not fitted the packed form, or may be a duplicate.
    set: Option<SortedSetValue>,
    limits: SortedSetLimits,
    seed: Seed,
}

impl SortedSetBuilder {
    /// Starts an empty sorted set. `seed` is the keyspace's.
    pub fn new(limits: SortedSetLimits, seed: Seed) -> SortedSetBuilder {
        SortedSetBuilder { unsorted: Vec::new(), hashes: Vec::new(), set: None, limits, seed }
    }

    /// As [`SortedSetValue::insert`].
    pub fn insert(&mut self, member: &[u8], score: f64) -> Option<f64> {
        let SortedSetBuilder { unsorted, hashes, set, limits, seed } = self;
        let fits = hashes.len() < limits.entries_max && member.len() <= limits.value_bytes_max;
        if set.is_none() && fits && !score.is_nan() {
            let hash = seed.hash(member) as u32;
            if !hashes.contains(&hash) {
                hashes.push(hash);
                // The packed form has no -0.
                push_scored(unsorted, member, score + 0.0);
                return None;
            }
        }
        set.get_or_insert_with(|| sorted(unsorted)).insert(member, score, *limits, *seed)
    }

    /// Returns [`SortedSetValue::heap_bytes`] of the set so far.
    pub fn heap_bytes(&self) -> usize {
        match (&self.set, self.unsorted.len()) {
            (Some(set), _) => set.heap_bytes(),
            (None, bytes @ ..=UNSHARED_BYTES_MAX) => size_class::round_up(bytes),
            (None, bytes) => HEAD_BYTES + size_class::round_up(bytes),
        }
    }

    /// Returns the sorted set.
    pub fn finish(self) -> SortedSetValue {
        self.set.unwrap_or_else(|| sorted(&self.unsorted))
    }
}

fn sorted(unsorted: &[u8]) -> SortedSetValue {
    let mut members = Vec::from_iter(PackedScoresIter::new(unsorted).map(|(member, score)| (score, member)));
    members.sort_unstable_by(|a, b| compare(*a, *b));
    let mut data = Vec::new();
    size_class::reserve(&mut data, unsorted.len());
    members.into_iter().for_each(|(score, member)| push_scored(&mut data, member, score));
    SortedSetValue { repr: Repr::of(Shared::Packed(PackedScores::of(data))) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Rng;

    #[test]
    fn builds_the_set_that_single_insertions_do() {
        let (mut rng, seed) = (Rng::from_u64(1), Seed([5; 16]));
        let members = |set: &SortedSetValue| {
            Vec::from_iter(set.iter().map(|(member, score)| (member.to_vec(), score.to_bits())))
        };
        for case in 0..300 {
            let limits = SortedSetLimits { entries_max: [0, 5, 128][case % 3], value_bytes_max: 64 };
            let (mut builder, mut model) = (SortedSetBuilder::new(limits, seed), SortedSetValue::new());
            let (names, width_max) = ([200, 1 << 30][case % 2], [8, 8, 30, 64, 66][case % 5]);
            for _ in 0..rng.index(200) {
                let member = format!("{:1$}", rng.index(names), rng.index(width_max)).into_bytes();
                let score = [-0.0, 0.0, 1.0, 0.1, -7.0, f64::INFINITY][rng.index(6)];
                let old = model.insert(&member, score, limits, seed);
                assert_eq!(builder.insert(&member, score), old, "case {case}");
                assert_eq!(builder.heap_bytes(), model.heap_bytes(), "case {case}");
            }
            let set = builder.finish();
            assert_eq!((set.encoding(), set.heap_bytes()), (model.encoding(), model.heap_bytes()));
            assert_eq!(members(&set), members(&model), "case {case}");
        }
    }
}
