//! Framing: finds where a reply ends without decoding it, and reads replies in place.
//!
//! Invariant: a scan resumes at the element where it stopped, so its cost is linear however the input is split.

use quorate_resp::{ProtocolError, ValueLimits, parse_i64};

/// Finds the end of a reply in a buffer that is only appended to.
///
/// Aggregates need no stack: it is enough to count the missing elements of all levels together.
#[derive(Debug, Default)]
pub(crate) struct Scanner {
    /// The offset of the next element from the start of the reply.
    at: usize,
    /// The number of missing elements; 0 between replies.
    left: usize,
}

impl Scanner {
    /// Returns the length of the reply at the start of `buf`, or `None` if it is incomplete.
    pub(crate) fn scan(&mut self, buf: &[u8], limits: &ValueLimits) -> Result<Option<usize>, ProtocolError> {
        self.left = self.left.max(1);
        while self.left > 0 {
            let rest = buf.get(self.at..).unwrap_or_default();
            let end = line_end(rest);
            match rest.get(end + 1) {
                Some(b'\n') => {}
                Some(_) => return Err(ProtocolError::ReplyMalformed),
                None if end > limits.line_bytes_max => return Err(ProtocolError::ReplyTooBig),
                None => return Ok(None),
            }
            let (&kind, text) = rest[..end].split_first().ok_or(ProtocolError::ReplyMalformed)?;
            // A negative length means null.
            let length =
                || parse_i64(text).map(|n| usize::try_from(n).ok()).ok_or(ProtocolError::ReplyMalformed);
            let (payload, elements) = match kind {
                b'+' | b'-' | b':' | b'_' | b',' | b'#' | b'(' => (None, 0),
                b'$' | b'=' | b'!' => (length()?, 0),
                b'*' | b'~' | b'>' => (None, length()?.unwrap_or(0)),
                b'%' => (None, length()?.unwrap_or(0).saturating_mul(2)),
                // Attributes are followed by the reply that they describe.
                b'|' => (None, length()?.unwrap_or(0).saturating_mul(2).saturating_add(1)),
                got => return Err(ProtocolError::ReplyTypeUnknown { got }),
            };
            let left = (self.left - 1).saturating_add(elements);
            if left > limits.elements_max || payload.is_some_and(|bytes| bytes > limits.bulk_bytes_max) {
                return Err(ProtocolError::ReplyTooBig);
            }
            let bytes = payload.map_or(0, |bytes| bytes.saturating_add(2)).saturating_add(end + 2);
            if rest.len() < bytes {
                return Ok(None);
            }
            (self.at, self.left) = (self.at + bytes, left);
        }
        Ok(Some(std::mem::take(&mut self.at)))
    }
}

/// Returns the offset of the first CR, or the length if there is none.
fn line_end(bytes: &[u8]) -> usize {
    bytes.iter().position(|byte| *byte == b'\r').unwrap_or(bytes.len())
}

/// The bytes of one complete reply. The accessors parse only what they return, and copy nothing.
#[derive(Debug, Clone, Copy)]
pub struct Frame<'a>(pub &'a [u8]);

