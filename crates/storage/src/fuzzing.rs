//! Fuzz targets for this crate's tests and for `fuzz/`. Each returns whether it accepts the input, and panics if an
//! accepted input violates an invariant.
//!
//! Checksums reject most random input, so the `sealed` targets fix them first, to reach the code behind them.

use std::sync::Arc;

use bytes::Bytes;

use crate::{
    Entry, Executor, Identity, Log, LogEngineKind, LogId, LogOptions, SnapshotStore, SnapshotStream,
    codec::{self, Kind, LogIdV1, VoteV1},
    crc::crc32c,
    disk::{Disk, sim::SimDisk},
    snapshot::verify,
};

const SEGMENT: &str = "log/0000000000000001.log";
const SEGMENT_HEADER_BYTES: usize = 512;
const RECORD_HEADER_BYTES: usize = 24;

/// Recovers a log from one segment, and checks that it can be read and appended to.
pub fn segment(bytes: &[u8]) -> bool {
    let disk = SimDisk::new(1);
    disk.put(SEGMENT, bytes);
    let Ok((log, _)) = open(&disk) else { return false };
    let state = log.state();
    let first = state.purged.map_or(0, |purged| purged.index.saturating_add(1));
    let mut entries = log.read(0..u64::MAX, usize::MAX).expect("what was recovered can be read");
    assert!(entries.windows(2).all(|pair| pair[0].id.index + 1 == pair[1].id.index), "no entry is missing");
    let next = state.last.map_or(first, |last| last.index.saturating_add(1));
    if next < u64::MAX {
        let entry =
            Entry { id: LogId::new(u64::MAX, 1, next), kind: 1, payload: Bytes::from_static(b"more") };
        log.append(vec![entry.clone()], |result| result.expect("the disk has room"));
        entries.push(entry);
    }
    let vote = log.state().vote;
    drop(log);
    disk.restart();
    let (log, _) = open(&disk).expect("what was just written");
    assert_eq!(log.read(0..u64::MAX, usize::MAX).expect("it can be read"), entries);
    assert_eq!(log.state().vote, vote);
    true
}

fn open(disk: &SimDisk) -> Result<(Log, crate::Recovered), crate::Error> {
    let options = LogOptions { segment_bytes: 4096, salt_seed: Some(7), ..LogOptions::default() };
    Log::open(Arc::new(disk.clone()), options, LogEngineKind::Segments, Executor::Inline)
}

/// Like [`segment`], with corrected checksums.
pub fn sealed_segment(bytes: &[u8]) -> bool {
    let mut bytes = bytes.to_vec();
    if bytes.len() < SEGMENT_HEADER_BYTES {
        return false;
    }
    let length = bytes.len() as u64;
    bytes[24..32].copy_from_slice(&length.to_le_bytes());
    seal(&mut bytes, 0..60, 60);
    let salt = bytes[12..16].to_vec();
    let mut at = SEGMENT_HEADER_BYTES;
    while let Some(header) = bytes.get(at..at + RECORD_HEADER_BYTES) {
        let body = codec::u32_at(header, 4).unwrap_or(0) as usize;
        let end = at + RECORD_HEADER_BYTES + body;
        if header[8..12] == salt && end <= bytes.len() {
            seal(&mut bytes, at + 4..end, at);
            at = end.next_multiple_of(8);
        } else {
            at += 8;
        }
    }
    segment(&bytes)
}

/// Verifies a snapshot file, and checks that a valid one can be listed and read block by block. Reading it as a
/// stream must give the same result.
pub fn snapshot(bytes: &[u8]) -> bool {
    let disk = SimDisk::new(1);
    disk.put("any", bytes);
    let file = disk.open("any").expect("it is there");
    let verified = verify(file.as_ref(), "any").ok();
    assert_eq!(SnapshotStream::open("any", bytes).and_then(SnapshotStream::finish).ok(), verified);
    let Some(info) = verified else { return false };
    disk.put(&format!("snapshots/{}.snap", info.id), bytes);
    let store = SnapshotStore::open(Arc::new(disk)).expect("a directory with a snapshot");
    assert_eq!(store.list(), std::slice::from_ref(&info));
    let mut reader = store.latest().expect("it can be opened").expect("it is listed");
    let mut blocks = 0;
    while reader.next_block().expect("it was verified").is_some() {
        blocks += 1;
    }
    assert_eq!(blocks, info.manifest.blocks);
    true
}

