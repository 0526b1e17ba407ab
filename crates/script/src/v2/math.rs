//! The functions of `math` whose C versions differ between nodes: random numbers, and those that C libraries round differently.

use quorate_lua::Raise;

use super::args::{Args, Native, message};
use super::run::Run;
use crate::Input;

/// The cost of a transcendental function beyond its call.
const FUNCTION_STEPS: usize = 2;

pub(super) const FUNCTIONS: &[(&str, Native)] = &[
    ("random", random),
    ("randomseed", randomseed),
    ("sin", |_, args| unary(args, libm::sin)),
    ("cos", |_, args| unary(args, libm::cos)),
    ("tan", |_, args| unary(args, libm::tan)),
    ("asin", |_, args| unary(args, libm::asin)),
    ("acos", |_, args| unary(args, libm::acos)),
    ("atan", |_, args| unary(args, libm::atan)),
    ("sinh", |_, args| unary(args, libm::sinh)),
    ("cosh", |_, args| unary(args, libm::cosh)),
    ("tanh", |_, args| unary(args, libm::tanh)),
    ("exp", |_, args| unary(args, libm::exp)),
    ("log", |_, args| unary(args, libm::log)),
    ("log10", |_, args| unary(args, libm::log10)),
    ("atan2", |_, args| binary(args, libm::atan2)),
    ("pow", |run, args| binary(args, |base, exponent| (run.revision.power)(base, exponent))),
];

fn unary(args: Args<'_>, function: fn(f64) -> f64) -> Result<(), Raise> {
    args.surcharge(FUNCTION_STEPS)?;
    args.push_result(function(args.number(1)?))
}

fn binary(args: Args<'_>, function: impl Fn(f64, f64) -> f64) -> Result<(), Raise> {
    args.surcharge(FUNCTION_STEPS)?;
    args.push_result(function(args.number(1)?, args.number(2)?))
}

fn randomseed(run: &mut Run<'_>, args: Args<'_>) -> Result<(), Raise> {
    run.random.seed(args.integer(1)? as u32);
    Ok(())
}

fn random(run: &mut Run<'_>, args: Args<'_>) -> Result<(), Raise> {
    run.depends_on(Input::Random);
    let fraction = f64::from(run.random.next() % i32::MAX as u32) / f64::from(i32::MAX);
    let bound = |number| args.integer(number).map(|bound| f64::from(bound as i32));
    let (lower, upper) = match args.count() {
        0 => return args.push_result(fraction),
        1 => (1.0, bound(1)?),
        2 => (bound(1)?, bound(2)?),
        _ => return Err(message("wrong number of arguments")),
    };
    if lower > upper {
        return Err(args.bad_argument(args.count(), "interval is empty"));
    }
    args.push_result((fraction * (upper - lower + 1.0)).floor() + lower)
}
