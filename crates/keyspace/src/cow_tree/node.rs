//! The tree's nodes: access by position, and single-item changes that split and merge nodes.

use std::sync::Arc;

use super::TreeItem;
use crate::size_class;

/// Most items in a leaf, and most children of an inner node.
pub(super) const ENTRIES_MAX: usize = 64;
/// A node with at most this many entries tries to merge with a neighbour.
const SMALL_ENTRIES_MAX: usize = 16;
/// Neighbours merge up to this total. It is below `ENTRIES_MAX`, so that a node does not alternate between split and
/// merge.
const MERGED_ENTRIES_MAX: usize = 48;

#[derive(Clone)]
pub(super) enum Node<T> {
    /// Items; at least one.
    Leaf(Vec<T>),
    /// Children of one height; at least one.
    Inner(Vec<Child<T>>),
}

/// A subtree with its item count and weight.
#[derive(Clone)]
pub(super) struct Child<T> {
    len: usize,
    weight: usize,
    pub(super) node: Arc<Node<T>>,
}

// 64 of them are copied for the first write to a node after a clone.
const _: () = assert!(size_of::<Child<u8>>() == 24 && size_of::<Option<Child<u8>>>() == 24);

impl<T> Node<T> {
    pub(super) fn entry_count(&self) -> usize {
        match self {
            Node::Leaf(items) => items.len(),
            Node::Inner(children) => children.len(),
        }
    }
}

impl<T> Child<T> {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn weight(&self) -> usize {
        self.weight
    }

    /// How many levels are below.
    pub(super) fn height(&self) -> u32 {
        match &*self.node {
            Node::Leaf(_) => 0,
            Node::Inner(children) => 1 + children[0].height(),
        }
    }
}

impl<T: TreeItem> Child<T> {
    pub(super) fn new(node: Node<T>) -> Child<T> {
        let mut child = Child { len: 0, weight: 0, node: Arc::new(node) };
        child.recount();
        child
    }

    /// Recomputes `len` and `weight` from the entries.
    pub(super) fn recount(&mut self) {
        (self.len, self.weight) = match &*self.node {
            Node::Leaf(items) => (items.len(), items.iter().map(T::weight).sum()),
            Node::Inner(children) => {
                (children.iter().map(|c| c.len).sum(), children.iter().map(|c| c.weight).sum())
            }
        };
    }

    /// Returns the child of an inner node that has exactly one.
    pub(super) fn only_child(&self) -> Option<Child<T>> {
        match &*self.node {
            Node::Inner(children) if children.len() == 1 => Some(children[0].clone()),
            _ => None,
        }
    }

    pub(super) fn first(&self) -> &T {
        let mut child = self;
        loop {
            match &*child.node {
                Node::Leaf(items) => return &items[0],
                Node::Inner(children) => child = &children[0],
            }
        }
    }

    pub(super) fn last(&self) -> &T {
        let mut child = self;
        loop {
            match &*child.node {
                Node::Leaf(items) => return &items[items.len() - 1],
                Node::Inner(children) => child = &children[children.len() - 1],
            }
        }
    }

    /// Returns the leaf that contains a valid index, and the offset within it.
    pub(super) fn leaf_at(&self, mut index: usize) -> (&[T], usize) {
        let mut child = self;
        loop {
            match &*child.node {
                Node::Leaf(items) => return (items, index),
                Node::Inner(children) => {
                    let (at, rest) = locate(children, index, |child| child.len);
                    (child, index) = (&children[at], rest);
                }
            }
        }
    }

    pub(super) fn partition_point(&self, mut predicate: impl FnMut(&T) -> bool) -> usize {
        let (mut child, mut before) = (self, 0);
        loop {
            match &*child.node {
                Node::Leaf(items) => return before + items.partition_point(predicate),
                Node::Inner(children) => {
                    let at = children[1..].partition_point(|child| predicate(child.first()));
                    before += children[..at].iter().map(|child| child.len).sum::<usize>();
                    child = &children[at];
                }
            }
        }
    }

    pub(super) fn last_where(&self, mut predicate: impl FnMut(&T) -> bool) -> Option<&T> {
        let mut child = self;
        loop {
            match &*child.node {
                Node::Leaf(items) => return items[..items.partition_point(predicate)].last(),
                Node::Inner(children) => {
                    child = &children[children[1..].partition_point(|child| predicate(child.first()))];
                }
            }
        }
    }

    /// Returns the index of the item that contains a valid weight offset, and the offset within it.
    pub(super) fn find_weight(&self, mut unit: usize) -> (usize, usize) {
        let (mut child, mut before) = (self, 0);
        loop {
            match &*child.node {
                Node::Leaf(items) => {
                    let (at, rest) = locate(items, unit, T::weight);
                    return (before + at, rest);
                }
                Node::Inner(children) => {
                    let (at, rest) = locate(children, unit, |child| child.weight);
                    before += children[..at].iter().map(|child| child.len).sum::<usize>();
                    (child, unit) = (&children[at], rest);
                }
            }
        }
    }

    pub(super) fn get_mut(&mut self, mut index: usize) -> &mut T {
        let mut child = self;
        loop {
            match Arc::make_mut(&mut child.node) {
                Node::Leaf(items) => return &mut items[index],
                Node::Inner(children) => {
                    let (at, rest) = locate(children, index, |child| child.len);
                    (child, index) = (&mut children[at], rest);
                }
            }
        }
    }

