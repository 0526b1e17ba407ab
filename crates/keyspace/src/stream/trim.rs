//! Shortening a stream from the front.

use super::block::Block;
use super::{StreamEntries, StreamId};
use crate::CowTree;

/// The entries that a trim keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TrimTo {
    /// The newest entries, up to this number (MAXLEN).
    Len(u64),
    /// The entries from this id on (MINID).
    Id(StreamId),
}

/// The arguments of a trim.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Trim {
    /// The entries to keep.
    pub to: TrimTo,
    /// Whole blocks only, which is cheaper.
    pub approximate: bool,
    /// The most entries that an approximate trim removes; 0 means no limit.
    pub limit: u64,
}

/// The result of a trim.
#[derive(Debug)]
pub struct Trimmed {
    /// The number of removed entries.
    pub count: usize,
    /// The blocks that were removed whole. Many of them are slow to free.
    pub(super) blocks: CowTree<Block>,
}

impl StreamEntries {
    /// Takes entries away from the front.
    pub fn trim(&mut self, trim: Trim) -> Trimmed {
        let (mut whole, mut count) = (0, 0);
        let len = self.len();
        for block in &self.blocks {
            let left = (len - count) as u64;
            let live = block.live();
            let beyond_limit = trim.limit > 0 && (count + live) as u64 > trim.limit;
            let goes = match trim.to {
                TrimTo::Len(max) => left > max && left - live as u64 >= max,
                TrimTo::Id(min) if trim.approximate => block.last_id() < min,
                TrimTo::Id(min) => block.last_live() < min,
            };
            if !goes || beyond_limit {
                break;
            }
            whole += 1;
            count += live;
        }
        let stopped = trim.limit > 0
            && self.blocks.get(whole).is_some_and(|block| (count + block.live()) as u64 > trim.limit);
        let blocks = self.blocks.drain(0..whole);
        self.data_bytes -= blocks.iter().map(|block| block.data().len()).sum::<usize>();
        if !trim.approximate && !stopped && !self.blocks.is_empty() {
            let mut left = self.len() as u64;
            count += self.change(0, |block| match trim.to {
                TrimTo::Len(max) => block.delete_front(|_| {
                    let more = left > max;
                    left = left.saturating_sub(1);
                    more
                }),
                TrimTo::Id(min) => block.delete_front(|id| id < min),
            });
        }
        if count > 0 {
            self.update_first_id();
        }
        Trimmed { count, blocks }
    }
}
