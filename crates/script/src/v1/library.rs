//! `redis.register_function`.

use std::cell::RefCell;
use std::rc::Rc;

use mlua::{Lua, Result, Table, Value};

use crate::library::{BAD_NAME, Function, valid_name};
use crate::shebang::{Flag, Flags};
use crate::v1::arguments::{Arguments, coerced_bytes};
use crate::v1::meter::Meter;
use crate::v1::raise;
use crate::v1::tables::sorted;

/// What the code of a library has registered so far.
pub(crate) type Registered = Vec<(Function, mlua::Function)>;
pub(crate) type SharedRegistered = Rc<RefCell<Option<Registered>>>;

/// Makes `redis.register_function`.
pub(crate) fn register_function(
    lua: &Lua,
    meter: &Rc<Meter>,
    registered: &SharedRegistered,
) -> Result<mlua::Function> {
    let (meter, registered) = (meter.clone(), registered.clone());
    lua.create_function(move |lua, args: Arguments| {
        let mut registered = registered.borrow_mut();
        let Some(registered) = registered.as_mut() else {
            return Err(raise::reply("ERR redis.register_function can only be called on FUNCTION LOAD command"));
        };
        let (function, callback) = match args.values() {
            [Value::Table(named)] => named_arguments(lua, &meter, named)?,
            [_] => return reject(
                "calling redis.register_function with a single argument is only applicable to Lua table (representing named arguments).",
            ),
            [name, callback] => positional_arguments(name, callback)?,
            _ => return reject("wrong number of arguments to redis.register_function"),
        };
        if registered.iter().any(|(known, _)| known.name == function.name) {
            return reject("Function already exists in the library");
        }
        registered.push((function, callback));
        Ok(())
    })
}

fn reject<T>(text: &str) -> Result<T> {
    Err(raise::reply(format!("ERR {text}")))
}

fn function_name(name: &[u8]) -> Result<String> {
    valid_name(name).map_or_else(|| reject(BAD_NAME), Ok)
}

fn positional_arguments(name: &Value, callback: &Value) -> Result<(Function, mlua::Function)> {
    let Some(name) = coerced_bytes(name) else {
        return reject("first argument to redis.register_function must be a string");
    };
    let Value::Function(callback) = callback else {
        return reject("second argument to redis.register_function must be a function");
    };
    let name = function_name(&name)?;
    Ok((Function { name, description: None, flags: Flags::default() }, callback.clone()))
}

fn named_arguments(lua: &Lua, meter: &Meter, named: &Table) -> Result<(Function, mlua::Function)> {
    let (mut name, mut description, mut callback, mut flags) = (None, None, None, Flags::default());
    for key in sorted(meter, named)? {
        let key = key.to_lua(lua)?;
        let value: Value = named.raw_get(&key)?;
        let Some(key) = coerced_bytes(&key) else {
            return reject("named argument key given to redis.register_function is not a string");
        };
        match key.to_ascii_lowercase().as_slice() {
            b"function_name" => match coerced_bytes(&value) {
                Some(bytes) => name = Some(bytes),
                None => {
                    return reject(
                        "function_name argument given to redis.register_function must be a string",
                    );
                }
            },
            b"description" => match coerced_bytes(&value) {
                Some(bytes) => description = Some(bytes),
                None => {
                    return reject("description argument given to redis.register_function must be a string");
                }
            },
            b"callback" => match value {
                Value::Function(function) => callback = Some(function),
                _ => return reject("callback argument given to redis.register_function must be a function"),
            },
            b"flags" => match value {
                Value::Table(list) => flags = read_flags(&list)?,
                _ => {
                    return reject(
                        "flags argument to redis.register_function must be a table representing function flags",
                    );
                }
            },
            _ => return reject("unknown argument given to redis.register_function"),
        }
    }
    let Some(name) = name else {
        return reject("redis.register_function must get a function name argument");
    };
    let Some(callback) = callback else {
        return reject("redis.register_function must get a callback argument");
    };
    Ok((Function { name: function_name(&name)?, description, flags }, callback))
}

fn read_flags(list: &Table) -> Result<Flags> {
    let mut flags = Flags::default();
    for i in 1.. {
        let value: Value = list.raw_get(i)?;
        if value.is_nil() {
            break;
        }
        match coerced_bytes(&value).and_then(|name| Flag::named(&name.to_ascii_lowercase())) {
            Some(flag) => flags = flags.with(flag),
            None => return reject("unknown flag given"),
        }
    }
    Ok(flags)
}
