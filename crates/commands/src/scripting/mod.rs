//! Scripts and functions: `EVAL`, `FCALL`, and the commands that load and list them.
//!
//! For: arguments, who may run what, and Redis' errors. Leaves to others: Lua (`quorate-script`), what is loaded
//! (`state::scripts`). Invariants: what a script does follows from the log; one that is ended, by its own error or by its
//! budget, keeps what it had written, as in Redis, on every node alike.

mod cache;
mod caller;
mod cost;
mod dump;
mod libraries;
mod replies;
pub(crate) mod session;
mod tally;

pub(crate) use self::cache::{debug, exists, flush, kill, load, show};
pub(crate) use self::dump::write as dump_libraries;
pub(crate) use self::libraries::{
    delete, dump, flush as flush_functions, list, load as load_functions, restore, stats,
};

use std::sync::Arc;

use quorate_resp::Reply;
use quorate_script::{Abort, Call, Flag, Flags, Limits};

use self::caller::{Reading, Writing};
use crate::state::scripts::Script;
use crate::{Args, Error, Read, State, Write};

/// How much a script may do where a node of an older program applies the same log: all must end it at the same place.
const OLDER_LIMITS: Limits =
    Limits { steps_max: 50_000_000, memory_bytes_max: 256 * 1024 * 1024, command_steps: 200, ..Limits::RUN };

fn limits(state: &State) -> Limits {
    let limits = if state.feature_level >= State::LONGER_SCRIPTS { Limits::RUN } else { OLDER_LIMITS };
    Limits { free_bytes: state.free_bytes(), ..limits }
}

/// Runs a script, whose result is written while its heap is still there. Only the node that replies can find the result
/// too large, which is after the script's last command: the state does not depend on it.
fn with_bounded_result(limits: Limits, reply: &mut Reply, run: impl FnOnce(&mut Reply) -> Result<(), Abort>) {
    let run = |reply: &mut Reply| run(reply).unwrap_or_else(|abort| reply.error(abort.legacy_text()));
    if reply.bounded(limits.free_bytes / 4, run).is_none() {
        reply.error("OOM Script ended: its result is larger than the cluster's memory ceiling allows; return less at a time");
    }
}

/// `EVAL script numkeys [key …] [arg …]`
pub(crate) fn eval(write: &mut Write<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let (keys, rest) = keys_and_arguments(args)?;
    let sha = quorate_script::sha1_hex(&args[1]);
    let script = match write.state.scripts.script(&sha) {
        Some(script) => script,
        None => cache::keep(write.state, &sha, &args[1])?,
    };
    run_writing(write, &sha, &script, keys, rest, reply)
}

/// `EVALSHA sha1 numkeys [key …] [arg …]`
pub(crate) fn evalsha(write: &mut Write<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let (keys, rest) = keys_and_arguments(args)?;
    let sha = digest(&args[1])?;
    let script = write.state.scripts.script(&sha).ok_or_else(no_script)?;
    run_writing(write, &sha, &script, keys, rest, reply)
}

/// `EVAL_RO script numkeys [key …] [arg …]`
pub(crate) fn eval_ro(read: &Read<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let (keys, rest) = keys_and_arguments(args)?;
    let sha = quorate_script::sha1_hex(&args[1]);
    let script = match read.state.scripts.script(&sha) {
        Some(script) => script,
        // A read leaves no trace: the script is not kept.
        None => Arc::new(cache::compiled(&sha, &args[1])?),
    };
    run_reading(read, &sha, &script, keys, rest, reply)
}

/// `EVALSHA_RO sha1 numkeys [key …] [arg …]`
pub(crate) fn evalsha_ro(read: &Read<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let (keys, rest) = keys_and_arguments(args)?;
    let sha = digest(&args[1])?;
    let script = read.state.scripts.script(&sha).ok_or_else(no_script)?;
    run_reading(read, &sha, &script, keys, rest, reply)
}

