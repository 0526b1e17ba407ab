//! Zero-copy scanning of replies: finds where a reply ends without decoding it.
//!
//! A load generator shares its machine with the server, so [`Reply`] parses content only on demand. Any input yields a
//! reply, "incomplete" or an error, and scanning resumes where it stopped however the input is split.

use quorate_resp::parse_i64;

/// Finds the ends of replies in a growing buffer.
///
/// Nested aggregates need no stack, only the total number of outstanding elements.
#[derive(Debug, Default)]
pub(crate) struct Scanner {
    /// How far the current reply has been scanned.
    at: usize,
    /// The number of outstanding elements; zero between replies.
    left: u64,
}

/// The bytes are not valid RESP.
#[derive(Debug)]
pub(crate) struct Malformed;

/// A reply with more elements is malformed.
const ELEMENTS_MAX: u64 = 1 << 32;
/// A longer line is malformed.
const LINE_BYTES_MAX: usize = 64 * 1024;

impl Scanner {
    /// Returns the length of the reply at the start of `buf`, or `None` while it is incomplete.
    pub(crate) fn scan(&mut self, buf: &[u8]) -> Result<Option<usize>, Malformed> {
        if self.left == 0 {
            self.left = 1;
        }
        while self.left > 0 {
            let Some(rest) = buf.get(self.at..) else { return Ok(None) };
            let Some(end) = memchr_line(rest) else {
                return if rest.len() > LINE_BYTES_MAX { Err(Malformed) } else { Ok(None) };
            };
            let (kind, text) = rest[..end].split_first().ok_or(Malformed)?;
            let number = || parse_i64(text).ok_or(Malformed);
            let mut length = end + 2;
            match kind {
                b'+' | b'-' | b':' | b'_' | b',' | b'#' | b'(' => {}
                b'$' | b'=' | b'!' => {
                    if let Ok(bytes) = usize::try_from(number()?) {
                        length = length.checked_add(bytes).and_then(|n| n.checked_add(2)).ok_or(Malformed)?;
                    }
                }
                b'*' | b'~' | b'>' => self.left += u64::try_from(number()?).unwrap_or(0),
                b'%' => self.left += u64::try_from(number()?).unwrap_or(0).saturating_mul(2),
                // Attributes come before their reply and do not count as one.
                b'|' => self.left += u64::try_from(number()?).unwrap_or(0).saturating_mul(2) + 1,
                _ => return Err(Malformed),
            }
            if self.left > ELEMENTS_MAX {
                return Err(Malformed);
            }
            if rest.len() < length && matches!(kind, b'$' | b'=' | b'!') {
                // Nothing was consumed, so the header is read again once the string is complete.
                return Ok(None);
            }
            self.at += length;
            self.left -= 1;
        }
        Ok(Some(std::mem::take(&mut self.at)))
    }
}

fn memchr_line(bytes: &[u8]) -> Option<usize> {
    let at = bytes.iter().position(|byte| *byte == b'\r')?;
    (bytes.get(at + 1) == Some(&b'\n')).then_some(at)
}

/// One complete reply.
#[derive(Debug, Clone, Copy)]
pub struct Reply<'a>(pub(crate) &'a [u8]);

impl<'a> Reply<'a> {
    /// Returns the text of an error reply.
    pub fn error(self) -> Option<&'a [u8]> {
        match self.0.first() {
            Some(b'-') => Some(self.line()),
            Some(b'!') => self.first_string(),
            _ => None,
        }
    }

    /// Returns whether this is a push message rather than a reply.
    pub fn is_push(self) -> bool {
        self.0.first() == Some(&b'>')
    }

    /// Returns whether this is a null.
    pub fn is_null(self) -> bool {
        self.0.starts_with(b"$-1") || self.0.starts_with(b"*-1") || self.0.starts_with(b"_")
    }

    /// Returns the value of a non-negative integer, or of a string that holds one.
    pub fn integer(self) -> Option<u64> {
        let text = if self.0.first() == Some(&b':') { self.line() } else { self.string()? };
        parse_i64(text).and_then(|value| u64::try_from(value).ok())
    }

    /// Returns the content of a string reply.
    pub fn string(self) -> Option<&'a [u8]> {
        match self.0.first() {
            Some(b'+' | b',') => Some(self.line()),
            Some(b'$' | b'=') if !self.is_null() => self.first_string(),
            _ => None,
        }
    }

    /// Returns the number of elements of an aggregate.
    pub fn elements(self) -> usize {
        match self.0.first() {
            Some(b'*' | b'~' | b'%') => {
                parse_i64(self.line()).and_then(|n| usize::try_from(n).ok()).unwrap_or(0)
            }
            _ => 0,
        }
    }

    /// Iterates over the elements of an aggregate.
    pub fn items(self) -> impl Iterator<Item = Reply<'a>> {
        let mut rest = match self.0.first() {
            Some(b'*' | b'~' | b'%') => self.0.get(self.line().len() + 3..).unwrap_or_default(),
            _ => &[],
        };
        std::iter::from_fn(move || {
            let length = Scanner::default().scan(rest).ok()??;
            let (item, after) = rest.split_at_checked(length)?;
            rest = after;
            Some(Reply(item))
        })
    }

    /// Returns the first line without its type byte.
    fn line(self) -> &'a [u8] {
        let end = memchr_line(self.0).unwrap_or(self.0.len());
        self.0.get(1..end).unwrap_or_default()
    }

    fn first_string(self) -> Option<&'a [u8]> {
        let from = self.line().len() + 3;
        self.0.get(from..self.0.len().checked_sub(2)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_of_a_reply_is_found_however_it_is_split() {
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
        let stream = replies.concat();
        for step in [1, 2, 3, 7, stream.len()] {
            let (mut scanner, mut buf, mut found) = (Scanner::default(), Vec::new(), Vec::new());
            for part in stream.chunks(step) {
                buf.extend_from_slice(part);
                while !buf.is_empty()
                    && let Some(length) = scanner.scan(&buf).expect("replies")
                {
                    found.push(buf.drain(..length).collect::<Vec<_>>());
                }
            }
            assert_eq!(found, replies, "in steps of {step}");
            assert!(buf.is_empty());
        }
        for wrong in [&b"hello\r\n"[..], b"$x\r\n", b"*99999999999999\r\n", b"\r\n"] {
            assert!(Scanner::default().scan(wrong).is_err(), "{}", String::from_utf8_lossy(wrong));
        }
    }

    #[test]
    fn what_a_reply_says_is_read() {
        assert_eq!(Reply(b"-ERR no\r\n").error(), Some(&b"ERR no"[..]));
        assert_eq!(Reply(b"!6\r\nERR no\r\n").error(), Some(&b"ERR no"[..]));
        assert_eq!(Reply(b":7\r\n").integer(), Some(7));
        assert_eq!(Reply(b"$2\r\n17\r\n").integer(), Some(17));
        assert_eq!(Reply(b"$4\r\na\r\nb\r\n").string(), Some(&b"a\r\nb"[..]));
        assert!(Reply(b"$-1\r\n").is_null() && Reply(b"$-1\r\n").string().is_none());
        let items: Vec<_> =
            Reply(b"*3\r\n$1\r\na\r\n*1\r\n:1\r\n:5\r\n").items().map(|item| item.0).collect();
        assert_eq!(items, [&b"$1\r\na\r\n"[..], b"*1\r\n:1\r\n", b":5\r\n"]);
        assert_eq!(Reply(b"%1\r\n+a\r\n+b\r\n").elements(), 1);
    }
}
