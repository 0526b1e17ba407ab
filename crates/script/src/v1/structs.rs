//! `struct`: packing and unpacking of binary data as in lua_struct, with little-endian 64-bit defaults on every CPU.

use mlua::{Lua, MultiValue, Result, Table, Value};

use crate::codec::structs::{Errors, Format, integer};
use crate::v1::arguments::{Arguments, number_of};
use crate::v1::meter::{Meter, SharedMeter};
use crate::v1::raise;

/// Most values that one call gives back.
const RESULTS_MAX: usize = 7000;

/// Makes the library.
pub(crate) fn library(lua: &Lua, meter: &SharedMeter) -> Result<Table> {
    let library = lua.create_table()?;
    let shared = meter.clone();
    library.raw_set("pack", lua.create_function(move |lua, args: Arguments| pack(lua, &shared, &args))?)?;
    let shared = meter.clone();
    library
        .raw_set("unpack", lua.create_function(move |lua, args: Arguments| unpack(lua, &shared, &args))?)?;
    let shared = meter.clone();
    library.raw_set("size", lua.create_function(move |lua, args: Arguments| size(lua, &shared, &args))?)?;
    Ok(library)
}

impl Errors for (&Lua, &'static str) {
    type Error = mlua::Error;

    fn message(&self, text: &str) -> mlua::Error {
        raise::text(self.0, text)
    }

    fn argument(&self, number: usize, text: &str) -> mlua::Error {
        Arguments::bad_argument(self.0, self.1, number, text)
    }
}

fn pack(lua: &Lua, meter: &Meter, args: &Arguments) -> Result<mlua::LuaString> {
    let format = args.string(lua, "pack", 1)?;
    let format = &*format.as_bytes();
    raise::charge(meter, format.len())?;
    let mut format = Format::new((lua, "pack"), format);
    let mut out = Vec::new();
    meter.begin_copies();
    let mut next = 2;
    let mut argument = || {
        next += 1;
        next - 1
    };
    while let Some((option, size)) = format.next()? {
        raise::charge(meter, 1 + size / 8)?;
        let before = out.len();
        out.resize(out.len() + format.padding(out.len(), option, size), 0);
        match option {
            b'b' | b'B' | b'h' | b'H' | b'l' | b'L' | b'T' | b'i' | b'I' => {
                let number = args.number(lua, "pack", argument())?;
                let value = if number < 0.0 { number as i64 as u64 } else { number as u64 };
                let start = out.len();
                out.extend((0..size).map(|i| if i < 8 { (value >> (8 * i)) as u8 } else { 0 }));
                if format.big_endian {
                    out[start..].reverse();
                }
            }
            b'x' => out.push(0),
            b'f' => {
                let number = args.number(lua, "pack", argument())? as f32;
                out.extend_from_slice(&format.ordered(number.to_le_bytes()));
            }
            b'd' => {
                let number = args.number(lua, "pack", argument())?;
                out.extend_from_slice(&format.ordered(number.to_le_bytes()));
            }
            b'c' | b's' => {
                let at = argument();
                let string = args.string(lua, "pack", at)?;
                let bytes = &*string.as_bytes();
                let size = if size == 0 { bytes.len() } else { size };
                if bytes.len() < size {
                    return format.bad_argument(at + 1, "string too short");
                }
                out.extend_from_slice(&bytes[..size]);
                if option == b's' {
                    out.push(0);
                }
            }
            other => format.control(other)?,
        }
        raise::copy(meter, out.len() - before)?;
    }
    lua.create_string(out)
}

fn unpack(lua: &Lua, meter: &Meter, args: &Arguments) -> Result<MultiValue> {
    let format = args.string(lua, "unpack", 1)?;
    let format = &*format.as_bytes();
    raise::charge(meter, format.len())?;
    let data = args.string(lua, "unpack", 2)?;
    let data = &*data.as_bytes();
    let mut format = Format::new((lua, "unpack"), format);
    let Some(mut at) =
        usize::try_from(args.integer_or(lua, "unpack", 3, 1)?).ok().and_then(|at| at.checked_sub(1))
    else {
        return format.bad_argument(3, "offset must be 1 or greater");
    };
    let mut results = Vec::new();
    while let Some((option, mut size)) = format.next()? {
        raise::charge(meter, 1 + size / 8)?;
        at = at.saturating_add(format.padding(at, option, size));
        if size > data.len() || at > data.len() - size {
            return format.bad_argument(2, "data string too short");
        }
        if results.len() >= RESULTS_MAX {
            return format.error("stack overflow (too many results)");
        }
        let bytes = &data[at..at + size];
        match option {
            b'b' | b'B' | b'h' | b'H' | b'l' | b'L' | b'T' | b'i' | b'I' => {
                results.push(Value::Number(integer(bytes, format.big_endian, option.is_ascii_lowercase())));
            }
            b'x' => {}
            b'f' => {
                let word = format.ordered(bytes.try_into().expect("its size is 4"));
                results.push(Value::Number(f64::from(f32::from_le_bytes(word))));
            }
            b'd' => {
                let word = format.ordered(bytes.try_into().expect("its size is 8"));
                results.push(Value::Number(f64::from_le_bytes(word)));
            }
            b'c' => {
                if size == 0 {
                    let Some(previous) = results.pop().as_ref().and_then(number_of) else {
                        return format.error("format 'c0' needs a previous size");
                    };
                    size = previous as usize;
                    if size > data.len() || at > data.len() - size {
                        return format.bad_argument(2, "data string too short");
                    }
                }
                results.push(Value::String(lua.create_string(&data[at..at + size])?));
            }
            b's' => {
                let Some(len) = data[at..].iter().position(|byte| *byte == 0) else {
                    raise::charge(meter, (data.len() - at) / 8)?;
                    return format.error("unfinished string in data");
                };
                raise::charge(meter, len / 8)?;
                results.push(Value::String(lua.create_string(&data[at..at + len])?));
                size = len + 1;
            }
            other => format.control(other)?,
        }
        at += size;
    }
    results.push(Value::Number((at + 1) as f64));
    Ok(results.into_iter().collect())
}

fn size(lua: &Lua, meter: &Meter, args: &Arguments) -> Result<usize> {
    let format = args.string(lua, "size", 1)?;
    let format = &*format.as_bytes();
    raise::charge(meter, format.len())?;
    let mut format = Format::new((lua, "size"), format);
    let mut at: usize = 0;
    while let Some((option, size)) = format.next()? {
        at = at.saturating_add(format.padding(at, option, size));
        match option {
            b's' => return format.bad_argument(1, "option 's' has no fixed size"),
            b'c' if size == 0 => return format.bad_argument(1, "option 'c0' has no fixed size"),
            other if !other.is_ascii_alphanumeric() => format.control(other)?,
            _ => {}
        }
        at = at.saturating_add(size);
    }
    Ok(at)
}
