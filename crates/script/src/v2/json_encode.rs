//! `cjson.encode`. The keys of objects are sorted: see `output`.

use quorate_lua::{Frame, Raise, Table, Value};

use super::args::{Args, message};
use super::json::{ARRAY_MARK, options};
use super::output::{Indexes, Step, Traversal, VALUE_STEPS, indexes};
use super::run::Run;
use crate::codec::json::{JsonOptions, NonFinite, escaped_len, write_string};
use crate::codec::number::format_g;

/// Formatting a number costs more than other values.
const NUMBER_STEPS: usize = 8;

pub(super) fn encode(run: &mut Run<'_>, args: Args<'_>) -> Result<(), Raise> {
    if args.count() != 1 {
        return Err(args.bad_argument(1, "expected 1 argument"));
    }
    let (options, frame) = (*options(run, args), args.frame);
    let mut encoder =
        Encoder { run, frame, options, traversal: Traversal::new(frame), out: Vec::with_capacity(256) };
    encoder.value(args.get(1))?;
    while let Some(step) = encoder.traversal.next() {
        // No value ends with an opening bracket.
        if matches!(step, Step::Element(_) | Step::Key(_)) && !matches!(encoder.out.last(), Some(b'[' | b'{'))
        {
            encoder.out.push(b',');
        }
        match step {
            Step::Element(value) | Step::Value(value) => encoder.value(value)?,
            Step::Key(key) => encoder.key(key)?,
            Step::EndOfArray => encoder.out.push(b']'),
            Step::EndOfMap => encoder.out.push(b'}'),
        }
    }
    args.push_bytes(encoder.out)
}

struct Encoder<'a, 'h, 'f> {
    run: &'a mut Run<'h>,
    frame: Frame<'f>,
    options: JsonOptions,
    traversal: Traversal<'f>,
    out: Vec<u8>,
}

impl<'f> Encoder<'_, '_, 'f> {
    /// Writes a scalar, or opens a table.
    fn value(&mut self, value: Value<'f>) -> Result<(), Raise> {
        self.frame.charge(VALUE_STEPS)?;
        self.reserve(0)?;
        match value {
            Value::String(string) => self.string(string.bytes())?,
            Value::Number(number) => self.number(number)?,
            Value::Boolean(true) => self.out.extend_from_slice(b"true"),
            Value::Boolean(false) => self.out.extend_from_slice(b"false"),
            Value::Nil | Value::Null => self.out.extend_from_slice(b"null"),
            Value::Table(table) => self.table(table)?,
            Value::Object(_) => return Err(cannot_serialise(value.type_name(), "type not supported")),
        }
        Ok(())
    }

    fn key(&mut self, key: Value<'f>) -> Result<(), Raise> {
        match key {
            Value::String(string) => self.string(string.bytes())?,
            Value::Number(number) => {
                self.out.push(b'"');
                self.number(number)?;
                self.out.push(b'"');
            }
            _ => return Err(cannot_serialise(key.type_name(), "table key must be a number or string")),
        }
        self.out.push(b':');
        Ok(())
    }

    fn table(&mut self, table: Table<'f>) -> Result<(), Raise> {
        let depth = self.traversal.depth() as i64 + 1;
        if depth > self.options.encode_depth_max {
            return Err(message(format!("Cannot serialise, excessive nesting ({depth})")));
        }
        if let Some(len) = self.array_len(table)? {
            self.out.push(b'[');
            self.traversal.open_array(table, len);
        } else {
            self.out.push(b'{');
            self.traversal.open_map(self.run, table)?;
        }
        Ok(())
    }

    /// The length of a table that is an array. An empty table is an object, unless its metatable marks it.
    fn array_len(&self, table: Table<'f>) -> Result<Option<usize>, Raise> {
        let Some(Indexes { count, highest }) = indexes(self.frame, table) else { return Ok(None) };
        if count == 0 {
            let Some(metatable) = table.metatable() else { return Ok(None) };
            let mark = self.frame.field(metatable, ARRAY_MARK)?;
            return Ok((!matches!(mark, Value::Nil | Value::Boolean(false))).then_some(0));
        }
        let JsonOptions { sparse_ratio, sparse_safe, sparse_convert, .. } = self.options;
        let is_sparse =
            sparse_ratio > 0 && highest > count as f64 * sparse_ratio as f64 && highest > sparse_safe as f64;
        match is_sparse {
            false => Ok(Some(highest as usize)),
            true if sparse_convert => Ok(None),
            true => Err(cannot_serialise("table", "excessively sparse array")),
        }
    }

    fn number(&mut self, number: f64) -> Result<(), Raise> {
        self.frame.charge(NUMBER_STEPS)?;
        match self.options.encode_invalid {
            NonFinite::Rejected if !number.is_finite() => {
                return Err(cannot_serialise("number", "must not be NaN or Inf"));
            }
            NonFinite::Null if !number.is_finite() => self.out.extend_from_slice(b"null"),
            NonFinite::Written if number.is_nan() => self.out.extend_from_slice(b"nan"),
            _ => self.out.extend_from_slice(format_g(number, self.options.number_digits as usize).as_bytes()),
        }
        Ok(())
    }

    fn string(&mut self, bytes: &[u8]) -> Result<(), Raise> {
        self.frame.charge(bytes.len() / 8)?;
        self.reserve(escaped_len(bytes))?;
        write_string(&mut self.out, bytes);
        Ok(())
    }

    fn reserve(&mut self, bytes: usize) -> Result<(), Raise> {
        Ok(self.run.check_copies(self.out.len() + self.traversal.held_bytes() + bytes)?)
    }
}

fn cannot_serialise(type_name: &str, why: &str) -> Raise {
    message(format!("Cannot serialise {type_name}: {why}"))
}
