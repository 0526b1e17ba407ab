//! `cjson`, compatible with Redis' library. Its options last for one run, and object keys are sorted (see `tables`).

use std::cell::Cell;
use std::rc::Rc;

use mlua::{Lua, LuaString, Result, Table, Value};

use crate::codec::json::{self, JsonOptions, NonFinite};
use crate::codec::number::format_g;
use crate::v1::arguments::{Arguments, number_of, type_name};
use crate::v1::meter::{Meter, SharedMeter};
use crate::v1::raise;
use crate::v1::tables::{Key, sorted};

mod decode;

/// The steps for `cjson.new()`.
const NEW_STEPS: usize = 2000;

pub(crate) type SharedJsonOptions = Rc<Cell<JsonOptions>>;

/// Makes the library.
pub(crate) fn library(lua: &Lua, meter: &SharedMeter, options: &SharedJsonOptions) -> Result<Table> {
    let library = lua.create_table()?;
    library.raw_set("_NAME", "cjson")?;
    library.raw_set("_VERSION", "2.1.0")?;
    library.raw_set("null", Value::NULL)?;
    let (shared, cell) = (meter.clone(), options.clone());
    let encode = move |lua: &Lua, args: Arguments| encode(lua, &shared, cell.get(), &args);
    library.raw_set("encode", lua.create_function(encode)?)?;
    let (shared, cell) = (meter.clone(), options.clone());
    let decode = move |lua: &Lua, args: Arguments| decode::decode(lua, &shared, cell.get(), &args);
    library.raw_set("decode", lua.create_function(decode)?)?;
    let shared = meter.clone();
    let new = move |lua: &Lua, ()| {
        raise::charge(&shared, NEW_STEPS)?;
        self::library(lua, &shared, &SharedJsonOptions::default())
    };
    library.raw_set("new", lua.create_function(new)?)?;
    install_options(lua, &library, options)?;
    Ok(library)
}

