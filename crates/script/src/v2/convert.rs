//! Conversion between RESP and Lua values, by Redis' rules.
//!
//! Invariant: the reply for any result is finite, cycles included, and its size is counted alike on every node, whether
//! or not the node writes it.

use quorate_lua::{Aborted, Frame, Table, Value};
use quorate_resp::{Reply, Value as Resp};

use super::args::{error_table, wrapped};
use super::output::{Step, Traversal, VALUE_STEPS, string_of};
use super::run::Run;
use crate::Abort;
use crate::codec::number::truncated;

/// The deepest nesting of a script's reply.
const DEPTH_MAX: usize = 200;
/// An upper bound for the RESP encoding of a value, apart from its text.
const VALUE_BYTES: usize = 48;
/// A command's reply is encoded, decoded and converted.
const ELEMENT_STEPS: usize = 8;

/// The fields that give a table a special meaning, by precedence.
const FIELDS: [&str; 7] = ["err", "ok", "double", "big_number", "verbatim_string", "map", "set"];

/// Converts a command's reply to the Lua value that the script receives.
pub(super) fn to_lua<'f>(frame: Frame<'f>, reply: &Resp, resp3: bool) -> Result<Value<'f>, Aborted> {
    frame.charge(ELEMENT_STEPS)?;
    let table = match reply {
        Resp::Integer(number) => return Ok(Value::Number(*number as f64)),
        Resp::Bulk(bytes) => return Ok(frame.string(bytes)?.into()),
        Resp::Null if !resp3 => return Ok(false.into()),
        Resp::Boolean(truth) => return Ok((*truth).into()),
        Resp::Attributed { value, .. } => return to_lua(frame, value, resp3),
        Resp::Simple(text) => wrapped(frame, "ok", frame.string(text)?)?,
        Resp::Error(text) => {
            let table = error_table(frame, text)?;
            frame.set_field(table, "ignore_error_stats_update", true)?;
            table
        }
        Resp::Array(items) | Resp::Push(items) => {
            let table = frame.table(items.len(), 0)?;
            for (i, item) in items.iter().enumerate() {
                frame.set(table, i + 1, to_lua(frame, item, resp3)?)?;
            }
            table
        }
        Resp::Map(pairs) => {
            let map = frame.table(0, pairs.len())?;
            for (key, value) in pairs {
                let key = to_lua(frame, key, resp3)?;
                if key.is_valid_key() {
                    frame.set(map, key, to_lua(frame, value, resp3)?)?;
                }
            }
            wrapped(frame, "map", map)?
        }
        Resp::Set(items) => {
            let set = frame.table(0, items.len())?;
            for item in items {
                let item = to_lua(frame, item, resp3)?;
                if item.is_valid_key() {
                    frame.set(set, item, true)?;
                }
            }
            wrapped(frame, "set", set)?
        }
        Resp::Double(number) => wrapped(frame, "double", *number)?,
        Resp::BigNumber(digits) => wrapped(frame, "big_number", frame.string(digits)?)?,
        Resp::Verbatim { format, text } => {
            let verbatim = wrapped(frame, "string", frame.string(text)?)?;
            frame.set_field(verbatim, "format", frame.string(format)?)?;
            wrapped(frame, "verbatim_string", verbatim)?
        }
        _ => return Ok(Value::Nil),
    };
    Ok(table.into())
}

/// Writes a script's result. After an abort, the caller drops what was written.
pub(super) fn write_reply<'f>(
    run: &mut Run<'_>,
    frame: Frame<'f>,
    result: Value<'f>,
    reply: &mut Reply,
) -> Result<(), Aborted> {
    run.error_propagated = matches!(result, Value::Table(table) if table.is_tagged());
    let mut writer = Writer {
        run,
        frame,
        reply,
        traversal: Traversal::new(frame),
        fields: None,
        in_set: Vec::new(),
        bytes: 0,
    };
    writer.value(result)?;
    while let Some(step) = writer.traversal.next() {
        match step {
            Step::Value(_) if writer.in_set.last() == Some(&true) => {}
            Step::Element(value) | Step::Key(value) | Step::Value(value) => writer.value(value)?,
            Step::EndOfMap => drop(writer.in_set.pop()),
            Step::EndOfArray => {}
        }
    }
    Ok(())
}

