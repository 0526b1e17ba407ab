//! `cjson`: its table and its options, which last for one run.

use std::ops::RangeInclusive;

use quorate_lua::{Aborted, Frame, Raise, Table, Value};

use super::args::{Args, Native};
use super::globals::Module;
use super::output::string_of;
use super::run::Run;
use super::{json_decode, json_encode};
use crate::codec::json::{JsonOptions, NonFinite};

/// The field of a metatable that makes an empty table encode as `[]`.
pub(super) const ARRAY_MARK: &str = "__is_cjson_array";

const NEW_STEPS: usize = 200;
const INT_MAX: i64 = i32::MAX as i64;

pub(super) const FUNCTIONS: &[(&str, Native)] = &[
    ("encode", json_encode::encode),
    ("decode", json_decode::decode),
    ("new", new),
    ("encode_max_depth", |run, args| integer(args, 1, 1..=INT_MAX, &mut options(run, args).encode_depth_max)),
    ("decode_max_depth", |run, args| integer(args, 1, 1..=INT_MAX, &mut options(run, args).decode_depth_max)),
    ("encode_number_precision", |run, args| integer(args, 1, 1..=14, &mut options(run, args).number_digits)),
    ("encode_keep_buffer", |run, args| switch(args, &mut options(run, args).keep_buffer)),
    ("decode_invalid_numbers", |run, args| switch(args, &mut options(run, args).decode_invalid)),
    ("decode_array_with_array_mt", |run, args| switch(args, &mut options(run, args).marks_arrays)),
    ("encode_sparse_array", encode_sparse_array),
    ("encode_invalid_numbers", encode_invalid_numbers),
];

/// The table of the library, or of a copy with options of its own.
pub(super) fn library(frame: Frame<'_>, instance: u32) -> Result<Table<'_>, Aborted> {
    let library = Module::Json.table(frame, instance)?;
    frame.set_field(library, "_NAME", frame.string("cjson")?)?;
    frame.set_field(library, "_VERSION", frame.string("2.1.0")?)?;
    frame.set_field(library, "null", Value::Null)?;
    Ok(library)
}

/// The options of the called function's library.
pub(super) fn options<'r>(run: &'r mut Run<'_>, args: Args<'_>) -> &'r mut JsonOptions {
    &mut run.json[args.instance as usize]
}

fn new(run: &mut Run<'_>, args: Args<'_>) -> Result<(), Raise> {
    args.charge(NEW_STEPS)?;
    run.check_copies(size_of_val(&run.json[..]))?;
    let instance = run.json.len() as u32;
    run.json.push(JsonOptions::default());
    args.push_result(library(args.frame, instance)?)
}

fn encode_sparse_array(run: &mut Run<'_>, args: Args<'_>) -> Result<(), Raise> {
    let options = options(run, args);
    switch(args, &mut options.sparse_convert)?;
    integer(args, 2, 0..=INT_MAX, &mut options.sparse_ratio)?;
    integer(args, 3, 0..=INT_MAX, &mut options.sparse_safe)
}

fn encode_invalid_numbers(run: &mut Run<'_>, args: Args<'_>) -> Result<(), Raise> {
    let option = &mut options(run, args).encode_invalid;
    if string_of(args.get(1)) == b"null" {
        *option = NonFinite::Null;
    } else if let Some(is_on) = on_or_off(args)? {
        *option = if is_on { NonFinite::Written } else { NonFinite::Rejected };
    }
    if *option == NonFinite::Null {
        args.push_bytes("null")
    } else {
        args.push_result(*option == NonFinite::Written)
    }
}

/// Sets an option if its argument is present, and returns the option's value.
fn integer(args: Args<'_>, number: usize, range: RangeInclusive<i64>, option: &mut i64) -> Result<(), Raise> {
    let value = args.integer_or(number, *option)?;
    if !range.contains(&value) {
        return Err(args.bad_argument(
            number,
            &format!("expected integer between {} and {}", range.start(), range.end()),
        ));
    }
    *option = value;
    args.push_result(value as f64)
}

/// As [`integer`], for a boolean in the first argument.
fn switch(args: Args<'_>, option: &mut bool) -> Result<(), Raise> {
    *option = on_or_off(args)?.unwrap_or(*option);
    args.push_result(*option)
}

fn on_or_off(args: Args<'_>) -> Result<Option<bool>, Raise> {
    match args.get(1) {
        Value::Nil => Ok(None),
        Value::Boolean(is_on) => Ok(Some(is_on)),
        _ => match &*args.bytes(1)? {
            b"on" => Ok(Some(true)),
            b"off" => Ok(Some(false)),
            other => {
                Err(args.bad_argument(1, &format!("invalid option '{}'", String::from_utf8_lossy(other))))
            }
        },
    }
}
