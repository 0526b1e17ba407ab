//! `cmsgpack`: MessagePack as Redis' library writes and reads it.

use mlua::{Lua, LuaString, MultiValue, Result, Table, Value};

use crate::codec::msgpack::{Item, read, write};
use crate::v1::arguments::{Arguments, number_of};
use crate::v1::meter::{Meter, SharedMeter};
use crate::v1::raise;
use crate::v1::tables::{Key, sorted};

/// Tables nested deeper are written as nil.
const ENCODE_DEPTH_MAX: usize = 16;
/// Values nested deeper are not read.
const DECODE_DEPTH_MAX: usize = 200;
/// Most values that one call gives back.
const RESULTS_MAX: usize = 7000;

/// Makes the library.
pub(crate) fn library(lua: &Lua, meter: &SharedMeter) -> Result<Table> {
    let library = lua.create_table()?;
    library.raw_set("_NAME", "cmsgpack")?;
    library.raw_set("_VERSION", "lua-cmsgpack 0.4.0")?;
    library.raw_set("_COPYRIGHT", "Copyright (C) 2012, Redis Ltd.")?;
    library.raw_set("_DESCRIPTION", "MessagePack C implementation for Lua")?;
    let shared = meter.clone();
    library.raw_set("pack", lua.create_function(move |lua, args: Arguments| pack(lua, &shared, &args))?)?;
    let shared = meter.clone();
    let all = move |lua: &Lua, args: Arguments| unpack(lua, &shared, &args, "unpack", 0, 0);
    library.raw_set("unpack", lua.create_function(all)?)?;
    let shared = meter.clone();
    let one = move |lua: &Lua, args: Arguments| {
        let offset = args.integer_or(lua, "unpack_one", 2, 0)?;
        unpack(lua, &shared, &args, "unpack_one", 1, offset)
    };
    library.raw_set("unpack_one", lua.create_function(one)?)?;
    let shared = meter.clone();
    let some = move |lua: &Lua, args: Arguments| {
        let limit = args.integer(lua, "unpack_limit", 2)?;
        let offset = args.integer_or(lua, "unpack_limit", 3, 0)?;
        unpack(lua, &shared, &args, "unpack_limit", limit, offset)
    };
    library.raw_set("unpack_limit", lua.create_function(some)?)?;
    Ok(library)
}

fn pack(lua: &Lua, meter: &Meter, args: &Arguments) -> Result<LuaString> {
    if args.len() == 0 {
        return Err(Arguments::bad_argument(lua, "pack", 0, "MessagePack pack needs input."));
    }
    let mut out = Vec::new();
    meter.begin_copies();
    for value in args.values() {
        encode(lua, meter, &mut out, value, 0)?;
    }
    lua.create_string(out)
}

fn encode(lua: &Lua, meter: &Meter, out: &mut Vec<u8>, value: &Value, depth: usize) -> Result<()> {
    raise::charge(meter, 20)?;
    match value {
        Value::String(string) => {
            let bytes = &*string.as_bytes();
            raise::charge(meter, bytes.len() / 8)?;
            raise::copy(meter, bytes.len())?;
            write(out, Item::String(bytes));
        }
        Value::Boolean(truth) => write(out, Item::Boolean(*truth)),
        Value::Table(table) if depth < ENCODE_DEPTH_MAX => {
            let keys = sorted(meter, table)?;
            if is_array(&keys) {
                write(out, Item::Array(keys.len()));
                let mut items = 1..=keys.len();
                return items.try_for_each(|i| encode(lua, meter, out, &table.raw_get(i)?, depth + 1));
            }
            write(out, Item::Map(keys.len()));
            for key in &keys {
                let key = key.to_lua(lua)?;
                encode(lua, meter, out, &key, depth + 1)?;
                encode(lua, meter, out, &table.raw_get(key)?, depth + 1)?;
            }
        }
        other => write(out, number_of(other).map_or(Item::Nil, Item::Number)),
    }
    Ok(())
}

/// Keys 1 to n and nothing else, in order; an empty table as well.
fn is_array(keys: &[Key]) -> bool {
    keys.iter().enumerate().all(|(i, key)| key.number() == Some((i + 1) as f64))
}

fn unpack(
    lua: &Lua,
    meter: &Meter,
    args: &Arguments,
    name: &str,
    limit: i64,
    offset: i64,
) -> Result<MultiValue> {
    let string = args.string(lua, name, 1)?;
    let bytes = &*string.as_bytes();
    let (Ok(most), Ok(start)) = (usize::try_from(limit), usize::try_from(offset)) else {
        let len = bytes.len();
        return Err(raise::text(
            lua,
            format!("Invalid request to unpack with offset of {offset} and limit of {len}."),
        ));
    };
    let Some(rest) = bytes.get(start..) else {
        return Err(raise::text(
            lua,
            format!("Start offset {offset} greater than input length {}.", bytes.len()),
        ));
    };
    let all = limit == 0 && offset == 0;
    let most = if all { usize::MAX } else { most };
    let mut reader = Reader { lua, meter, rest };
    let mut results = Vec::new();
    while !reader.rest.is_empty() && results.len() < most {
        if results.len() >= RESULTS_MAX {
            return Err(raise::text(lua, "stack overflow (in function mp_unpack_full)"));
        }
        results.push(reader.value(0)?);
    }
    if !all {
        let next = if reader.rest.is_empty() { -1 } else { (bytes.len() - reader.rest.len()) as i64 };
        results.insert(0, Value::Number(next as f64));
    }
    Ok(results.into_iter().collect())
}

struct Reader<'a> {
    lua: &'a Lua,
    meter: &'a Meter,
    rest: &'a [u8],
}

impl Reader<'_> {
    fn value(&mut self, depth: usize) -> Result<Value> {
        raise::charge(self.meter, 20)?;
        if depth > DECODE_DEPTH_MAX {
            return Err(raise::text(self.lua, "stack overflow (in function mp_decode_to_lua_array)"));
        }
        match read(&mut self.rest).map_err(|message| raise::text(self.lua, message))? {
            Item::Nil => Ok(Value::Nil),
            Item::Boolean(truth) => Ok(Value::Boolean(truth)),
            Item::Number(number) => Ok(Value::Number(number)),
            Item::String(bytes) => {
                raise::charge(self.meter, bytes.len() / 8)?;
                Ok(Value::String(self.lua.create_string(bytes)?))
            }
            Item::Array(len) => self.array(len, depth),
            Item::Map(len) => self.map(len, depth),
        }
    }

    fn array(&mut self, len: usize, depth: usize) -> Result<Value> {
        let table = self.lua.create_table()?;
        for i in 1..=len {
            table.raw_set(i, self.value(depth + 1)?)?;
        }
        Ok(Value::Table(table))
    }

    fn map(&mut self, len: usize, depth: usize) -> Result<Value> {
        let table = self.lua.create_table()?;
        for _ in 0..len {
            let key = self.value(depth + 1)?;
            let value = self.value(depth + 1)?;
            if key.is_nil() || number_of(&key).is_some_and(f64::is_nan) {
                return Err(raise::text(self.lua, "Bad data format in input."));
            }
            table.raw_set(key, value)?;
        }
        Ok(Value::Table(table))
    }
}
