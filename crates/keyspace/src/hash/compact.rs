//! Compaction of a hash in any encoding.

use super::{HashValue, Shared, Table};
use crate::compact::{Compact, Progress, Step};

impl Compact for HashValue {
    fn compact(&mut self, step: &mut Step<'_>) -> Progress {
        let HashValue { repr } = self;
        repr.compact(step)
    }
}

impl Compact for Shared {
    fn compact(&mut self, step: &mut Step<'_>) -> Progress {
        match self {
            Shared::Packed(packed) => packed.compact(step),
            Shared::Table(table) => step.move_box(table, |table| table.clone()),
            Shared::TimedPack(pack) => step.move_box(pack, std::mem::take),
            Shared::TimedTable(timed) => step.move_box(timed, |timed| timed.clone()),
        }
    }
}

impl Compact for Table {
    fn compact(&mut self, step: &mut Step<'_>) -> Progress {
        let Table { map, heap_bytes: _, encoded_bytes: _ } = self;
        map.compact(step)
    }
}
