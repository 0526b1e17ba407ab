//! Compaction of the trie, in hash order.

use std::mem::{replace, take};
use std::sync::Arc;

use smallvec::SmallVec;

use super::CowMap;
use super::bucket::{Bucket, Record};
use super::node::{Child, Node, branch, shift};
use crate::compact::{Compact, Position, Progress, Step};
use crate::{Blob, size_class};

impl<V: Compact> Compact for CowMap<V> {
    fn compact(&mut self, step: &mut Step<'_>) -> Progress {
        self.compact_with(step, |key, value, step| {
            value.compact(step)?;
            key.compact(step)
        })
    }
}

impl<V> CowMap<V> {
    /// Moves the nodes and buckets, and leaves each pair to `pair`, which must keep the key's bytes.
    pub(crate) fn compact_with(
        &mut self,
        step: &mut Step<'_>,
        mut pair: impl FnMut(&mut Blob, &mut V, &mut Step<'_>) -> Progress,
    ) -> Progress {
        let from = match step.position() {
            None => (0, 0),
            Some(Position::Key(hash, rank)) => (hash, rank),
            Some(Position::Part(_) | Position::Index(_)) => return Ok(()),
        };
        self.root.as_mut().map_or(Ok(()), |root| root.compact(0, 0, from, step, &mut pair))
    }

    /// Returns a stored key, unless a clone of the map shares its bucket. The caller must keep the key's bytes.
    pub(crate) fn unshared_key_mut(&mut self, key: &[u8]) -> Option<&mut Blob> {
        let hash = self.seed.hash(key);
        let (mut child, mut level, mut consumed) = (self.root.as_mut()?, 0, 0);
        loop {
            match child {
                Child::Bucket(_, bucket) => {
                    let bucket = Arc::get_mut(bucket)?;
                    let index = bucket.find(consumed, hash, key).ok()?;
                    return Some(&mut bucket.records[index].key);
                }
                Child::Node(_, node) => {
                    let node = Arc::get_mut(node)?;
                    let span = node.span(branch(level, hash));
                    consumed = span.consumed(level);
                    child = &mut node.children[span.index];
                    level += 1;
                }
            }
        }
    }
}

impl<V> Child<V> {
    /// Compacts the pairs at or after `from`. `lowest` is the lowest hash that belongs to this child.
    fn compact(
        &mut self,
        level: u32,
        lowest: u64,
        from: (u64, usize),
        step: &mut Step<'_>,
        pair: &mut impl FnMut(&mut Blob, &mut V, &mut Step<'_>) -> Progress,
    ) -> Progress {
        let (hash, rank) = from.max((lowest, 0));
        step.pause_if_spent(Position::Key(hash, rank))?;
        match self {
            Child::Bucket(_, bucket) => step.move_arc(
                bucket,
                |bucket| replace(bucket, Bucket::new()),
                |Bucket { records }, step| {
                    let (mut previous, mut rank) = (None, 0);
                    for Record { hash, key, value } in records.iter_mut() {
                        rank = if previous.replace(*hash) == Some(*hash) { rank + 1 } else { 0 };
                        if (*hash, rank) >= from {
                            step.visit(Position::Key(*hash, rank), |step| pair(key, value, step))?;
                        }
                    }
                    step.move_vec(records);
                    Ok(())
                },
            ),
            Child::Node(_, node) => step.move_arc(
                node,
                |node| Node { starts: node.starts, children: take(&mut node.children) },
                |node, step| {
                    let done = node.index(level, hash);
                    let Node { starts, children } = node;
                    let branches = (0..u64::from(u64::BITS)).filter(|branch| *starts & (1 << branch) != 0);
                    for (child, branch) in children.iter_mut().zip(branches).skip(done) {
                        child.compact(level + 1, lowest | (branch << shift(level)), from, step, pair)?;
                    }
                    if children.spilled() {
                        let capacity = size_class::capacity_for(children.len(), size_of::<Child<V>>());
                        let old = replace(children, SmallVec::with_capacity(capacity));
                        children.extend(old);
                        step.count_move(size_of_val(children.as_slice()));
                    }
                    Ok(())
                },
            ),
        }
    }
}
