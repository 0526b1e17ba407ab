//! Compaction of a set in any encoding.

use super::{SetValue, Shared, Table};
use crate::compact::{Compact, Progress, Step};

impl Compact for SetValue {
    fn compact(&mut self, step: &mut Step<'_>) -> Progress {
        let SetValue { repr } = self;
        repr.compact(step)
    }
}

impl Compact for Shared {
    fn compact(&mut self, step: &mut Step<'_>) -> Progress {
        match self {
            Shared::Ints(ints) => ints.compact(step),
            Shared::Packed(pack) => pack.compact(step),
            Shared::Table(table) => step.move_box(table, |table| table.clone()),
        }
    }
}

impl Compact for Table {
    fn compact(&mut self, step: &mut Step<'_>) -> Progress {
        let Table { map, heap_bytes: _, encoded_bytes: _ } = self;
        map.compact(step)
    }
}
