//! The functions of `math` whose C versions differ between nodes: random numbers, and those that C libraries round
//! differently.

use std::rc::Rc;

use mlua::{Lua, Result, Table};

use crate::random::Rand48;
use crate::v1::arguments::Arguments;
use crate::v1::raise;

type Unary = fn(f64) -> f64;
type Binary = fn(f64, f64) -> f64;

/// Replaces functions of the `math` library.
pub(crate) fn install(lua: &Lua, math: &Table, rng: &Rc<Rand48>) -> Result<()> {
    let shared = rng.clone();
    math.raw_set("random", lua.create_function(move |lua, args: Arguments| random(lua, &shared, &args))?)?;
    let shared = rng.clone();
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
        let run = move |lua: &Lua, args: Arguments| {
            let x = args.number(lua, name, 1)?;
            Ok(portable(function(x), &[x]))
        };
        math.raw_set(name, lua.create_function(run)?)?;
    }
    let pairs: [(&'static str, Binary); 2] = [("atan2", libm::atan2), ("pow", libm::pow)];
    for (name, function) in pairs {
        let run = move |lua: &Lua, args: Arguments| {
            let (x, y) = (args.number(lua, name, 1)?, args.number(lua, name, 2)?);
            Ok(portable(function(x, y), &[x, y]))
        };
        math.raw_set(name, lua.create_function(run)?)?;
    }
    Ok(())
}

/// Gives a new NaN the sign that it has on x86-64. On arm64 it is positive.
fn portable(result: f64, operands: &[f64]) -> f64 {
    let is_new_nan = result.is_nan() && !operands.iter().any(|operand| operand.is_nan());
    if is_new_nan { result.copysign(-1.0) } else { result }
}

fn random(lua: &Lua, rng: &Rand48, args: &Arguments) -> Result<f64> {
    let limit = f64::from(i32::MAX);
    let fraction = f64::from(rng.next() % i32::MAX as u32) / limit;
    let bound = |number| Ok::<f64, mlua::Error>(f64::from(args.integer(lua, "random", number)? as i32));
    match args.len() {
        0 => Ok(fraction),
        1 => {
            let upper = bound(1)?;
            if upper < 1.0 {
                return Err(Arguments::bad_argument(lua, "random", 1, "interval is empty"));
            }
            Ok((fraction * upper).floor() + 1.0)
        }
        2 => {
            let (lower, upper) = (bound(1)?, bound(2)?);
            if lower > upper {
                return Err(Arguments::bad_argument(lua, "random", 2, "interval is empty"));
            }
            Ok((fraction * (upper - lower + 1.0)).floor() + lower)
        }
        _ => Err(raise::text(lua, "wrong number of arguments")),
    }
}
