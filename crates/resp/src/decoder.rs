//! Incremental decoder for client requests.
//!
//! ```text
//! *2 CR LF  $3 CR LF  GET CR LF  $3 CR LF  key CR LF        an array of bulk strings
//! GET key CR LF                                             or an inline line, see `inline`
//! ```
//!
//! `server` fills the buffer, closes the connection after an error, and limits the total over all connections.
//!
//! Invariants:
//! - Between two calls, the caller only appends to the buffer.
//! - The first `position` bytes belong to the current request and are never parsed again. Nothing is removed from the
//!   buffer until the request is complete, so its arguments are contiguous.
//! - Whether a request is rejected depends only on its bytes, never on how they were split across reads.
//! - Memory reserved ahead of the data is at most [`RESERVE_BYTES_MIN`] or the size already received.
//!
//! As in Redis, the byte after CR and the two after an argument are skipped unchecked, and a NUL hides any later line
//! end. Empty lines, `*0` and negative counts are skipped.

use bytes::{Buf, BytesMut};
use memchr::memchr2;

use crate::error::ProtocolError;
use crate::inline;
use crate::number::parse_i64;
use crate::request::{ArgRanges, Request, offset};

/// The most arguments that a client may send before it has authenticated.
pub const UNAUTHENTICATED_ARGS_MAX: usize = 10;

/// The longest argument in bytes that a client may send before it has authenticated.
pub const UNAUTHENTICATED_BULK_BYTES_MAX: usize = 16 * 1024;

/// The memory reserved for a declared argument before it arrives. Beyond that, the buffer grows with the data received.
const RESERVE_BYTES_MIN: usize = 1024 * 1024;

/// Size limits for a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Bytes of an inline request, and of each header line.
    pub inline_bytes_max: usize,
    /// Bytes of one argument; Redis' `proto-max-bulk-len`.
    pub bulk_bytes_max: usize,
    /// Arguments of one request. Redis accepts 2^31 - 1. Each argument has an overhead in memory, so this limit keeps a
    /// request of short arguments from taking many times its size.
    pub args_max: usize,
    /// Bytes of one request, below 4 GiB; Redis' `client-query-buffer-limit`.
    pub request_bytes_max: usize,
    /// Whether the client has yet to authenticate, so that [`UNAUTHENTICATED_ARGS_MAX`] and
    /// [`UNAUTHENTICATED_BULK_BYTES_MAX`] also apply. Decode and execute one request at a time meanwhile, because
    /// `AUTH` lifts them for the next.
    pub unauthenticated: bool,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            inline_bytes_max: 64 * 1024,
            bulk_bytes_max: 512 * 1024 * 1024,
            args_max: 16 * 1024 * 1024,
            request_bytes_max: 1024 * 1024 * 1024,
            unauthenticated: false,
        }
    }
}

/// The start of a TLS handshake record of version 3. No command name starts like that.
const TLS_HELLO: [u8; 2] = [0x16, 3];

/// Decodes requests from a growing buffer, resuming where it stopped.
///
/// Use one decoder per stream. After an error, every further call returns the same error.
#[derive(Debug)]
pub struct Decoder {
    limits: Limits,
    /// The bytes of the current request that are already parsed.
    position: usize,
    /// Bytes from `position` on that are known to hold no line end.
    scanned: usize,
    args: ArgRanges,
    args_left: usize,
    /// Length of the argument that is arriving, once its header has been read.
    bulk: Option<usize>,
}

impl Decoder {
    /// A decoder at the start of a stream.
    pub fn new(limits: Limits) -> Self {
        Self { limits, position: 0, scanned: 0, args: ArgRanges::new(), args_left: 0, bulk: None }
    }

    /// Changes the limits, for instance after authentication. They apply from the next header on.
    pub fn set_limits(&mut self, limits: Limits) {
        self.limits = limits;
    }

    /// Returns whether it has parsed nothing of the next request, so that the caller may remove whole ones itself.
    #[inline]
    pub fn is_between_requests(&self) -> bool {
        self.position == 0 && self.scanned == 0
    }