fn install_options(lua: &Lua, library: &Table, options: &SharedJsonOptions) -> Result<()> {
    type Field = fn(&mut JsonOptions) -> &mut i64;
    let numbers: [(&'static str, i64, Field); 3] = [
        ("encode_max_depth", i64::from(i32::MAX), |options| &mut options.encode_depth_max),
        ("decode_max_depth", 1000, |options| &mut options.decode_depth_max),
        ("encode_number_precision", 14, |options| &mut options.number_digits),
    ];
    for (name, most, field) in numbers {
        let cell = options.clone();
        let set = move |lua: &Lua, args: Arguments| {
            let mut options = cell.get();
            set_number(lua, &args, name, 1, 1..=most, field(&mut options))?;
            cell.set(options);
            Ok(*field(&mut options))
        };
        library.raw_set(name, lua.create_function(set)?)?;
    }
    let cell = options.clone();
    let sparse = move |lua: &Lua, args: Arguments| {
        let mut options = cell.get();
        if let Some(convert) = boolean_option(lua, &args, "encode_sparse_array")? {
            options.sparse_convert = convert;
        }
        let range = 0..=i64::from(i32::MAX);
        set_number(lua, &args, "encode_sparse_array", 2, range.clone(), &mut options.sparse_ratio)?;
        set_number(lua, &args, "encode_sparse_array", 3, range, &mut options.sparse_safe)?;
        cell.set(options);
        Ok((options.sparse_convert, options.sparse_ratio, options.sparse_safe))
    };
    library.raw_set("encode_sparse_array", lua.create_function(sparse)?)?;
    let cell = options.clone();
    let keep = move |lua: &Lua, args: Arguments| {
        let mut options = cell.get();
        if let Some(keep) = boolean_option(lua, &args, "encode_keep_buffer")? {
            options.keep_buffer = keep;
        }
        cell.set(options);
        Ok(options.keep_buffer)
    };
    library.raw_set("encode_keep_buffer", lua.create_function(keep)?)?;
    let cell = options.clone();
    let encode_invalid = move |lua: &Lua, args: Arguments| {
        let mut options = cell.get();
        if let Some(Value::String(word)) = args.get(1) {
            if word.as_bytes() != b"null" {
                let what = format!("invalid option '{}'", word.to_string_lossy());
                return Err(Arguments::bad_argument(lua, "encode_invalid_numbers", 1, &what));
            }
            options.encode_invalid = NonFinite::Null;
        } else if let Some(written) = boolean_option(lua, &args, "encode_invalid_numbers")? {
            options.encode_invalid = if written { NonFinite::Written } else { NonFinite::Rejected };
        }
        cell.set(options);
        Ok(match options.encode_invalid {
            NonFinite::Null => Value::String(lua.create_string("null")?),
            other => Value::Boolean(other == NonFinite::Written),
        })
    };
    library.raw_set("encode_invalid_numbers", lua.create_function(encode_invalid)?)?;
    let cell = options.clone();
    let decode_invalid = move |lua: &Lua, args: Arguments| {
        let mut options = cell.get();
        if let Some(read) = boolean_option(lua, &args, "decode_invalid_numbers")? {
            options.decode_invalid = read;
        }
        cell.set(options);
        Ok(options.decode_invalid)
    };
    library.raw_set("decode_invalid_numbers", lua.create_function(decode_invalid)?)
}

fn set_number(
    lua: &Lua,
    args: &Arguments,
    name: &str,
    number: usize,
    range: std::ops::RangeInclusive<i64>,
    field: &mut i64,
) -> Result<()> {
    if !args.is_none_or_nil(number) {
        let value = args.integer(lua, name, number)?;
        if !range.contains(&value) {
            let what = format!("expected integer between {} and {}", range.start(), range.end());
            return Err(Arguments::bad_argument(lua, name, number, &what));
        }
        *field = value;
    }
    Ok(())
}

fn boolean_option(lua: &Lua, args: &Arguments, name: &str) -> Result<Option<bool>> {
    match args.get(1) {
        None | Some(Value::Nil) => Ok(None),
        Some(Value::Boolean(truth)) => Ok(Some(*truth)),
        Some(Value::String(word)) if word.as_bytes() == b"on" => Ok(Some(true)),
        Some(Value::String(word)) if word.as_bytes() == b"off" => Ok(Some(false)),
        Some(other) => {
            let what = format!("invalid option '{}'", type_name(other));
            Err(Arguments::bad_argument(lua, name, 1, &what))
        }
    }
}

fn encode(lua: &Lua, meter: &Meter, options: JsonOptions, args: &Arguments) -> Result<LuaString> {
    if args.len() != 1 {
        return Err(Arguments::bad_argument(lua, "encode", 1, "expected 1 argument"));
    }
    meter.begin_copies();
    let mut writer = Writer { lua, meter, options, out: Vec::new() };
    writer.value(&args.values()[0])?;
    lua.create_string(writer.out)
}

/// A partly written table.
enum Open {
    Array { table: Table, at: usize, len: usize },
    Object { table: Table, keys: std::vec::IntoIter<Key>, first: bool },
}

fn table_end(open: Option<&Open>) -> u8 {
    if matches!(open, Some(Open::Array { .. })) { b']' } else { b'}' }
}

struct Writer<'a> {
    lua: &'a Lua,
    meter: &'a Meter,
    options: JsonOptions,
    out: Vec<u8>,
}

