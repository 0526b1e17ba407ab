//! One run of a script: setting up its globals, calling it, and turning its result or error into a reply.
//!
//! ```text
//!  used machine, reduced limits ──aborted──► fresh machine, full limits, replies replayed ──► result
//!          └──── not aborted ───────────────────────────────────────────────────────────────► result
//! ```
//!
//! A run's memory use depends slightly on earlier runs, because strings that are already interned take none. A run that
//! comes near a limit is therefore repeated on a fresh machine, with the recorded replies of its commands.
//!
//! Invariant: the host sees each command of a run once, in order.

use std::cell::{Cell, RefCell};

use mlua::{Function, Table, Value};
use quorate_resp::{Reply, Value as Resp};

use crate::host::{Host, LogLevel};
use crate::v1::arguments::Arguments;
use crate::v1::convert::{command_arguments, counted_bytes, to_lua, to_reply};
use crate::v1::heap::{Heap, History};
use crate::v1::machine::{Kind, Machine, Shared};
use crate::v1::raise;
use crate::{Abort, Limits, LoadError};

/// The script or function to run.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Job<'a> {
    pub(crate) kind: Kind,
    /// SHA-1 of the code.
    pub(crate) sha: &'a str,
    pub(crate) code: &'a [u8],
    /// The function's name, or the script's SHA-1.
    pub(crate) name: &'a str,
    pub(crate) keys: &'a [&'a [u8]],
    pub(crate) args: &'a [&'a [u8]],
}

/// The host and its recorded replies, which a second attempt replays.
pub(crate) struct Transcript<'h> {
    host: RefCell<&'h mut dyn Host>,
    seed: u64,
    replies: RefCell<Vec<RecordedCall>>,
    log_lines: Cell<usize>,
}

/// A command that has run.
struct RecordedCall {
    reply: Resp,
    /// The command's own cost in steps.
    steps: usize,
    /// [`Host::retained_bytes`] after it.
    retained_bytes: usize,
}

