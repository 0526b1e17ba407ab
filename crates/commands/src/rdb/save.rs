//! Writing values, in the simplest encoding that Redis has for their type.
//!
//! A value is a sequence of [`Piece`]s, so that a large one can be written a part at a time: see [`super::Chunks`].

use std::fmt::NumBuffer;
use std::iter::once;

use quorate_keyspace::{HashValue, Item, StringValue, Value};
use quorate_resp::parse_i64;

use super::kind::{HASH, HASH_METADATA, LIST, SET, SORTED_SET_2, STREAM_2, STRING};
use super::{field_expiry, streams};

/// A number or a string in an encoded value.
#[derive(Debug, Clone, Copy)]
pub(super) enum Piece<'a> {
    Length(u64),
    /// A string that is this number.
    Integer(i64),
    /// A string, integer-encoded if possible.
    String(&'a [u8]),
    /// Bytes without a length.
    Word([u8; 8]),
    Id([u8; 16]),
}

/// The pieces of a value.
pub(super) type Pieces<'a> = Box<dyn Iterator<Item = Piece<'a>> + Send + 'a>;

impl<'a> Piece<'a> {
    /// The piece that counts elements.
    pub(super) fn count(count: usize) -> Piece<'a> {
        Piece::Length(count as u64)
    }

    fn item(item: Item<'a>) -> Piece<'a> {
        match item {
            Item::Int(number) => Piece::Integer(number),
            Item::Bytes(bytes) => Piece::String(bytes),
        }
    }

    /// Appends the piece, except for the bytes of a string, which it returns.
    pub(super) fn write_head(self, out: &mut Vec<u8>) -> &'a [u8] {
        // The length of the longest 32-bit integer.
        const TEXT_BYTES_MAX: usize = 11;
        match self {
            Piece::Length(number) => length(number, out),
            Piece::Integer(number) => integer(number, out),
            Piece::String(bytes) => match (bytes.len() <= TEXT_BYTES_MAX).then(|| parse_i64(bytes)).flatten()
            {
                Some(number) => integer(number, out),
                None => {
                    length(bytes.len() as u64, out);
                    return bytes;
                }
            },
            Piece::Word(bytes) => out.extend_from_slice(&bytes),
            Piece::Id(bytes) => out.extend_from_slice(&bytes),
        }
        &[]
    }

    pub(super) fn write(self, out: &mut Vec<u8>) {
        let rest = self.write_head(out);
        out.extend_from_slice(rest);
    }
}

/// Appends a value, its type before it.
pub(super) fn value(value: &Value, expiries: FieldExpiries, out: &mut Vec<u8>) {
    out.push(kind(value, expiries));
    body(value, expiries, out);
}

/// Whether a hash's field expiries are written. Redis reads them since 7.4.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FieldExpiries {
    /// Write them.
    Kept,
    /// Omit them. The caller may send them separately.
    Dropped,
}

impl FieldExpiries {
    /// Returns the hash if it has field expiries to write.
    pub(super) fn expiring_hash(self, value: &Value) -> Option<&HashValue> {
        value.as_hash().filter(|hash| self == FieldExpiries::Kept && hash.first_expiry().is_some())
    }
}

/// The type under which a value is written.
pub(super) fn kind(value: &Value, expiries: FieldExpiries) -> u8 {
    match value {
        Value::Hash(_) if expiries.expiring_hash(value).is_some() => HASH_METADATA,
        Value::String(_) => STRING,
        Value::Hash(_) => HASH,
        Value::List(_) => LIST,
        Value::Set(_) => SET,
        Value::SortedSet(_) => SORTED_SET_2,
        Value::Stream(_) => STREAM_2,
    }
}

/// Appends a value without its type.
pub(super) fn body(value: &Value, expiries: FieldExpiries, out: &mut Vec<u8>) {
    pieces(value, expiries).for_each(|piece| piece.write(out));
}

/// Returns the pieces of a value without its type.
pub(super) fn pieces(value: &Value, expiries: FieldExpiries) -> Pieces<'_> {
    fn counted<'a>(len: usize, elements: impl Iterator<Item = Piece<'a>> + Send + 'a) -> Pieces<'a> {
        Box::new(once(Piece::count(len)).chain(elements))
    }

    if let Some(hash) = expiries.expiring_hash(value) {
        return field_expiry::pieces(hash);
    }
    match value {
        Value::String(StringValue::Int(number)) => Box::new(once(Piece::Integer(*number))),
        Value::String(StringValue::Bytes(bytes)) => Box::new(once(Piece::String(bytes))),
        Value::String(StringValue::Raw(bytes)) => Box::new(once(Piece::String(bytes))),
        Value::Hash(hash) => {
            counted(hash.len(), hash.iter().flat_map(|(field, value)| [field, value].map(Piece::String)))
        }
        Value::List(list) => counted(list.len(), list.iter_from(0).map(Piece::item)),
        Value::Set(set) => counted(set.len(), set.iter().map(Piece::item)),
        Value::SortedSet(set) => counted(
            set.len(),
            set.iter().flat_map(|(member, score)| [Piece::String(member), Piece::Word(score.to_le_bytes())]),
        ),
        Value::Stream(stream) => streams::pieces(stream, STREAM_2),
    }
}

/// Appends a number in the RDB length encoding.
pub fn length(length: u64, out: &mut Vec<u8>) {
    match length {
        0..=0x3f => out.push(length as u8),
        0x40..=0x3fff => out.extend((0x4000 | length as u16).to_be_bytes()),
        0x4000..=0xffff_ffff => {
            out.push(0x80);
            out.extend((length as u32).to_be_bytes());
        }
        _ => {
            out.push(0x81);
            out.extend(length.to_be_bytes());
        }
    }
}

/// Appends a string, integer-encoded if possible.
pub fn string(bytes: &[u8], out: &mut Vec<u8>) {
    Piece::String(bytes).write(out);
}

fn integer(number: i64, out: &mut Vec<u8>) {
    if let Ok(number) = i8::try_from(number) {
        out.push(0xc0);
        out.extend(number.to_le_bytes());
    } else if let Ok(number) = i16::try_from(number) {
        out.push(0xc1);
        out.extend(number.to_le_bytes());
    } else if let Ok(number) = i32::try_from(number) {
        out.push(0xc2);
        out.extend(number.to_le_bytes());
    } else {
        let mut digits = NumBuffer::new();
        let digits = number.format_into(&mut digits).as_bytes();
        length(digits.len() as u64, out);
        out.extend_from_slice(digits);
    }
}
