//! Compaction of a database: its keys and values, then its expiry indexes.

use super::Db;
use crate::compact::{Compact, Progress, Step};
use crate::{Entry, Millis};

impl Compact for Db {
    fn compact(&mut self, step: &mut Step<'_>) -> Progress {
        // The other fields own whole pages, or allocations that do not outlive a request or a blocked client.
        let Db { map, expiries, field_expiries, .. } = self;
        step.part(0, |step| map.compact(step))?;
        for (number, index) in [(1, expiries), (2, field_expiries)] {
            step.part(number, |step| {
                index.compact_with(step, |(Millis(_), key), step| {
                    key.compact_with_twin(step, |key| map.unshared_key_mut(key))
                })
            })?;
        }
        Ok(())
    }
}

impl Compact for Entry {
    fn compact(&mut self, step: &mut Step<'_>) -> Progress {
        self.value_mut().compact(step)
    }
}
