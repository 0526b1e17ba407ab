//! The string type: an integer, immutable short bytes, or a growable buffer.
//!
//! Invariant: a buffer reserves no more than the size class of its length, which is what is accounted. The classes grow
//! geometrically, so appending still takes amortised linear time.

use std::borrow::Cow;
use std::fmt::NumBuffer;
use std::sync::Arc;

use crate::{Blob, size_class};

/// Longest string that Redis embeds beside its object header (`OBJ_ENCODING_EMBSTR_SIZE_LIMIT`).
const EMBSTR_BYTES_MAX: usize = 44;
/// Longest text of an `i64`; what is longer is never an integer.
const INTEGER_BYTES_MAX: usize = 20;
/// A gap larger than this and than the string is not filled; a zeroed buffer is allocated instead.
const LAZY_ZEROS_BYTES_MIN: usize = 4 * 1024 * 1024;
/// A buffer longer than this grows with [`relocate`], because the allocator would hold it twice while it copies it.
const REALLOCATED_BYTES_MAX: usize = 8 * 1024 * 1024;
/// The bytes that [`relocate`] moves at a time, and thus holds twice.
const MOVE_STEP_BYTES: usize = 4 * 1024 * 1024;

/// A string value. Which variant a value has is part of the replicated state, because
/// `OBJECT ENCODING` shows it; snapshots keep it.
#[derive(Clone, Debug)]
pub enum StringValue {
    /// The canonical text of this number.
    Int(i64),
    /// Bytes as they were set.
    Bytes(Blob),
    /// Bytes that were changed in place: always "raw" to Redis, whatever their length.
    Raw(Arc<Vec<u8>>),
}

/// The `OBJECT ENCODING` of a string.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StringEncoding {
    /// A number.
    Int,
    /// At most 44 bytes, never changed in place.
    Embstr,
    /// Anything else.
    Raw,
}

impl StringEncoding {
    /// Returns Redis' name for the encoding.
    pub fn name(self) -> &'static str {
        match self {
            StringEncoding::Int => "int",
            StringEncoding::Embstr => "embstr",
            StringEncoding::Raw => "raw",
        }
    }
}

impl StringValue {
    /// Creates a value as SET stores it: as an integer if the bytes are the canonical text of one.
    pub fn new(bytes: &[u8]) -> StringValue {
        match canonical_integer(bytes) {
            Some(number) => StringValue::Int(number),
            None => StringValue::Bytes(Blob::new(bytes)),
        }
    }

