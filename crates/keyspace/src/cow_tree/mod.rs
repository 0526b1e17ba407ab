//! A copy-on-write B+tree indexed by position: the base of lists, sorted sets and streams.
//!
//! Nodes hold at most 64 items or children behind `Arc`s, and all leaves are at one depth. A clone shares the root; a
//! later write copies one node per level. An inner node records the item count and the total weight of each child.
//! Lists use the weight to count the elements in their blocks.
//!
//! ```text
//! root ─► inner ─┬─ 3000 items ─► inner ─┬─ 64 items ─► leaf
//!                └─ 2100 items ─► …      └─ 41 items ─► leaf
//! ```
//!
//! The owner keeps the items sorted (see [`CowTree::partition_point`]), and decides where a large tree is freed.
//!
//! Invariants:
//! - Only the sequence is observable, never the shape of the tree, which depends on history.
//! - After a removal, a small node has only large neighbours, or none.
//! - Cloning a `T` must be cheap, because the first write to a shared leaf clones all its items. Put large items behind
//!   an `Arc`.

mod compact;
mod iter;
mod node;
mod splice;
#[cfg(test)]
mod tests;

use std::ops::Range;
use std::sync::Arc;

pub use iter::TreeIter;
use node::{Child, Node};

/// An item of a [`CowTree`].
pub trait TreeItem: Clone {
    /// Returns the item's contribution to [`CowTree::weight`]. It must depend only on the item.
    fn weight(&self) -> usize {
        1
    }
}

/// A copy-on-write sequence with logarithmic access by position.
#[derive(Clone)]
pub struct CowTree<T> {
    root: Option<Child<T>>,
}

impl<T: TreeItem> CowTree<T> {
    /// Creates an empty sequence.
    pub const fn new() -> CowTree<T> {
        CowTree { root: None }
    }

    /// Returns the number of items.
    pub fn len(&self) -> usize {
        self.root.as_ref().map_or(0, Child::len)
    }

    /// Whether there is no item.
    pub fn is_empty(&self) -> bool {
        self.root.is_none()
    }

    /// Whether both are unchanged clones of one tree, in constant time. `false` does not imply a difference.
    pub fn is_same(&self, other: &CowTree<T>) -> bool {
        let address = |tree: &CowTree<T>| tree.root.as_ref().map(|root| Arc::as_ptr(&root.node));
        address(self) == address(other)
    }

    /// Returns the total weight of the items, in constant time.
    pub fn weight(&self) -> usize {
        self.root.as_ref().map_or(0, Child::weight)
    }

    /// The item at an index.
    pub fn get(&self, index: usize) -> Option<&T> {
        let (leaf, at) = self.leaf_at(index)?;
        leaf.get(at)
    }

    /// The first item.
    pub fn first(&self) -> Option<&T> {
        self.root.as_ref().map(Child::first)
    }

    /// The last item.
    pub fn last(&self) -> Option<&T> {
        self.root.as_ref().map(Child::last)
    }

    /// Returns the item at an index, mutably. To change its weight, use [`CowTree::update`].
    pub fn get_mut(&mut self, index: usize) -> Option<&mut T> {
        // A miss must not copy what a snapshot shares.
        if index >= self.len() {
            return None;
        }
        self.root.as_mut().map(|root| root.get_mut(index))
    }

    /// Changes the item at an index, possibly including its weight. Returns `None` if the index is out of bounds.
    pub fn update<R>(&mut self, index: usize, change: impl FnOnce(&mut T) -> R) -> Option<R> {
        if index >= self.len() {
            return None;
        }
        self.root.as_mut().map(|root| root.update(index, change).0)
    }

    /// Inserts an item before the one at this index, or at the end.
    ///
    /// # Panics
    /// If the index is beyond the end.
    pub fn insert(&mut self, index: usize, item: T) {
        assert!(index <= self.len(), "insert index {index} is out of bounds for length {}", self.len());
        match &mut self.root {
            None => self.root = Some(Child::new(Node::Leaf(vec![item]))),
            Some(root) => {
                if let Some(sibling) = root.insert(index, item) {
                    root.grow_root(sibling);
                }
            }
        }
    }

    /// Adds an item after the last.
    pub fn push_back(&mut self, item: T) {
        self.insert(self.len(), item);
    }

