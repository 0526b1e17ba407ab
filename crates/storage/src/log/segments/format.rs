//! The bytes of a segment file.
//!
//! All integers are little-endian. Lengths, salts and checksums make a record recognisable by itself.
//!
//! Segment header, at 0, alone in its sector. An append past the page cache writes the whole first block, the header in it
//! as it was:
//!
//! | offset | bytes | field |
//! |---:|---:|---|
//! | 0 | 8 | magic `QRLOGSEG` |
//! | 8 | 4 | format version, 1 |
//! | 12 | 4 | salt, never 0: tells this segment's records from those that the file held before it was recycled |
//! | 16 | 8 | segment number, one more than the segment before |
//! | 24 | 8 | length of the file |
//! | 32 | 28 | zero |
//! | 60 | 4 | CRC-32C of the bytes 0..60 |
//! | 64 | 448 | zero |
//!
//! Records follow from 512 on, each at a multiple of 8, the padding being zero:
//!
//! | offset | bytes | field |
//! |---:|---:|---|
//! | 0 | 4 | CRC-32C of header bytes 4..24 and the body |
//! | 4 | 4 | length of the body |
//! | 8 | 4 | the segment's salt |
//! | 12 | 1 | kind: 1 entry, 2 vote, 3 committed, 4 truncate, 5 purge |
//! | 13 | 1 | flags: bit 0 marks the last record of its commit group |
//! | 14 | 2 | zero |
//! | 16 | 8 | sequence number of its commit group, one more than that of the previous one |
//! | 24 | | body |
//!
//! Bodies: *log id* is term, node, index (8 bytes each). Entry: log id, entry kind (1), zero (7), payload.
//! Vote: term, node, committed (8 bytes each, 0 or 1). Committed, purge: log id.
//! Truncate: 1 and the log id of the last entry kept, or 0 and zeros for none (8 + 24 bytes).

use std::{io::IoSlice, ops::Range};

use bytes::Bytes;
use quorate_mutations::Mutation;

use crate::{
    codec::{log_id_at, u32_at, u64_at},
    crc::{Crc, crc32c},
    error::Error,
    id::{Entry, LogId, Vote},
    log::Record,
};

/// The segment format version that this binary writes.
pub const FORMAT_VERSION: u32 = 1;
/// Where the first record begins.
pub(super) const SEGMENT_HEADER_BYTES: u64 = 512;
pub(super) const RECORD_HEADER_BYTES: usize = 24;
pub(super) const ENTRY_HEADER_BYTES: usize = 32;
const MAGIC: &[u8; 8] = b"QRLOGSEG";
const ENDS_COMMIT_GROUP: u8 = 1;
/// Payloads up to this size are copied into the commit group's buffer. Larger ones are written in place, by vectored
/// I/O.
const COPIED_BYTES_MAX: usize = 4096;

const KIND_ENTRY: u8 = 1;
const KIND_VOTE: u8 = 2;
const KIND_COMMITTED: u8 = 3;
const KIND_TRUNCATE: u8 = 4;
const KIND_PURGE: u8 = 5;

/// The decoded header of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SegmentHeader {
    pub(super) number: u64,
    pub(super) salt: u32,
    pub(super) file_bytes: u64,
}

impl SegmentHeader {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(SEGMENT_HEADER_BYTES as usize);
        bytes.extend_from_slice(MAGIC);
        bytes.extend_from_slice(&FORMAT_VERSION.to_le_bytes());
        bytes.extend_from_slice(&self.salt.to_le_bytes());
        bytes.extend_from_slice(&self.number.to_le_bytes());
        bytes.extend_from_slice(&self.file_bytes.to_le_bytes());
        bytes.resize(60, 0);
        let crc = crc32c(&bytes);
        bytes.extend_from_slice(&crc.to_le_bytes());
        bytes.resize(SEGMENT_HEADER_BYTES as usize, 0);
        bytes
    }

    pub(super) fn decode(file: &str, bytes: &[u8]) -> Result<Self, Error> {
        let corrupt = |reason: &str| Error::corrupt(file, 0, reason);
        let (Some(head), Some(crc)) = (bytes.get(..60), u32_at(bytes, 60)) else {
            return Err(corrupt("the segment header is truncated"));
        };
        if !head.starts_with(MAGIC) {
            return Err(corrupt("this is not a log segment"));
        }
        if crc32c(head) != crc {
            return Err(corrupt("the segment header has a wrong checksum"));
        }
        let fields = (u32_at(head, 8), u32_at(head, 12), u64_at(head, 16), u64_at(head, 24));
        let (Some(version), Some(salt), Some(number), Some(file_bytes)) = fields else {
            return Err(corrupt("the segment header is truncated"));
        };
        if version != FORMAT_VERSION {
            return Err(Error::Version { file: file.into(), found: version, supported: FORMAT_VERSION });
        }
        Ok(Self { number, salt, file_bytes })
    }
}

