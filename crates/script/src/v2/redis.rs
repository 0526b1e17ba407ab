//! The table `redis`, which is also `server`: commands, replies, logging and constants.

use quorate_lua::{Aborted, Frame, Raise, Table, Value};
use quorate_resp::{Value as Resp, format_double};

use super::args::{Args, Native, coerced_bytes, error_table, wrapped};
use super::convert::to_lua;
use super::run::Run;
use crate::{Abort, Input, LogLevel, sha1_hex};

/// `server.VALKEY_VERSION`: the Valkey release whose scripting API is implemented.
const VALKEY_VERSION: &str = "8.0.0";
/// The growth of the data that counts as one step: `SETBIT key 4294967295 1` fills 512 MB.
const ADDED_BYTES_PER_STEP: usize = 256;
/// Larger argument buffers are freed after their command.
const REUSED_BYTES_MAX: usize = 64 * 1024;
/// A reply with this many elements adds the whole budget once more.
const ELEMENTS_PER_BUDGET: u64 = 100_000;
const LOG_STEPS: usize = 1000;

const NO_ARGUMENTS: &str = "ERR Please specify at least one argument for this redis lib call";
const BAD_ARGUMENT: &str = "ERR Lua redis lib command arguments must be strings or integers";
const NO_HOST: &str = "only code that runs with a host sees these functions";

pub(super) const FUNCTIONS: &[(&str, Native)] = &[
    ("call", |run, args| command(run, args, true)),
    ("pcall", |run, args| command(run, args, false)),
    ("acl_check_cmd", acl_check_cmd),
    ("log", log),
    ("sha1hex", sha1hex),
    ("error_reply", error_reply),
    ("status_reply", status_reply),
    ("setresp", setresp),
    ("set_repl", set_repl),
    ("replicate_commands", |_, args| args.push_result(true)),
    // There is no debugger: both do what they do in Redis without one.
    ("breakpoint", |_, args| args.push_result(false)),
    ("debug", |_, _| Ok(())),
];

/// Adds the versions and log levels, which a library also sees while it loads.
pub(super) fn add_constants<'f>(
    frame: Frame<'f>,
    api: Table<'f>,
    redis_version: &str,
) -> Result<(), Aborted> {
    // As in `INFO server`.
    frame.set_field(api, "SERVER_NAME", frame.string("redis")?)?;
    for (name, version) in [("REDIS_VERSION", redis_version), ("VALKEY_VERSION", VALKEY_VERSION)] {
        let parts =
            version.split('.').map(|part| part.parse::<usize>().expect("a version is major.minor.patch"));
        frame.set_field(api, name, frame.string(version)?)?;
        frame.set_field(api, &format!("{name}_NUM"), parts.fold(0, |number, part| number << 8 | part))?;
    }
    let mut levels = ["LOG_DEBUG", "LOG_VERBOSE", "LOG_NOTICE", "LOG_WARNING"].into_iter().enumerate();
    levels.try_for_each(|(level, name)| frame.set_field(api, name, level))
}

/// Adds the arguments of `set_repl`.
pub(super) fn add_replication_flags<'f>(frame: Frame<'f>, api: Table<'f>) -> Result<(), Aborted> {
    let flags = [
        ("REPL_NONE", 0.0),
        ("REPL_AOF", 1.0),
        ("REPL_SLAVE", 2.0),
        ("REPL_REPLICA", 2.0),
        ("REPL_ALL", 3.0),
    ];
    flags.into_iter().try_for_each(|(name, value)| frame.set_field(api, name, value))
}

/// `redis.call` and `redis.pcall`.
fn command(run: &mut Run<'_>, args: Args<'_>, raises: bool) -> Result<(), Raise> {
    let argument_bytes = match copy_arguments(run, args)? {
        Ok(bytes) => bytes,
        Err(text) if raises => return Err(args.error(text)),
        Err(text) => return args.push_result(error_table(args.frame, text.as_bytes())?),
    };
    let host = run.host.as_mut().expect(NO_HOST);
    // A command that exceeds the budget is not started.
    args.charge(host.steps(&run.command))?;
    let stored_bytes = host.stored_bytes();
    // A quarter more for the allocator's size classes. The command may store its arguments, which copies them again.
    host.set_heap_bytes(args.heap_bytes() / 4 * 5 + 2 * argument_bytes);
    let reply = host.call(&run.command, run.resp3);
    if host.has_read_clock() && !args.only_returns() {
        host.depends_on(Input::Clock);
    }
    let added_steps = host.stored_bytes().saturating_sub(stored_bytes) / ADDED_BYTES_PER_STEP;
    let surcharge = host.surcharge();
    let steps = added_steps.saturating_add(host.steps_done().saturating_sub(surcharge));
    run.retained_bytes = host.retained_bytes();
    if host.is_aborted() {
        return Err(run.abort(Abort::Host).into());
    }
    extend_budget(run, args.frame, &reply);
    args.charge(steps)?;
    args.surcharge(surcharge)?;
    if argument_bytes > REUSED_BYTES_MAX {
        run.command = Vec::new();
    }
    if args.heap_bytes() >= run.heap_bytes_max() {
        return Err(run.abort(run.out_of_memory()).into());
    }
    args.limit_heap(run.heap_bytes_max());
    let value = match &reply {
        Resp::Error(text) if raises => error_table(args.frame, text)?.into(),
        reply => to_lua(args.frame, reply, run.resp3)?,
    };
    if let (Resp::Error(_), Value::Table(error)) = (reply, value) {
        // `INFO errorstats` has counted this error already.
        error.tag();
        if raises {
            return Err(args.raise(error));
        }
    }
    args.push_result(value)
}

