//! Elements of lists and sets in replies.

use quorate_keyspace::Item;
use quorate_resp::Reply;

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
