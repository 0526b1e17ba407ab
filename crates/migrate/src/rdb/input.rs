//! Buffered input of an RDB file, which counts and checksums the bytes, and can record them for a `DUMP` payload.
//!
//! Invariant: whatever length the file announces, memory holds only the bytes that have arrived and one buffer of
//! [`STEP_BYTES`].

use std::io::Read;

use quorate_commands::rdb::{Malformed, Source, crc64_update};

use crate::Error;

/// The size of the read buffer.
const STEP_BYTES: usize = 64 * 1024;
/// The longest string that is read, in bytes: twice what Redis takes from clients by default.
pub(super) const STRING_BYTES_MAX: u64 = 1 << 30;

/// A source of bytes.
#[derive(Debug)]
pub(super) struct Input<R> {
    inner: R,
    buffer: Vec<u8>,
    /// The unread range of the buffer.
    at: usize,
    end: usize,
    /// The file offset of the next byte.
    offset: u64,
    /// The checksum of all bytes before it.
    crc: u64,
    record: Option<Vec<u8>>,
}

impl<R: Read> Input<R> {
    /// Creates an input whose first bytes, at `offset`, have already been read into `ahead`.
    pub(super) fn new(inner: R, ahead: Vec<u8>, offset: u64) -> Input<R> {
        let end = ahead.len();
        Input { inner, buffer: ahead, at: 0, end, offset, crc: 0, record: None }
    }

    pub(super) fn offset(&self) -> u64 {
        self.offset
    }

    pub(super) fn crc(&self) -> u64 {
        self.crc
    }

    /// Returns the reader and the unread buffered bytes.
    pub(super) fn into_parts(self) -> (R, Vec<u8>) {
        let ahead = self.buffer[self.at..self.end].to_vec();
        (self.inner, ahead)
    }

    /// Starts recording the bytes that are read.
    pub(super) fn record(&mut self) {
        self.record = Some(Vec::new());
    }

    pub(super) fn recorded_bytes(&self) -> usize {
        self.record.as_ref().map_or(0, Vec::len)
    }

    pub(super) fn take_record(&mut self) -> Vec<u8> {
        self.record.take().unwrap_or_default()
    }

    pub(super) fn corrupt(&self, what: impl Into<String>) -> Error {
        Error::Corrupt { offset: self.offset, what: what.into() }
    }

    /// Whether no more bytes come.
    pub(super) fn is_at_end(&mut self) -> Result<bool, Error> {
        Ok(self.at == self.end && !self.fill()?)
    }

    /// Refills the exhausted buffer. Returns false at EOF.
    fn fill(&mut self) -> Result<bool, Error> {
        // Allocate only once, however short the reads are.
        if self.buffer.len() != STEP_BYTES {
            self.buffer = vec![0; STEP_BYTES];
        }
        (self.at, self.end) = (0, 0);
        let read = loop {
            match self.inner.read(&mut self.buffer) {
                Err(error) if error.kind() == std::io::ErrorKind::Interrupted => {}
                read => break read,
            }
        };
        self.end = read.map_err(Error::io(format!("reading byte {}", self.offset)))?;
        Ok(self.end > 0)
    }

    /// Takes up to `len` bytes, at least one, and gives them to `with`.
    fn step<T>(&mut self, len: usize, with: impl FnOnce(&[u8]) -> T) -> Result<(usize, T), Error> {
        if self.at == self.end && !self.fill()? {
            return Err(self.corrupt("unexpected end of file: the file is truncated"));
        }
        let end = self.end.min(self.at.saturating_add(len));
        let bytes = &self.buffer[self.at..end];
        self.crc = crc64_update(self.crc, bytes);
        if let Some(record) = &mut self.record {
            record.extend_from_slice(bytes);
        }
        let (count, result) = (bytes.len(), with(bytes));
        self.at = end;
        self.offset += count as u64;
        Ok((count, result))
    }

    pub(super) fn skip(&mut self, mut len: u64) -> Result<(), Error> {
        while len > 0 {
            len -= self.step(usize::try_from(len).unwrap_or(usize::MAX), |_| ())?.0 as u64;
        }
        Ok(())
    }

    /// Skips a string.
    pub(super) fn skip_string(&mut self) -> Result<(), Error> {
        let len = self.string_bytes()?;
        self.check_string_bytes(len)?;
        self.skip(len)
    }

    fn check_string_bytes(&self, len: u64) -> Result<(), Error> {
        match len {
            ..=STRING_BYTES_MAX => Ok(()),
            _ => {
                Err(self.corrupt(format!("corrupt or oversized string of {len} bytes (the limit is 1 GiB)")))
            }
        }
    }

    /// Reads a score in the text form of Redis before 4.0.
    pub(super) fn text_score(&mut self) -> Result<f64, Error> {
        let score = self.text_double()?;
        if score.is_nan() { Err(self.malformed(Malformed::Number)) } else { Ok(score) }
    }
}

impl<R: Read> Source for Input<R> {
    type Error = Error;
    type Bytes = Vec<u8>;

    fn array<const N: usize>(&mut self) -> Result<[u8; N], Error> {
        let mut array = [0; N];
        let mut filled = 0;
        while filled < N {
            let (count, ()) =
                self.step(N - filled, |bytes| array[filled..][..bytes.len()].copy_from_slice(bytes))?;
            filled += count;
        }
        Ok(array)
    }

    fn take(&mut self, len: u64) -> Result<Vec<u8>, Error> {
        self.check_string_bytes(len)?;
        let mut taken = Vec::new();
        let mut left = len as usize;
        while left > 0 {
            left -= self.step(left, |bytes| taken.extend_from_slice(bytes))?.0;
        }
        Ok(taken)
    }

    fn allow_decompression(&mut self, len: u64) -> bool {
        len <= STRING_BYTES_MAX
    }

    fn malformed(&self, wrong: Malformed) -> Error {
        match wrong {
            Malformed::Length => self.corrupt("corrupt data: invalid length encoding"),
            Malformed::NotALength => self.corrupt("corrupt data: expected a length, found an encoded string"),
            Malformed::Encoding(encoding) => {
                self.corrupt(format!("corrupt data: unknown string encoding {encoding}"))
            }
            Malformed::Compressed => self.corrupt("corrupt LZF-compressed string"),
            Malformed::Number => self.corrupt("corrupt sorted set: a score is not a number"),
        }
    }
}
