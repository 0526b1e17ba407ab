//! Elements of collections in replies.

use quorate_keyspace::Item;
use quorate_resp::{Protocol, Reply};

/// Writes the header of an array of `count` elements. Pairs are nested in RESP3, and flat in RESP2.
pub(crate) fn write_header(count: usize, has_pairs: bool, reply: &mut Reply) {
    let is_flat = has_pairs && reply.protocol() == Protocol::Resp2;
    reply.array(if is_flat { count * 2 } else { count });
}

/// Writes a field or member after [`write_header`]. With `has_pairs`, the caller adds its value or score.
pub(crate) fn write_name(name: &[u8], has_pairs: bool, reply: &mut Reply) {
    if has_pairs && reply.protocol() == Protocol::Resp3 {
        reply.array(2);
    }
    reply.bulk(name);
}

/// Writes an element as a bulk string.
pub(crate) fn write_item(item: Item<'_>, reply: &mut Reply) {
    match item {
        Item::Int(number) => reply.bulk_integer(number),
        Item::Bytes(bytes) => reply.bulk(bytes),
    }
}

/// Copies an element's bytes.
pub(crate) fn item_bytes(item: Item<'_>) -> Box<[u8]> {
    match item {
        Item::Int(number) => number.to_string().into_bytes().into(),
        Item::Bytes(bytes) => bytes.into(),
    }
}