/// An encoded commit group, and the offsets of its entries.
pub(super) struct EncodedCommitGroup {
    scratch: Vec<u8>,
    parts: Vec<Part>,
    /// Index of each entry, and the offset of its record within the commit group.
    pub(super) entries: Vec<(u64, u64)>,
    pub(super) bytes: u64,
}

enum Part {
    Scratch(Range<usize>),
    Payload(Bytes),
}

/// Bytes that a record takes in the segment.
pub(super) fn record_bytes(record: &Record) -> u64 {
    let body = match record {
        Record::Entry(entry) => ENTRY_HEADER_BYTES + entry.payload.len(),
        Record::Vote(_) | Record::Committed(_) | Record::Purge(_) => 24,
        Record::Truncate(_) => 32,
    };
    padded(RECORD_HEADER_BYTES as u64 + body as u64)
}

const fn padded(bytes: u64) -> u64 {
    bytes.next_multiple_of(8)
}

impl EncodedCommitGroup {
    pub(super) fn encode(records: &[&Record], sequence: u64, salt: u32) -> Self {
        let bytes = records.iter().map(|record| record_bytes(record)).sum();
        let copied = records.iter().map(|record| match record {
            Record::Entry(entry) if entry.payload.len() > COPIED_BYTES_MAX => 64,
            record => record_bytes(record),
        });
        let mut encoder = Self {
            scratch: Vec::with_capacity(copied.sum::<u64>() as usize),
            parts: Vec::new(),
            entries: Vec::new(),
            bytes,
        };
        let mut offset = 0;
        for (position, record) in records.iter().enumerate() {
            if let Record::Entry(entry) = record {
                encoder.entries.push((entry.id.index, offset));
            }
            let flags = if position + 1 == records.len() { ENDS_COMMIT_GROUP } else { 0 };
            encoder.push(record, flags, sequence, salt);
            offset += record_bytes(record);
        }
        encoder
    }

    fn push(&mut self, record: &Record, flags: u8, sequence: u64, salt: u32) {
        let mut body = Vec::with_capacity(ENTRY_HEADER_BYTES);
        let (kind, payload) = match record {
            Record::Entry(entry) => {
                put_log_id(&mut body, &entry.id);
                body.push(entry.kind);
                body.resize(ENTRY_HEADER_BYTES, 0);
                (KIND_ENTRY, Some(&entry.payload))
            }
            Record::Vote(vote) => {
                for field in [vote.leader.term, vote.leader.node, u64::from(vote.committed)] {
                    body.extend_from_slice(&field.to_le_bytes());
                }
                (KIND_VOTE, None)
            }
            Record::Committed(id) => {
                put_log_id(&mut body, id);
                (KIND_COMMITTED, None)
            }
            Record::Truncate(last) => {
                body.extend_from_slice(&u64::from(last.is_some()).to_le_bytes());
                put_log_id(&mut body, &last.unwrap_or_default());
                (KIND_TRUNCATE, None)
            }
            Record::Purge(id) => {
                put_log_id(&mut body, id);
                (KIND_PURGE, None)
            }
        };
        let payload_bytes = payload.map_or(0, Bytes::len);
        let mut header = [0; RECORD_HEADER_BYTES - 4];
        let body_bytes = (body.len() + payload_bytes) as u32;
        let fields =
            body_bytes.to_le_bytes().into_iter().chain(salt.to_le_bytes()).chain([kind, flags, 0, 0]);
        for (to, from) in header.iter_mut().zip(fields.chain(sequence.to_le_bytes())) {
            *to = from;
        }
        let mut crc = Crc::new();
        crc.update(&header);
        crc.update(&body);
        crc.update(payload.map_or(&[], |payload| payload));
        let start = self.scratch.len();
        self.scratch.extend_from_slice(&crc.finish().to_le_bytes());
        self.scratch.extend_from_slice(&header);
        self.scratch.extend_from_slice(&body);
        match payload {
            Some(payload) if payload_bytes > COPIED_BYTES_MAX => {
                self.extend_scratch_part(start);
                self.parts.push(Part::Payload(payload.clone()));
                let start = self.scratch.len();
                self.scratch.resize(start + padded(payload_bytes as u64) as usize - payload_bytes, 0);
                self.extend_scratch_part(start);
            }
            Some(payload) => {
                self.scratch.extend_from_slice(payload);
                self.scratch.resize(start + record_bytes(record) as usize, 0);
                self.extend_scratch_part(start);
            }
            None => self.extend_scratch_part(start),
        }
    }

