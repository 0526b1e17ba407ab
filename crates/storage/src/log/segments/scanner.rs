//! Scans one segment through a fixed buffer, so that recovery's memory use does not depend on segment or entry size.
//! Payloads are checksummed and discarded.

use std::ops::Range;

use bytes::Bytes;
use quorate_mutations::Mutation;

use super::{
    format::{
        self, ENTRY_HEADER_BYTES, RECORD_HEADER_BYTES, RecordHeader, SEGMENT_HEADER_BYTES, SegmentHeader,
    },
    index::Segment,
    segment_path,
};
use crate::{
    crc::Crc,
    disk::{Disk, read_exact_at},
    error::Error,
    log::Record,
};

/// Size of the buffer.
pub(super) const BUFFER_BYTES: u64 = 256 << 10;
/// Unused space is skipped in blocks of this size.
const ZEROS: [u8; 4096] = [0; 4096];

/// An open segment.
pub(super) struct Scanner {
    pub(super) segment: Segment,
    /// File offset of the buffer.
    start: u64,
    buffer: Vec<u8>,
}

/// A record with a valid checksum, without its payload.
#[derive(Clone, Copy)]
pub(super) struct Scanned {
    pub(super) start: u64,
    pub(super) header: RecordHeader,
    body: [u8; ENTRY_HEADER_BYTES],
}

impl Scanned {
    /// Offset of the next record.
    pub(super) fn end(&self) -> u64 {
        self.start + self.header.record_bytes()
    }

    /// Length of the payload that [`Self::decode`] leaves out.
    pub(super) fn payload_bytes(&self) -> u64 {
        u64::from(self.header.body_bytes).saturating_sub(ENTRY_HEADER_BYTES as u64)
    }

    /// The record. An entry has an empty payload.
    pub(super) fn decode(&self, path: &str) -> Result<Record, Error> {
        let body = self.body.get(..self.header.body_bytes as usize).unwrap_or(&self.body);
        format::decode_body(self.header.kind, &Bytes::copy_from_slice(body), path, self.start)
    }
}

impl Scanner {
    /// Opens a segment and checks its header.
    pub(super) fn open(disk: &dyn Disk, number: u64) -> Result<Self, Error> {
        let path = segment_path(number);
        let io = |error| Error::io("read", path.as_str(), error);
        let file = disk.open(&path).map_err(io)?;
        let file_bytes = file.len().map_err(io)?;
        let head =
            read_exact_at(file.as_ref(), 0, file_bytes.min(SEGMENT_HEADER_BYTES) as usize).map_err(io)?;
        let header = SegmentHeader::decode(&path, &head)?;
        if header.number != number {
            return Err(Error::corrupt(
                path,
                16,
                format!(
                    "the segment header has number {}, which does not match the file name",
                    header.number
                ),
            ));
        }
        if header.file_bytes != file_bytes {
            return Err(Error::corrupt(path, file_bytes, "the segment is truncated"));
        }
        Ok(Self::of(Segment::new(number, path, file, header.salt, file_bytes)))
    }

    pub(super) fn of(segment: Segment) -> Self {
        Self { segment, start: 0, buffer: Vec::new() }
    }

    /// The first bytes of `range`: at most [`BUFFER_BYTES`], and none beyond the end of the file.
    pub(super) fn bytes(&mut self, range: Range<u64>) -> Result<&[u8], Error> {
        let end = range.end.min(range.start.saturating_add(BUFFER_BYTES)).min(self.segment.file_bytes);
        if range.start >= end {
            return Ok(&[]);
        }
        if range.start < self.start || end > self.start + self.buffer.len() as u64 {
            let count = BUFFER_BYTES.min(self.segment.file_bytes - range.start) as usize;
            self.buffer = read_exact_at(self.segment.file.as_ref(), range.start, count)
                .map_err(|error| Error::io("read", self.segment.path.as_str(), error))?;
            self.start = range.start;
        }
        Ok(self
            .buffer
            .get((range.start - self.start) as usize..(end - self.start) as usize)
            .unwrap_or_default())
    }

