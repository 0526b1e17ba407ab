//! The versions of key removals, flushes and swaps, for WATCH on keys that do not exist.
//!
//! To bound memory, there is one version per hash prefix rather than per key. A removal may therefore abort a
//! transaction that watched another missing key with the same prefix, but is never missed. Replies depend on these
//! versions, so snapshots include them. They belong to the database index and do not move with SWAPDB.

use std::sync::Arc;

use crate::Version;

/// The number of hash prefixes.
pub(crate) const PREFIXES: usize = 4096;

/// Versions of the last removals.
#[derive(Clone, Debug, Default)]
pub(crate) struct Removals {
    /// The minimum for every prefix: the version of the last change to the whole database.
    floor: Version,
    /// The version of the last SWAPDB: the minimum version of every existing key.
    swapped: Version,
    /// Allocated with the first removal; shared with snapshots until the next.
    versions: Option<Arc<[Version; PREFIXES]>>,
}

impl Removals {
    pub(crate) fn get(&self, hash: u64) -> Version {
        self.versions.as_ref().map_or(self.floor, |versions| versions[prefix(hash)].max(self.floor))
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
        self.record_prefix(prefix(hash), version);
    }

    pub(crate) fn record_prefix(&mut self, prefix: usize, version: Version) {
        if version <= self.floor {
            return;
        }
        let versions = self.versions.get_or_insert_with(|| Arc::new([Version(0); PREFIXES]));
        if versions[prefix] < version {
            Arc::make_mut(versions)[prefix] = version;
        }
    }

    /// Undoes a [`Removals::record`]; `version` is what [`Removals::get`] returned before it.
    pub(crate) fn restore(&mut self, hash: u64, version: Version) {
        if let Some(versions) = &mut self.versions {
            Arc::make_mut(versions)[prefix(hash)] = version;
        }
    }

    /// Records a removal for every hash prefix.
    pub(crate) fn raise_floor(&mut self, version: Version) {
        if version > self.floor {
            self.floor = version;
            if self.above_floor().next().is_none() {
                self.versions = None;
            }
        }
    }

    /// Iterates over the prefixes whose version exceeds the floor, in order.
    pub(crate) fn above_floor(&self) -> impl Iterator<Item = (usize, Version)> {
        self.versions
            .iter()
            .flat_map(|versions| versions.iter().copied().enumerate())
            .filter(|(_, v)| *v > self.floor)
    }
}

fn prefix(hash: u64) -> usize {
    (hash >> (64 - PREFIXES.trailing_zeros())) as usize
}
