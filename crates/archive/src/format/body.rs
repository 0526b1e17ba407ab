//! The uncompressed bodies of the files.
//!
//! ```text
//! cluster    i64 creation time; for a restored cluster also the parent's id (16), u64 index, i64 time
//! segment    u64 first index, u32 number of entries, u32 number of digests, then
//!            per entry:  u64 term, u64 leader, i64 time, u8 kind, u32 length and the payload
//!            per digest: u64 index, u64 digest
//! manifest   per part: u32 CRC-32C of its body
//! part       the next 8 MiB of the node's snapshot file
//! gap        empty
//! ```

use bytes::{Buf, BufMut, Bytes, TryGetError};

use super::{Name, PART_BYTES};
use crate::{ClusterId, Defect, Digest, Entry, Moment, Parent, Segment};

const ENTRY_HEADER_BYTES: usize = 29;
const MALFORMED: Defect = Defect::Corrupt("its body is malformed");

/// The body of the file `cluster`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ClusterRecord {
    pub created_ms: i64,
    pub parent: Option<Parent>,
}

fn field<T>(result: Result<T, TryGetError>) -> Result<T, Defect> {
    result.map_err(|_| MALFORMED)
}

pub(crate) fn encode_cluster(record: ClusterRecord) -> Vec<u8> {
    let mut body = Vec::new();
    body.put_i64_le(record.created_ms);
    if let Some(parent) = record.parent {
        body.put_u128(parent.cluster.0);
        body.put_u64_le(parent.at.index);
        body.put_i64_le(parent.at.time_ms);
    }
    body
}

pub(crate) fn decode_cluster(mut body: Bytes) -> Result<ClusterRecord, Defect> {
    let created_ms = field(body.try_get_i64_le())?;
    let parent = match body.len() {
        0 => None,
        32 => Some(Parent {
            cluster: ClusterId(body.get_u128()),
            at: Moment { index: body.get_u64_le(), time_ms: body.get_i64_le() },
        }),
        _ => return Err(MALFORMED),
    };
    Ok(ClusterRecord { created_ms, parent })
}

/// Returns the first and last moment of a segment's name, or `None` if it has no entries.
pub(crate) fn segment_bounds(entries: &[Entry]) -> Option<(Moment, Moment)> {
    let times = || entries.iter().map(|entry| entry.time_ms).filter(|time| *time > 0);
    Some((
        Moment { index: entries.first()?.index, time_ms: times().min().unwrap_or(0) },
        Moment { index: entries.last()?.index, time_ms: times().max().unwrap_or(0) },
    ))
}

/// Encodes consecutive entries. Returns `None` if a length does not fit its field.
pub(crate) fn encode_segment(entries: &[Entry], digests: &[Digest]) -> Option<Vec<u8>> {
    let entry_bytes: usize = entries.iter().map(|entry| ENTRY_HEADER_BYTES + entry.data.len()).sum();
    let mut body = Vec::with_capacity(16 + entry_bytes + 16 * digests.len());
    body.put_u64_le(entries.first()?.index);
    body.put_u32_le(entries.len().try_into().ok()?);
    body.put_u32_le(digests.len().try_into().ok()?);
    for entry in entries {
        body.put_u64_le(entry.term);
        body.put_u64_le(entry.leader);
        body.put_i64_le(entry.time_ms);
        body.put_u8(entry.kind);
        body.put_u32_le(entry.data.len().try_into().ok()?);
        body.put_slice(&entry.data);
    }
    for digest in digests {
        body.put_u64_le(digest.index);
        body.put_u64_le(digest.digest);
    }
    Some(body)
}

/// Decodes a segment. The payloads share the body's memory.
pub(crate) fn decode_segment(mut body: Bytes) -> Result<Segment, Defect> {
    let first = field(body.try_get_u64_le())?;
    let (entries, digests) = (field(body.try_get_u32_le())?, field(body.try_get_u32_le())?);
    let end = first.checked_add(entries.into()).filter(|end| *end > first).ok_or(MALFORMED)?;
    let mut segment = Segment { entries: Vec::new(), digests: Vec::new() };
    for index in first..end {
        let (term, leader) = (field(body.try_get_u64_le())?, field(body.try_get_u64_le())?);
        let (time_ms, kind) = (field(body.try_get_i64_le())?, field(body.try_get_u8())?);
        let length = field(body.try_get_u32_le())? as usize;
        if length > body.len() {
            return Err(MALFORMED);
        }
        segment.entries.push(Entry { index, term, leader, time_ms, kind, data: body.split_to(length) });
    }
    for _ in 0..digests {
        let (index, digest) = (field(body.try_get_u64_le())?, field(body.try_get_u64_le())?);
        segment.digests.push(Digest { index, digest });
    }
    if body.is_empty() { Ok(segment) } else { Err(MALFORMED) }
}

/// Decodes a segment, and verifies that it holds the entries that its name states.
pub(crate) fn decode_named_segment(name: Name, body: Bytes) -> Result<Segment, Defect> {
    let segment = decode_segment(body)?;
    match segment_bounds(&segment.entries) {
        Some((first, last)) if name == (Name::Segment { first, last }) => Ok(segment),
        _ => Err(Defect::Corrupt("its entries do not match its name")),
    }
}

pub(crate) fn encode_manifest(checksums: &[u32]) -> Vec<u8> {
    checksums.iter().flat_map(|checksum| checksum.to_le_bytes()).collect()
}

/// Returns the checksums of the parts of a snapshot with the given size.
pub(crate) fn decode_manifest(body: &[u8], snapshot_bytes: u64) -> Result<Vec<u32>, Defect> {
    match body.as_chunks::<4>() {
        (words, []) if words.len() as u64 == snapshot_bytes.div_ceil(PART_BYTES) => {
            Ok(words.iter().map(|word| u32::from_le_bytes(*word)).collect())
        }
        _ => Err(MALFORMED),
    }
}

/// Returns the size of a part's body.
pub(crate) fn part_bytes(snapshot_bytes: u64, number: u64) -> usize {
    snapshot_bytes.saturating_sub(number.saturating_mul(PART_BYTES)).min(PART_BYTES) as usize
}
