//! Scripts and functions: `EVAL`, `FCALL`, `SCRIPT` and `FUNCTION`. Lua itself is in `quorate-script`.
//!
//! A script's effects depend only on the log. As in Redis, a script that fails with its own error keeps its writes. A
//! script that Quorate aborts has no effect ([`abort`]).

mod abort;
mod cache;
mod cost;
mod dump;
mod host;
mod info;
mod libraries;
mod meter;
mod replies;
mod runtime;
pub(crate) mod session;
mod stats;
pub(crate) mod trial;

pub(crate) use self::cache::{debug, exists, flush, kill, load, show};
pub(crate) use self::cost::{SORT_COST_FACTOR, value_steps};
pub(crate) use self::dump::write as dump_libraries;
pub(crate) use self::libraries::{
    delete, dump, flush as flush_functions, list, load as load_functions, restore, stats,
};
pub(crate) use self::meter::Meter;
pub(crate) use self::runtime::runtime;

use std::sync::Arc;

use quorate_resp::Reply;
use quorate_script::{Abort, Call, Flag, Flags, Host, Limits};

use self::abort::Effect;
use self::host::{ReadHost, WriteHost};
use crate::state::scripts::CacheKind;
use crate::{Args, Error, Read, State, Write};

/// The limits below [`State::LONGER_SCRIPTS`]. They match older nodes, so that all abort a script at the same point.
const LEGACY_LIMITS: Limits =
    Limits { steps_max: 50_000_000, memory_bytes_max: 256 * 1024 * 1024, command_steps: 200, ..Limits::RUN };

fn limits(state: &State) -> Limits {
    let limits = match state.feature_level {
        State::SCRIPT_ROLLBACK.. => Limits { steps_max: state.settings.script_max_steps(), ..Limits::RUN },
        State::LONGER_SCRIPTS.. => Limits::RUN,
        _ => LEGACY_LIMITS,
    };
    Limits { runtime: runtime(state.feature_level), free_bytes: state.free_bytes(), ..limits }
}

/// Runs a script, or with `function` a function of a library, and writes its reply. Below [`State::SCRIPT_ROLLBACK`] that
/// includes the reply to an abort.
fn run(
    feature_level: u32,
    call: Call<'_>,
    function: Option<&str>,
    host: &mut dyn Host,
    reply: &mut Reply,
) -> Result<(), Abort> {
    let mut run = |reply: &mut Reply| match function {
        Some(name) => quorate_script::call_function(call, name, host, reply),
        None => quorate_script::eval(call, host, reply),
    };
    if feature_level >= State::SCRIPT_ROLLBACK {
        return run(reply);
    }
    // Only the node that replies can find the result too large, after the script's last command.
    match reply.bounded(call.limits.free_bytes / 4, run) {
        Some(Ok(())) => {}
        Some(Err(abort)) => reply.error(abort.legacy_text()),
        None => reply.error("OOM Script ended: its result is larger than the cluster's memory ceiling allows; return less at a time"),
    }
    Ok(())
}

fn run_writing(
    write: &mut Write<'_>,
    mut call: Call<'_>,
    function: Option<&str>,
    flags: Option<Flags>,
    reply: &mut Reply,
) -> Result<(), Error> {
    let feature_level = write.state.feature_level;
    if write.state.keyspace.is_fork() {
        call.limits.steps_max = call.limits.steps_max.min(trial::STEPS_MAX);
    }
    let mut host = WriteHost::new(write, flags)?;
    let Err(abort) = run(feature_level, call, function, &mut host, reply) else { return Ok(()) };
    let error = host.roll_back(abort, call.limits);
    // On the original, the script would have had more steps.
    write.state.keyspace.charge_fork(usize::MAX);
    Err(error)
}

fn run_reading(
    read: &Read<'_>,
    call: Call<'_>,
    function: Option<&str>,
    flags: Option<Flags>,
    reply: &mut Reply,
) -> Result<(), Error> {
    if flags.is_some_and(|flags| !flags.has(Flag::NoWrites)) {
        return Err(Error::text("ERR Can not execute a script with write flag using *_ro command."));
    }
    let call = Call { limits: Limits { free_bytes: read.free_bytes(), ..call.limits }, ..call };
    run(read.state.feature_level, call, function, &mut ReadHost::new(*read), reply)
        .map_err(|abort| abort::report(read.node, abort, None, call.limits, Effect::None))
}

/// `EVAL script numkeys [key …] [arg …]`
pub(crate) fn eval(write: &mut Write<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let (keys, rest) = keys_and_arguments(args)?;
    let sha = quorate_script::sha1_hex(&args[1]);
    let script = match write.state.scripts.script(&sha) {
        Some(script) => script,
        None => cache::compile_and_cache(write.state, CacheKind::Evaluated, &sha, &args[1])?,
    };
    let call = Call { sha: &sha, code: &script.code, keys, args: rest, limits: limits(write.state) };
    run_writing(write, call, None, script.flags, reply)
}