    /// The bytes at `offset`, read as a record header without any check.
    pub(super) fn header_at(&mut self, offset: u64) -> Result<Option<RecordHeader>, Error> {
        Ok(RecordHeader::decode(self.bytes(offset..offset + RECORD_HEADER_BYTES as u64)?))
    }

    /// The checksum of the record at `offset` if its body had `body_bytes`; `None` if that does not fit into the file.
    pub(super) fn checksum(&mut self, offset: u64, body_bytes: u32) -> Result<Option<u32>, Error> {
        let end = offset + RECORD_HEADER_BYTES as u64 + u64::from(body_bytes);
        if end > self.segment.file_bytes {
            return Ok(None);
        }
        let mut crc = Crc::new();
        crc.update(&body_bytes.to_le_bytes());
        for start in (offset + 8..end).step_by(BUFFER_BYTES as usize) {
            crc.update(self.bytes(start..end)?);
        }
        Ok(Some(crc.finish()))
    }

    /// The record at `offset`, if there is a valid one of this segment.
    pub(super) fn record_at(&mut self, offset: u64) -> Result<Option<Scanned>, Error> {
        let salt = self.segment.salt;
        let Some(header) = self.header_at(offset)?.filter(|header| header.salt == salt) else {
            return Ok(None);
        };
        let (mut body, body_start) = ([0; ENTRY_HEADER_BYTES], offset + RECORD_HEADER_BYTES as u64);
        let found = self.bytes(body_start..body_start + ENTRY_HEADER_BYTES as u64)?;
        if let Some(front) = body.get_mut(..found.len()) {
            front.copy_from_slice(found);
        }
        let crc = self.checksum(offset, header.body_bytes)?;
        let is_valid = crc.is_some_and(|crc| crc == header.crc || Mutation::TornRecord.is_on());
        Ok(is_valid.then_some(Scanned { start: offset, header, body }))
    }

    /// The first valid record at or after `offset`, whatever lies before it.
    pub(super) fn next_record(&mut self, offset: u64) -> Result<Option<Scanned>, Error> {
        let salt = self.segment.salt.to_le_bytes();
        // The salt is the second word of a record.
        let mut at = offset.next_multiple_of(8) + 8;
        while at < self.segment.file_bytes {
            let block = self.bytes(at..at + ZEROS.len() as u64)?;
            let word = (block != ZEROS).then(|| block.chunks(8).position(|word| word.starts_with(&salt)));
            let Some(word) = word.flatten() else {
                at += ZEROS.len() as u64;
                continue;
            };
            at += 8 * word as u64;
            if let Some(record) = self.record_at(at - 8)? {
                return Ok(Some(record));
            }
            at += 8;
        }
        Ok(None)
    }

    /// The offset after the last byte of `range` that is not zero; the start of `range` if there is none.
    pub(super) fn used_end(&mut self, range: Range<u64>) -> Result<u64, Error> {
        let mut end = range.end.min(self.segment.file_bytes);
        while end > range.start {
            let start = end.saturating_sub(BUFFER_BYTES).max(range.start);
            for block in self.bytes(start..end)?.rchunks(ZEROS.len()) {
                end -= block.len() as u64;
                if !ZEROS.starts_with(block) {
                    return Ok(
                        end + block.iter().rposition(|byte| *byte != 0).map_or(0, |last| last as u64 + 1)
                    );
                }
            }
        }
        Ok(range.start)
    }

    /// Whether the file was another segment before, so that its unused part holds stale bytes instead of zeros.
    pub(super) fn is_recycled(&mut self) -> Result<bool, Error> {
        let last_word = self.segment.file_bytes.saturating_sub(8)..self.segment.file_bytes;
        Ok(self.used_end(last_word.clone())? > last_word.start)
    }
}
