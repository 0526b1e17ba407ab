//! A copy-on-write hash trie: constant-time clone, no rehashing pauses, iteration in hash order.
//!
//! The trie is keyed by a 64-bit hash. Nodes have 64 branches (six bits per level), buckets hold at most 64 pairs,
//! and both are behind `Arc`s. A clone shares the root; a later write copies one node per level and one bucket. An
//! overflowing bucket is split on the next hash bit. See `docs/decisions/0003-copy-on-write-keyspace.md`.
//!
//! ```text
//! root ─► node ─┬─► bucket      branches 0..32 share one bucket
//!               ├─► bucket      branches 32..48
//!               └─► node ─► …   branch 48 was full and got a level of its own
//! ```
//!
//! The owner chooses the seed, and decides where a large map is freed.
//!
//! Invariants:
//! - Iteration is ordered by (hash, key), so it depends on the contents and the seed, never on history.
//! - `get` hashes once and allocates nothing.
//! - Only keys that share the first 60 bits of their hash can make a bucket exceed its bound.
//! - Memory is released: small neighbours merge, and a node with few entries collapses into a bucket.

mod bucket;
mod compact;
mod cursor;
mod drain;
mod iter;
mod node;
#[cfg(test)]
mod tests;

use crate::{Blob, Seed};
pub use cursor::CursorFormat;
pub use drain::DrainOrder;
pub(crate) use drain::MapDrain;
pub use iter::Iter;
use node::{Child, MapKey};

/// A map from bytes to `V`, ordered by (hash, key).
#[derive(Clone)]
pub struct CowMap<V> {
    seed: Seed,
    root: Option<Child<V>>,
}

impl<V: Clone> CowMap<V> {
    /// An empty map that hashes under this seed.
    pub fn new(seed: Seed) -> CowMap<V> {
        CowMap { seed, root: None }
    }

    /// The seed under which keys are hashed.
    pub fn seed(&self) -> Seed {
        self.seed
    }

    /// Returns the number of keys.
    pub fn len(&self) -> usize {
        self.root.as_ref().map_or(0, Child::len)
    }

    /// Whether there is no key.
    pub fn is_empty(&self) -> bool {
        self.root.is_none()
    }

    /// The value of a key.
    pub fn get(&self, key: &[u8]) -> Option<&V> {
        self.get_hashed(self.seed.hash(key), key).map(|(_, value)| value)
    }

    /// The stored key and its value.
    pub fn get_key_value(&self, key: &[u8]) -> Option<(&Blob, &V)> {
        self.get_hashed(self.seed.hash(key), key)
    }

    /// Returns the value of a key, mutably.
    pub fn get_mut(&mut self, key: &[u8]) -> Option<&mut V> {
        self.get_mut_hashed(self.seed.hash(key), key)
    }

    /// Sets the value of a key; returns the old one.
    pub fn insert(&mut self, key: &[u8], value: V) -> Option<V> {
        self.insert_hashed(self.seed.hash(key), key, value)
    }

    /// Like `insert`, but shares the bytes of a key that is also stored elsewhere.
    pub(crate) fn insert_shared(&mut self, key: &Blob, value: V) -> Option<V> {
        self.insert_hashed(self.seed.hash(key), key, value)
    }

    /// Removes a key; returns its value.
    pub fn remove(&mut self, key: &[u8]) -> Option<V> {
        self.remove_hashed(self.seed.hash(key), key)
    }

    /// Returns the pair of this rank in iteration order, at the cost of a lookup. A uniform rank gives a uniform
    /// sample.
    pub fn nth(&self, rank: usize) -> Option<(&Blob, &V)> {
        self.root.as_ref()?.nth(rank)
    }

    /// Returns the rank of a key in iteration order, if it is present.
    pub fn rank(&self, key: &[u8]) -> Option<usize> {
        self.root.as_ref()?.rank(self.seed.hash(key), key)
    }

    /// Every pair, ordered by (hash, key): a function of contents and seed alone.
    pub fn iter(&self) -> Iter<'_, V> {
        self.iter_from(0)
    }

    /// Visits at least `count` pairs from a cursor on, if that many remain. Returns the next cursor, or 0 at the end.
    ///
    /// A cursor is a prefix of the next hash to visit, so it is valid on every clone and after any change. A key that
    /// is present throughout the scan is visited once. Keys that share the prefix are visited together;
    /// [`CursorFormat`] determines its length.
    pub fn scan(
        &self,
        cursor: u64,
        count: usize,
        cursors: CursorFormat,
        mut visit: impl FnMut(&Blob, &V),
    ) -> u64 {
        let Some(start) = cursors.position(cursor) else { return 0 };
        let mut pairs = self.iter_from(start);
        let mut last = 0;
        let mut visited = 0_usize;
        while let Some((hash, key, value)) = pairs.next_hashed() {
            if let Some(surplus) = visited.checked_sub(count.max(1))
                && let Some(next) = cursors.between(last, hash, self.len(), surplus)
            {
                return next;
            }
            last = hash;
            visited += 1;
            visit(key, value);
        }
        0
    }

    /// The pairs whose hash is at least this.
    pub(crate) fn iter_from(&self, hash: u64) -> Iter<'_, V> {
        Iter::new(self.root.as_ref(), hash)
    }

    /// Returns the pairs after the given one, which may have been removed.
    pub(crate) fn iter_after(&self, last_hash: u64, last_key: &Blob) -> Iter<'_, V> {
        let mut pairs = self.iter_from(last_hash);
        loop {
            let here = pairs.clone();
            match pairs.next_hashed() {
                Some((hash, key, _)) if (hash, key) <= (last_hash, last_key) => {}
                _ => return here,
            }
        }
    }

    pub(crate) fn get_hashed(&self, hash: u64, key: &[u8]) -> Option<(&Blob, &V)> {
        self.root.as_ref()?.get(hash, key)
    }

    pub(crate) fn get_mut_hashed(&mut self, hash: u64, key: &[u8]) -> Option<&mut V> {
        // A miss must not copy what a snapshot shares.
        self.get_hashed(hash, key)?;
        self.root.as_mut()?.get_mut(hash, key)
    }

    pub(crate) fn insert_hashed<K: MapKey>(&mut self, hash: u64, key: K, value: V) -> Option<V> {
        let root = self.root.get_or_insert_with(Child::empty);
        let old = root.insert(0, 0, hash, key, value);
        if old.is_none() {
            root.grow_root();
        }
        old
    }

    pub(crate) fn remove_hashed(&mut self, hash: u64, key: &[u8]) -> Option<V> {
        // A miss must not copy what a snapshot shares.
        self.get_hashed(hash, key)?;
        let root = self.root.as_mut()?;
        let old = root.remove(0, 0, hash, key);
        if root.len() == 0 {
            self.root = None;
        }
        old
    }
}

impl<V: Clone + std::fmt::Debug> std::fmt::Debug for CowMap<V> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

impl<'a, V: Clone> IntoIterator for &'a CowMap<V> {
    type Item = (&'a Blob, &'a V);
    type IntoIter = Iter<'a, V>;

    fn into_iter(self) -> Iter<'a, V> {
        self.iter()
    }
}