    /// Removes the next complete request from `buf`. Returns `None` if more bytes are needed.
    ///
    /// # Errors
    /// The stream is malformed or exceeds a limit. Reply with the error and close the connection.
    #[inline]
    pub fn decode(&mut self, buf: &mut BytesMut) -> Result<Option<Request>, ProtocolError> {
        while self.args_left == 0 {
            match buf.first() {
                None => return Ok(None),
                Some(b'*') => {
                    if !self.array_header(buf)? {
                        return Ok(None);
                    }
                }
                Some(_) => match self.inline(buf)? {
                    Line::Partial => return Ok(None),
                    Line::Blank => {}
                    Line::Request(request) => return Ok(Some(request)),
                },
            }
        }
        self.arguments(buf)
    }

    /// Reads the argument count. Returns false if its line is incomplete. Counts of zero or less are skipped.
    fn array_header(&mut self, buf: &mut BytesMut) -> Result<bool, ProtocolError> {
        let (count, end) = match fast_header(buf.get(1..)) {
            Some((count, bytes)) => (Ok(count), bytes + 1),
            None => {
                let Some(end) = self.line_end(buf, b'\r', ProtocolError::ArgsCountTooBig)? else {
                    return Ok(false);
                };
                // The byte behind CR belongs to the line.
                let Some(next) = end.checked_add(2).filter(|&next| next <= buf.len()) else {
                    return Ok(false);
                };
                let count = buf.get(1..end).and_then(parse_i64).ok_or(ProtocolError::ArgsCountInvalid)?;
                (usize::try_from(count).or(if count < 0 { Ok(0) } else { Err(()) }), next)
            }
        };
        let count = count
            .ok()
            .filter(|&count| count <= self.limits.args_max)
            .ok_or(ProtocolError::ArgsCountInvalid)?;
        if self.limits.unauthenticated && count > UNAUTHENTICATED_ARGS_MAX {
            return Err(ProtocolError::ArgsUnauthenticated);
        }
        self.scanned = 0;
        if count == 0 {
            buf.advance(end);
        } else {
            self.position = end;
            self.args_left = count;
        }
        Ok(true)
    }

    /// Reads arguments until the request is whole.
    #[inline]
    fn arguments(&mut self, buf: &mut BytesMut) -> Result<Option<Request>, ProtocolError> {
        while self.args_left > 0 {
            let length = match self.bulk {
                Some(length) => length,
                None => match self.bulk_header(buf)? {
                    Some(length) => length,
                    None => return Ok(None),
                },
            };
            // The limit on the request keeps these sums small.
            let end = self.position + length;
            if buf.len() < end + 2 {
                self.bulk = Some(length);
                self.reserve(buf, end + 2);
                return Ok(None);
            }
            self.args.push(offset(self.position)?..offset(end)?);
            self.bulk = None;
            self.position = end + 2;
            self.args_left -= 1;
        }
        let frame = buf.split_to(self.position).freeze();
        self.position = 0;
        Ok(Some(Request::new(frame, std::mem::take(&mut self.args))))
    }

    /// Reads the length of the next argument. Returns `None` if its line is incomplete.
    #[inline]
    fn bulk_header(&mut self, buf: &BytesMut) -> Result<Option<usize>, ProtocolError> {
        let rest = buf.get(self.position..).unwrap_or_default();
        let (length, bytes) = match rest.split_first() {
            Some((b'$', digits)) if let Some((length, bytes)) = fast_header(Some(digits)) => {
                (length, bytes + 1)
            }
            _ => match self.bulk_header_slow(rest)? {
                Some(header) => header,
                None => return Ok(None),
            },
        };
        if length > self.limits.bulk_bytes_max {
            return Err(ProtocolError::BulkLengthInvalid);
        }
        if self.limits.unauthenticated && length > UNAUTHENTICATED_BULK_BYTES_MAX {
            return Err(ProtocolError::BulkUnauthenticated);
        }
        let start = self.position + bytes;
        let end = start.checked_add(length).and_then(|end| end.checked_add(2));
        if end.is_none_or(|end| end > self.request_bytes_max()) {
            return Err(ProtocolError::RequestTooBig);
        }
        self.scanned = 0;
        self.position = start;
        Ok(Some(length))
    }

