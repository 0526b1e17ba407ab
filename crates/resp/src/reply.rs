//! The reply encoder, for the protocol version that the client has chosen.
//!
//! ```text
//!            RESP2                          RESP3
//! null       $-1                            _
//! map(n)     *2n, keys and values in turn   %n
//! set(n)     *n                             ~n
//! push(n)    *n                             >n
//! double     bulk string                    ,1.5
//! boolean    :1 or :0                       #t or #f
//! verbatim   bulk string                    =15 CR LF txt:...
//! ```
//!
//! `server` decides when replies are sent, and limits the unsent bytes.
//!
//! Invariants: the buffer holds only complete elements, and a line never contains an embedded line end. A discarding
//! reply holds no memory and does no work; apply uses it for the batches of other nodes.

use bytes::{BufMut, Bytes, BytesMut};

use crate::error::ProtocolError;
use crate::number::{format_double, format_integer};
use crate::request::{put_header, put_number};

/// The version of the protocol that a client speaks; `HELLO` changes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Hash)]
pub enum Protocol {
    /// The default of a new connection.
    #[default]
    Resp2,
    /// With maps, sets, doubles, nulls and push messages.
    Resp3,
}

/// A buffer that replies are written to.
#[derive(Debug)]
pub struct Reply {
    out: BytesMut,
    protocol: Protocol,
    discarding: bool,
    /// The length that `out` may reach; see [`Reply::bounded`].
    len_max: usize,
    /// Whether something was dropped because of `len_max`.
    has_overflowed: bool,
    elements: usize,
}

/// An upper bound of the type byte, the number and the line ends of one element.
const FRAMING_BYTES: usize = 24;

/// The position of an aggregate header whose count is not yet known.
#[derive(Debug)]
#[must_use = "the reply has no header yet: pass this value to one of Reply's finish functions"]
pub struct Deferred {
    at: usize,
}

impl Reply {
    /// An empty reply.
    pub fn new(protocol: Protocol) -> Self {
        let out = BytesMut::new();
        Self { out, protocol, discarding: false, len_max: usize::MAX, has_overflowed: false, elements: 0 }
    }

    /// Creates an empty reply with room for this many bytes.
    pub fn with_capacity(protocol: Protocol, bytes: usize) -> Self {
        Self { out: BytesMut::with_capacity(bytes), ..Self::new(protocol) }
    }

    /// Creates a reply that discards everything: every call is a no-op and its length stays 0.
    pub fn discarding() -> Self {
        Self { discarding: true, ..Self::new(Protocol::Resp2) }
    }

    /// Lets `write` add at most `bytes_max` bytes. If it tries to add more, the memory is never allocated, everything
    /// that it wrote is removed, and the result is `None`. In nested calls, the tighter bound applies.
    #[inline]
    pub fn bounded<R>(&mut self, bytes_max: usize, write: impl FnOnce(&mut Self) -> R) -> Option<R> {
        let (start, len_max, had_overflowed) = (self.out.len(), self.len_max, self.has_overflowed);
        self.len_max = len_max.min(start.saturating_add(bytes_max));
        let result = write(self);
        self.len_max = len_max;
        if !std::mem::replace(&mut self.has_overflowed, had_overflowed) {
            return Some(result);
        }
        self.shrink(start);
        None
    }

    /// Creates an empty reply for elements that [`Reply::append`] adds later. Its limit is half of this one's
    /// remainder.
    pub fn nested(&self) -> Self {
        let len_max = self.len_max.saturating_sub(self.out.len()) / 2;
        Self { discarding: self.discarding, len_max, ..Self::new(self.protocol) }
    }

    /// Adds the contents of a [nested](Reply::nested) reply.
    pub fn append(&mut self, nested: &Self) {
        self.has_overflowed |= nested.has_overflowed;
        self.elements = self.elements.wrapping_add(nested.elements);
        self.raw(&nested.out);
    }

    /// How many elements were ever written, on all levels. The count wraps: use the difference of two readings.
    pub fn elements(&self) -> usize {
        self.elements
    }

    /// Whether the output is discarded, so that the caller can skip work that only serves the reply.
    #[inline]
    pub fn is_discarding(&self) -> bool {
        self.discarding
    }

    /// The version that is written.
    #[inline]
    pub fn protocol(&self) -> Protocol {
        self.protocol
    }

    /// Changes the version from here on.
    pub fn set_protocol(&mut self, protocol: Protocol) {
        self.protocol = protocol;
    }

    /// `+OK`
    #[inline]
    pub fn ok(&mut self) {
        self.raw(b"+OK\r\n");
    }

    /// A simple string; line ends in it become spaces.
    pub fn simple(&mut self, text: &str) {
        self.simple_bytes(text.as_bytes());
    }

    /// As [`Reply::simple`], for texts that need not be UTF-8.
    pub fn simple_bytes(&mut self, text: &[u8]) {
        self.line(b'+', text);
    }

