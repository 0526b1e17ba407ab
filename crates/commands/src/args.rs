//! Typed access to a request's arguments, with Redis' errors.
//!
//! [`crate::resolve`] checks the arity first, so a command may index the arguments that its arity guarantees.

use std::ops::Index;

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

    /// Argument `i` as an integer.
    pub fn integer(self, i: usize) -> Result<i64, Error> {
        parse_integer(self.0[i]).ok_or(Error::NotInteger)
    }

    /// Parses argument `i` as a non-negative count.
    pub(crate) fn positive(self, i: usize) -> Result<usize, Error> {
        let number = parse_integer(self.0[i]).filter(|number| *number >= 0).ok_or(Error::NotPositive)?;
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

/// Reads an integer as strictly as Redis: no sign but a minus, no leading zeros, no spaces.
pub(crate) fn parse_integer(bytes: &[u8]) -> Option<i64> {
    quorate_resp::parse_i64(bytes)
}