    /// The content: borrowed, or up to 20 bytes of text rendered from a number.
    pub fn bytes(&self) -> Cow<'_, [u8]> {
        match self {
            StringValue::Int(number) => {
                Cow::Owned(number.format_into(&mut NumBuffer::new()).as_bytes().to_vec())
            }
            StringValue::Bytes(blob) => Cow::Borrowed(blob),
            StringValue::Raw(buffer) => Cow::Borrowed(buffer),
        }
    }

    /// Calls `f` with the content, without any allocation.
    pub fn with_bytes<T>(&self, f: impl FnOnce(&[u8]) -> T) -> T {
        match self {
            StringValue::Int(number) => f(number.format_into(&mut NumBuffer::new()).as_bytes()),
            StringValue::Bytes(blob) => f(blob),
            StringValue::Raw(buffer) => f(buffer),
        }
    }

    /// Length of the content in bytes (STRLEN).
    pub fn len(&self) -> usize {
        match self {
            StringValue::Int(number) => number.format_into(&mut NumBuffer::new()).len(),
            StringValue::Bytes(blob) => blob.len(),
            StringValue::Raw(buffer) => buffer.len(),
        }
    }

    /// Whether the content is empty.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The number, where the content is the canonical text of one.
    pub fn integer(&self) -> Option<i64> {
        match self {
            StringValue::Int(number) => Some(*number),
            StringValue::Bytes(blob) => canonical_integer(blob),
            StringValue::Raw(buffer) => canonical_integer(buffer),
        }
    }

    /// Returns the `OBJECT ENCODING`.
    pub fn encoding(&self) -> StringEncoding {
        match self {
            StringValue::Int(_) => StringEncoding::Int,
            StringValue::Bytes(blob) if blob.len() <= EMBSTR_BYTES_MAX => StringEncoding::Embstr,
            StringValue::Bytes(_) | StringValue::Raw(_) => StringEncoding::Raw,
        }
    }

    /// Appends bytes in amortised linear time, and returns the new length. The caller has checked the length limit.
    pub fn append(&mut self, bytes: &[u8]) -> usize {
        let buffer = self.make_raw_for(self.len() + bytes.len());
        reserve(buffer, bytes.len());
        buffer.extend_from_slice(bytes);
        buffer.len()
    }

    /// Overwrites from `offset`, filling a gap with zero bytes; returns the new length (SETRANGE).
    /// The caller has checked the length limit.
    pub fn set_range(&mut self, offset: usize, bytes: &[u8]) -> usize {
        let end = offset + bytes.len();
        let buffer = self.make_raw_for(end);
        grow_to(buffer, end);
        buffer[offset..end].copy_from_slice(bytes);
        buffer.len()
    }

    /// Sets one bit, the first of a byte being the most significant; returns the old one (SETBIT).
    /// The caller has checked the length limit.
    pub fn set_bit(&mut self, offset: u64, on: bool) -> bool {
        let at = (offset / 8) as usize;
        let mask = 0x80u8 >> (offset % 8);
        let buffer = self.make_raw_for(at + 1);
        grow_to(buffer, at + 1);
        let old = buffer[at] & mask != 0;
        if on {
            buffer[at] |= mask;
        } else {
            buffer[at] &= !mask;
        }
        old
    }

    /// The content for changes in place; the encoding is "raw" from here on. Copies the content
    /// once where a snapshot still shares it.
    pub fn make_raw(&mut self) -> &mut Vec<u8> {
        self.make_raw_for(0)
    }

    /// Changes the encoding to "raw". A long string is not copied, even if a snapshot shares it.
    pub fn mark_raw(&mut self) {
        if !matches!(self, StringValue::Raw(_)) {
            let old = std::mem::replace(self, StringValue::Int(0));
            *self = StringValue::Raw(match old {
                StringValue::Int(number) => {
                    Arc::new(number.format_into(&mut NumBuffer::new()).as_bytes().to_vec())
                }
                StringValue::Bytes(blob) => blob.into_buffer(),
                StringValue::Raw(buffer) => buffer,
            });
        }
    }

    /// Releases capacity beyond the accounted size, after changes through [`StringValue::make_raw`].
    pub fn fit_capacity(&mut self) {
        if let StringValue::Raw(buffer) = self
            && let Some(buffer) = Arc::get_mut(buffer)
        {
            buffer.shrink_to(size_class::round_up(buffer.len()));
        }
    }

    /// Undoes [`StringValue::mark_raw`] for a string that was not a number.
    pub(crate) fn unmark_raw(&mut self) {
        if let StringValue::Raw(buffer) = self {
            *self = StringValue::Bytes(Blob::from_buffer(std::mem::take(buffer)));
        }
    }

    /// The buffer of a string that can be changed without a copy, as long as it is not shared.
    pub(crate) fn buffer(&self) -> Option<&Arc<Vec<u8>>> {
        match self {
            StringValue::Int(_) => None,
            StringValue::Bytes(blob) => blob.buffer(),
            StringValue::Raw(buffer) => Some(buffer),
        }
    }

    /// Like [`StringValue::make_raw`]. A copy reserves `len` bytes at once, so that growing it needs no second copy.
    fn make_raw_for(&mut self, len: usize) -> &mut Vec<u8> {
        self.mark_raw();
        match self {
            StringValue::Raw(buffer) => {
                if len > buffer.len() && Arc::strong_count(buffer) > 1 {
                    let mut copy = Vec::with_capacity(size_class::round_up(len));
                    copy.extend_from_slice(buffer);
                    *buffer = Arc::new(copy);
                }
                Arc::make_mut(buffer)
            }
            StringValue::Int(_) | StringValue::Bytes(_) => unreachable!("made raw above"),
        }
    }

    /// Bytes of heap behind the value; a function of content and encoding, not of spare capacity.
    pub(crate) fn heap_bytes(&self) -> usize {
        match self {
            StringValue::Int(_) => 0,
            StringValue::Bytes(blob) => Blob::heap_bytes(blob.len()),
            StringValue::Raw(buffer) => 48 + size_class::round_up(buffer.len()),
        }
    }
}

/// Parses a canonical `i64`: no `+`, no leading zeros and no `-0` (Redis' `string2ll`).
pub(crate) fn canonical_integer(bytes: &[u8]) -> Option<i64> {
    if bytes.len() > INTEGER_BYTES_MAX {
        return None;
    }
    let (negative, digits) = match bytes {
        [b'-', digits @ ..] => (true, digits),
        digits => (false, digits),
    };
    match digits {
        [b'0'] if !negative => return Some(0),
        [b'1'..=b'9', ..] => {}
        _ => return None,
    }
    let mut number = 0i64;
    for &digit in digits {
        if !digit.is_ascii_digit() {
            return None;
        }
        // Downwards, because i64::MIN has no positive counterpart.
        number = number.checked_mul(10)?.checked_sub(i64::from(digit - b'0'))?;
    }
    if negative { Some(number) } else { number.checked_neg() }
}