    /// Removes the item at an index, if there is one.
    pub fn remove(&mut self, index: usize) -> Option<T> {
        if index >= self.len() {
            return None;
        }
        let item = self.root.as_mut()?.remove(index);
        self.collapse_root();
        Some(item)
    }

    /// Removes the first item.
    pub fn pop_front(&mut self) -> Option<T> {
        self.remove(0)
    }

    /// Splits off and returns the items from `at` on, in logarithmic time.
    ///
    /// # Panics
    /// If `at` is beyond the end.
    pub fn split_off(&mut self, at: usize) -> CowTree<T> {
        assert!(at <= self.len(), "cannot split a sequence of length {} at {at}", self.len());
        if at == 0 {
            return std::mem::take(self);
        }
        if at == self.len() {
            return CowTree::new();
        }
        let mut upper = CowTree { root: self.root.as_mut().map(|root| root.split(at)) };
        self.collapse_root();
        upper.collapse_root();
        upper
    }

    /// Appends another sequence, in logarithmic time.
    pub fn append(&mut self, other: CowTree<T>) {
        self.root = match (self.root.take(), other.root) {
            (Some(lower), Some(upper)) => Some(Child::join(lower, upper)),
            (lower, upper) => lower.or(upper),
        };
        self.collapse_root();
    }

    /// Removes and returns a range, in logarithmic time. The result may be slow to free.
    ///
    /// # Panics
    /// If the range is not within the sequence.
    pub fn drain(&mut self, range: Range<usize>) -> CowTree<T> {
        assert!(range.start <= range.end, "a range must not end before it starts");
        let upper = self.split_off(range.end);
        let taken = self.split_off(range.start);
        self.append(upper);
        taken
    }

    /// Returns the number of leading items that satisfy the predicate, by which the items must be partitioned.
    pub fn partition_point(&self, predicate: impl FnMut(&T) -> bool) -> usize {
        self.root.as_ref().map_or(0, |root| root.partition_point(predicate))
    }

    /// Returns the item before [`CowTree::partition_point`], in one descent.
    pub fn last_where(&self, predicate: impl FnMut(&T) -> bool) -> Option<&T> {
        self.root.as_ref()?.last_where(predicate)
    }

    /// Returns the index of the item that contains this weight offset, and the offset within it. `None` if out of
    /// bounds.
    pub fn find_weight(&self, unit: usize) -> Option<(usize, usize)> {
        let root = self.root.as_ref()?;
        (unit < root.weight()).then(|| root.find_weight(unit))
    }

    /// Every item in order, from either end.
    pub fn iter(&self) -> TreeIter<'_, T> {
        self.range(0..self.len())
    }

    /// Iterates over a range of indexes, clamped to the length.
    pub fn range(&self, range: Range<usize>) -> TreeIter<'_, T> {
        TreeIter::new(self, range)
    }

    /// Returns the leaf that contains an index, and the offset within it.
    fn leaf_at(&self, index: usize) -> Option<(&[T], usize)> {
        self.root.as_ref().filter(|root| index < root.len()).map(|root| root.leaf_at(index))
    }

    /// Removes an empty root, and roots with a single child.
    fn collapse_root(&mut self) {
        if self.root.as_ref().is_some_and(|root| root.len() == 0) {
            self.root = None;
        }
        while let Some(child) = self.root.as_ref().and_then(Child::only_child) {
            self.root = Some(child);
        }
    }
}

impl<T> Default for CowTree<T> {
    fn default() -> CowTree<T> {
        CowTree { root: None }
    }
}

impl<T: TreeItem> FromIterator<T> for CowTree<T> {
    fn from_iter<I: IntoIterator<Item = T>>(items: I) -> CowTree<T> {
        let mut tree = CowTree::new();
        items.into_iter().for_each(|item| tree.push_back(item));
        tree
    }
}

impl<'a, T: TreeItem> IntoIterator for &'a CowTree<T> {
    type Item = &'a T;
    type IntoIter = TreeIter<'a, T>;

    fn into_iter(self) -> TreeIter<'a, T> {
        self.iter()
    }
}

impl<T: TreeItem + std::fmt::Debug> std::fmt::Debug for CowTree<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}
