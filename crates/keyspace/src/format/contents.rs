//! The serialised contents of a value, for snapshots and digests: contiguous bytes, or a sequence of pieces.
//!
//! A walk can resume after any piece, so the encoder keeps a [`WalkPosition`] between blocks instead of an iterator.

use crate::cow_map::Iter;
use crate::cow_tree::{CowTree, TreeItem, TreeIter};
use crate::hash::{HashContents, TimedTable};
use crate::list::{Block, ListContents};
use crate::set::SetContents;
use crate::sorted_set::{Scored, SortedSetContents, push_scored};
use crate::stream::{StreamPosition, StreamWalk};
use crate::{Blob, CowMap, StringValue, Value, packed};

use super::{
    BYTES, INTEGER, LIST_BLOCKS, LIST_PACKED, PACKED, PACKED_SCORES, RAW, SCORE_TREE, SET_INTS, SET_PACKED,
    SET_TABLE, STREAM, TABLE, TIMED_PACK, TIMED_TABLE,
};

/// The serialised contents of a value.
pub(crate) enum Contents<'a> {
    /// A number.
    Number([u8; 8]),
    /// Bytes in one piece.
    Bytes(&'a [u8]),
    /// Pieces, and their length in all.
    Pieces(Walk<'a>, usize),
}

/// A position between two pieces of a value.
#[derive(Clone, Debug)]
pub(crate) enum WalkPosition {
    /// Before the first.
    Start,
    /// After this key of a map.
    After(u64, Blob),
    /// Before this index of a sequence.
    At(usize),
    /// Before this piece of a stream.
    Stream(StreamPosition),
}

/// An iteration over the pieces of a value.
pub(crate) enum Walk<'a> {
    Pairs(MapWalk<'a, Blob>),
    Records(MapWalk<'a, Blob>, &'a TimedTable),
    Members(MapWalk<'a, ()>),
    Blocks(TreeWalk<'a, Block>),
    Scored(TreeWalk<'a, Scored>),
    Stream(StreamWalk<'a>),
}

/// A walk over a map.
pub(crate) struct MapWalk<'a, V> {
    rest: Iter<'a, V>,
    last: Option<(u64, &'a Blob)>,
}

/// A walk over a sequence.
pub(crate) struct TreeWalk<'a, T> {
    rest: TreeIter<'a, T>,
    /// The next item's index.
    next: usize,
}

impl Value {
    /// The value's type in a snapshot.
    pub(crate) fn format_type(&self) -> u8 {
        match self {
            Value::String(StringValue::Int(_)) => INTEGER,
            Value::String(StringValue::Bytes(_)) => BYTES,
            Value::String(StringValue::Raw(_)) => RAW,
            Value::Hash(hash) => match hash.contents() {
                HashContents::Packed(_) => PACKED,
                HashContents::Table(..) => TABLE,
                HashContents::TimedPack(_) => TIMED_PACK,
                HashContents::TimedTable(..) => TIMED_TABLE,
            },
            Value::Set(set) => match set.contents() {
                SetContents::Ints(_) => SET_INTS,
                SetContents::Packed(_) => SET_PACKED,
                SetContents::Table(..) => SET_TABLE,
            },
            Value::List(list) => match list.contents() {
                ListContents::Packed(_) => LIST_PACKED,
                ListContents::Blocks(_) => LIST_BLOCKS,
            },
            Value::SortedSet(set) => match set.contents() {
                SortedSetContents::Packed(_) => PACKED_SCORES,
                SortedSetContents::Tree(..) => SCORE_TREE,
            },
            Value::Stream(_) => STREAM,
        }
    }

    /// Returns the value's contents. Pieces start at `from`.
    pub(crate) fn contents(&self, from: &WalkPosition) -> Contents<'_> {
        match self {
            Value::String(StringValue::Int(number)) => Contents::Number(number.to_le_bytes()),
            Value::String(StringValue::Bytes(blob)) => Contents::Bytes(blob),
            Value::String(StringValue::Raw(buffer)) => Contents::Bytes(buffer),
            Value::Hash(hash) => match hash.contents() {
                HashContents::Packed(data) | HashContents::TimedPack(data) => Contents::Bytes(data),
                HashContents::Table(map, encoded_bytes) => {
                    Contents::Pieces(Walk::Pairs(MapWalk::new(map, from)), encoded_bytes)
                }
                HashContents::TimedTable(map, timed) => {
                    Contents::Pieces(Walk::Records(MapWalk::new(map, from), timed), timed.encoded_bytes())
                }
            },
            Value::Set(set) => match set.contents() {
                SetContents::Ints(data) | SetContents::Packed(data) => Contents::Bytes(data),
                SetContents::Table(map, encoded_bytes) => {
                    Contents::Pieces(Walk::Members(MapWalk::new(map, from)), encoded_bytes)
                }
            },
            Value::List(list) => match list.contents() {
                ListContents::Packed(data) => Contents::Bytes(data),
                ListContents::Blocks(blocks) => {
                    Contents::Pieces(Walk::Blocks(TreeWalk::new(blocks.tree(), from)), blocks.encoded_bytes())
                }
            },
            Value::SortedSet(set) => match set.contents() {
                SortedSetContents::Packed(data) => Contents::Bytes(data),
                SortedSetContents::Tree(order, encoded_bytes) => {
                    Contents::Pieces(Walk::Scored(TreeWalk::new(order, from)), encoded_bytes)
                }
            },
            Value::Stream(stream) => {
                let place = match from {
                    WalkPosition::Start => StreamPosition::default(),
                    WalkPosition::Stream(place) => *place,
                    _ => unreachable!("a position belongs to exactly one value"),
                };
                let walk = StreamWalk::new(stream, place);
                Contents::Pieces(Walk::Stream(walk), stream.encoded_bytes())
            }
        }
    }

    /// The value's length in a snapshot.
    pub(crate) fn encoded_bytes(&self) -> u64 {
        match self.contents(&WalkPosition::Start) {
            Contents::Number(bytes) => bytes.len() as u64,
            Contents::Bytes(bytes) => bytes.len() as u64,
            Contents::Pieces(_, encoded_bytes) => encoded_bytes as u64,
        }
    }
}

impl Walk<'_> {
    /// Appends the next piece; false where there is none.
    pub(crate) fn next_piece(&mut self, out: &mut Vec<u8>) -> bool {
        match self {
            Walk::Pairs(walk) => walk.next_piece(out, |field, value, out| {
                packed::push(out, field);
                packed::push(out, value);
            }),
            Walk::Records(walk, timed) => {
                walk.next_piece(out, |field, value, out| timed.record(field, value).push(out))
            }
            Walk::Members(walk) => walk.next_piece(out, |member, (), out| packed::push(out, member)),
            Walk::Blocks(walk) => walk.next_piece(out, |block, out| packed::push(out, block.pack().data())),
            Walk::Scored(walk) => {
                walk.next_piece(out, |scored, out| push_scored(out, &scored.member, scored.score))
            }
            Walk::Stream(walk) => walk.next_piece(out),
        }
    }

    /// Returns the position after the last piece written. For a map, `None` if no piece was written.
    pub(crate) fn position(&self) -> Option<WalkPosition> {
        match self {
            Walk::Pairs(walk) | Walk::Records(walk, _) => walk.position(),
            Walk::Members(walk) => walk.position(),
            Walk::Blocks(walk) => Some(walk.position()),
            Walk::Scored(walk) => Some(walk.position()),
            Walk::Stream(walk) => Some(WalkPosition::Stream(walk.position())),
        }
    }
}

impl<'a, V: Clone> MapWalk<'a, V> {
    fn new(map: &'a CowMap<V>, from: &WalkPosition) -> MapWalk<'a, V> {
        let rest = match from {
            WalkPosition::After(hash, key) => map.iter_after(*hash, key),
            WalkPosition::Start => map.iter(),
            _ => unreachable!("a position belongs to exactly one value"),
        };
        MapWalk { rest, last: None }
    }

    fn next_piece(&mut self, out: &mut Vec<u8>, write: impl FnOnce(&Blob, &V, &mut Vec<u8>)) -> bool {
        let Some((hash, key, value)) = self.rest.next_hashed() else { return false };
        self.last = Some((hash, key));
        write(key, value, out);
        true
    }

    fn position(&self) -> Option<WalkPosition> {
        self.last.map(|(hash, key)| WalkPosition::After(hash, key.clone()))
    }
}

impl<'a, T: TreeItem> TreeWalk<'a, T> {
    fn new(tree: &'a CowTree<T>, from: &WalkPosition) -> TreeWalk<'a, T> {
        let next = match from {
            WalkPosition::Start => 0,
            WalkPosition::At(index) => *index,
            _ => unreachable!("a position belongs to exactly one value"),
        };
        TreeWalk { rest: tree.range(next..tree.len()), next }
    }

    fn next_piece(&mut self, out: &mut Vec<u8>, write: impl FnOnce(&T, &mut Vec<u8>)) -> bool {
        let Some(item) = self.rest.next() else { return false };
        self.next += 1;
        write(item, out);
        true
    }

    fn position(&self) -> WalkPosition {
        WalkPosition::At(self.next)
    }
}
