//! The arguments of a native function, with the coercions and error messages of Lua's own C functions.

use std::borrow::Cow;
use std::ops::Deref;

use quorate_lua::{Aborted, Frame, Raise, Table, Value};

use super::run::Run;
use crate::codec::number::format_g;

/// A function that scripts call. It pushes its results.
pub(super) type Native = fn(&mut Run<'_>, Args<'_>) -> Result<(), Raise>;

/// The most results of a native function: Lua's limit for a C function.
pub(super) const RESULTS_MAX: usize = 8000;

/// One call. Arguments are counted from 1.
#[derive(Debug, Clone, Copy)]
pub(super) struct Args<'f> {
    pub(super) frame: Frame<'f>,
    /// The function's name, for error messages.
    pub(super) name: &'static str,
    /// Which copy of its library the function belongs to; not 0 only after `cjson.new()`.
    pub(super) instance: u32,
}

impl<'f> Deref for Args<'f> {
    type Target = Frame<'f>;

    fn deref(&self) -> &Frame<'f> {
        &self.frame
    }
}

impl<'f> Args<'f> {
    pub(super) fn count(self) -> usize {
        self.argument_count()
    }

    /// An argument; nil if it is absent.
    pub(super) fn get(self, number: usize) -> Value<'f> {
        self.argument(number).unwrap_or(Value::Nil)
    }

    /// The arguments from `first` on.
    pub(super) fn from(self, first: usize) -> impl Iterator<Item = Value<'f>> {
        (first..=self.count()).map(move |number| self.get(number))
    }

    /// A string, or a number as its text.
    pub(super) fn bytes(self, number: usize) -> Result<Cow<'f, [u8]>, Raise> {
        coerced_bytes(self.get(number)).ok_or_else(|| self.wrong_type(number, "string"))
    }

    /// A number, or a string that converts to one.
    pub(super) fn number(self, number: usize) -> Result<f64, Raise> {
        self.to_number(self.get(number)).ok_or_else(|| self.wrong_type(number, "number"))
    }

    /// A number without its fraction.
    pub(super) fn integer(self, number: usize) -> Result<i64, Raise> {
        Ok(self.number(number)? as i64)
    }

    pub(super) fn integer_or(self, number: usize, default: i64) -> Result<i64, Raise> {
        if self.get(number).is_nil() { Ok(default) } else { self.integer(number) }
    }

    /// Adds a result.
    pub(super) fn push_result(self, value: impl Into<Value<'f>>) -> Result<(), Raise> {
        Ok(self.push(value)?)
    }

    /// Adds a string as a result.
    pub(super) fn push_bytes(self, bytes: impl AsRef<[u8]>) -> Result<(), Raise> {
        self.push_result(self.string(bytes)?)
    }

    /// `bad argument #1 to 'name' (…)`
    pub(super) fn bad_argument(self, number: usize, why: &str) -> Raise {
        message(format!("bad argument #{number} to '{}' ({why})", self.name))
    }

    /// An error table, as the functions of `redis` raise it.
    pub(super) fn error(self, text: &str) -> Raise {
        match error_table(self.frame, text.as_bytes()) {
            Ok(table) => self.raise(table),
            Err(Aborted) => Raise::Abort,
        }
    }

    fn wrong_type(self, number: usize, expected: &str) -> Raise {
        let got = self.argument(number).map_or("no value", Value::type_name);
        self.bad_argument(number, &format!("{expected} expected, got {got}"))
    }
}

/// An error string, which gets the caller's source and line as a prefix.
pub(super) fn message(text: impl Into<Vec<u8>>) -> Raise {
    Raise::Message(text.into())
}

/// `{err = text}`
pub(super) fn error_table<'f>(frame: Frame<'f>, text: &[u8]) -> Result<Table<'f>, Aborted> {
    wrapped(frame, "err", frame.string(text)?)
}

/// A table with one field.
pub(super) fn wrapped<'f>(
    frame: Frame<'f>,
    name: &str,
    value: impl Into<Value<'f>>,
) -> Result<Table<'f>, Aborted> {
    let table = frame.table(0, 1)?;
    frame.set_field(table, name, value)?;
    Ok(table)
}

/// The bytes of a string, or the text of a number.
pub(super) fn coerced_bytes(value: Value<'_>) -> Option<Cow<'_, [u8]>> {
    match value {
        Value::String(string) => Some(Cow::Borrowed(string.bytes())),
        Value::Number(number) => Some(Cow::Owned(format_g(number, 14).into_bytes())),
        _ => None,
    }
}
