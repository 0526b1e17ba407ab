//! Cursor parsing, options and replies shared by `SCAN`, `HSCAN`, `SSCAN` and `ZSCAN`.
//!
//! A cursor is a position in hash order, so it stays valid on every node, after any change and across a failover.
//! `COUNT` bounds the work of a call, regardless of how many elements pass `MATCH` and `TYPE`.

use std::fmt::NumBuffer;

use quorate_keyspace::CursorFormat;
use quorate_resp::{Deferred, Reply, parse_u64};

use crate::args::c_string;
use crate::{Args, Error, Read, State, glob};

const COUNT_DEFAULT: usize = 10;

/// The options after the cursor.
#[derive(Debug)]
pub(crate) struct Options<'a> {
    /// The number of elements to examine.
    pub(crate) count: usize,
    /// The `MATCH` pattern.
    pattern: Option<&'a [u8]>,
    /// The `TYPE` filter.
    type_name: Option<&'a [u8]>,
    /// Omit values or scores.
    pub(crate) names_only: bool,
}

/// The option that is specific to one command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ExtraOption {
    Nothing,
    Type,
    /// `NOVALUES` or `NOSCORES`.
    NamesOnly(&'static str),
}

impl<'a> Options<'a> {
    /// Parses the options from argument `i` on.
    pub(crate) fn parse(args: Args<'a>, mut i: usize, extra: ExtraOption) -> Result<Options<'a>, Error> {
        let mut options = Options { count: COUNT_DEFAULT, pattern: None, type_name: None, names_only: false };
        while i < args.len() {
            if let ExtraOption::NamesOnly(word) = extra
                && args.is(i, word)
            {
                options.names_only = true;
                i += 1;
                continue;
            }
            let Some(value) = args.get(i + 1) else { return Err(Error::Syntax) };
            if args.is(i, "COUNT") {
                let count = args.integer(i + 1)?;
                if count < 1 {
                    return Err(Error::Syntax);
                }
                options.count = usize::try_from(count).unwrap_or(usize::MAX);
            } else if args.is(i, "MATCH") {
                // The lone star matches the empty name too, which the pattern does not.
                options.pattern = (value != b"*").then_some(value);
            } else if extra == ExtraOption::Type && args.is(i, "TYPE") {
                options.type_name = Some(value);
            } else {
                return Err(Error::Syntax);
            }
            i += 2;
        }
        Ok(options)
    }

    /// Whether a name passes `MATCH`.
    pub(crate) fn matches(&self, name: &[u8]) -> bool {
        self.pattern.is_none_or(|pattern| glob::matches(pattern, name))
    }

    /// Whether a type passes `TYPE`. An unknown type matches nothing.
    pub(crate) fn is_type(&self, name: &str) -> bool {
        self.type_name.is_none_or(|wanted| wanted.eq_ignore_ascii_case(name.as_bytes()))
    }
}

/// Returns the cursor format that every member understands, so that a scan can continue on any node.
pub(crate) fn cursor_format(read: &Read<'_>) -> CursorFormat {
    if read.state.feature_level >= State::SHORT_CURSORS { CursorFormat::Short } else { CursorFormat::Long }
}

/// Reads a cursor as Redis does, with C's `strtoul`: an empty one is 0, a sign is accepted, and a negative
/// number counts back from the largest.
pub(crate) fn parse_cursor(bytes: &[u8]) -> Result<u64, Error> {
    match c_string(bytes) {
        [] => Ok(0),
        text => parse_u64(text).ok_or(Error::InvalidCursor),
    }
}

/// Buffers a call's elements until the next cursor is known.
#[derive(Debug)]
pub(crate) struct ScanReply {
    elements: Reply,
    header: Deferred,
    count: usize,
}

impl ScanReply {
    /// Creates an empty buffer for `reply`.
    pub(crate) fn new(reply: &Reply) -> ScanReply {
        let elements = reply.nested();
        ScanReply { header: elements.deferred(), elements, count: 0 }
    }

    /// Adds an element.
    pub(crate) fn push(&mut self, element: &[u8]) {
        self.elements.bulk(element);
        self.count += 1;
    }

    /// Writes the reply: the next cursor, and the elements.
    pub(crate) fn finish(mut self, next: u64, reply: &mut Reply) {
        self.elements.finish_array(self.header, self.count);
        reply.array(2);
        reply.bulk(next.format_into(&mut NumBuffer::new()).as_bytes());
        reply.append(&self.elements);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cursors_are_read_as_strtoul_reads_them() {
        for (text, expected) in [
            ("0", Some(0)),
            ("", Some(0)),
            ("17", Some(17)),
            ("+17", Some(17)),
            ("-1", Some(u64::MAX)),
            ("-0", Some(0)),
            ("007", Some(7)),
            ("5\0x", Some(5)),
            ("18446744073709551615", Some(u64::MAX)),
            ("18446744073709551616", None),
            (" 1", None),
            ("1 ", None),
            ("-", None),
            ("1x", None),
            ("x", None),
        ] {
            assert_eq!(parse_cursor(text.as_bytes()).ok(), expected, "{text:?}");
        }
    }
}