    /// Changes an item. Returns the closure's result and the item's old and new weight.
    pub(super) fn update<R>(&mut self, index: usize, change: impl FnOnce(&mut T) -> R) -> (R, usize, usize) {
        let (result, old, new) = match Arc::make_mut(&mut self.node) {
            Node::Leaf(items) => {
                let item = &mut items[index];
                let old = item.weight();
                let result = change(item);
                (result, old, item.weight())
            }
            Node::Inner(children) => {
                let (at, rest) = locate(children, index, |child| child.len);
                children[at].update(rest, change)
            }
        };
        self.weight = self.weight - old + new;
        (result, old, new)
    }

    /// Inserts an item. If this node had to split, returns its new right sibling.
    pub(super) fn insert(&mut self, index: usize, item: T) -> Option<Child<T>> {
        let weight = item.weight();
        let sibling = match Arc::make_mut(&mut self.node) {
            Node::Leaf(items) => insert_or_split(items, index, item).map(Node::Leaf),
            Node::Inner(children) => {
                // At a border the item goes to the end of the child before it.
                let (at, rest) = match index.checked_sub(1) {
                    Some(before) => locate(children, before, |child| child.len),
                    None => (0, 0),
                };
                let rest = if index == 0 { 0 } else { rest + 1 };
                let sibling = children[at].insert(rest, item);
                sibling.and_then(|sibling| insert_or_split(children, at + 1, sibling)).map(Node::Inner)
            }
        };
        match sibling {
            None => {
                self.len += 1;
                self.weight += weight;
                None
            }
            Some(node) => {
                self.recount();
                Some(Child::new(node))
            }
        }
    }

    /// Puts a node above this one and its sibling.
    pub(super) fn grow_root(&mut self, sibling: Child<T>) {
        let (len, weight) = (self.len + sibling.len, self.weight + sibling.weight);
        let children = vec![self.clone(), sibling];
        *self = Child { len, weight, node: Arc::new(Node::Inner(children)) };
    }

    /// Removes the item at a valid index. This node may end up empty.
    pub(super) fn remove(&mut self, index: usize) -> T {
        let item = match Arc::make_mut(&mut self.node) {
            Node::Leaf(items) => {
                let item = items.remove(index);
                size_class::shrink_node(items);
                item
            }
            Node::Inner(children) => {
                let (at, rest) = locate(children, index, |child| child.len);
                let item = children[at].remove(rest);
                rebalance(children, at);
                item
            }
        };
        self.len -= 1;
        self.weight -= item.weight();
        item
    }

    /// Merges the right sibling into this node. The entries must fit.
    fn absorb(&mut self, sibling: Child<T>) {
        self.len += sibling.len;
        self.weight += sibling.weight;
        match (Arc::make_mut(&mut self.node), Arc::unwrap_or_clone(sibling.node)) {
            (Node::Leaf(lower), Node::Leaf(mut upper)) => {
                lower.reserve_exact(upper.len());
                lower.append(&mut upper);
            }
            (Node::Inner(lower), Node::Inner(mut upper)) => {
                let seam = lower.len();
                lower.reserve_exact(upper.len());
                lower.append(&mut upper);
                rebalance(lower, seam - 1);
            }
            _ => unreachable!("siblings have one height"),
        }
    }
}

/// Removes the child at `at` if it is empty, or merges it with a neighbour if it is small.
pub(super) fn rebalance<T: TreeItem>(children: &mut Vec<Child<T>>, at: usize) {
    if children[at].len == 0 {
        children.remove(at);
        size_class::shrink_node(children);
        return;
    }
    if children[at].node.entry_count() > SMALL_ENTRIES_MAX {
        return;
    }
    let fits = |lower: usize| match children.get(lower..lower + 2) {
        Some([lower, upper]) => lower.node.entry_count() + upper.node.entry_count() <= MERGED_ENTRIES_MAX,
        _ => false,
    };
    let lower = if at > 0 && fits(at - 1) { at - 1 } else { at };
    if fits(lower) {
        let upper = children.remove(lower + 1);
        children[lower].absorb(upper);
        size_class::shrink_node(children);
    }
}

/// Inserts into a node's entries. If they overflow, splits them and returns the upper part.
pub(super) fn insert_or_split<E>(entries: &mut Vec<E>, at: usize, entry: E) -> Option<Vec<E>> {
    if entries.len() < ENTRIES_MAX {
        size_class::grow_node(entries);
        entries.insert(at, entry);
        return None;
    }
    // Split at the insertion point when growing at either end, so that the old node stays full.
    if at == entries.len() {
        return Some(vec![entry]);
    }
    if at == 0 {
        return Some(std::mem::replace(entries, vec![entry]));
    }
    let mut upper = entries.split_off(ENTRIES_MAX / 2);
    entries.shrink_to(size_class::capacity_for(ENTRIES_MAX / 2 + 1, size_of::<E>()));
    let (half, at) = match at.checked_sub(entries.len()) {
        Some(rest) if rest > 0 => (&mut upper, rest),
        _ => (entries, at),
    };
    half.reserve_exact(size_class::capacity_for(half.len() + 1, size_of::<E>()) - half.len());
    half.insert(at, entry);
    Some(upper)
}

/// Returns the entry that contains an offset, and the offset within it. `size` gives the extent of each entry.
pub(super) fn locate<E>(entries: &[E], mut offset: usize, size: impl Fn(&E) -> usize) -> (usize, usize) {
    for (at, entry) in entries.iter().enumerate() {
        match offset.checked_sub(size(entry)) {
            Some(rest) => offset = rest,
            None => return (at, offset),
        }
    }
    unreachable!("a tree node holds as many items as its parent records")
}
