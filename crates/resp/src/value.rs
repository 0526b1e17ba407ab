//! A decoded reply, for clients, tests and the embedded API.
//!
//! [`ValueLimits`](crate::ValueLimits) bounds the nesting, so that dropping or writing a value cannot overflow the
//! stack.

use bytes::{Bytes, BytesMut};

use crate::decoder::fast_header;
use crate::error::ProtocolError;
use crate::number::parse_i64;
use crate::reply::Reply;
use crate::value_decoder::{ValueDecoder, ValueLimits, has_complete_reply};

/// One reply of RESP2 or RESP3.
///
/// Strings share the buffer that they arrived in.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub enum Value {
    /// A short status such as `OK`.
    Simple(Bytes),
    /// An error: code, space, text.
    Error(Bytes),
    /// An integer.
    Integer(i64),
    /// A string of bytes.
    Bulk(Bytes),
    /// Any of the three nulls.
    Null,
    /// An array.
    Array(Vec<Value>),
    /// Pairs in the order they were sent.
    Map(Vec<(Value, Value)>),
    /// Elements in the order they were sent.
    Set(Vec<Value>),
    /// A push message.
    Push(Vec<Value>),
    /// A double.
    Double(f64),
    /// A boolean.
    Boolean(bool),
    /// An integer of any size, in decimal.
    BigNumber(Bytes),
    /// A verbatim string: text to show as it is.
    Verbatim {
        /// Its format, such as `txt`.
        format: [u8; 3],
        /// The text without the format.
        text: Bytes,
    },
    /// A reply with attributes.
    Attributed {
        /// The pairs in the order they were sent.
        attributes: Vec<(Value, Value)>,
        /// The reply itself.
        value: Box<Value>,
    },
}

/// Decodes a buffer that holds exactly one reply, into a value that shares no memory with it.
#[inline]
pub fn decode_copy(reply: &[u8]) -> Option<Value> {
    match reply {
        b"_\r\n" => Some(Value::Null),
        [b'$', rest @ ..] if let Some((length, header)) = fast_header(Some(rest)) => {
            Some(Value::Bulk(Bytes::copy_from_slice(rest.get(header..header + length)?)))
        }
        [b':', digits @ .., b'\r', b'\n'] => parse_i64(digits).map(Value::Integer),
        _ => Value::decode(&mut BytesMut::from(reply)).ok()?,
    }
}

impl Value {
    /// Removes the next complete reply from `buf`. If it is incomplete, returns `None` and removes nothing.
    ///
    /// Each call parses from the start. For large replies over a socket, use a `ValueDecoder`, which resumes.
    ///
    /// # Errors
    /// The bytes are malformed, or exceed the default limits.
    pub fn decode(buf: &mut BytesMut) -> Result<Option<Self>, ProtocolError> {
        let limits = ValueLimits::default();
        if has_complete_reply(buf, &limits)? { ValueDecoder::new(limits).decode(buf) } else { Ok(None) }
    }

    /// Appends this value to a reply, downgraded where the client speaks RESP2.
    pub fn write(&self, reply: &mut Reply) {
        match self {
            Self::Simple(text) => reply.simple_bytes(text),
            Self::Error(text) => reply.error_bytes(text),
            Self::Integer(value) => reply.integer(*value),
            Self::Bulk(bytes) => reply.bulk(bytes),
            Self::Null => reply.null(),
            Self::Array(items) => {
                reply.array(items.len());
                items.iter().for_each(|item| item.write(reply));
            }
            Self::Map(pairs) => {
                reply.map(pairs.len());
                write_pairs(pairs, reply);
            }
            Self::Set(items) => {
                reply.set(items.len());
                items.iter().for_each(|item| item.write(reply));
            }
            Self::Push(items) => {
                reply.push(items.len());
                items.iter().for_each(|item| item.write(reply));
            }
            Self::Double(value) => reply.double(*value),
            Self::Boolean(value) => reply.boolean(*value),
            Self::BigNumber(digits) => reply.big_number_bytes(digits),
            Self::Verbatim { format, text } => reply.verbatim_bytes(*format, text),
            Self::Attributed { attributes, value } => {
                if reply.attribute(attributes.len()) {
                    write_pairs(attributes, reply);
                }
                value.write(reply);
            }
        }
    }

    /// The bytes of a simple, bulk or verbatim string, and of a big number.
    pub fn as_bytes(&self) -> Option<&[u8]> {
        match self {
            Self::Simple(bytes)
            | Self::Bulk(bytes)
            | Self::BigNumber(bytes)
            | Self::Verbatim { text: bytes, .. } => Some(bytes),
            _ => None,
        }
    }

    /// As [`Value::as_bytes`], if they are UTF-8.
    pub fn as_str(&self) -> Option<&str> {
        std::str::from_utf8(self.as_bytes()?).ok()
    }

    /// The integer.
    pub fn as_integer(&self) -> Option<i64> {
        if let Self::Integer(value) = self { Some(*value) } else { None }
    }

    /// The elements of an array, set or push message.
    pub fn as_array(&self) -> Option<&[Value]> {
        match self {
            Self::Array(items) | Self::Set(items) | Self::Push(items) => Some(items),
            _ => None,
        }
    }

    /// The pairs of a map, or none.
    pub fn as_map(&self) -> Option<&[(Value, Value)]> {
        if let Self::Map(pairs) = self { Some(pairs) } else { None }
    }

    /// The text of an error, if it is one.
    pub fn as_error(&self) -> Option<&[u8]> {
        if let Self::Error(text) = self { Some(text) } else { None }
    }

    /// Whether this is null.
    pub fn is_null(&self) -> bool {
        matches!(self, Self::Null)
    }

    /// Whether this is a push message.
    pub fn is_push(&self) -> bool {
        matches!(self, Self::Push(_))
    }
}

fn write_pairs(pairs: &[(Value, Value)], reply: &mut Reply) {
    for (key, value) in pairs {
        key.write(reply);
        value.write(reply);
    }
}