    /// Handles an argument header that is unusual, incomplete or malformed.
    #[cold]
    fn bulk_header_slow(&mut self, rest: &[u8]) -> Result<Option<(usize, usize)>, ProtocolError> {
        let Some(end) = self.line_end(rest, b'\r', ProtocolError::BulkLengthTooBig)? else { return Ok(None) };
        let Some(next) = end.checked_add(2).filter(|&next| next <= rest.len()) else { return Ok(None) };
        if let Some(&got) = rest.first()
            && got != b'$'
        {
            return Err(ProtocolError::BulkExpected { got });
        }
        let length = rest.get(1..end).and_then(parse_i64).and_then(|length| usize::try_from(length).ok());
        length.map(|length| Some((length, next))).ok_or(ProtocolError::BulkLengthInvalid)
    }

    fn inline(&mut self, buf: &mut BytesMut) -> Result<Line, ProtocolError> {
        if buf.starts_with(&TLS_HELLO) {
            return Err(ProtocolError::Tls);
        }
        let Some(end) = self.line_end(buf, b'\n', ProtocolError::InlineTooBig)? else {
            return Ok(Line::Partial);
        };
        let line = buf.get(..end).unwrap_or_default();
        let (frame, args) = inline::split(line.strip_suffix(b"\r").unwrap_or(line))?;
        self.scanned = 0;
        buf.advance(end + 1);
        Ok(if args.is_empty() { Line::Blank } else { Line::Request(Request::new(frame, args)) })
    }

    /// Finds the end of the current line in `rest`. Returns `None` if it has not arrived, or `too_big` beyond the
    /// limit.
    fn line_end(
        &mut self,
        rest: &[u8],
        mark: u8,
        too_big: ProtocolError,
    ) -> Result<Option<usize>, ProtocolError> {
        let limit = self.limits.inline_bytes_max;
        let unseen = rest.get(self.scanned..).unwrap_or_default();
        let found = memchr2(mark, 0, unseen).map(|at| self.scanned + at);
        // Redis stops searching at a NUL and never finds a later line end, so do not scan past it.
        let nul = found.is_some_and(|at| rest.get(at) == Some(&0));
        self.scanned = found.unwrap_or(rest.len());
        match found {
            Some(at) if at > limit => Err(too_big),
            Some(at) if !nul => Ok(Some(at)),
            _ if rest.len() > limit => Err(too_big),
            _ => Ok(None),
        }
    }

    /// Reserves memory for an argument that ends at `end`, without trusting its declared length.
    fn reserve(&self, buf: &mut BytesMut, end: usize) {
        let missing = end.saturating_sub(buf.len());
        let ahead = missing.min(buf.len().max(RESERVE_BYTES_MIN));
        if buf.capacity().saturating_sub(buf.len()) < missing.min(RESERVE_BYTES_MIN) {
            buf.reserve(ahead);
        }
    }

    /// Below 4 GiB, so that positions in a request are 32 bits wide.
    fn request_bytes_max(&self) -> usize {
        self.limits.request_bytes_max.min(usize::try_from(u32::MAX).unwrap_or(usize::MAX))
    }
}

enum Line {
    Partial,
    Blank,
    Request(Request),
}

/// Parses a common header: up to nine digits, CR and one more byte. Returns the number and the bytes consumed. Anything
/// else, valid or not, is left to the slow path.
#[inline]
pub(crate) fn fast_header(rest: Option<&[u8]>) -> Option<(usize, usize)> {
    let rest = rest?;
    let mut value = 0_usize;
    for (bytes, &byte) in rest.iter().take(10).enumerate() {
        let digit = byte.wrapping_sub(b'0');
        if digit > 9 {
            let plain = byte == b'\r' && (bytes == 1 || (bytes > 1 && rest.first() != Some(&b'0')));
            return (plain && rest.len() >= bytes + 2).then_some((value, bytes + 2));
        }
        value = value * 10 + usize::from(digit);
    }
    None
}
