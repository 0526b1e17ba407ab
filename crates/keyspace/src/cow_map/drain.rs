//! A consuming traversal of cloned maps, which keeps as few copy-on-write copies alive as it can.
//!
//! The drain lets go of the inner nodes at once, and of each bucket as soon as it is visited, so later writes to them
//! copy nothing. A write to a bucket that is not yet visited copies it, and leaves the original as an *orphan* that only
//! the drain holds. Orphans are visited first, because that frees them. A cursor sweeps the remaining buckets for them.
//!
//! Invariants: every pair is visited once. Maps that nobody writes to are visited one after the other, in (hash, key)
//! order. Otherwise the order of buckets depends on timing, so no replicated result may depend on it.

use std::sync::{Arc, Weak};

use super::CowMap;
use super::bucket::Bucket;
use super::node::Child;
use crate::Blob;

/// How far the sweep may advance per visited bucket. A check costs one cache miss, and a visit dozens. While the drain
/// keeps up with the writes, the orphans that it has not yet found are at most about 1/32 of the buckets.
const CHECKS_PER_BUCKET: usize = 16;

/// The order in which a drain visits its maps, which are the databases of a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DrainOrder {
    /// One after the other. The copies that writes to a later one leave stay allocated until its turn.
    Sequential,
    /// Copies are freed first, wherever they are.
    Interleaved,
}

/// The pairs of some maps that are not yet visited.
pub(crate) struct MapDrain<V> {
    order: DrainOrder,
    /// The maps, until the first pair is requested. Creating a drain thus takes constant time.
    maps: Vec<CowMap<V>>,
    /// The buckets of all maps in order; `None` once taken.
    buckets: Vec<Option<Held<V>>>,
    /// For each map, the position in `buckets` after its last.
    ends: Vec<usize>,
    /// All buckets before this position are taken.
    front: usize,
    /// The position that the sweep checks next.
    sweep: usize,
    /// The checks that the sweep has earned and not used.
    checks: usize,
    current: Option<Current<V>>,
}

/// The bucket that is being visited.
struct Current<V> {
    map: usize,
    held: Held<V>,
    /// The index of the next pair.
    next: usize,
}

/// A drain's reference to a bucket.
struct Held<V> {
    /// Only drains hold weak references, so the weak count tells how many of the strong ones are theirs. Declared first,
    /// so that it never outlives `bucket`.
    _mark: Weak<Bucket<V>>,
    bucket: Arc<Bucket<V>>,
}

impl<V> Held<V> {
    /// Whether only drains hold the bucket. There may be several, such as a snapshot and a digest.
    fn is_orphan(&self) -> bool {
        Arc::strong_count(&self.bucket) <= Arc::weak_count(&self.bucket)
    }
}

impl<V> MapDrain<V> {
    pub(crate) fn new(maps: Vec<CowMap<V>>, order: DrainOrder) -> MapDrain<V> {
        let (buckets, ends) = (Vec::new(), Vec::new());
        MapDrain { order, maps, buckets, ends, front: 0, sweep: 0, checks: 0, current: None }
    }

    /// Returns the next pair and the position of its map. It stays the next until [`MapDrain::advance`].
    pub(crate) fn peek(&mut self) -> Option<(usize, &Blob, &V)> {
        if self.current.is_none() {
            self.current = self.take_bucket();
        }
        let Current { map, held, next } = self.current.as_ref()?;
        let (_, key, value) = held.bucket.at(*next).expect("an exhausted bucket is released");
        Some((*map, key, value))
    }

    /// Moves past the pair that [`MapDrain::peek`] returned, and releases its bucket if it was the last in it.
    pub(crate) fn advance(&mut self) {
        let Some(current) = &mut self.current else { return };
        current.next += 1;
        if current.next == current.held.bucket.len() {
            self.current = None;
        }
    }

    /// Takes an orphan if the sweep finds one, and otherwise the first bucket.
    fn take_bucket(&mut self) -> Option<Current<V>> {
        for map in std::mem::take(&mut self.maps) {
            map.root.iter().for_each(|root| hold_buckets(root, &mut self.buckets));
            self.ends.push(self.buckets.len());
        }
        self.front += self.buckets[self.front..].iter().position(Option::is_some)?;
        let position = self.find_orphan().unwrap_or(self.front);
        let held = self.buckets[position].take()?;
        Some(Current { map: self.map_at(position), held, next: 0 })
    }