    /// Adds the scratch bytes from `start` to the commit group, merging them with the previous part if adjacent.
    fn extend_scratch_part(&mut self, start: usize) {
        let end = self.scratch.len();
        match self.parts.last_mut() {
            Some(Part::Scratch(range)) if range.end == start => range.end = end,
            _ => self.parts.push(Part::Scratch(start..end)),
        }
    }

    /// The commit group's bytes in order.
    pub(super) fn slices(&self) -> Vec<IoSlice<'_>> {
        let parts = self.parts.iter().map(|part| match part {
            Part::Scratch(range) => IoSlice::new(self.scratch.get(range.clone()).unwrap_or_default()),
            Part::Payload(payload) => IoSlice::new(payload),
        });
        parts.filter(|slice| !slice.is_empty()).collect()
    }
}

/// An unverified record header.
#[derive(Clone, Copy, Debug)]
pub(super) struct RecordHeader {
    pub(super) crc: u32,
    pub(super) body_bytes: u32,
    pub(super) salt: u32,
    pub(super) kind: u8,
    pub(super) ends_commit_group: bool,
    /// The number of its commit group.
    pub(super) sequence: u64,
}

impl RecordHeader {
    /// `None` if `bytes` is shorter than a header.
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        Some(Self {
            crc: u32_at(bytes, 0)?,
            body_bytes: u32_at(bytes, 4)?,
            salt: u32_at(bytes, 8)?,
            kind: *bytes.get(12)?,
            ends_commit_group: bytes.get(13)? & ENDS_COMMIT_GROUP != 0,
            sequence: u64_at(bytes, 16)?,
        })
    }

    /// Bytes of the whole record, with its padding.
    pub(super) fn record_bytes(&self) -> u64 {
        padded(RECORD_HEADER_BYTES as u64 + u64::from(self.body_bytes))
    }
}

/// A record with a valid checksum.
#[derive(Clone, Debug)]
pub(super) struct VerifiedRecord {
    kind: u8,
    body: Range<usize>,
}

impl VerifiedRecord {
    /// Returns the record at `offset` if it is complete, has this salt and has a valid checksum.
    pub(super) fn at(bytes: &[u8], offset: usize, salt: u32) -> Option<Self> {
        let header = RecordHeader::decode(bytes.get(offset..)?).filter(|header| header.salt == salt)?;
        let start = offset + RECORD_HEADER_BYTES;
        let body = start..start.checked_add(usize::try_from(header.body_bytes).ok()?)?;
        let checked = bytes.get(offset + 4..body.end)?;
        (crc32c(checked) == header.crc || Mutation::TornRecord.is_on())
            .then_some(Self { kind: header.kind, body })
    }

    /// Decodes the record from the `bytes` in which it was verified. Payloads are slices of `bytes`.
    pub(super) fn decode(&self, bytes: &Bytes, file: &str, base: u64) -> Result<Record, Error> {
        let offset = base + (self.body.start - RECORD_HEADER_BYTES) as u64;
        decode_body(self.kind, &bytes.slice(self.body.clone()), file, offset)
    }
}

/// Decodes the body of the record at `offset` of `file`.
///
/// # Errors
/// [`Error::Version`] for a record kind of a later version. [`Error::Corrupt`] for a malformed body, which implies a
/// bug in the writer.
pub(super) fn decode_body(kind: u8, body: &Bytes, file: &str, offset: u64) -> Result<Record, Error> {
    let record = match kind {
        KIND_ENTRY => log_id_at(body, 0).zip(body.get(24)).and_then(|(id, kind)| {
            (body.len() >= ENTRY_HEADER_BYTES)
                .then(|| Record::Entry(Entry { id, kind: *kind, payload: body.slice(ENTRY_HEADER_BYTES..) }))
        }),
        KIND_VOTE => log_id_at(body, 0)
            .map(|fields| Record::Vote(Vote { leader: fields.leader, committed: fields.index != 0 })),
        KIND_COMMITTED => log_id_at(body, 0).map(Record::Committed),
        KIND_TRUNCATE => {
            let last = log_id_at(body, 8);
            u64_at(body, 0).zip(last).map(|(is_some, last)| Record::Truncate((is_some != 0).then_some(last)))
        }
        KIND_PURGE => log_id_at(body, 0).map(Record::Purge),
        kind => {
            return Err(Error::Version {
                file: format!("{file} (record kind {kind})"),
                found: FORMAT_VERSION + 1,
                supported: FORMAT_VERSION,
            });
        }
    };
    record.ok_or_else(|| Error::corrupt(file, offset, "a record has a valid checksum but is malformed"))
}

fn put_log_id(bytes: &mut Vec<u8>, id: &LogId) {
    for field in [id.leader.term, id.leader.node, id.index] {
        bytes.extend_from_slice(&field.to_le_bytes());
    }
}