/// `FCALL function numkeys [key …] [arg …]`
pub(crate) fn fcall(write: &mut Write<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let (library, name, flags) = function(&write.state.scripts, args)?;
    let (keys, args) = function_arguments(args)?;
    let limits = limits(write.state);
    let call = Call { sha: &library.sha, code: &library.library.code, keys, args, limits };
    let db = write.db;
    let mut host = Writing::new(write, Some(flags))?;
    with_bounded_result(limits, reply, |reply| quorate_script::call_function(call, &name, &mut host, reply));
    drop(host);
    write.db = db;
    Ok(())
}

/// `FCALL_RO function numkeys [key …] [arg …]`
pub(crate) fn fcall_ro(read: &Read<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let (library, name, flags) = function(&read.state.scripts, args)?;
    let (keys, args) = function_arguments(args)?;
    must_only_read(Some(flags))?;
    let limits = limits(read.state);
    let call = Call { sha: &library.sha, code: &library.library.code, keys, args, limits };
    let mut host = Reading::new(*read);
    with_bounded_result(limits, reply, |reply| quorate_script::call_function(call, &name, &mut host, reply));
    Ok(())
}

fn run_writing(
    write: &mut Write<'_>,
    sha: &str,
    script: &Script,
    keys: &[&[u8]],
    args: &[&[u8]],
    reply: &mut Reply,
) -> Result<(), Error> {
    let call = Call { sha, code: &script.code, keys, args, limits: limits(write.state) };
    let db = write.db;
    let mut host = Writing::new(write, script.flags)?;
    with_bounded_result(call.limits, reply, |reply| quorate_script::eval(call, &mut host, reply));
    drop(host);
    write.db = db;
    Ok(())
}

fn run_reading(
    read: &Read<'_>,
    sha: &str,
    script: &Script,
    keys: &[&[u8]],
    args: &[&[u8]],
    reply: &mut Reply,
) -> Result<(), Error> {
    if script.flags.is_some() {
        must_only_read(script.flags)?;
    }
    let call = Call { sha, code: &script.code, keys, args, limits: limits(read.state) };
    with_bounded_result(call.limits, reply, |reply| {
        quorate_script::eval(call, &mut Reading::new(*read), reply)
    });
    Ok(())
}

fn must_only_read(flags: Option<Flags>) -> Result<(), Error> {
    if flags.is_some_and(|flags| flags.has(Flag::NoWrites)) {
        return Ok(());
    }
    Err(Error::text("ERR Can not execute a script with write flag using *_ro command."))
}

/// Whether a request runs a script or a function that says that it writes nothing, known by its text, digest or name:
/// none of those can be taken for another.
pub fn declares_no_writes(state: &State, args: Args<'_>) -> bool {
    let Some(what) = args.get(1) else { return false };
    let kept = || digest(what).ok().and_then(|sha| state.scripts.script(&sha).map(|script| script.flags));
    let flags = if what.starts_with(b"#!") {
        quorate_script::script_flags(what).ok().flatten()
    } else if let Some(flags) = kept() {
        flags
    } else {
        state.scripts.function(what).map(|(_, function)| function.flags)
    };
    flags.is_some_and(|flags| flags.has(Flag::NoWrites))
}

/// The keys of a script's call, and its other arguments.
type KeysAndArguments<'a> = (&'a [&'a [u8]], &'a [&'a [u8]]);

/// Keys and arguments of a request, as argument 2 counts the keys.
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

/// A digest as given, in lower case.
fn digest(given: &[u8]) -> Result<String, Error> {
    let text = std::str::from_utf8(given).ok().filter(|text| text.len() == 40);
    text.map(str::to_ascii_lowercase).ok_or_else(no_script)
}

fn no_script() -> Error {
    Error::text("NOSCRIPT No matching script. Please use EVAL.")
}

type Found = (Arc<crate::state::scripts::Loaded>, String, Flags);

fn function(scripts: &crate::state::scripts::Scripts, args: Args<'_>) -> Result<Found, Error> {
    let found = scripts.function(&args[1]);
    let (library, function) = found.ok_or_else(|| Error::text("ERR Function not found"))?;
    let (name, flags) = (function.name.clone(), function.flags);
    Ok((library.clone(), name, flags))
}