/// `EVALSHA sha1 numkeys [key …] [arg …]`
pub(crate) fn evalsha(write: &mut Write<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let (keys, rest) = keys_and_arguments(args)?;
    let sha = digest(&args[1])?;
    let script = write.state.scripts.script(&sha).ok_or_else(no_script)?;
    let call = Call { sha: &sha, code: &script.code, keys, args: rest, limits: limits(write.state) };
    run_writing(write, call, None, script.flags, reply)
}

/// `EVAL_RO script numkeys [key …] [arg …]`
pub(crate) fn eval_ro(read: &Read<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let (keys, rest) = keys_and_arguments(args)?;
    let sha = quorate_script::sha1_hex(&args[1]);
    let script = match read.state.scripts.script(&sha) {
        Some(script) => script,
        // A read cannot change the state, so the script is not cached.
        None => Arc::new(cache::compile(read.state, &sha, &args[1])?),
    };
    let call = Call { sha: &sha, code: &script.code, keys, args: rest, limits: limits(read.state) };
    run_reading(read, call, None, script.flags, reply)
}

/// `EVALSHA_RO sha1 numkeys [key …] [arg …]`
pub(crate) fn evalsha_ro(read: &Read<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let (keys, rest) = keys_and_arguments(args)?;
    let sha = digest(&args[1])?;
    let script = read.state.scripts.script(&sha).ok_or_else(no_script)?;
    let call = Call { sha: &sha, code: &script.code, keys, args: rest, limits: limits(read.state) };
    run_reading(read, call, None, script.flags, reply)
}

/// `FCALL function numkeys [key …] [arg …]`
pub(crate) fn fcall(write: &mut Write<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let (library, name, flags) = function(&write.state.scripts, args)?;
    let (keys, args) = function_arguments(args)?;
    let call =
        Call { sha: &library.sha, code: &library.library.code, keys, args, limits: limits(write.state) };
    run_writing(write, call, Some(&name), Some(flags), reply)
}

/// `FCALL_RO function numkeys [key …] [arg …]`
pub(crate) fn fcall_ro(read: &Read<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let (library, name, flags) = function(&read.state.scripts, args)?;
    let (keys, args) = function_arguments(args)?;
    let call =
        Call { sha: &library.sha, code: &library.library.code, keys, args, limits: limits(read.state) };
    run_reading(read, call, Some(&name), Some(flags), reply)
}

/// Whether a request runs a script or function flagged `no-writes`. Argument 1 may be source code, a SHA-1 or a
/// function name; these cannot be confused.
pub fn declares_no_writes(state: &State, args: Args<'_>) -> bool {
    let Some(what) = args.get(1) else { return false };
    let cached = || digest(what).ok().and_then(|sha| state.scripts.script(&sha).map(|script| script.flags));
    let flags = if what.starts_with(b"#!") {
        quorate_script::script_flags(what).ok().flatten()
    } else if let Some(flags) = cached() {
        flags
    } else {
        state.scripts.function(what).map(|(_, function)| function.flags)
    };
    flags.is_some_and(|flags| flags.has(Flag::NoWrites))
}

/// The keys of a script's call, and its other arguments.
type KeysAndArguments<'a> = (&'a [&'a [u8]], &'a [&'a [u8]]);

/// Splits a request into keys and arguments by `numkeys`.
fn keys_and_arguments<'a>(args: Args<'a>) -> Result<KeysAndArguments<'a>, Error> {
    split(args, args.integer(2)?)
}

fn function_arguments<'a>(args: Args<'a>) -> Result<KeysAndArguments<'a>, Error> {
    split(args, args.integer(2).map_err(|_| Error::text("ERR Bad number of keys provided"))?)
}

fn split<'a>(args: Args<'a>, keys: i64) -> Result<KeysAndArguments<'a>, Error> {
    let rest = args.from(3);
    match usize::try_from(keys) {
        Ok(keys) => rest
            .split_at_checked(keys)
            .ok_or_else(|| Error::text("ERR Number of keys can't be greater than number of args")),
        Err(_) => Err(Error::text("ERR Number of keys can't be negative")),
    }
}

/// Validates the length of a SHA-1 argument and lower-cases it.
fn digest(given: &[u8]) -> Result<String, Error> {
    let text = std::str::from_utf8(given).ok().filter(|text| text.len() == 40);
    text.map(str::to_ascii_lowercase).ok_or_else(no_script)
}

fn no_script() -> Error {
    Error::text("NOSCRIPT No matching script. Please use EVAL.")
}

type FoundFunction = (Arc<crate::state::scripts::LoadedLibrary>, String, Flags);

fn function(scripts: &crate::state::scripts::Scripts, args: Args<'_>) -> Result<FoundFunction, Error> {
    let found = scripts.function(&args[1]);
    let (library, function) = found.ok_or_else(|| Error::text("ERR Function not found"))?;
    let (name, flags) = (function.name.clone(), function.flags);
    Ok((library.clone(), name, flags))
}