    /// An error: its code, a space and the text, as in `ERR syntax error`, without `-`. Leading and trailing line ends
    /// are trimmed, and others become spaces.
    pub fn error(&mut self, text: &str) {
        self.error_bytes(text.as_bytes());
    }

    /// As [`Reply::error`], for texts that repeat a client's bytes.
    pub fn error_bytes(&mut self, text: &[u8]) {
        let mut text = text;
        while let [b'\r' | b'\n', inner @ ..] | [inner @ .., b'\r' | b'\n'] = text {
            text = inner;
        }
        self.line(b'-', text);
    }

    /// A protocol error, sent before the connection is closed.
    pub fn protocol_error(&mut self, error: &ProtocolError) {
        let (head, got, tail) = error.parts();
        let got = got.as_slice();
        let text = [b"ERR ".as_slice(), head.as_bytes(), got, tail.as_bytes()];
        self.error_bytes(&text.concat());
    }

    /// An integer.
    #[inline]
    pub fn integer(&mut self, value: i64) {
        self.number(b':', value);
    }

    /// A length or count as an integer.
    #[inline]
    pub fn count(&mut self, value: usize) {
        self.integer(i64::try_from(value).unwrap_or(i64::MAX));
    }

    /// A bulk string.
    #[inline]
    pub fn bulk(&mut self, bytes: &[u8]) {
        if self.accepts(bytes.len()) {
            // One growth instead of three.
            self.out.reserve(bytes.len().saturating_add(FRAMING_BYTES));
            put_header(&mut self.out, b'$', bytes.len());
            self.out.put_slice(bytes);
            self.out.put_slice(b"\r\n");
        }
    }

    /// A bulk string that is an integer in decimal.
    pub fn bulk_integer(&mut self, value: i64) {
        self.bulk(&format_integer(value));
    }

    /// A bulk string that is a double, in both versions.
    pub fn bulk_double(&mut self, value: f64) {
        self.bulk(&format_double(value));
    }

    /// A bulk string or null.
    pub fn bulk_or_null(&mut self, bytes: Option<&[u8]>) {
        match bytes {
            Some(bytes) => self.bulk(bytes),
            None => self.null(),
        }
    }

    /// Null where a value is expected.
    #[inline]
    pub fn null(&mut self) {
        self.by_version(b"$-1\r\n", b"_\r\n");
    }

    /// Null where an array is expected, which differs in RESP2.
    pub fn null_array(&mut self) {
        self.by_version(b"*-1\r\n", b"_\r\n");
    }

    /// The header of an array; `count` elements must follow.
    #[inline]
    pub fn array(&mut self, count: usize) {
        self.header(b'*', count);
    }

    /// The header of a map; `count` pairs must follow, keys and values in turn.
    pub fn map(&mut self, count: usize) {
        match self.protocol {
            Protocol::Resp2 => self.header(b'*', count.saturating_mul(2)),
            Protocol::Resp3 => self.header(b'%', count),
        }
    }

    /// The header of a set; `count` elements must follow.
    pub fn set(&mut self, count: usize) {
        self.header(self.kind(b'~'), count);
    }

    /// The header of a push message; `count` elements must follow.
    pub fn push(&mut self, count: usize) {
        self.header(self.kind(b'>'), count);
    }

    /// The header of attributes for the next reply. If it returns true, write `count` pairs and then the reply. RESP2
    /// has no attributes, so there it returns false: write only the reply.
    #[must_use = "the pairs must be written only if this is true"]
    pub fn attribute(&mut self, count: usize) -> bool {
        let written = self.protocol == Protocol::Resp3;
        if written {
            self.header(b'|', count);
        }
        written
    }

    /// A double.
    pub fn double(&mut self, value: f64) {
        match self.protocol {
            Protocol::Resp2 => self.bulk_double(value),
            Protocol::Resp3 => self.line(b',', &format_double(value)),
        }
    }

    /// A boolean.
    pub fn boolean(&mut self, value: bool) {
        if value {
            self.by_version(b":1\r\n", b"#t\r\n");
        } else {
            self.by_version(b":0\r\n", b"#f\r\n");
        }
    }

    /// An integer of any size, given in decimal.
    pub fn big_number(&mut self, digits: &str) {
        self.big_number_bytes(digits.as_bytes());
    }

    pub(crate) fn big_number_bytes(&mut self, digits: &[u8]) {
        match self.protocol {
            Protocol::Resp2 => self.bulk(digits),
            Protocol::Resp3 => self.line(b'(', digits),
        }
    }

    /// A verbatim string, with a three-character format such as `txt`.
    ///
    /// # Panics
    /// If the format is not three bytes long, because clients would misread the text.
    pub fn verbatim(&mut self, format: &str, text: &[u8]) {
        let format: Result<[u8; 3], _> = format.as_bytes().try_into();
        match format {
            Ok(format) => self.verbatim_bytes(format, text),
            Err(_) => panic!("a verbatim format has three bytes"),
        }
    }

