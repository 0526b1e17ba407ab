//! Typed access to a request's arguments, with Redis' errors.
//!
//! [`crate::resolve`] checks the arity first, so a command may index the arguments that its arity guarantees.

use std::ops::{Index, Range};

use quorate_resp::parse_i64;

use crate::Error;
use crate::scripting::Meter;

/// The arguments of one request; argument 0 is the command's name as sent.
#[derive(Debug, Clone, Copy)]
pub struct Args<'a>(&'a [&'a [u8]], Option<&'a Meter>);

impl<'a> Args<'a> {
    /// Wraps the arguments, name included.
    pub fn new(args: &'a [&'a [u8]]) -> Args<'a> {
        Args(args, None)
    }

    /// Attaches a script's meter, to which the command charges its work.
    pub(crate) fn with_meter(self, meter: &'a Meter) -> Args<'a> {
        Args(self.0, Some(meter))
    }

    pub(crate) fn meter(self) -> Option<&'a Meter> {
        self.1
    }

    /// Whether a script sent the request.
    pub(crate) fn is_from_script(self) -> bool {
        self.1.is_some()
    }

    /// Number of arguments, name included.
    #[expect(clippy::len_without_is_empty, reason = "a request always has a name")]
    pub fn len(self) -> usize {
        self.0.len()
    }

    /// All arguments.
    pub fn as_slice(self) -> &'a [&'a [u8]] {
        self.0
    }

    /// The arguments from `start` on.
    pub fn from(self, start: usize) -> &'a [&'a [u8]] {
        self.0.get(start..).unwrap_or_default()
    }

    /// Argument `i`, with the lifetime of the request.
    pub fn at(self, i: usize) -> &'a [u8] {
        self.0[i]
    }

    /// Argument `i`, if there is one.
    pub fn get(self, i: usize) -> Option<&'a [u8]> {
        self.0.get(i).copied()
    }

    /// Whether argument `i` exists and equals `word`, ignoring case.
    pub fn is(self, i: usize, word: &str) -> bool {
        self.get(i).is_some_and(|arg| arg.eq_ignore_ascii_case(word.as_bytes()))
    }

    /// Returns the value that `choices` has for the keyword at `i`, or a syntax error.
    pub(crate) fn choice<T: Copy>(self, i: usize, choices: &[(&str, T)]) -> Result<T, Error> {
        choices.iter().find(|(word, _)| self.is(i, word)).map(|(_, value)| *value).ok_or(Error::Syntax)
    }

    /// Argument `i` as an integer.
    pub fn integer(self, i: usize) -> Result<i64, Error> {
        parse_i64(self.0[i]).ok_or(Error::NotInteger)
    }

    /// Parses argument `i` as a non-negative count.
    pub(crate) fn positive(self, i: usize) -> Result<usize, Error> {
        let number = parse_i64(self.0[i]).filter(|number| *number >= 0).ok_or(Error::NotPositive)?;
        Ok(usize::try_from(number).unwrap_or(usize::MAX))
    }

    /// Parses argument `i` as an integer other than `i64::MIN`.
    pub(crate) fn negatable_integer(self, i: usize) -> Result<i64, Error> {
        match self.integer(i)? {
            i64::MIN => Err(Error::text(format!(
                "ERR value is out of range, value must between {} and {}",
                -i64::MAX,
                i64::MAX
            ))),
            number => Ok(number),
        }
    }
}

impl Index<usize> for Args<'_> {
    type Output = [u8];

    fn index(&self, i: usize) -> &[u8] {
        self.0[i]
    }
}

/// The arguments of `LMPOP`, `ZMPOP` and their blocking forms.
pub(crate) struct MultiPop<E> {
    /// Which arguments are keys.
    pub(crate) keys: Range<usize>,
    pub(crate) end: E,
    pub(crate) count: usize,
}

impl<E: Copy> MultiPop<E> {
    /// Parses `numkeys key [key ...] end [COUNT count]` from argument `at` on.
    pub(crate) fn parse(args: Args<'_>, at: usize, ends: &[(&str, E)]) -> Result<MultiPop<E>, Error> {
        let positive = |i: usize, text: &'static str| {
            args.positive(i).ok().filter(|number| *number > 0).ok_or(Error::text(text))
        };
        let end_at = positive(at, "ERR numkeys should be greater than 0")?.saturating_add(at + 1);
        let end = args.choice(end_at, ends)?;
        let (mut count, mut next) = (1, end_at + 1);
        if args.is(next, "COUNT") && next + 1 < args.len() {
            count = positive(next + 1, "ERR count should be greater than 0")?;
            next += 2;
        }
        if next < args.len() { Err(Error::Syntax) } else { Ok(MultiPop { keys: at + 1..end_at, end, count }) }
    }
}

/// Returns the bytes before the first NUL, which is all that Redis' C string functions see.
pub(crate) fn c_string(bytes: &[u8]) -> &[u8] {
    &bytes[..memchr::memchr(0, bytes).unwrap_or(bytes.len())]
}

/// Converts inclusive indexes, negative from the end, to a half-open range within `len`.
pub(crate) fn index_range(first: i64, last: i64, len: usize) -> Range<usize> {
    let len = len as i64;
    let from_end = |index: i64| if index < 0 { index + len } else { index };
    let (first, last) = (from_end(first).max(0), from_end(last).min(len - 1));
    if first > last { 0..0 } else { first as usize..last as usize + 1 }
}
