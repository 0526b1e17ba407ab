//! Splitting a tree and joining two trees, each along one path from the root.

use std::sync::Arc;

use super::TreeItem;
use super::node::{Child, Node, insert_or_split, locate, rebalance};

impl<T: TreeItem> Child<T> {
    /// Splits before an interior index and returns the upper part, at the same height. Either root may have a single
    /// child.
    pub(super) fn split(&mut self, at: usize) -> Child<T> {
        let upper = match Arc::make_mut(&mut self.node) {
            Node::Leaf(items) => {
                let upper = items.split_off(at);
                items.shrink_to_fit();
                Node::Leaf(upper)
            }
            Node::Inner(children) => {
                let (index, rest) = locate(children, at, Child::len);
                let mut upper = Vec::new();
                if rest > 0 {
                    upper.push(children[index].split(rest));
                }
                upper.extend(children.drain(index + usize::from(rest > 0)..));
                children.shrink_to_fit();
                rebalance(children, children.len() - 1);
                rebalance(&mut upper, 0);
                Node::Inner(upper)
            }
        };
        self.recount();
        Child::new(upper)
    }

    /// Concatenates two trees.
    pub(super) fn join(mut lower: Child<T>, mut upper: Child<T>) -> Child<T> {
        let (lower_height, upper_height) = (lower.height(), upper.height());
        let sibling = if lower_height >= upper_height {
            lower.graft(lower_height, upper, upper_height, End::Upper)
        } else {
            std::mem::swap(&mut lower, &mut upper);
            lower.graft(upper_height, upper, lower_height, End::Lower)
        };
        if let Some(sibling) = sibling {
            lower.grow_root(sibling);
            if let Node::Inner(children) = Arc::make_mut(&mut lower.node) {
                rebalance(children, 1);
                rebalance(children, 0);
            }
        }
        lower
    }

    /// Attaches a tree of at most this height to one end. If this node had to split, returns its new right sibling.
    fn graft(&mut self, height: u32, other: Child<T>, other_height: u32, end: End) -> Option<Child<T>> {
        if height == other_height {
            return Some(match end {
                End::Upper => other,
                End::Lower => std::mem::replace(self, other),
            });
        }
        let Node::Inner(children) = Arc::make_mut(&mut self.node) else {
            unreachable!("a leaf has no height")
        };
        let at = match end {
            End::Upper => children.len() - 1,
            End::Lower => 0,
        };
        let sibling = children[at].graft(height - 1, other, other_height, end);
        let over = sibling.and_then(|sibling| insert_or_split(children, at + 1, sibling));
        if over.is_none() {
            match end {
                End::Upper => rebalance(children, children.len() - 1),
                End::Lower => rebalance(children, 0),
            }
        }
        self.recount();
        over.map(|children| Child::new(Node::Inner(children)))
    }
}

/// Where a tree is joined to another.
#[derive(Clone, Copy)]
enum End {
    Lower,
    Upper,
}