impl<'a> Frame<'a> {
    /// Returns the text of an error reply.
    #[inline]
    pub fn error(self) -> Option<&'a [u8]> {
        match self.0.first() {
            Some(b'-') => Some(self.line()),
            Some(b'!') => self.payload(),
            _ => None,
        }
    }

    /// Whether this is a push message, which is not a reply.
    pub fn is_push(self) -> bool {
        self.0.first() == Some(&b'>')
    }

    /// Whether this is a null of RESP2 or RESP3.
    #[inline]
    pub fn is_null(self) -> bool {
        self.0.starts_with(b"$-1") || self.0.starts_with(b"*-1") || self.0.starts_with(b"_")
    }

    /// Returns a non-negative integer, also if it was sent as a string.
    pub fn integer(self) -> Option<u64> {
        let text = if self.0.first() == Some(&b':') { self.line() } else { self.string()? };
        parse_i64(text).and_then(|value| u64::try_from(value).ok())
    }

    /// Returns the text of a string or a double.
    pub fn string(self) -> Option<&'a [u8]> {
        match self.0.first() {
            Some(b'+' | b',') => Some(self.line()),
            Some(b'$' | b'=') if !self.is_null() => self.payload(),
            _ => None,
        }
    }

    /// Returns the announced length of an aggregate, or 0.
    pub fn elements(self) -> usize {
        match self.0.first() {
            Some(b'*' | b'~' | b'%') => {
                parse_i64(self.line()).and_then(|n| usize::try_from(n).ok()).unwrap_or(0)
            }
            _ => 0,
        }
    }

    /// Iterates over the elements of an aggregate.
    pub fn items(self) -> impl Iterator<Item = Frame<'a>> {
        let mut rest = match self.0.first() {
            Some(b'*' | b'~' | b'%') => self.0.get(self.line().len() + 3..).unwrap_or_default(),
            _ => &[],
        };
        let limits = ValueLimits { bulk_bytes_max: usize::MAX, ..ValueLimits::default() };
        std::iter::from_fn(move || {
            let length = Scanner::default().scan(rest, &limits).ok()??;
            rest.split_off(..length).map(Frame)
        })
    }

    /// Returns the first line without its type byte.
    fn line(self) -> &'a [u8] {
        self.0.get(1..line_end(self.0)).unwrap_or_default()
    }

    fn payload(self) -> Option<&'a [u8]> {
        self.0.get(self.line().len() + 3..self.0.len().checked_sub(2)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frame_ends_do_not_depend_on_how_input_is_split() {
        let replies: &[&[u8]] = &[
            b"+OK\r\n",
            b"-ERR no\r\n",
            b":12\r\n",
            b"$-1\r\n",
            b"$5\r\na\r\nbc\r\n",
            b"*-1\r\n",
            b"*0\r\n",
            b"*2\r\n$1\r\na\r\n*2\r\n:1\r\n$-1\r\n",
            b"%1\r\n+k\r\n~2\r\n:1\r\n:2\r\n",
            b"|1\r\n+ttl\r\n:3\r\n$2\r\nhi\r\n",
            b"_\r\n",
            b"#t\r\n",
            b",1.5\r\n",
            b"=5\r\ntxt:a\r\n",
        ];
        let (stream, limits) = (replies.concat(), ValueLimits::default());
        for step in [1, 2, 3, 7, stream.len()] {
            let (mut scanner, mut buf, mut found) = (Scanner::default(), Vec::new(), Vec::new());
            for part in stream.chunks(step) {
                buf.extend_from_slice(part);
                while !buf.is_empty()
                    && let Some(length) = scanner.scan(&buf, &limits).expect("replies")
                {
                    found.push(buf.drain(..length).collect::<Vec<_>>());
                }
            }
            assert_eq!(found, replies, "in steps of {step}");
            assert!(buf.is_empty());
        }
        for wrong in [&b"hello\r\n"[..], b"$x\r\n", b"*99999999999999\r\n", b"\r\n"] {
            assert!(Scanner::default().scan(wrong, &limits).is_err(), "{}", String::from_utf8_lossy(wrong));
        }
    }

    #[test]
    fn accessors_read_the_raw_bytes() {
        assert_eq!(Frame(b"-ERR no\r\n").error(), Some(&b"ERR no"[..]));
        assert_eq!(Frame(b"!6\r\nERR no\r\n").error(), Some(&b"ERR no"[..]));
        assert_eq!(Frame(b":7\r\n").integer(), Some(7));
        assert_eq!(Frame(b"$2\r\n17\r\n").integer(), Some(17));
        assert_eq!(Frame(b"$4\r\na\r\nb\r\n").string(), Some(&b"a\r\nb"[..]));
        assert!(Frame(b"$-1\r\n").is_null() && Frame(b"$-1\r\n").string().is_none());
        let items: Vec<_> =
            Frame(b"*3\r\n$1\r\na\r\n*1\r\n:1\r\n:5\r\n").items().map(|item| item.0).collect();
        assert_eq!(items, [&b"$1\r\na\r\n"[..], b"*1\r\n:1\r\n", b":5\r\n"]);
        assert_eq!(Frame(b"%1\r\n+a\r\n+b\r\n").elements(), 1);
    }
}
