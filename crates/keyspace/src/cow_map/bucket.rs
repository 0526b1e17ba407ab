//! The leaf of the trie: a few dozen pairs, sorted by (hash, key).
//!
//! Each pair is stored next to its hash; a separate array of hashes would cost another cache miss. A lookup estimates
//! the position from the hash and scans the few records from there, which the CPU prefetches. Full hashes are stored,
//! so splits and scans never rehash a key.

use std::cmp::Ordering;

use crate::{Blob, size_class};

/// The most pairs in a bucket, unless their hashes collide.
pub(super) const LEN_MAX: usize = 64;
/// Neighbours merge up to this total. It is half of `LEN_MAX`, so that a bucket does not alternate between split and
/// merge.
pub(super) const MERGED_LEN_MAX: usize = 32;

#[derive(Clone)]
pub(super) struct Bucket<V> {
    pub(super) records: Vec<Record<V>>,
}

#[derive(Clone)]
pub(super) struct Record<V> {
    pub(super) hash: u64,
    pub(super) key: Blob,
    pub(super) value: V,
}

// The memory cost of every key, and of every member of a large set.
const _: () = assert!(size_of::<Record<crate::Entry>>() == 80);
const _: () = assert!(size_of::<Record<()>>() == 32);

impl<V> Bucket<V> {
    pub(super) fn new() -> Bucket<V> {
        Bucket { records: Vec::new() }
    }

    pub(super) fn len(&self) -> usize {
        self.records.len()
    }

    pub(super) fn at(&self, index: usize) -> Option<(u64, &Blob, &V)> {
        self.records.get(index).map(|record| (record.hash, &record.key, &record.value))
    }

    pub(super) fn value_mut(&mut self, index: usize) -> &mut V {
        &mut self.records[index].value
    }

    /// The first index whose hash is not below this one.
    pub(super) fn lower_bound(&self, hash: u64) -> usize {
        self.records.partition_point(|record| record.hash < hash)
    }

    /// Returns the key's index or its insertion point. `consumed` is the number of leading hash bits that all pairs in
    /// the bucket share; the remaining bits give an estimate of the position.
    pub(super) fn find(&self, consumed: u32, hash: u64, key: &[u8]) -> Result<usize, usize> {
        let records = &self.records[..];
        let rest = hash << consumed;
        let mut index = ((u128::from(rest) * records.len() as u128) >> 64) as usize;
        while index > 0 && records[index - 1].hash >= hash {
            index -= 1;
        }
        while let Some(record) = records.get(index) {
            match record.hash.cmp(&hash) {
                Ordering::Less => {}
                Ordering::Equal => match record.key.as_bytes().cmp(key) {
                    Ordering::Less => {}
                    Ordering::Equal => return Ok(index),
                    Ordering::Greater => return Err(index),
                },
                Ordering::Greater => return Err(index),
            }
            index += 1;
        }
        Err(index)
    }

    pub(super) fn insert_at(&mut self, index: usize, hash: u64, key: Blob, value: V) {
        size_class::grow_node(&mut self.records);
        self.records.insert(index, Record { hash, key, value });
    }

    pub(super) fn remove_at(&mut self, index: usize) -> V {
        let record = self.records.remove(index);
        size_class::shrink_node(&mut self.records);
        record.value
    }

    /// Splits off the pairs whose hash is at least `hash`.
    pub(super) fn split_off(&mut self, hash: u64) -> Bucket<V> {
        let upper = self.records.split_off(self.lower_bound(hash));
        self.records.shrink_to_fit();
        Bucket { records: upper }
    }

    /// Adds the pairs of a bucket whose hashes are all greater.
    pub(super) fn append(&mut self, mut upper: Bucket<V>) {
        self.records.reserve_exact(upper.len());
        self.records.append(&mut upper.records);
    }
}
