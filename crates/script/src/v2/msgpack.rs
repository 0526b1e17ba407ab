//! `cmsgpack`: MessagePack as Redis' library writes and reads it. The keys of maps are sorted: see `output`.

use quorate_lua::{Aborted, Frame, Raise, Table, Value};

use super::args::{Args, Native, RESULTS_MAX, message};
use super::globals::Module;
use super::output::{Step, Traversal, VALUE_STEPS, indexes, string_of};
use super::run::Run;
use crate::codec::msgpack::{BAD_FORMAT, Item, read, write};

/// Tables that are nested deeper are written as nil, as in Redis.
const ENCODE_DEPTH_MAX: usize = 16;
/// Redis runs out of Lua's stack here, with two slots for each level.
const DECODE_DEPTH_MAX: usize = RESULTS_MAX / 2;
/// A length in the input is trusted up to this many entries.
const PREALLOCATED_MAX: usize = 64;

pub(super) const FUNCTIONS: &[(&str, Native)] = &[
    ("pack", pack),
    ("unpack", |_, args| unpack(args, 0, 0)),
    ("unpack_one", |_, args| unpack(args, 1, args.integer_or(2, 0)?)),
    ("unpack_limit", |_, args| unpack(args, args.integer(2)?, args.integer_or(3, 0)?)),
];

pub(super) fn library(frame: Frame<'_>) -> Result<Table<'_>, Aborted> {
    let library = Module::Msgpack.table(frame, 0)?;
    for (name, text) in [
        ("_NAME", "cmsgpack"),
        ("_VERSION", "lua-cmsgpack 0.4.0"),
        ("_COPYRIGHT", "Copyright (C) 2012, Redis Ltd."),
        ("_DESCRIPTION", "MessagePack C implementation for Lua"),
    ] {
        frame.set_field(library, name, frame.string(text)?)?;
    }
    Ok(library)
}

fn pack(run: &mut Run<'_>, args: Args<'_>) -> Result<(), Raise> {
    if args.count() == 0 {
        return Err(args.bad_argument(0, "MessagePack pack needs input."));
    }
    let (mut out, mut traversal, mut arguments) =
        (Vec::with_capacity(256), Traversal::new(args.frame), args.from(1));
    while let Some(step) = traversal.next().or_else(|| arguments.next().map(Step::Element)) {
        let (Step::Element(value) | Step::Key(value) | Step::Value(value)) = step else { continue };
        let bytes = string_of(value);
        args.charge(VALUE_STEPS + bytes.len() / 32)?;
        run.check_copies(out.len() + traversal.held_bytes() + bytes.len())?;
        let item = match value {
            Value::String(_) => Item::String(bytes),
            Value::Number(number) => Item::Number(number),
            Value::Boolean(truth) => Item::Boolean(truth),
            Value::Table(table) if traversal.depth() < ENCODE_DEPTH_MAX => {
                match indexes(args.frame, table).filter(|keys| keys.highest == keys.count as f64) {
                    Some(keys) => {
                        traversal.open_array(table, keys.count);
                        Item::Array(keys.count)
                    }
                    None => Item::Map(traversal.open_map(run, table)?),
                }
            }
            _ => Item::Nil,
        };
        write(&mut out, item);
    }
    args.push_bytes(out)
}

/// With a limit or an offset, the first result is the next offset, or -1 at the end.
fn unpack(args: Args<'_>, limit: i64, offset: i64) -> Result<(), Raise> {
    let input = args.bytes(1)?;
    let len = input.len();
    let (Ok(limit), Ok(start)) = (usize::try_from(limit), usize::try_from(offset)) else {
        return Err(message(format!(
            "Invalid request to unpack with offset of {offset} and limit of {len}."
        )));
    };
    let mut rest = input
        .get(start..)
        .ok_or_else(|| message(format!("Start offset {offset} greater than input length {len}.")))?;
    let reads_all = limit == 0 && offset == 0;
    let mut results = Vec::new();
    while !rest.is_empty() && (reads_all || results.len() < limit) {
        if results.len() >= RESULTS_MAX {
            return Err(message("stack overflow (in function mp_unpack_full)"));
        }
        results.push(value(args.frame, &mut rest)?);
    }
    if !reads_all {
        args.push_result(if rest.is_empty() { -1.0 } else { (len - rest.len()) as f64 })?;
    }
    results.into_iter().try_for_each(|value| args.push_result(value))
}

/// A table that is partly read.
struct Open<'f> {
    table: Table<'f>,
    is_map: bool,
    len: usize,
    done: usize,
    /// In a map, the key whose value comes next.
    key: Option<Value<'f>>,
}

/// Reads one value. Open tables are kept in a list, so that no input can exhaust the thread's stack.
fn value<'f>(frame: Frame<'f>, rest: &mut &[u8]) -> Result<Value<'f>, Raise> {
    let mut open: Vec<Open<'f>> = Vec::new();
    'items: loop {
        frame.charge(VALUE_STEPS)?;
        let item = read(rest).map_err(message)?;
        let mut value = match item {
            Item::Nil => Value::Nil,
            Item::Boolean(truth) => truth.into(),
            Item::Number(number) => number.into(),
            Item::String(bytes) => frame.string(bytes)?.into(),
            Item::Array(0) | Item::Map(0) => frame.table(0, 0)?.into(),
            Item::Array(_) | Item::Map(_) if open.len() >= DECODE_DEPTH_MAX => {
                return Err(message("stack overflow (in function mp_decode_to_lua_array)"));
            }
            Item::Array(len) | Item::Map(len) => {
                let (is_map, capacity) = (matches!(item, Item::Map(_)), len.min(PREALLOCATED_MAX));
                let table = if is_map { frame.table(0, capacity)? } else { frame.table(capacity, 0)? };
                open.push(Open { table, is_map, len, done: 0, key: None });
                continue;
            }
        };
        while let Some(parent) = open.last_mut() {
            let key = match parent.key.take() {
                Some(key) if key.is_valid_key() => key,
                Some(_) => return Err(message(BAD_FORMAT)),
                None if parent.is_map => {
                    parent.key = Some(value);
                    continue 'items;
                }
                None => (parent.done + 1).into(),
            };
            frame.set(parent.table, key, value)?;
            parent.done += 1;
            if parent.done < parent.len {
                continue 'items;
            }
            value = parent.table.into();
            open.pop();
        }
        return Ok(value);
    }
}
