//! `redis.register_function`, with Redis' error messages.
//!
//! Every `FCALL` registers all functions of its library again, so that path allocates nothing.

use std::borrow::Cow;
use std::collections::BTreeSet;

use quorate_lua::{Raise, Table, Value};

use super::args::{Args, coerced_bytes};
use super::globals::Slot;
use super::run::Run;
use crate::library::{BAD_NAME, is_valid_name};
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
    pub(super) names: Names,
    /// Filled only if no function is wanted.
    pub(super) functions: Vec<Function>,
    count: usize,
    bytes: usize,
}

/// The distinct names that a library has registered. They outlive a run, because the next one almost always registers
/// the same names in the same order. One comparison then shows that a name is no duplicate.
#[derive(Debug, Default)]
pub(super) struct Names {
    list: Vec<Box<[u8]>>,
    /// The items of `list`.
    set: BTreeSet<Box<[u8]>>,
    text_bytes: usize,
}

impl Names {
    /// Their approximate size in memory.
    pub(super) fn bytes(&self) -> usize {
        2 * self.text_bytes + 4 * size_of::<Box<[u8]>>() * self.list.capacity()
    }

    /// Puts a name after the first `count`. Returns false if it is one of those.
    fn put(&mut self, count: usize, name: &[u8]) -> bool {
        if self.list.get(count).is_some_and(|expected| **expected == *name) {
            return true;
        }
        for stale in self.list.drain(count..) {
            self.set.remove(&stale);
            self.text_bytes -= stale.len();
        }
        let is_new = self.set.insert(name.into());
        if is_new {
            self.list.push(name.into());
            self.text_bytes += name.len();
        }
        is_new
    }
}

/// The arguments of one call.
#[derive(Default)]
struct Declaration<'f> {
    name: Option<Cow<'f, [u8]>>,
    description: Option<Cow<'f, [u8]>>,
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
    if !is_valid_name(&name) {
        return Err(args.error(&format!("ERR {BAD_NAME}")));
    }
    if !run.registration.names.put(run.registration.count, &name) {
        return Err(args.error("ERR Function already exists in the library"));
    }
    args.charge(FUNCTION_STEPS)?;
    run.registration.count += 1;
    run.registration.bytes +=
        size_of::<Function>() + 2 * name.len() + description.as_deref().map_or(0, <[u8]>::len);
    run.check_copies(run.registration.bytes)?;
    match &run.registration.wanted {
        Some(wanted) if wanted.as_bytes() == &*name => Slot::Callee.set(args.frame, callback)?,
        Some(_) => {}
        None => run.registration.functions.push(Function {
            name: String::from_utf8_lossy(&name).into_owned(),
            description: description.map(Cow::into_owned),
            flags,
        }),
    }
    Ok(())
}

fn named_arguments<'f>(args: Args<'f>, named: Table<'f>) -> Result<Declaration<'f>, Raise> {
    let mut declaration = Declaration::default();
    for (key, value) in args.entries(named) {
        let key = text(args, key, "ERR named argument key given to redis.register_function is not a string")?;
        match &*lower_case(key) {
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
        let flag = Flag::named(&lower_case(text(args, name, UNKNOWN)?));
        Ok(flags.with(flag.ok_or_else(|| args.error(UNKNOWN))?))
    })
}

fn text<'f>(args: Args<'f>, value: Value<'f>, error: &str) -> Result<Cow<'f, [u8]>, Raise> {
    let bytes = coerced_bytes(value).ok_or_else(|| args.error(error))?;
    args.charge(4 + bytes.len() / 8)?;
    Ok(bytes)
}

fn lower_case(mut text: Cow<'_, [u8]>) -> Cow<'_, [u8]> {
    if text.iter().any(u8::is_ascii_uppercase) {
        text.to_mut().make_ascii_lowercase();
    }
    text
}

fn function<'f>(args: Args<'f>, value: Value<'f>, error: &str) -> Result<Value<'f>, Raise> {
    if value.is_function() { Ok(value) } else { Err(args.error(error)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duplicate_detection_ignores_the_names_of_earlier_runs() {
        let mut names = Names::default();
        for run in ["abc", "abc", "cba", "cbcbd", "c", "cbdd", "aab", "abab"] {
            let mut seen = BTreeSet::new();
            for name in run.bytes() {
                assert_eq!(names.put(seen.len(), &[name]), seen.insert(name), "{run}");
            }
        }
    }
}