fn grow_to(buffer: &mut Vec<u8>, len: usize) {
    if len > buffer.capacity() && len.saturating_sub(buffer.len()) > buffer.len().max(LAZY_ZEROS_BYTES_MIN) {
        relocate(buffer, len, size_class::round_up(len));
    } else if len > buffer.len() {
        reserve(buffer, len - buffer.len());
        buffer.resize(len, 0);
    }
}

fn reserve(buffer: &mut Vec<u8>, additional: usize) {
    let needed = buffer.len() + additional;
    if needed <= buffer.capacity() {
        return;
    }
    let capacity = size_class::round_up(needed);
    if buffer.len() > REALLOCATED_BYTES_MAX {
        relocate(buffer, buffer.len(), capacity);
    } else {
        buffer.reserve_exact(capacity - buffer.len());
    }
}

/// Moves a buffer to a new allocation, and extends it with zeros to `len`.
///
/// The kernel provides zeroed pages lazily, so the new allocation becomes resident only as it is filled. It is filled
/// from the end, while the old one shrinks in place.
fn relocate(buffer: &mut Vec<u8>, len: usize, capacity: usize) {
    let mut old = std::mem::replace(buffer, vec![0; capacity]);
    buffer.truncate(len);
    while !old.is_empty() {
        let start = if old.len() > REALLOCATED_BYTES_MAX { old.len() - MOVE_STEP_BYTES } else { 0 };
        buffer[start..old.len()].copy_from_slice(&old[start..]);
        old.truncate(start);
        old.shrink_to_fit();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_canonical_text_is_a_number() {
        for text in ["0", "7", "-1", "10", "9223372036854775807", "-9223372036854775808"] {
            let number: i64 = text.parse().expect("a number");
            assert_eq!(canonical_integer(text.as_bytes()), Some(number), "{text}");
        }
        for text in [
            "",
            "-",
            "+1",
            "-0",
            "00",
            "01",
            " 1",
            "1 ",
            "1.0",
            "9223372036854775808",
            "-9223372036854775809",
            "99999999999999999999",
            "123456789012345678901",
        ] {
            assert_eq!(canonical_integer(text.as_bytes()), None, "{text}");
        }
    }

    #[test]
    fn encodings_as_redis_names_them() {
        let mut value = StringValue::new(b"12");
        assert_eq!(value.encoding().name(), "int");
        assert_eq!(value.append(b"3"), 3);
        assert_eq!((value.encoding().name(), value.integer()), ("raw", Some(123)));
        assert_eq!(StringValue::new(&[b'x'; 44]).encoding().name(), "embstr");
        assert_eq!(StringValue::new(&[b'x'; 45]).encoding().name(), "raw");
    }

    #[test]
    fn ranges_and_bits_fill_gaps_with_zeros() {
        let mut value = StringValue::new(b"ab");
        assert_eq!(value.set_range(4, b"xy"), 6);
        assert_eq!(&*value.bytes(), b"ab\0\0xy");
        assert!(!value.set_bit(7 * 8 + 1, true));
        assert!(value.set_bit(7 * 8 + 1, true));
        assert_eq!(&*value.bytes(), b"ab\0\0xy\0\x40");
        assert!(value.set_bit(7 * 8 + 1, false));
        assert_eq!(value.len(), 8);
    }

    #[test]
    fn a_write_after_a_large_gap_keeps_the_prefix() {
        let mut value = StringValue::new(b"ab");
        let len = value.set_range(2 * LAZY_ZEROS_BYTES_MIN, b"y");
        assert!(*value.bytes() == [&b"ab"[..], &vec![0; len - 3], b"y"].concat());
    }

    #[test]
    fn a_long_string_keeps_its_bytes_when_it_moves() {
        let pattern: Vec<u8> = (0..251).collect();
        let bytes = pattern.repeat((REALLOCATED_BYTES_MAX + 2 * MOVE_STEP_BYTES) / 251 + 1);
        for gap in [0, 5, 2 * bytes.len()] {
            let mut value = StringValue::new(&bytes);
            value.set_range(bytes.len() + gap, b"end");
            assert!(*value.bytes() == [&bytes[..], &vec![0; gap], b"end"].concat(), "a gap of {gap}");
        }
    }

    #[test]
    fn a_clone_keeps_its_bytes() {
        let mut value = StringValue::new(&[b'x'; 1000]);
        let before = value.clone();
        value.append(b"y");
        let middle = value.clone();
        value.set_range(0, b"z");
        assert_eq!((before.len(), middle.len(), middle.bytes()[0]), (1000, 1001, b'x'));
    }
}