impl<'h> Transcript<'h> {
    pub(crate) fn new(host: &'h mut dyn Host) -> Transcript<'h> {
        let seed = host.seed();
        Transcript { host: RefCell::new(host), seed, replies: RefCell::default(), log_lines: Cell::new(0) }
    }
}

/// The position of one attempt in the transcript.
#[derive(Debug)]
struct Progress {
    replies: Cell<usize>,
    log_lines: Cell<usize>,
    heap: Heap,
    retained_bytes: Cell<usize>,
}

/// Runs a job and writes its reply.
///
/// # Errors
/// The run has used up one of `limits`: nothing is in the reply.
pub(crate) fn run(
    machine: &mut Machine,
    job: &Job<'_>,
    limits: Limits,
    history: History,
    transcript: &Transcript<'_>,
    reply: &mut Reply,
) -> Result<(), Abort> {
    let start = reply.len();
    let function = match machine.function(job.kind, job.sha, job.code) {
        Ok(function) => function,
        Err(why) => {
            reply.error(&format!("ERR Error compiling script (new function): {why}"));
            return Ok(());
        }
    };
    if Heap::new(&machine.lua, limits, history).needs_fresh_machine() {
        return Err(Abort::Ceiling);
    }
    let shared = machine.shared.clone();
    let heap = begin(machine, transcript.seed, limits, history);
    let progress =
        Progress { replies: Cell::new(0), log_lines: Cell::new(0), heap, retained_bytes: Cell::new(0) };
    let result = call(machine, job, &function, transcript, &progress, reply);
    // Lift the memory limit, because code outside a run does not expect allocations to fail.
    let _ = machine.lua.set_memory_limit(0);
    shared.registered.replace(None);
    shared.command_errors.clear();
    if let Err(error) = &result
        && raise::is_out_of_memory(error)
    {
        shared.meter.abort(Abort::Memory);
    }
    if let Some(abort) = shared.meter.aborted() {
        reply.truncate(start);
        return Err(if abort == Abort::Memory {
            heap.abort_reason(progress.retained_bytes.get())
        } else {
            abort
        });
    }
    if let Err(error) = result {
        reply.truncate(start);
        let text = error.to_string();
        reply.error(&format!("ERR Error running script {}, {}", job.name, raise::first_line(&text)));
    }
    if shared.error_propagated.get() {
        transcript.host.borrow_mut().error_propagated();
    }
    machine.collect_if_needed();
    Ok(())
}

/// Resets the state of the last run, and sets the limits of this one.
pub(crate) fn begin(machine: &Machine, seed: u64, limits: Limits, history: History) -> Heap {
    let shared = &machine.shared;
    shared.meter.begin(if history == History::Used { limits.with_margin() } else { limits });
    machine.count_instructions();
    shared.rng.seed(seed as u32 ^ (seed >> 32) as u32);
    shared.json_options.set(Default::default());
    shared.resp3.set(false);
    shared.error_propagated.set(false);
    let heap = Heap::new(&machine.lua, limits, history);
    heap.limit(&machine.lua, 0);
    heap
}

fn call(
    machine: &Machine,
    job: &Job<'_>,
    function: &Function,
    transcript: &Transcript<'_>,
    progress: &Progress,
    reply: &mut Reply,
) -> mlua::Result<()> {
    let Machine { lua, shared, sandbox, .. } = machine;
    sandbox.reset.call::<()>(())?;
    lua.scope(|scope| {
        let make_call = |raises: bool| {
            move |lua: &mlua::Lua, args: Arguments| command(lua, shared, transcript, progress, &args, raises)
        };
        sandbox.redis.raw_set("call", scope.create_function(make_call(true))?)?;
        sandbox.redis.raw_set("pcall", scope.create_function(make_call(false))?)?;
        let log = |_: &mlua::Lua, args: Arguments| log(shared, transcript, progress, &args);
        sandbox.redis.raw_set("log", scope.create_function(log)?)?;
        let check = |_: &mlua::Lua, args: Arguments| may_call(shared, transcript, &args);
        sandbox.redis.raw_set("acl_check_cmd", scope.create_function(check)?)?;
        let keys = strings(lua, job.keys)?;
        let args = strings(lua, job.args)?;
        let (finished, value): (bool, Value) = match job.kind {
            Kind::Script => {
                sandbox.visible.raw_set("KEYS", keys)?;
                sandbox.visible.raw_set("ARGV", args)?;
                sandbox.run.call((function, &sandbox.handler))?
            }
            Kind::Library => {
                sandbox.visible.raw_set("KEYS", Value::Nil)?;
                sandbox.visible.raw_set("ARGV", Value::Nil)?;
                match callback(machine, function, job.name)? {
                    Ok(callback) => sandbox.run_function.call((callback, &sandbox.handler, keys, args))?,
                    Err(described) => (false, described),
                }
            }
        };
        // Lua calls no handler where memory has run out.
        if !finished && matches!(value, Value::String(_)) {
            raise::unwrap_caught(lua, shared, value.clone())?;
        }
        if finished {
            shared.error_propagated.set(shared.command_errors.contains(&value));
            to_reply(lua, &shared.meter, &value, shared.resp3.get(), reply)
        } else {
            reply.error_bytes(&error_text(job.name, &value)?);
            Ok(())
        }
    })
}

/// Runs a library's code for the functions that it registers.
pub(crate) fn registered(machine: &Machine, code: &Function) -> Result<Vec<crate::Function>, LoadError> {
    let Machine { lua, shared, sandbox, .. } = machine;
    let fail = |what: &str| LoadError::Registration(what.to_owned());
    let run = || {
        sandbox.reset.call::<()>(())?;
        sandbox.loading.raw_set("log", lua.create_function(|_, _: Arguments| Ok(()))?)?;
        shared.registered.replace(Some(Vec::new()));
        sandbox.load_phase.call::<()>(true)?;
        let result: mlua::Result<(bool, Value)> = sandbox.run.call((code, &sandbox.handler));
        sandbox.load_phase.call::<()>(false)?;
        result
    };
    let result = run();
    let registered = shared.registered.take().unwrap_or_default();
    let described = match result {
        Ok((true, _)) => return Ok(registered.into_iter().map(|(function, _)| function).collect()),
        Ok((false, described)) => described,
        Err(error) if raise::is_out_of_memory(&error) => {
            shared.meter.abort(Abort::Memory);
            return Err(fail("not enough memory"));
        }
        Err(error) => return Err(fail(raise::first_line(&error.to_string()))),
    };
    let Value::Table(described) = described else { return Err(fail("execution failure")) };
    let message: Option<Value> = described.raw_get("err").ok();
    let text = message.as_ref().and_then(crate::v1::arguments::coerced_bytes).unwrap_or_default();
    Err(fail(&String::from_utf8_lossy(&text)))
}

/// Runs a library's code afresh, so that no state of its own outlives a call, and picks the function.
fn callback(machine: &Machine, code: &Function, name: &str) -> mlua::Result<Result<Function, Value>> {
    let Machine { shared, sandbox, .. } = machine;
    shared.registered.replace(Some(Vec::new()));
    sandbox.load_phase.call::<()>(true)?;
    let result: mlua::Result<(bool, Value)> = sandbox.run.call((code, &sandbox.handler));
    sandbox.load_phase.call::<()>(false)?;
    let registered = shared.registered.take().unwrap_or_default();
    let (finished, value) = result?;
    if !finished {
        return Ok(Err(value));
    }
    let found = registered.into_iter().find(|(function, _)| function.name == name);
    Ok(match found {
        Some((_, callback)) => Ok(callback),
        None => Err(Value::Nil),
    })
}

fn strings(lua: &mlua::Lua, list: &[&[u8]]) -> mlua::Result<Table> {
    let table = lua.create_table_with_capacity(list.len(), 0)?;
    for (i, bytes) in list.iter().enumerate() {
        table.raw_set(i + 1, lua.create_string(bytes)?)?;
    }
    Ok(table)
}

/// Builds the error reply from the error handler's table.
fn error_text(name: &str, described: &Value) -> mlua::Result<Vec<u8>> {
    let Value::Table(described) = described else {
        return Ok(format!("ERR Error running script {name}, execution failure").into_bytes());
    };
    let message: Value = described.raw_get("err")?;
    let mut text =
        crate::v1::arguments::coerced_bytes(&message).unwrap_or_else(|| b"ERR unknown error".to_vec());
    let source: Option<String> = described.raw_get("source")?;
    let line: Option<u64> = described.raw_get("line")?;
    if let (Some(source), Some(line)) = (source, line) {
        text.extend_from_slice(format!(" script: {name}, on {source}:{line}.").as_bytes());
    }
    Ok(text)
}

/// The growth of the data that counts as one step: `SETBIT key 4294967295 1` fills 512 MB.
const ADDED_BYTES_PER_STEP: usize = 256;

/// `redis.call` and `redis.pcall`.
fn command(
    lua: &mlua::Lua,
    shared: &Shared,
    transcript: &Transcript<'_>,
    progress: &Progress,
    args: &Arguments,
    raises: bool,
) -> mlua::Result<Value> {
    let fail = |text: &str| {
        if raises {
            Err(raise::reply(text))
        } else {
            Ok(Value::Table(raise::error_table(lua, text.as_bytes())?))
        }
    };
    if args.len() == 0 {
        return fail("ERR Please specify at least one argument for this redis lib call");
    }
    raise::charge(&shared.meter, shared.meter.command_steps())?;
    let Some(arguments) = command_arguments(&shared.meter, args.values())? else {
        return fail("ERR Lua redis lib command arguments must be strings or integers");
    };
    let index = progress.replies.replace(progress.replies.get() + 1);
    let mut replies = transcript.replies.borrow_mut();
    if let Some(recorded) = replies.get(index) {
        raise::charge(&shared.meter, recorded.steps)?;
    } else {
        let mut host = transcript.host.borrow_mut();
        // A command that exceeds the budget is not started.
        let steps = host.steps(&arguments);
        raise::charge(&shared.meter, steps)?;
        let before_bytes = host.stored_bytes();
        // The command may store its arguments, which copies them once more.
        host.set_heap_bytes(progress.heap.counted_bytes(lua) + 2 * shared.meter.copied_bytes());
        let reply = host.call(&arguments, shared.resp3.get());
        let added_steps = host.stored_bytes().saturating_sub(before_bytes) / ADDED_BYTES_PER_STEP;
        let added_steps = added_steps.saturating_add(host.steps_done());
        if host.is_aborted() {
            shared.meter.abort(Abort::Host);
        }
        replies.push(RecordedCall {
            reply,
            steps: steps.saturating_add(added_steps),
            retained_bytes: host.retained_bytes(),
        });
        raise::charge(&shared.meter, added_steps)?;
    }
    drop(arguments);
    let RecordedCall { reply, retained_bytes, .. } = &replies[index];
    progress.retained_bytes.set(*retained_bytes);
    shared.meter.limit_copies(progress.heap.free_bytes(*retained_bytes));
    if !progress.heap.limit(lua, *retained_bytes) {
        shared.meter.abort(Abort::Memory);
        return Err(raise::aborted());
    }
    match reply {
        Resp::Error(text) if raises => Err(raise::command_error(text.to_vec())),
        reply => {
            let value = to_lua(lua, &shared.meter, reply, shared.resp3.get())?;
            if let (Resp::Error(_), Value::Table(table)) = (reply, &value) {
                shared.command_errors.insert(table);
            }
            Ok(value)
        }
    }
}

fn log(
    shared: &Shared,
    transcript: &Transcript<'_>,
    progress: &Progress,
    args: &Arguments,
) -> mlua::Result<()> {
    let [level, words @ ..] = args.values() else {
        return Err(raise::reply("ERR redis.log() requires two arguments or more."));
    };
    if words.is_empty() {
        return Err(raise::reply("ERR redis.log() requires two arguments or more."));
    }
    let Some(level) = crate::v1::arguments::number_of(level) else {
        return Err(raise::reply("ERR First argument must be a number (log level)."));
    };
    let Some(level) = LogLevel::from_number(level as i64) else {
        return Err(raise::reply("ERR Invalid debug level."));
    };
    let mut copies = Vec::new();
    shared.meter.begin_copies();
    for word in words {
        copies.extend(counted_bytes(&shared.meter, word)?);
    }
    let line = copies.join(&b' ');
    raise::charge(&shared.meter, 1000 + line.len())?;
    let index = progress.log_lines.replace(progress.log_lines.get() + 1);
    if index == transcript.log_lines.get() {
        transcript.log_lines.set(index + 1);
        transcript.host.borrow_mut().log(level, &line);
    }
    Ok(())
}

fn may_call(shared: &Shared, transcript: &Transcript<'_>, args: &Arguments) -> mlua::Result<bool> {
    if args.len() == 0 {
        return Err(raise::reply("ERR Please specify at least one argument for this redis lib call"));
    }
    raise::charge(&shared.meter, shared.meter.command_steps())?;
    let Some(arguments) = command_arguments(&shared.meter, args.values())? else {
        return Err(raise::reply("ERR Lua redis lib command arguments must be strings or integers"));
    };
    let allowed = transcript.host.borrow_mut().may_call(&arguments);
    allowed.ok_or_else(|| raise::reply("ERR Invalid command passed to redis.acl_check_cmd()"))
}