impl Writer<'_> {
    fn cannot_serialise<T>(&self, value: &Value, why: &str) -> Result<T> {
        let name = type_name(value);
        Err(raise::text(self.lua, format!("Cannot serialise {name}: {why}")))
    }

    /// Writes a value. Open tables are kept in a list, so that a script cannot overflow the stack.
    fn value(&mut self, value: &Value) -> Result<()> {
        let mut open = Vec::new();
        self.begin(value, &mut open)?;
        while let Some(table) = open.last_mut() {
            let next = match table {
                Open::Array { table, at, len } => {
                    *at += 1;
                    if *at <= *len { Some(table.raw_get::<Value>(*at)?) } else { None }
                }
                Open::Object { table, keys, first } => match keys.next() {
                    Some(key) => {
                        let key = key.to_lua(self.lua)?;
                        let value: Value = table.raw_get(&key)?;
                        if !std::mem::take(first) {
                            self.out.push(b',');
                        }
                        self.key(&key)?;
                        Some(value)
                    }
                    None => None,
                },
            };
            match (next, table_end(open.last())) {
                (Some(value), _) => {
                    if let Some(Open::Array { at: 2.., .. }) = open.last() {
                        self.out.push(b',');
                    }
                    self.begin(&value, &mut open)?;
                }
                (None, end) => {
                    self.out.push(end);
                    open.pop();
                }
            }
        }
        Ok(())
    }

    /// Writes a plain value, or opens a table.
    fn begin(&mut self, value: &Value, open: &mut Vec<Open>) -> Result<()> {
        raise::charge(self.meter, 20)?;
        raise::copy(self.meter, 8)?;
        match value {
            Value::String(string) => self.string(&string.as_bytes())?,
            Value::Boolean(true) => self.out.extend_from_slice(b"true"),
            Value::Boolean(false) => self.out.extend_from_slice(b"false"),
            Value::Nil => self.out.extend_from_slice(b"null"),
            Value::LightUserData(pointer) if pointer.0.is_null() => self.out.extend_from_slice(b"null"),
            Value::Table(table) => {
                let depth = open.len() as i64 + 1;
                if depth > self.options.encode_depth_max {
                    return Err(raise::text(
                        self.lua,
                        format!("Cannot serialise, excessive nesting ({depth})"),
                    ));
                }
                let keys = sorted(self.meter, table)?;
                let len = self.array_length(&keys, table)?;
                self.out.push(if len.is_some() { b'[' } else { b'{' });
                let table = table.clone();
                open.push(match len {
                    Some(len) => Open::Array { table, at: 0, len },
                    None => Open::Object { table, keys: keys.into_iter(), first: true },
                });
            }
            other => match number_of(other) {
                Some(number) => self.number(number, other)?,
                None => return self.cannot_serialise(other, "type not supported"),
            },
        }
        Ok(())
    }

    fn key(&mut self, key: &Value) -> Result<()> {
        match (key, number_of(key)) {
            (Value::String(string), _) => self.string(&string.as_bytes())?,
            (_, Some(number)) => {
                self.out.push(b'"');
                self.number(number, key)?;
                self.out.push(b'"');
            }
            _ => return self.cannot_serialise(key, "table key must be a number or string"),
        }
        self.out.push(b':');
        Ok(())
    }

    /// Returns the table's length as an array, or `None` if it is an object. An empty table is an object.
    fn array_length(&self, keys: &[Key], table: &Table) -> Result<Option<usize>> {
        let mut most = 0.0_f64;
        for key in keys {
            match key.number().filter(|number| *number >= 1.0 && number.fract() == 0.0) {
                Some(number) => most = most.max(number),
                None => return Ok(None),
            }
        }
        if keys.is_empty() {
            return Ok(None);
        }
        let sparse = self.options.sparse_ratio > 0
            && most > keys.len() as f64 * self.options.sparse_ratio as f64
            && most > self.options.sparse_safe as f64;
        match sparse {
            false => Ok(Some(most as usize)),
            true if self.options.sparse_convert => Ok(None),
            true => self.cannot_serialise(&Value::Table(table.clone()), "excessively sparse array"),
        }
    }

    fn number(&mut self, number: f64, value: &Value) -> Result<()> {
        if !number.is_finite() {
            match self.options.encode_invalid {
                NonFinite::Rejected => return self.cannot_serialise(value, "must not be NaN or Inf"),
                NonFinite::Null => {
                    self.out.extend_from_slice(b"null");
                    return Ok(());
                }
                NonFinite::Written if number.is_nan() => {
                    self.out.extend_from_slice(b"nan");
                    return Ok(());
                }
                NonFinite::Written => {}
            }
        }
        let text = format_g(number, self.options.number_digits as usize);
        self.out.extend_from_slice(text.as_bytes());
        Ok(())
    }

    fn string(&mut self, bytes: &[u8]) -> Result<()> {
        raise::charge(self.meter, bytes.len() / 4)?;
        raise::copy(self.meter, json::escaped_len(bytes))?;
        json::write_string(&mut self.out, bytes);
        Ok(())
    }
}
