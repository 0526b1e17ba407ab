//! The encoding of log entries in `GET /v1/log/entries`, and between the nodes that relay them.
//!
//! ```text
//! entry := index:u64 term:u64 leader:u64 kind:u8 length:u32 payload      integers are little-endian
//! ```

use bytes::{Buf, BufMut, Bytes};
use quorate_storage::{Entry, LogId};

const HEADER_BYTES: usize = 29;

/// The encoded entries end in the middle of an entry.
#[derive(Debug, thiserror::Error)]
#[error("the log entries are truncated")]
#[non_exhaustive]
pub struct MalformedEntries;

/// Encodes entries.
#[must_use]
pub fn encode_entries(entries: &[Entry]) -> Vec<u8> {
    let mut out = Vec::with_capacity(entries.iter().map(|entry| HEADER_BYTES + entry.payload.len()).sum());
    for Entry { id, kind, payload } in entries {
        out.put_u64_le(id.index);
        out.put_u64_le(id.leader.term);
        out.put_u64_le(id.leader.node);
        out.put_u8(*kind);
        out.put_u32_le(u32::try_from(payload.len()).expect("a log entry is smaller than 4 GiB"));
        out.put_slice(payload);
    }
    out
}

/// Decodes entries, without copying their payloads.
///
/// # Errors
/// The bytes are truncated.
pub fn decode_entries(mut bytes: Bytes) -> Result<Vec<Entry>, MalformedEntries> {
    let mut entries = Vec::new();
    while !bytes.is_empty() {
        if bytes.len() < HEADER_BYTES {
            return Err(MalformedEntries);
        }
        let (index, term, leader) = (bytes.get_u64_le(), bytes.get_u64_le(), bytes.get_u64_le());
        let (kind, length) = (bytes.get_u8(), bytes.get_u32_le() as usize);
        if bytes.len() < length {
            return Err(MalformedEntries);
        }
        entries.push(Entry { id: LogId::new(term, leader, index), kind, payload: bytes.split_to(length) });
    }
    Ok(entries)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fuzzing_any_entries() {
        let entry = |index, payload: &'static str| Entry {
            id: LogId::new(2, 3, index),
            kind: 1,
            payload: payload.into(),
        };
        let entries = [entry(7, "payload"), entry(8, "")];
        let valid = encode_entries(&entries);
        assert_eq!(decode_entries(valid.clone().into()).expect("valid entries"), entries);
        quorate_fuzzing::Parser::new("node-served-entries", crate::fuzzing::served_entries, vec![valid])
            .fuzz(2000);
    }
}