    pub(crate) fn verbatim_bytes(&mut self, format: [u8; 3], text: &[u8]) {
        if self.protocol == Protocol::Resp2 {
            return self.bulk(text);
        }
        if self.accepts(text.len()) {
            self.out.reserve(text.len().saturating_add(28));
            put_header(&mut self.out, b'=', text.len().saturating_add(4));
            self.out.put_slice(&format);
            self.out.put_u8(b':');
            self.out.put_slice(text);
            self.out.put_slice(b"\r\n");
        }
    }

    /// Bytes that are already encoded as complete elements.
    #[inline]
    pub fn raw(&mut self, bytes: &[u8]) {
        if self.accepts(bytes.len()) {
            self.out.put_slice(bytes);
        }
    }

    /// Marks the position of a header whose count is not yet known. Write the elements, then call a finish function.
    ///
    /// Finishing moves the bytes written in between, so write the header first if the count is known. Finish nested
    /// headers from the inside out.
    pub fn deferred(&self) -> Deferred {
        Deferred { at: self.out.len() }
    }

    /// Puts an array's header in its place.
    pub fn finish_array(&mut self, place: Deferred, count: usize) {
        self.finish(place, |reply| reply.array(count));
    }

    /// Puts a map's header in its place.
    pub fn finish_map(&mut self, place: Deferred, count: usize) {
        self.finish(place, |reply| reply.map(count));
    }

    /// Puts a set's header in its place.
    pub fn finish_set(&mut self, place: Deferred, count: usize) {
        self.finish(place, |reply| reply.set(count));
    }

    /// Bytes written and not yet taken.
    #[inline]
    pub fn len(&self) -> usize {
        self.out.len()
    }

    /// Returns the buffer's capacity, including the bytes written.
    pub fn capacity(&self) -> usize {
        self.out.capacity()
    }

    /// True if nothing is written.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.out.is_empty()
    }

    /// Returns the bytes written and not yet taken.
    pub fn as_bytes(&self) -> &[u8] {
        &self.out
    }

    /// Drops what was written after the first `len` bytes, an earlier [`Reply::len`].
    pub fn truncate(&mut self, len: usize) {
        self.out.truncate(len);
    }

    /// Takes what is written and leaves the reply empty.
    pub fn take(&mut self) -> Bytes {
        self.out.split().freeze()
    }

    /// Whether an element with this many bytes of content is to be written.
    #[inline]
    fn accepts(&mut self, bytes: usize) -> bool {
        if self.discarding {
            return false;
        }
        self.elements = self.elements.wrapping_add(1);
        self.has_overflowed |= self.out.len() + bytes + FRAMING_BYTES > self.len_max;
        !self.has_overflowed
    }

    /// Like [`Reply::truncate`], but also frees the memory if most of the buffer is dropped.
    #[cold]
    fn shrink(&mut self, len: usize) {
        let is_mostly_dropped = self.out.len() / 2 > len;
        self.out.truncate(len);
        if is_mostly_dropped {
            self.out = BytesMut::from(&self.out[..]);
        }
    }

    fn finish(&mut self, place: Deferred, header: impl FnOnce(&mut Self)) {
        if self.discarding {
            return;
        }
        let end = self.out.len();
        header(self);
        let header_bytes = self.out.len() - end;
        if let Some(tail) = self.out.get_mut(place.at..) {
            tail.rotate_right(header_bytes);
        }
    }

    /// An aggregate's type byte; RESP2 knows arrays only.
    fn kind(&self, resp3: u8) -> u8 {
        match self.protocol {
            Protocol::Resp2 => b'*',
            Protocol::Resp3 => resp3,
        }
    }

    #[inline]
    fn by_version(&mut self, resp2: &[u8], resp3: &[u8]) {
        match self.protocol {
            Protocol::Resp2 => self.raw(resp2),
            Protocol::Resp3 => self.raw(resp3),
        }
    }

    #[inline]
    fn header(&mut self, kind: u8, count: usize) {
        if self.accepts(0) {
            put_header(&mut self.out, kind, count);
        }
    }

    #[inline]
    fn number(&mut self, kind: u8, value: i64) {
        if self.accepts(0) {
            put_number(&mut self.out, kind, value < 0, value.unsigned_abs());
        }
    }

    fn line(&mut self, kind: u8, text: &[u8]) {
        if !self.accepts(text.len()) {
            return;
        }
        self.out.reserve(text.len().saturating_add(3));
        self.out.put_u8(kind);
        let mut parts = text.split(|byte| matches!(byte, b'\r' | b'\n'));
        self.out.put_slice(parts.next().unwrap_or_default());
        for part in parts {
            self.out.put_u8(b' ');
            self.out.put_slice(part);
        }
        self.out.put_slice(b"\r\n");
    }
}
