//! Incremental encoding of one value, with a buffer of bounded size however large the value or an element is.

use std::fmt;

use quorate_keyspace::Value;

use super::save::{self, Pieces};
use super::{FieldExpiries, VERSION, crc64_update};

/// What is left of a value.
struct Cursor<'a> {
    /// The rest of the string that is being written.
    string: &'a [u8],
    pieces: Pieces<'a>,
}

self_cell::self_cell!(
    struct OwnedCursor {
        owner: Value,
        #[not_covariant]
        dependent: Cursor,
    }
);

/// A value that is being encoded, without its type. It holds a clone, which later changes do not affect.
pub struct Chunks(OwnedCursor);

impl Chunks {
    /// Starts at the beginning of the value.
    pub fn new(value: Value, expiries: FieldExpiries) -> Chunks {
        Chunks(OwnedCursor::new(value, |value| Cursor { string: &[], pieces: save::pieces(value, expiries) }))
    }

    /// Appends to `out` until it has `len` bytes, or a few more. Returns false if the value has ended before that.
    pub fn fill(&mut self, out: &mut Vec<u8>, len: usize) -> bool {
        self.0.with_dependent_mut(|_, cursor| {
            while out.len() < len {
                if cursor.string.is_empty() {
                    let Some(piece) = cursor.pieces.next() else { return false };
                    cursor.string = piece.write_head(out);
                }
                let room = len.saturating_sub(out.len()).min(cursor.string.len());
                let (part, rest) = cursor.string.split_at(room);
                out.extend_from_slice(part);
                cursor.string = rest;
            }
            true
        })
    }
}

impl fmt::Debug for Chunks {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Chunks").finish_non_exhaustive()
    }
}

/// Returns the payload of [`super::dump_with`] without field expiries, in chunks of about `chunk_bytes`.
pub fn dump_in_chunks(value: &Value, chunk_bytes: usize) -> impl Iterator<Item = Vec<u8>> + Send + use<> {
    let mut head = vec![save::kind(value, FieldExpiries::Dropped)];
    let (mut chunks, mut checksum) = (Some(Chunks::new(value.clone(), FieldExpiries::Dropped)), 0);
    std::iter::from_fn(move || {
        let mut out = std::mem::take(&mut head);
        let has_more = chunks.as_mut()?.fill(&mut out, chunk_bytes);
        if !has_more {
            out.extend(VERSION.to_le_bytes());
        }
        checksum = crc64_update(checksum, &out);
        if !has_more {
            out.extend(checksum.to_le_bytes());
            chunks = None;
        }
        Some(out)
    })
}

/// Returns the length of the payload of [`dump_in_chunks`].
pub fn dump_len(value: &Value) -> usize {
    /// The type, the version and the checksum.
    const FRAME_BYTES: usize = 11;
    let mut head = Vec::new();
    let lengths = save::pieces(value, FieldExpiries::Dropped).map(|piece| {
        head.clear();
        piece.write_head(&mut head).len() + head.len()
    });
    FRAME_BYTES + lengths.sum::<usize>()
}
