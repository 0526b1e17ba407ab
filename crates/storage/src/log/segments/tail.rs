//! Distinguishes a torn write from corruption in the last commit group (`docs/decisions/0032`).
//!
//! A torn commit group was never reported as durable, and is dropped. A corrupt one may have been acknowledged, so
//! consensus needs an upper bound on its contents.
//!
//! A device writes each sector atomically. After a torn write, the first invalid record therefore overlaps a sector
//! that still has its previous content. The record is corrupt if no such sector can exist:
//! - in a new segment, the previous content is zeros, and none of the record's sectors is blank;
//! - in a recycled segment, the record lies within one sector, and that sector has a header of this commit group;
//! - in any segment, the checksum shows that exactly one byte is wrong, in a sector that was written.
//!
//! Invariants: this module never writes. No entry is repaired from its checksum, because the match may be accidental.

use std::ops::Range;

use bytes::Bytes;

use super::{
    format::{ENTRY_HEADER_BYTES, RECORD_HEADER_BYTES, RecordHeader, VerifiedRecord},
    scanner::Scanner,
};
use crate::{
    corrupt_tail::CorruptTail,
    error::Error,
    id::{LogId, Vote},
    log::Record,
};

/// The unit that a device writes atomically.
const SECTOR_BYTES: u64 = 512;
/// The longer the record, the likelier an accidental match for one wrong byte. Longer bodies are searched only for one
/// wrong bit.
const BYTE_SEARCH_BYTES_MAX: u32 = 64 << 10;
const BIT_SEARCH_BYTES_MAX: u32 = 16 << 20;
/// A shorter piece of a record may differ from the stale bytes under it in only one byte.
const DISTINCT_BYTES_MIN: u64 = 64;
/// Maximum size assumed for a record with an unreadable header that no valid record follows.
const HEADLESS_BYTES_MAX: u64 = 1 << 20;
/// Size of a record that holds a vote, a committed position or a purge. Every entry is longer.
const SHORT_RECORD_BYTES: u64 = 48;
const ENTRY_RECORD_BYTES_MIN: u64 = (RECORD_HEADER_BYTES + ENTRY_HEADER_BYTES) as u64;
/// The CRC-32C polynomial, reflected.
const POLYNOMIAL: u32 = 0x82f6_3b78;

/// The incomplete commit group after the last complete one.
pub(super) struct Tail<'a> {
    pub(super) scanner: &'a mut Scanner,
    /// Where the commit group begins.
    pub(super) start: u64,
    pub(super) sequence: u64,
}

/// Bytes of the commit group that are not a valid record.
struct InvalidRange {
    range: Range<u64>,
    /// The range is known to be exactly one record.
    is_one_record: bool,
    /// A valid record of the commit group begins where the range ends.
    is_followed: bool,
    /// The one byte that is wrong, by its offset and its wrong bits.
    flip: Option<(u64, u8)>,
}