    fn find_orphan(&mut self) -> Option<usize> {
        let end = match self.order {
            DrainOrder::Sequential => self.ends[self.map_at(self.front)],
            DrainOrder::Interleaved => self.buckets.len(),
        };
        let remaining = self.front..end;
        self.checks = (self.checks + CHECKS_PER_BUCKET).min(remaining.len());
        while self.checks > 0 {
            let position = if remaining.contains(&self.sweep) { self.sweep } else { remaining.start };
            (self.sweep, self.checks) = (position + 1, self.checks - 1);
            if self.buckets[position].as_ref().is_some_and(Held::is_orphan) {
                return Some(position);
            }
        }
        None
    }

    /// The map that the bucket at this position belongs to.
    fn map_at(&self, position: usize) -> usize {
        self.ends.partition_point(|end| *end <= position)
    }
}

/// Appends the non-empty buckets of a subtree in hash order.
fn hold_buckets<V>(child: &Child<V>, into: &mut Vec<Option<Held<V>>>) {
    match child {
        Child::Bucket(..) if child.len() == 0 => {}
        Child::Bucket(_, bucket) => {
            let bucket = Arc::clone(bucket);
            into.push(Some(Held { _mark: Arc::downgrade(&bucket), bucket }));
        }
        Child::Node(_, node) => node.children().iter().for_each(|child| hold_buckets(child, into)),
    }
}

impl<V> std::fmt::Debug for MapDrain<V> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("MapDrain").field("order", &self.order).field("front", &self.front).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Seed;

    const KEYS: u32 = 20_000;

    fn filled() -> CowMap<u32> {
        let mut map = CowMap::new(Seed([7; 16]));
        for n in 0..KEYS {
            map.insert(&n.to_le_bytes(), n);
        }
        map
    }

    fn visit(drain: &mut MapDrain<u32>) -> Option<(usize, u32)> {
        let visited = drain.peek().map(|(map, _, value)| (map, *value));
        drain.advance();
        visited
    }

    fn rest(mut drain: MapDrain<u32>) -> Vec<(usize, u32)> {
        std::iter::from_fn(|| visit(&mut drain)).collect()
    }

    /// Overwrites the last pair in hash order, and returns its old value.
    fn write_last(map: &mut CowMap<u32>) -> u32 {
        let key = map.nth(map.len() - 1).expect("not empty").0.clone();
        map.insert(&key, u32::MAX).expect("the key exists")
    }

    #[test]
    fn unchanged_maps_are_visited_in_order_whether_or_not_the_originals_live() {
        for order in [DrainOrder::Sequential, DrainOrder::Interleaved] {
            let maps = vec![filled(), CowMap::new(Seed([7; 16])), filled()];
            let pairs = maps.iter().enumerate().flat_map(|(at, map)| map.iter().map(move |(_, n)| (at, *n)));
            let expected: Vec<_> = pairs.collect();
            assert!(rest(MapDrain::new(maps.clone(), order)) == expected, "{order:?}, shared");
            assert!(rest(MapDrain::new(maps, order)) == expected, "{order:?}, owned");
        }
    }

    #[test]
    fn a_write_to_a_visited_bucket_copies_nothing() {
        let mut map = filled();
        let key = map.nth(0).expect("not empty").0.clone();
        let before = std::ptr::from_ref(map.get(&key).expect("the key exists"));
        let mut drain = MapDrain::new(vec![map.clone()], DrainOrder::Sequential);
        (0..100).for_each(|_| assert!(visit(&mut drain).is_some()));
        assert!(std::ptr::eq(map.get_mut(&key).expect("the key exists"), before));
    }

    #[test]
    fn an_orphan_is_visited_early_even_if_another_drain_holds_it() {
        let mut map = filled();
        let mut drains = [(); 2].map(|()| MapDrain::new(vec![map.clone()], DrainOrder::Sequential));
        drains.iter_mut().for_each(|drain| assert!(drain.peek().is_some()));
        let old = write_last(&mut map);
        for drain in drains {
            let visited = rest(drain);
            assert_eq!(visited.len(), map.len());
            assert!(visited[..map.len() / 10].contains(&(0, old)));
        }
    }

    #[test]
    fn only_an_interleaved_drain_leaves_its_map_for_an_orphan() {
        let mut maps = vec![filled(), filled()];
        let [sequential, interleaved] = [DrainOrder::Sequential, DrainOrder::Interleaved].map(|order| {
            let mut drain = MapDrain::new(maps.clone(), order);
            assert!(drain.peek().is_some());
            drain
        });
        let old = write_last(&mut maps[1]);
        assert!(rest(interleaved)[..KEYS as usize / 5].contains(&(1, old)));
        assert!(rest(sequential).is_sorted_by_key(|(map, _)| *map));
    }
}
