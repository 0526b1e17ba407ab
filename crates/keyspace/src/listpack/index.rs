//! A temporary hash index over a listpack, for commands that search one listpack many times.
//!
//! The hash has no secret: members that all collide cost no more than the linear search that the index replaces.

use super::{ListpackIter, entry};
use crate::Item;

/// An open-addressing table of byte offsets, at most half full.
#[derive(Debug)]
pub(crate) struct ListpackIndex<'a> {
    data: &'a [u8],
    buckets: Vec<usize>,
}

const VACANT: usize = usize::MAX;

impl<'a> ListpackIndex<'a> {
    /// Indexes `len` elements.
    pub(crate) fn new(mut items: ListpackIter<'a>, len: usize) -> ListpackIndex<'a> {
        let data = items.rest();
        let mut index = ListpackIndex { data, buckets: vec![VACANT; (2 * len + 1).next_power_of_two()] };
        loop {
            let offset = data.len() - items.rest().len();
            let Some(item) = items.next() else { return index };
            let bucket = index.bucket_of(item);
            index.buckets[bucket] = offset;
        }
    }

    pub(crate) fn contains(&self, item: Item<'_>) -> bool {
        self.buckets[self.bucket_of(item.integer().map_or(item, Item::Int))] != VACANT
    }

    /// Returns the bucket that holds a canonical item, or the vacant one where it belongs.
    fn bucket_of(&self, item: Item<'_>) -> usize {
        let mask = self.buckets.len() - 1;
        let mut bucket = hash(item) & mask;
        while self.buckets[bucket] != VACANT && entry::first(&self.data[self.buckets[bucket]..]).0 != item {
            bucket = (bucket + 1) & mask;
        }
        bucket
    }
}

fn hash(item: Item<'_>) -> usize {
    let mix = |hash: u64, word: u64| {
        let product = u128::from(hash ^ word) * 0x9e37_79b9_7f4a_7c15;
        (product >> 64) as u64 ^ product as u64
    };
    (match item {
        Item::Int(number) => mix(0, number.cast_unsigned()),
        Item::Bytes(bytes) => {
            let (words, tail) = bytes.as_chunks::<8>();
            let tail = tail.iter().fold(1, |word, byte| word << 8 | u64::from(*byte));
            mix(0, words.iter().fold(mix(0, tail), |hash, word| mix(hash, u64::from_le_bytes(*word))))
        }
    }) as usize
}
