//! Builds a list from its head to its tail, without a descent into the tree for each element.
//!
//! Invariant: the blocks, the encoding and the accounted size are always those of one `RPUSH` for each element.

use super::blocks::{BLOCK_BYTES, can_fit};
use super::{Blocks, HEAD_BYTES, ListLimit, ListValue, Repr};
use crate::listpack::Listpack;
use crate::size_class;

/// A list under construction.
#[derive(Debug)]
pub struct ListBuilder {
    /// The full blocks, once the list has outgrown the listpack encoding.
    full: Option<Blocks>,
    tail: Listpack,
    limit: ListLimit,
}

impl ListBuilder {
    /// Starts an empty list.
    pub fn new(limit: ListLimit) -> ListBuilder {
        ListBuilder { full: None, tail: Listpack::default(), limit }
    }

    /// Appends an element.
    pub fn push(&mut self, element: &[u8]) {
        let ListBuilder { full, tail, limit } = self;
        if full.is_none() && limit.is_exceeded(tail.redis_bytes() + element.len(), tail.len() + 1) {
            *full = Some(Blocks::default());
        }
        if let Some(full) = full
            && !tail.is_empty()
            && !can_fit(tail, element, *limit)
        {
            full.push_block(std::mem::take(tail));
        }
        tail.push_back(element);
    }

    /// Returns [`ListValue::heap_bytes`] of the list so far.
    pub fn heap_bytes(&self) -> usize {
        let tail_bytes = self.tail.data().len();
        HEAD_BYTES
            + match &self.full {
                None => size_class::round_up(tail_bytes),
                Some(full) => full.heap_bytes() + BLOCK_BYTES + tail_bytes,
            }
    }

    /// Returns the list.
    pub fn finish(self) -> ListValue {
        let Some(mut blocks) = self.full else { return ListValue { repr: Repr::Packed(self.tail) } };
        blocks.push_block(self.tail);
        ListValue::from_blocks(blocks)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{End, Rng};

    fn blocks(list: &ListValue) -> Vec<&[u8]> {
        match &list.repr {
            Repr::Packed(pack) => vec![pack.data()],
            Repr::Blocks(blocks) => blocks.tree().iter().map(|block| block.pack().data()).collect(),
        }
    }

    #[test]
    fn builds_the_list_that_single_pushes_do() {
        let mut rng = Rng::from_u64(1);
        for case in 0..300 {
            let limit = ListLimit::from_setting([-2, -1, 1, 5, 128][case % 5]);
            let (mut builder, mut model) = (ListBuilder::new(limit), ListValue::new());
            let len_max = [4, 100, 10_000][case % 3];
            for _ in 0..rng.index(300) {
                let element = vec![b'7'; rng.index(len_max)];
                builder.push(&element);
                model.convert_for(&[&element], limit);
                model.push(End::Tail, &element, limit);
                assert_eq!(builder.heap_bytes(), model.heap_bytes(), "case {case}");
            }
            let list = builder.finish();
            assert_eq!(list.encoding(), model.encoding(), "case {case}");
            assert!(blocks(&list) == blocks(&model), "case {case}");
        }
    }
}