/// Extends the budget for the longest reply so far, because a script that fetches a collection works on each element.
/// Fetching it again adds nothing, so an endless loop still ends.
fn extend_budget(run: &mut Run<'_>, frame: Frame<'_>, reply: &Resp) {
    let len = match reply {
        Resp::Array(items) | Resp::Set(items) => items.len(),
        Resp::Map(pairs) => 2 * pairs.len(),
        _ => 0,
    };
    if len > run.longest_reply {
        let more = (len - run.longest_reply) as u64;
        frame.extend_budget(more.saturating_mul(run.limits.steps_max) / ELEMENTS_PER_BUDGET);
        run.longest_reply = len;
    }
}

/// Copies the arguments into `run.command`, with numbers as Redis 7.2 writes them. Returns their size, or Redis' error.
fn copy_arguments(run: &mut Run<'_>, args: Args<'_>) -> Result<Result<usize, &'static str>, Aborted> {
    if args.count() == 0 {
        return Ok(Err(NO_ARGUMENTS));
    }
    // Counted before it is copied: one long string may be passed thousands of times.
    let (mut bytes, mut text_steps) = (0, 0);
    for value in args.from(1) {
        let len = match value {
            Value::String(string) => string.bytes().len(),
            Value::Number(_) => size_of::<f64>(),
            _ => return Ok(Err(BAD_ARGUMENT)),
        };
        bytes += len;
        text_steps += len / 32;
    }
    args.charge(run.limits.command_steps + text_steps)?;
    args.surcharge(args.count() + bytes / 32 - text_steps)?;
    run.check_copies(bytes)?;
    run.command.resize_with(args.count(), Vec::new);
    for (buffer, value) in run.command.iter_mut().zip(args.from(1)) {
        buffer.clear();
        buffer.shrink_to(256);
        match value {
            Value::String(string) => buffer.extend_from_slice(string.bytes()),
            // Adding zero turns -0 into 0.
            Value::Number(number) => buffer.extend_from_slice(&format_double(number + 0.0)),
            _ => unreachable!("checked above"),
        }
    }
    Ok(Ok(bytes))
}

fn acl_check_cmd(run: &mut Run<'_>, args: Args<'_>) -> Result<(), Raise> {
    copy_arguments(run, args)?.map_err(|text| args.error(text))?;
    let allowed = run.host.as_mut().expect(NO_HOST).may_call(&run.command);
    args.push_result(
        allowed.ok_or_else(|| args.error("ERR Invalid command passed to redis.acl_check_cmd()"))?,
    )
}

fn log(run: &mut Run<'_>, args: Args<'_>) -> Result<(), Raise> {
    if args.count() < 2 {
        return Err(args.error("ERR redis.log() requires two arguments or more."));
    }
    let Value::Number(level) = args.get(1) else {
        return Err(args.error("ERR First argument must be a number (log level)."));
    };
    let level = LogLevel::from_number(level as i64).ok_or_else(|| args.error("ERR Invalid debug level."))?;
    let words: Vec<_> = args.from(2).filter_map(coerced_bytes).collect();
    let bytes = words.iter().map(|word| word.len() + 1).sum();
    args.charge(LOG_STEPS + bytes)?;
    run.check_copies(bytes)?;
    run.host.as_mut().expect(NO_HOST).log(level, &words.join(&b' '));
    Ok(())
}

fn sha1hex(_: &mut Run<'_>, args: Args<'_>) -> Result<(), Raise> {
    if args.count() != 1 {
        return Err(args.error("ERR wrong number of arguments"));
    }
    let bytes = coerced_bytes(args.get(1)).unwrap_or_default();
    args.charge(bytes.len() / 4)?;
    args.surcharge(20)?;
    args.push_bytes(sha1_hex(&bytes))
}

fn error_reply(_: &mut Run<'_>, args: Args<'_>) -> Result<(), Raise> {
    let (Value::String(text), 1) = (args.get(1), args.count()) else { return wrong_arguments(args) };
    let text = text.bytes();
    args.charge(text.len() / 32)?;
    // The error code is what precedes the first space; without one it is ERR.
    let text = text.strip_prefix(b"-").unwrap_or(text).trim_ascii_end();
    let table = if text.contains(&b' ') {
        error_table(args.frame, text)
    } else {
        error_table(args.frame, &[b"ERR ", text].concat())
    };
    args.push_result(table?)
}

fn status_reply(_: &mut Run<'_>, args: Args<'_>) -> Result<(), Raise> {
    let (Value::String(text), 1) = (args.get(1), args.count()) else { return wrong_arguments(args) };
    args.push_result(wrapped(args.frame, "ok", text)?)
}

fn wrong_arguments(args: Args<'_>) -> Result<(), Raise> {
    args.push_result(error_table(args.frame, b"ERR wrong number or type of arguments")?)
}

fn setresp(run: &mut Run<'_>, args: Args<'_>) -> Result<(), Raise> {
    if args.count() != 1 {
        return Err(args.error("ERR redis.setresp() requires one argument."));
    }
    match args.to_number(args.get(1)) {
        Some(version @ (2.0 | 3.0)) => run.resp3 = version == 3.0,
        _ => return Err(args.error("ERR RESP version must be 2 or 3.")),
    }
    Ok(())
}

/// Only checks its argument: every write is replicated.
fn set_repl(_: &mut Run<'_>, args: Args<'_>) -> Result<(), Raise> {
    if args.count() != 1 {
        return Err(args.error("ERR redis.set_repl() requires one argument."));
    }
    match args.to_number(args.get(1)).map(|flags| flags as i64) {
        Some(0..=3) | None => Ok(()),
        Some(_) => {
            Err(args
                .error("ERR Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE."))
        }
    }
}