/// Like [`snapshot`], with all checksums corrected except the one over all blocks.
pub fn sealed_snapshot(bytes: &[u8]) -> bool {
    let mut bytes = bytes.to_vec();
    if bytes.len() < 32 + 24 {
        return false;
    }
    seal(&mut bytes, 0..28, 28);
    let mut at = 32;
    while let Some(header) = bytes.get(at..at + 8) {
        let length = codec::u32_at(header, 0).unwrap_or(0) as usize;
        let Some(data) = bytes.get(at + 8..at + 8 + length) else { break };
        let crc = crc32c(&[&header[..4], data].concat());
        bytes[at + 4..at + 8].copy_from_slice(&crc.to_le_bytes());
        at += 8 + length;
        if length == 0 {
            break;
        }
    }
    let trailer = bytes.len() - 24;
    if at < trailer {
        let manifest = sealed(&bytes[at..trailer]);
        bytes[at..trailer].copy_from_slice(&manifest);
        bytes[trailer..trailer + 8].copy_from_slice(&(at as u64).to_le_bytes());
        bytes[trailer + 8..trailer + 12].copy_from_slice(&((trailer - at) as u32).to_le_bytes());
    }
    seal(&mut bytes, trailer..trailer + 12, trailer + 12);
    snapshot(&bytes)
}

/// Decodes an identity or a ledger value, with a corrected checksum.
pub fn structure(bytes: &[u8]) -> bool {
    const LEDGER: Kind = Kind { magic: b"QRLEDGER", version: 1 };
    let frame = sealed(bytes);
    let identity = Identity::decode(&frame, "any");
    if let Ok(identity) = &identity {
        let again = Identity::decode(&identity.encode().expect("it is small"), "any");
        assert_eq!(&again.expect("what was just written"), identity);
    }
    identity.is_ok()
        | codec::decode::<VoteV1>(LEDGER, &frame, "any").is_ok()
        | codec::decode::<LogIdV1>(LEDGER, &frame, "any").is_ok()
        | codec::decode::<(LogIdV1, Vec<u8>)>(LEDGER, &frame, "any").is_ok()
        | codec::decode::<(Option<LogIdV1>, u64, u64)>(LEDGER, &frame, "any").is_ok()
        | codec::decode::<(u64, String)>(LEDGER, &frame, "any").is_ok()
}

/// Corrects the length and checksum of a codec frame.
fn sealed(frame: &[u8]) -> Vec<u8> {
    let mut frame = frame.to_vec();
    if let Some(length) = frame.len().checked_sub(20) {
        frame[12..16].copy_from_slice(&(length as u32).to_le_bytes());
        let crc = crc32c(&[&frame[..16], &frame[20..]].concat());
        frame[16..20].copy_from_slice(&crc.to_le_bytes());
    }
    frame
}

/// Writes the checksum of a part.
fn seal(bytes: &mut [u8], part: std::ops::Range<usize>, at: usize) {
    let crc = crc32c(&bytes[part]);
    bytes[at..at + 4].copy_from_slice(&crc.to_le_bytes());
}

#[cfg(test)]
mod tests {
    use quorate_fuzzing::{Allocator, Parser};

    use super::*;
    use crate::released::kept;

    #[global_allocator]
    static ALLOCATOR: Allocator = Allocator;

    /// The decoder may reserve this much for a declared list length. Such structures are few, and decoded one at a
    /// time.
    const STRUCTURE_BYTES_MAX: u64 = 4 << 20;
    /// Allowance for the preallocated next segment.
    const SEGMENT_BYTES: u64 = 1 << 20;

    fn fixture(file: &str) -> Vec<u8> {
        std::fs::read(format!("{}/tests/fixtures/v1/{file}", env!("CARGO_MANIFEST_DIR"))).expect("a fixture")
    }

    #[test]
    fn any_segment() {
        Parser::new("storage-segment", segment, vec![fixture("segment.log")])
            .rejects_truncated()
            .allocates(SEGMENT_BYTES, 200)
            .fuzz(500);
    }

    #[test]
    fn any_segment_with_right_checksums() {
        let valid = vec![fixture("segment.log")];
        Parser::new("storage-sealed-segment", sealed_segment, valid).allocates(SEGMENT_BYTES, 200).fuzz(2500);
    }

    #[test]
    fn any_snapshot() {
        Parser::new("storage-snapshot", snapshot, vec![fixture("snapshot.snap")])
            .rejects_truncated()
            .fuzz(1000);
    }

    #[test]
    fn any_snapshot_with_right_checksums() {
        Parser::new("storage-sealed-snapshot", sealed_snapshot, vec![fixture("snapshot.snap")])
            .allocates(3 * STRUCTURE_BYTES_MAX, 200)
            .fuzz(3000);
    }

    #[test]
    fn any_structure() {
        let ledger = kept::records("tests/fixtures/v1/ledger.txt").into_iter();
        let mut valid: Vec<_> = ledger.map(|(_, value)| value).filter(|value| structure(value)).collect();
        assert!(valid.len() >= 5, "most values of the ledger are such");
        valid.push(fixture("identity"));
        Parser::new("storage-structure", structure, valid).allocates(8 * STRUCTURE_BYTES_MAX, 200).fuzz(5000);
    }
}
