//! Repairs streams that Redis and Valkey load, but that the target's `RESTORE` rejects as inconsistent.
//!
//! - The stored length differs from the number of entries. Early builds of Redis 5 wrote such streams.
//! - A node holds only deleted entries. `XTRIM MINID` leaves one when the node's last entry was deleted before.
//!
//! Invariant: no entry, group or pending message is lost.

use quorate_commands::rdb::{Reader, Source, crc64, kind, write_length};
use quorate_keyspace::redis_listpack;

use super::value::{is_stream, with_footer};

/// The repaired `DUMP` payload; `None` if it is not a stream, needs no repair, or is corrupt in another way.
pub(crate) fn repair_stream(payload: &[u8]) -> Option<Vec<u8>> {
    let kind = *payload.first().filter(|kind| is_stream(**kind))?;
    let (checked, checksum) = payload.split_last_chunk::<8>()?;
    let (value, version) = checked.split_last_chunk::<2>()?;
    let mut reader = Reader::new(value.get(1..)?);
    let read_since = |start: &'_ [u8], reader: &Reader<'_>| start.len() - reader.rest().len();

    let node_count = reader.length().ok()?;
    let (mut nodes, mut entries) = (Vec::new(), 0u64);
    for _ in 0..node_count {
        let start = reader.rest();
        reader.string().ok()?;
        let live = live_entries(&reader.string().ok()?)?;
        if live > 0 {
            nodes.push(&start[..read_since(start, &reader)]);
            entries = entries.checked_add(live)?;
        }
    }
    let is_consistent = reader.length().ok()? == entries && nodes.len() as u64 == node_count;
    if is_consistent || u64::from_le_bytes(*checksum) != crc64(checked) {
        return None;
    }

    let mut repaired = Vec::with_capacity(value.len());
    write_length(nodes.len() as u64, &mut repaired);
    nodes.iter().for_each(|node| repaired.extend_from_slice(node));
    write_length(entries, &mut repaired);
    if kind != kind::STREAM {
        // The last, the first and the highest deleted ID, then the number of entries ever added.
        for _ in 0..6 {
            write_length(reader.length().ok()?, &mut repaired);
        }
        write_length(reader.length().ok()?.max(entries), &mut repaired);
    }
    repaired.extend_from_slice(reader.rest());
    Some(with_footer(kind, &repaired, u16::from_le_bytes(*version)))
}

/// A node starts with its number of live entries. `RESTORE` checks that number against the entries.
fn live_entries(listpack: &[u8]) -> Option<u64> {
    let first = redis_listpack::elements(listpack)?.next()?;
    first.with_text(|text| std::str::from_utf8(text).ok()?.parse().ok())
}