struct Writer<'a, 'h, 'f> {
    run: &'a mut Run<'h>,
    frame: Frame<'f>,
    reply: &'a mut Reply,
    traversal: Traversal<'f>,
    /// [`FIELDS`] as Lua strings, from the first table on.
    fields: Option<[Value<'f>; 7]>,
    /// For each open map, whether only its keys are written.
    in_set: Vec<bool>,
    /// An upper bound for the size of the reply.
    bytes: usize,
}

impl<'f> Writer<'_, '_, 'f> {
    /// Writes a scalar, or opens a table.
    fn value(&mut self, value: Value<'f>) -> Result<(), Aborted> {
        self.count(string_of(value).len())?;
        match value {
            Value::String(string) => self.reply.bulk(string.bytes()),
            Value::Number(number) => self.reply.integer(truncated(number)),
            Value::Boolean(truth) if self.run.resp3 => self.reply.boolean(truth),
            Value::Boolean(true) => self.reply.integer(1),
            Value::Table(_) if self.traversal.depth() >= DEPTH_MAX => {
                self.reply.error("ERR reached lua stack limit")
            }
            Value::Table(table) => self.table(table)?,
            _ => self.reply.null(),
        }
        Ok(())
    }

    /// Counts a value with this much text before it is written.
    fn count(&mut self, text_bytes: usize) -> Result<(), Aborted> {
        self.frame.charge(VALUE_STEPS + text_bytes / 8)?;
        self.bytes += VALUE_BYTES + text_bytes;
        if self.bytes > self.run.limits.free_bytes / 4 {
            Err(self.run.abort(Abort::ResultSize))
        } else {
            Ok(())
        }
    }

    fn table(&mut self, table: Table<'f>) -> Result<(), Aborted> {
        let frame = self.frame;
        frame.charge(FIELDS.len())?;
        let [err, ok, double, big_number, verbatim, map, set] =
            self.fields()?.map(|name| frame.get(table, name));
        if let Value::String(text) = err {
            self.count(text.bytes().len())?;
            self.reply.error_bytes(text.bytes());
        } else if let Value::String(text) = ok {
            self.count(text.bytes().len())?;
            self.reply.simple_bytes(text.bytes());
        } else if let Value::Number(number) = double {
            self.reply.double(number);
        } else if let Value::String(digits) = big_number {
            // A byte that is not UTF-8 becomes three.
            self.count(3 * digits.bytes().len())?;
            self.reply.big_number(&String::from_utf8_lossy(digits.bytes()).replace(['\r', '\n'], " "));
        } else if let Value::Table(verbatim) = verbatim
            && let Value::String(format) = frame.field(verbatim, "format")?
            && let Value::String(text) = frame.field(verbatim, "string")?
        {
            self.count(text.bytes().len())?;
            let letter = |i| {
                format
                    .bytes()
                    .get(i)
                    .filter(|byte: &&u8| byte.is_ascii_graphic())
                    .map_or(' ', |byte| char::from(*byte))
            };
            self.reply.verbatim(&(0..3).map(letter).collect::<String>(), text.bytes());
        } else if let Value::Table(map) = map {
            self.reply.map(self.traversal.open_map(self.run, map)?);
            self.in_set.push(false);
        } else if let Value::Table(set) = set {
            self.reply.set(self.traversal.open_map(self.run, set)?);
            self.in_set.push(true);
        } else {
            // The elements before the first nil.
            let len = (1_usize..).take_while(|i| !frame.get(table, *i).is_nil()).count();
            frame.charge(len)?;
            self.reply.array(len);
            self.traversal.open_array(table, len);
        }
        Ok(())
    }

    fn fields(&mut self) -> Result<[Value<'f>; 7], Aborted> {
        if let Some(fields) = self.fields {
            return Ok(fields);
        }
        let mut fields = [Value::Nil; 7];
        for (field, name) in fields.iter_mut().zip(FIELDS) {
            *field = self.frame.string(name)?.into();
        }
        Ok(*self.fields.insert(fields))
    }
}
