//! Compaction of the tree, from the last item to the first.

use std::mem::replace;
use std::sync::Arc;

use super::CowTree;
use super::node::{Child, Node, locate};
use crate::compact::{Compact, Position, Progress, Step};

impl<T: Compact> Compact for CowTree<T> {
    fn compact(&mut self, step: &mut Step<'_>) -> Progress {
        self.compact_with(step, T::compact)
    }
}

impl<T> CowTree<T> {
    /// Moves the nodes, and leaves each item to `item`, which must keep its value.
    pub(crate) fn compact_with(
        &mut self,
        step: &mut Step<'_>,
        mut item: impl FnMut(&mut T, &mut Step<'_>) -> Progress,
    ) -> Progress {
        let end = match step.position() {
            None => usize::MAX,
            Some(Position::Index(next)) => next + 1,
            Some(Position::Part(_) | Position::Key(..)) => return Ok(()),
        };
        self.root.as_mut().map_or(Ok(()), |root| root.compact(0, end, step, &mut item))
    }

    /// Returns an item, unless a clone of the tree shares its leaf. The caller must keep the item's weight.
    pub(crate) fn unshared_mut(&mut self, mut index: usize) -> Option<&mut T> {
        let mut child = self.root.as_mut().filter(|root| index < root.len())?;
        loop {
            match Arc::get_mut(&mut child.node)? {
                Node::Leaf(items) => return items.get_mut(index),
                Node::Inner(children) => {
                    let (at, rest) = locate(children, index, Child::len);
                    (child, index) = (&mut children[at], rest);
                }
            }
        }
    }
}

impl<T> Child<T> {
    /// Compacts the items before the index `end`. `first` is the index of this child's first item.
    fn compact(
        &mut self,
        first: usize,
        end: usize,
        step: &mut Step<'_>,
        item: &mut impl FnMut(&mut T, &mut Step<'_>) -> Progress,
    ) -> Progress {
        if first >= end {
            return Ok(());
        }
        let mut after = first + self.len();
        step.pause_if_spent(Position::Index(after.min(end) - 1))?;
        step.move_arc(
            &mut self.node,
            |node| replace(node, Node::Leaf(Vec::new())),
            |node, step| {
                match node {
                    Node::Leaf(items) => {
                        for (at, stored) in items.iter_mut().enumerate().take(end - first).rev() {
                            step.visit(Position::Index(first + at), |step| item(stored, step))?;
                        }
                        step.move_vec(items);
                    }
                    Node::Inner(children) => {
                        for child in children.iter_mut().rev() {
                            after -= child.len();
                            child.compact(after, end, step, item)?;
                        }
                        step.move_vec(children);
                    }
                }
                Ok(())
            },
        )
    }
}