impl Tail<'_> {
    /// Returns a bound on the commit group's contents if it is corrupt. `last` and `vote` describe the log before the
    /// group.
    pub(super) fn corruption(
        &mut self,
        mut last: Option<LogId>,
        mut vote: Option<Vote>,
    ) -> Result<Option<CorruptTail>, Error> {
        let (mut at, mut first) = (self.start, None);
        loop {
            let record = if let Some(valid) = self.scanner.record_at(at)? {
                if valid.header.sequence != self.sequence {
                    break;
                }
                at = if valid.header.ends_commit_group {
                    self.scanner.segment.file_bytes
                } else {
                    valid.end()
                };
                valid.decode(&self.scanner.segment.path).ok()
            } else {
                let Some(invalid) = self.invalid_range_at(at)? else { break };
                if first.is_none() && self.may_be_torn(&invalid)? {
                    break;
                }
                first.get_or_insert(at);
                at = invalid.range.end;
                // Entries are accepted only from the leader of the saved vote, and are never newer than that leader.
                if let Some(more) = invalid.entries_max().checked_sub(1) {
                    let leader =
                        vote.map(|vote| vote.leader).max(last.map(|last| last.leader)).unwrap_or_default();
                    let next = last.map_or(0, |last| last.index.saturating_add(1));
                    last = Some(LogId { leader, index: next.saturating_add(more) });
                }
                self.corrected_vote(&invalid)?
            };
            match record {
                Some(Record::Entry(entry)) => last = Some(entry.id),
                Some(Record::Truncate(kept)) => last = kept,
                Some(Record::Vote(found)) => vote = vote.max(Some(found)),
                Some(Record::Committed(_) | Record::Purge(_)) | None => {}
            }
        }
        Ok(first.map(|offset| CorruptTail { file: self.scanner.segment.path.clone(), offset, last, vote }))
    }

    /// The extent of the invalid record at `at`; `None` if nothing suggests that one was written there.
    fn invalid_range_at(&mut self, at: u64) -> Result<Option<InvalidRange>, Error> {
        let Some(mut header) = self.scanner.header_at(at)? else { return Ok(None) };
        let (has_salt, has_sequence) =
            (header.salt == self.scanner.segment.salt, header.sequence == self.sequence);
        let flip = if has_salt || has_sequence { self.find_flip(at, &mut header)? } else { None };
        let claimed_end = at + header.record_bytes();
        let next_valid =
            self.scanner.next_record(at + 8)?.filter(|next| next.header.sequence == self.sequence);
        let limit = next_valid.map_or(self.scanner.segment.file_bytes, |next| next.start);
        let is_ours = has_salt && has_sequence;
        let is_one_record = (is_ours || flip.is_some()) && claimed_end <= limit;
        let end = if is_one_record {
            claimed_end
        } else if next_valid.is_some() {
            limit
        } else {
            let used_end = self.scanner.used_end(at..limit)?.next_multiple_of(8);
            let is_plausible =
                used_end >= at + RECORD_HEADER_BYTES as u64 && used_end <= at + HEADLESS_BYTES_MAX;
            if is_plausible && !self.scanner.is_recycled()? {
                used_end
            } else if is_ours {
                at + ENTRY_RECORD_BYTES_MIN
            } else {
                return Ok(None);
            }
        };
        Ok(Some(InvalidRange {
            range: at..end,
            is_one_record,
            is_followed: next_valid.is_some() && end == limit,
            flip,
        }))
    }

    /// Returns whether a torn write can explain the invalid range.
    fn may_be_torn(&mut self, invalid: &InvalidRange) -> Result<bool, Error> {
        let Range { start, end } = invalid.range;
        let is_recycled = self.scanner.is_recycled()?;
        let next_record_proves = |sector: &Range<u64>| invalid.is_followed && sector.contains(&(end + 8));
        if let Some((offset, _)) = invalid.flip {
            let sector = sector_of(offset);
            let piece = sector.start.max(start)..sector.end.min(end);
            let is_distinct = !is_recycled || piece.end - piece.start >= DISTINCT_BYTES_MIN;
            let is_written = sector.contains(&(start + 8))
                || next_record_proves(&sector)
                || (is_distinct && self.scanner.used_end(piece.clone())? > piece.start);
            if is_written {
                return Ok(false);
            }
        }
        let sector = sector_of(start);
        if end <= sector.end {
            let (salt, sequence) = (self.scanner.segment.salt, self.sequence);
            let is_ours =
                self.scanner.header_at(start)?.is_some_and(|it| it.salt == salt && it.sequence == sequence);
            if is_ours || next_record_proves(&sector) {
                return Ok(false);
            }
        }
        // Versions before 0.3.0 do not mark recycled segments. Stale bytes after the commit group reveal them.
        let mut group_end = end;
        while let Some(next) =
            self.scanner.next_record(group_end)?.filter(|it| it.header.sequence == self.sequence)
        {
            group_end = next.end();
        }
        if is_recycled || self.scanner.used_end(group_end..u64::MAX)? > group_end {
            return Ok(true);
        }
        for sector in (sector.start..end).step_by(SECTOR_BYTES as usize) {
            let from = sector.max(self.start);
            if self.scanner.used_end(from..sector + SECTOR_BYTES)? == from {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Searches for one byte that would make the record at `at` valid. A wrong length is corrected in `header`.
    fn find_flip(&mut self, at: u64, header: &mut RecordHeader) -> Result<Option<(u64, u8)>, Error> {
        let is_likely = |mask: u8, body_bytes: u32| {
            body_bytes <= if mask.is_power_of_two() { BIT_SEARCH_BYTES_MAX } else { BYTE_SEARCH_BYTES_MAX }
        };
        if header.body_bytes <= BIT_SEARCH_BYTES_MAX
            && let Some(crc) = self.scanner.checksum(at, header.body_bytes)?
            && let Some((position, mask)) =
                locate(crc ^ header.crc, RECORD_HEADER_BYTES as u64 + u64::from(header.body_bytes))
            && is_likely(mask, header.body_bytes)
        {
            return Ok(Some((at + position, mask)));
        }
        for (byte, mask) in (0..4_u32).flat_map(|byte| (1..=u8::MAX).map(move |mask| (byte, mask))) {
            let body_bytes = header.body_bytes ^ (u32::from(mask) << (8 * byte));
            if is_likely(mask, body_bytes) && self.scanner.checksum(at, body_bytes)? == Some(header.crc) {
                header.body_bytes = body_bytes;
                return Ok(Some((at + 4 + u64::from(byte), mask)));
            }
        }
        Ok(None)
    }

    /// Recovers a vote from a record with one wrong byte. Adopting a vote that was never cast is safe; forgetting one
    /// is not.
    fn corrected_vote(&mut self, invalid: &InvalidRange) -> Result<Option<Record>, Error> {
        let Some((offset, mask)) = invalid.flip.filter(|_| invalid.entries_max() == 0) else {
            return Ok(None);
        };
        let mut bytes = self.scanner.bytes(invalid.range.clone())?.to_vec();
        if let Some(byte) = bytes.get_mut((offset - invalid.range.start) as usize) {
            *byte ^= mask;
        }
        let bytes = Bytes::from(bytes);
        let record = VerifiedRecord::at(&bytes, 0, self.scanner.segment.salt)
            .and_then(|it| it.decode(&bytes, "", 0).ok());
        Ok(record.filter(|record| matches!(record, Record::Vote(_))))
    }
}

impl InvalidRange {
    /// How many entries it can hold.
    fn entries_max(&self) -> u64 {
        let bytes = self.range.end - self.range.start;
        match (self.is_one_record, self.is_followed) {
            (true, _) => u64::from(bytes > SHORT_RECORD_BYTES),
            (false, true) => bytes / ENTRY_RECORD_BYTES_MIN,
            // The last record may end in zeros, which are not part of the range.
            (false, false) => bytes.div_ceil(ENTRY_RECORD_BYTES_MIN),
        }
    }
}

fn sector_of(offset: u64) -> Range<u64> {
    let start = offset - offset % SECTOR_BYTES;
    start..start + SECTOR_BYTES
}

/// The position and the bits of the one wrong byte that explains `syndrome`, the XOR of the computed and the stored
/// checksum of a record of `record_bytes`. A CRC is linear, so its register is run backwards until one byte is left.
fn locate(syndrome: u32, record_bytes: u64) -> Option<(u64, u8)> {
    let byte = syndrome.checked_ilog2()? / 8;
    if syndrome.trailing_zeros() / 8 == byte {
        return Some((u64::from(byte), (syndrome >> (8 * byte)) as u8));
    }
    let mut register = syndrome;
    for position in (4..record_bytes).rev() {
        for _ in 0..8 {
            register = if register >> 31 == 1 { (register ^ POLYNOMIAL) << 1 | 1 } else { register << 1 };
        }
        if let Ok(mask) = u8::try_from(register) {
            return Some((position, mask));
        }
    }
    None
}
