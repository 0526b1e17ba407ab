//! The versions of key removals, flushes and swaps, for WATCH on keys that do not exist.
//!
//! To bound memory, there is one version per hash prefix rather than per key. A removal may therefore abort a
//! transaction that watched another missing key with the same prefix, but is never missed. Replies depend on these
//! versions, so snapshots include them. They belong to the database index and do not move with SWAPDB.

use std::sync::Arc;

use crate::Version;

/// The number of hash prefixes.
pub(crate) const SLOTS: usize = 4096;

/// Versions of the last removals.
#[derive(Clone, Debug, Default)]
pub(crate) struct Removals {
    /// The minimum for every slot: the version of the last change to the whole database.
    floor: Version,
    /// The version of the last SWAPDB: the minimum version of every existing key.
    swapped: Version,
    /// Allocated with the first removal; shared with snapshots until the next.
    slots: Option<Arc<[Version; SLOTS]>>,
}

impl Removals {
    pub(crate) fn get(&self, hash: u64) -> Version {
        self.slots.as_ref().map_or(self.floor, |slots| slots[slot(hash)].max(self.floor))
    }

    pub(crate) fn floor(&self) -> Version {
        self.floor
    }

    pub(crate) fn swapped(&self) -> Version {
        self.swapped
    }

    /// Records a swap, which changes every existing key.
    pub(crate) fn record_swap(&mut self, version: Version) {
        self.swapped = self.swapped.max(version);
    }

    /// Whether nothing was ever recorded.
    pub(crate) fn is_empty(&self) -> bool {
        self.floor.0 == 0 && self.swapped.0 == 0 && self.above_floor().next().is_none()
    }

    /// Records a removal. Versions only increase.
    pub(crate) fn record(&mut self, hash: u64, version: Version) {
        self.record_slot(slot(hash), version);
    }

    pub(crate) fn record_slot(&mut self, slot: usize, version: Version) {
        if version <= self.floor {
            return;
        }
        let slots = self.slots.get_or_insert_with(|| Arc::new([Version(0); SLOTS]));
        if slots[slot] < version {
            Arc::make_mut(slots)[slot] = version;
        }
    }

    /// Undoes a [`Removals::record`]; `version` is what [`Removals::get`] returned before it.
    pub(crate) fn restore(&mut self, hash: u64, version: Version) {
        if let Some(slots) = &mut self.slots {
            Arc::make_mut(slots)[slot(hash)] = version;
        }
    }

    /// Records a removal for every hash prefix.
    pub(crate) fn raise_floor(&mut self, version: Version) {
        if version > self.floor {
            self.floor = version;
            if self.above_floor().next().is_none() {
                self.slots = None;
            }
        }
    }

    /// Iterates over the slots whose version exceeds the floor, in order.
    pub(crate) fn above_floor(&self) -> impl Iterator<Item = (usize, Version)> {
        self.slots.iter().flat_map(|slots| slots.iter().copied().enumerate()).filter(|(_, v)| *v > self.floor)
    }
}

fn slot(hash: u64) -> usize {
    (hash >> (64 - SLOTS.trailing_zeros())) as usize
}
