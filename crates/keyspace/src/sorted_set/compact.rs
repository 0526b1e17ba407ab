//! Compaction of a sorted set in any encoding.

use super::{Scored, Shared, SortedSetValue, Tree};
use crate::compact::{Compact, Progress, Step};

impl Compact for SortedSetValue {
    fn compact(&mut self, step: &mut Step<'_>) -> Progress {
        let SortedSetValue { repr } = self;
        repr.compact(step)
    }
}

impl Compact for Shared {
    fn compact(&mut self, step: &mut Step<'_>) -> Progress {
        match self {
            Shared::Packed(packed) => packed.compact(step),
            Shared::Tree(tree) => step.move_box(tree, |tree| tree.clone()),
        }
    }
}

impl Compact for Tree {
    fn compact(&mut self, step: &mut Step<'_>) -> Progress {
        let Tree { order, scores, heap_bytes: _, encoded_bytes: _ } = self;
        step.part(0, |step| {
            order.compact_with(step, |Scored { score: _, member }, step| {
                member.compact_with_twin(step, |member| scores.unshared_key_mut(member))
            })
        })?;
        // The members have moved with the tree.
        step.part(1, |step| scores.compact_with(step, |_, _, _| Ok(())))
    }
}
