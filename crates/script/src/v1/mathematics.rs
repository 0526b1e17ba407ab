//! `math` where C's would differ between nodes: random numbers, and functions that each C library rounds its own way.

use std::rc::Rc;

use mlua::{Lua, Result, Table};

use crate::random::Chance;
use crate::v1::arguments::Arguments;
use crate::v1::raise;

type Unary = fn(f64) -> f64;
type Binary = fn(f64, f64) -> f64;

/// Replaces functions of the `math` library.
pub(crate) fn install(lua: &Lua, math: &Table, chance: &Rc<Chance>) -> Result<()> {
    let shared = chance.clone();
    math.raw_set("random", lua.create_function(move |lua, args: Arguments| random(lua, &shared, &args))?)?;
    let shared = chance.clone();
    let seed = move |lua: &Lua, args: Arguments| {
        shared.seed(args.integer(lua, "randomseed", 1)? as u32);
        Ok(())
    };
    math.raw_set("randomseed", lua.create_function(seed)?)?;
    let plain: [(&'static str, Unary); 12] = [
        ("sin", libm::sin),
        ("cos", libm::cos),
        ("tan", libm::tan),
        ("asin", libm::asin),
        ("acos", libm::acos),
        ("atan", libm::atan),
        ("sinh", libm::sinh),
        ("cosh", libm::cosh),
        ("tanh", libm::tanh),
        ("exp", libm::exp),
        ("log", libm::log),
        ("log10", libm::log10),
    ];
    for (name, function) in plain {
        let run = move |lua: &Lua, args: Arguments| Ok(function(args.number(lua, name, 1)?));
        math.raw_set(name, lua.create_function(run)?)?;
    }
    let pairs: [(&'static str, Binary); 2] = [("atan2", libm::atan2), ("pow", libm::pow)];
    for (name, function) in pairs {
        let run = move |lua: &Lua, args: Arguments| {
            Ok(function(args.number(lua, name, 1)?, args.number(lua, name, 2)?))
        };
        math.raw_set(name, lua.create_function(run)?)?;
    }
    Ok(())
}

fn random(lua: &Lua, chance: &Chance, args: &Arguments) -> Result<f64> {
    let limit = f64::from(i32::MAX);
    let share = f64::from(chance.next() % i32::MAX as u32) / limit;
    let bound = |number| Ok::<f64, mlua::Error>(f64::from(args.integer(lua, "random", number)? as i32));
    match args.len() {
        0 => Ok(share),
        1 => {
            let upper = bound(1)?;
            if upper < 1.0 {
                return Err(Arguments::bad(lua, "random", 1, "interval is empty"));
            }
            Ok((share * upper).floor() + 1.0)
        }
        2 => {
            let (lower, upper) = (bound(1)?, bound(2)?);
            if lower > upper {
                return Err(Arguments::bad(lua, "random", 2, "interval is empty"));
            }
            Ok((share * (upper - lower + 1.0)).floor() + lower)
        }
        _ => Err(raise::text(lua, "wrong number of arguments")),
    }
}
