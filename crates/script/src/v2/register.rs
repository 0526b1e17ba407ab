//! `redis.register_function`, with Redis' error messages.

use std::collections::BTreeMap;

use quorate_lua::{Raise, Table, Value};

use super::args::{Args, coerced_bytes};
use super::globals::Slot;
use super::run::Run;
use crate::library::{BAD_NAME, valid_name};
use crate::{Flag, Flags, Function};

/// The cost of a registration, apart from the bytes of its name and description.
const FUNCTION_STEPS: usize = 50;

/// The functions that a library's code has registered.
#[derive(Debug, Default)]
pub(super) struct Registration {
    /// Whether the top level of a library is running.
    pub(super) is_open: bool,
    /// The function that `FCALL` is about to call.
    pub(super) wanted: Option<String>,
    pub(super) functions: BTreeMap<String, Function>,
    bytes: usize,
}

/// The arguments of one call.
#[derive(Default)]
struct Declaration<'f> {
    name: Option<Vec<u8>>,
    description: Option<Vec<u8>>,
    callback: Option<Value<'f>>,
    flags: Flags,
}

pub(super) fn register_function(run: &mut Run<'_>, args: Args<'_>) -> Result<(), Raise> {
    if !run.registration.is_open {
        return Err(args.error("ERR redis.register_function can only be called on FUNCTION LOAD command"));
    }
    let Declaration { name, description, callback, flags } = match (args.count(), args.get(1)) {
        (1, Value::Table(named)) => named_arguments(args, named)?,
        (1, _) => return Err(args.error(
            "ERR calling redis.register_function with a single argument is only applicable to Lua table (representing named arguments).",
        )),
        (2, name) => Declaration {
            name: Some(text(args, name, "ERR first argument to redis.register_function must be a string")?),
            callback: Some(function(args, args.get(2), "ERR second argument to redis.register_function must be a function")?),
            ..Declaration::default()
        },
        _ => return Err(args.error("ERR wrong number of arguments to redis.register_function")),
    };
    let name =
        name.ok_or_else(|| args.error("ERR redis.register_function must get a function name argument"))?;
    let callback =
        callback.ok_or_else(|| args.error("ERR redis.register_function must get a callback argument"))?;
    let name = valid_name(&name).ok_or_else(|| args.error(&format!("ERR {BAD_NAME}")))?;
    if run.registration.functions.contains_key(&name) {
        return Err(args.error("ERR Function already exists in the library"));
    }
    args.charge(FUNCTION_STEPS)?;
    run.registration.bytes +=
        size_of::<Function>() + 2 * name.len() + description.as_ref().map_or(0, Vec::len);
    run.check_copies(run.registration.bytes)?;
    if run.registration.wanted.as_ref() == Some(&name) {
        Slot::Callee.set(args.frame, callback)?;
    }
    run.registration.functions.insert(name.clone(), Function { name, description, flags });
    Ok(())
}

fn named_arguments<'f>(args: Args<'f>, named: Table<'f>) -> Result<Declaration<'f>, Raise> {
    let mut declaration = Declaration::default();
    for (key, value) in args.entries(named) {
        let key = text(args, key, "ERR named argument key given to redis.register_function is not a string")?;
        match key.to_ascii_lowercase().as_slice() {
            b"function_name" => {
                let error = "ERR function_name argument given to redis.register_function must be a string";
                declaration.name = Some(text(args, value, error)?);
            }
            b"description" => {
                let error = "ERR description argument given to redis.register_function must be a string";
                declaration.description = Some(text(args, value, error)?);
            }
            b"callback" => {
                let error = "ERR callback argument given to redis.register_function must be a function";
                declaration.callback = Some(function(args, value, error)?);
            }
            b"flags" => declaration.flags = flags(args, value)?,
            _ => return Err(args.error("ERR unknown argument given to redis.register_function")),
        }
    }
    Ok(declaration)
}

fn flags<'f>(args: Args<'f>, list: Value<'f>) -> Result<Flags, Raise> {
    const UNKNOWN: &str = "ERR unknown flag given";
    let Value::Table(list) = list else {
        return Err(args.error(
            "ERR flags argument to redis.register_function must be a table representing function flags",
        ));
    };
    let mut names = (1_usize..).map(|i| args.frame.get(list, i)).take_while(|name| !name.is_nil());
    names.try_fold(Flags::default(), |flags, name| {
        let flag = Flag::named(&text(args, name, UNKNOWN)?.to_ascii_lowercase());
        Ok(flags.with(flag.ok_or_else(|| args.error(UNKNOWN))?))
    })
}

fn text<'f>(args: Args<'f>, value: Value<'f>, error: &str) -> Result<Vec<u8>, Raise> {
    let bytes = coerced_bytes(value).ok_or_else(|| args.error(error))?;
    args.charge(4 + bytes.len() / 8)?;
    Ok(bytes.into_owned())
}

fn function<'f>(args: Args<'f>, value: Value<'f>, error: &str) -> Result<Value<'f>, Raise> {
    if value.is_function() { Ok(value) } else { Err(args.error(error)) }
}
